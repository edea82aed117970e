"""The log's writer: the kernel does plain appends, the thread does the rest, and an error is the end."""

import asyncio
import ctypes
import errno
import fcntl
import os
import re
import resource
import runpy
import select
import struct
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from pathlib import Path
from types import SimpleNamespace

import pytest
import uvloop

from quoit.base.errors import DiskFault
from quoit.quorum.agreement import Entry, HardState
from quoit.runtime import log_writer
from quoit.runtime.disk import RealDisk
from quoit.runtime.ring import FIRST, SECOND, FileWrite, Ring
from quoit.storage.api import ShardUpdate
from quoit.storage.log import Log

CACHESTAT = 451
"""A system call: how much of a file is in memory, and how much of that is not on the disk."""
has_ring = pytest.mark.skipif(Ring.open() is None, reason="the kernel forbids io_uring")


def update_of(index, state=None, data=b"data"):
    return ShardUpdate(0, state, [Entry(index, 1, 0, data)], None, None)


class Writing:
    """A log in a directory with its writer. `threads` names the thread of each sync that Python did."""

    def __init__(self, place, monkeypatch):
        self.threads = []
        sync = os.fdatasync

        def fdatasync(descriptor):
            self.threads.append(threading.current_thread().name)
            sync(descriptor)

        monkeypatch.setattr(os, "fdatasync", fdatasync)
        self.log, _ = Log.open(RealDisk(str(place)), segment_bytes=1 << 20)
        self.answers = asyncio.Queue()
        self.writer = log_writer.LogWriter(
            self.log, asyncio.get_running_loop(), lambda *answer: self.answers.put_nowait(answer)
        )
        self.threads.clear()

    async def write(self, *updates):
        """The error of this write, or None."""
        write = self.log.prepare(list(updates))
        self.writer.submit(write)
        told, error = await asyncio.wait_for(self.answers.get(), 60)
        assert told is write
        if error is None:
            self.log.publish(write)
        return error

    async def stop(self):
        self.writer.stop()
        self.log.close()


def entries_in(place):
    _, recovery = Log.open(RealDisk(str(place)), segment_bytes=1 << 20)
    assert not recovery.damaged
    return [entry.index for entry in recovery.shards[0].entries]


@pytest.mark.parametrize("ring", [pytest.param(True, marks=has_ring), False])
def test_what_was_told_to_be_durable_is_in_the_log(tmp_path, monkeypatch, ring):
    if not ring:
        monkeypatch.setattr(Ring, "open", lambda: None)

    async def main():
        writing = Writing(tmp_path, monkeypatch)
        assert await writing.write(update_of(1, HardState(1, 1))) is None
        writing.threads.clear()
        for index in range(2, 200):
            assert await writing.write(update_of(index)) is None
        assert writing.threads == ([] if ring else ["quoit-log"] * 198)
        # This needs a new segment, which only the thread can begin.
        assert await writing.write(update_of(200, data=bytes(1 << 20))) is None
        await writing.stop()

    uvloop.run(main())
    assert entries_in(tmp_path) == list(range(1, 201))


RECORD_FAILS = (-errno.EIO, -errno.ECANCELED)
MARK_FAILS = (None, -errno.EIO)


class FakeRing:
    """A ring whose writes end as the test says."""

    def __init__(self, results):
        self.descriptor, self._other = os.pipe()
        self.ends = results
        self.found = []
        self.idle = True

    def write(self, first, second):
        if isinstance(self.ends, Exception):
            raise self.ends
        self.found = [
            (name, len(one.data) if end is None else end)
            for name, one, end in zip((FIRST, SECOND), (first, second), self.ends, strict=True)
        ]
        os.write(self._other, b"x")

    def results(self):
        os.read(self.descriptor, 1)
        return self.found

    def close(self):
        os.close(self.descriptor)
        os.close(self._other)


def one_write(place, monkeypatch, results):
    """How a write ends, why the log is dead afterwards, and which threads synced. `results` are those of the
    record and of the mark (None: all is well), or an error."""

    async def main():
        monkeypatch.setattr(Ring, "open", lambda: FakeRing(results))
        writing = Writing(place, monkeypatch)
        error = await writing.write(update_of(1))
        if results == MARK_FAILS:
            assert error is None
            _, error = await asyncio.wait_for(writing.answers.get(), 60)
        found = error, writing.log.dead, writing.threads
        await writing.stop()
        return found

    return uvloop.run(main())


@pytest.mark.parametrize("results", [RECORD_FAILS, MARK_FAILS])
def test_after_an_error_nothing_more_is_written(tmp_path, monkeypatch, results):
    error, dead, threads = one_write(tmp_path, monkeypatch, results)
    assert isinstance(error, DiskFault)
    assert os.strerror(errno.EIO) in dead
    assert threads == []


@pytest.mark.parametrize(
    "results",
    [
        (7, -errno.ECANCELED),
        (-errno.ECANCELED, -errno.ECANCELED),
        OSError(errno.EAGAIN, "no memory"),
    ],
)
def test_the_thread_writes_what_the_kernel_did_not(tmp_path, monkeypatch, results):
    error, dead, threads = one_write(tmp_path, monkeypatch, results)
    assert (error, dead, threads) == (None, "", ["quoit-log"])
    assert entries_in(tmp_path) == [1]


def test_a_process_with_many_open_files_finishes_its_last_write(tmp_path, monkeypatch):
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard < 2000:
        pytest.skip("the process may not open so many files")

    class HighRing(FakeRing):
        """Its descriptor is greater than those that `select` accepts."""

        def __init__(self):
            super().__init__((None, None))
            low, self.descriptor = (
                self.descriptor,
                fcntl.fcntl(self.descriptor, fcntl.F_DUPFD, 1500),
            )
            os.close(low)

        def write(self, first, second):
            super().write(first, second)
            self.idle = False

        def results(self):
            self.idle = True
            return super().results()

    async def main():
        monkeypatch.setattr(Ring, "open", HighRing)
        writing = Writing(tmp_path, monkeypatch)
        write = writing.log.prepare([update_of(1)])
        writing.writer.submit(write)
        await writing.stop()
        assert writing.answers.get_nowait() == (write, None)

    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, 2000), hard))
    try:
        uvloop.run(main())
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


def writes_that_outlast_the_stop(place, monkeypatch):
    """The record and the mark that a hanging ring still has when the log is closed."""
    writes = []

    class HangingRing(FakeRing):
        def write(self, first, second):
            writes.extend((first, second))
            self.idle = False

    async def main():
        monkeypatch.setattr(log_writer, "_STOP_S", 0)
        monkeypatch.setattr(Ring, "open", lambda: HangingRing(None))
        writing = Writing(place, monkeypatch)
        writing.writer.submit(writing.log.prepare([update_of(1)]))
        await writing.stop()

    uvloop.run(main())
    return writes


def test_a_write_that_outlasts_the_stop_puts_its_mark_into_no_other_file(tmp_path, monkeypatch):
    """The kernel looks up the mark's descriptor only when the record is durable."""
    _, mark = writes_that_outlast_the_stop(tmp_path, monkeypatch)
    assert os.path.samestat(os.fstat(mark.descriptor), os.stat(tmp_path / "synced.mark"))
    os.close(mark.descriptor)


def test_a_write_that_outlasts_the_stop_puts_its_record_into_no_other_file(tmp_path, monkeypatch):
    """Some kernels, such as 6.12.100, look up the record's descriptor only when a worker begins the write."""
    record, _ = writes_that_outlast_the_stop(tmp_path, monkeypatch)
    (segment,) = tmp_path.glob("*.log")
    assert os.path.samestat(os.fstat(record.descriptor), segment.stat())
    os.close(record.descriptor)


def unsynced_pages(descriptor):
    """How many pages of a file are not on the disk yet. Skips the test if the kernel cannot tell."""
    counts = ctypes.create_string_buffer(40)
    if ctypes.CDLL(None).syscall(CACHESTAT, descriptor, bytes(16), counts, 0):
        pytest.skip("Linux before 6.5")
    return sum(struct.unpack("5Q", counts)[1:3])


@has_ring
def test_the_first_write_is_on_the_disk_when_it_has_ended(tmp_path):
    ring = Ring.open()
    with open(tmp_path / "record", "wb") as record, open(tmp_path / "mark", "wb") as mark:
        os.write(mark.fileno(), b"x")
        if not unsynced_pages(mark.fileno()):
            pytest.skip("this file system writes at once")
        for number in range(20):
            data = b"%d" % number
            ring.write(FileWrite(record.fileno(), number, data), FileWrite(mark.fileno(), 0, data))
            while not ring.idle:
                ring.results()
            assert unsynced_pages(record.fileno()) == 0
    ring.close()


@has_ring
def test_the_second_write_waits_for_the_first_one(tmp_path):
    ring = Ring.open()
    with open(tmp_path / "a", "wb") as good, open("/dev/full", "wb") as full:
        for first, expected in (
            (good, [(FIRST, 3), (SECOND, 2)]),
            (full, [(FIRST, -errno.ENOSPC), (SECOND, -errno.ECANCELED)]),
        ):
            ring.write(FileWrite(first.fileno(), 0, b"abc"), FileWrite(good.fileno(), 3, b"de"))
            found = []
            while not ring.idle:
                found += ring.results()
            assert found == expected
    assert (tmp_path / "a").read_bytes() == b"abcde"
    ring.close()


def thread_names():
    for path in Path("/proc/self/task").glob("*/comm"):
        with suppress(OSError):  # The thread has ended.
            yield path.read_text().strip()


@has_ring
def test_the_caller_never_carries_out_a_write_itself():
    """XFS and Btrfs accept a write at once, and then let the caller wait for its sync. /dev/null also accepts
    it at once."""
    if tuple(map(int, re.findall(r"\d+", os.uname().release)[:2])) < (5, 15):
        pytest.skip("the kernel may not show its workers")

    def has_worker():
        with closing(Ring.open()) as ring, open(os.devnull, "wb") as null:
            ring.write(FileWrite(null.fileno(), 0, b"abc"), FileWrite(null.fileno(), 0, b"de"))
            while not ring.idle:
                ring.results()
            # A worker names itself after the thread for which it works.
            return f"iou-wrk-{threading.get_native_id()}" in thread_names()

    with ThreadPoolExecutor(1) as fresh:
        assert fresh.submit(has_worker).result()


class WordsOnArm(list):
    """The memory that a ring shares with the kernel, on a processor that reads ahead: until a fence, a result
    may be what it was before the kernel wrote it."""

    tail = 1
    fenced = False

    def __getitem__(self, place):
        if place == self.tail:
            self.fenced = False
        return super().__getitem__(place) if place <= self.tail or self.fenced else 0

    def release(self):
        self.fenced = True

    def acquire(self):
        assert self.fenced


def test_results_are_read_only_after_the_processor_knows_that_there_are_any():
    ring = Ring.__new__(Ring)
    # The head, the tail, and two results: the name, an unused word, the number of bytes and the flags.
    ring._words = ring._lock = WordsOnArm([0, 2, FIRST, 0, 7, 0, SECOND, 0, 9, 0])
    ring._cq_head, ring._cq_tail, ring._cq_mask, ring._cqes = 0, 1, 7, 2
    ring._under_way = {FIRST: b"", SECOND: b""}
    assert ring.results() == [(FIRST, 7), (SECOND, 9)]
    ring.descriptor = -1


def test_a_python_without_ctypes_has_no_ring(monkeypatch):
    monkeypatch.setitem(sys.modules, "ctypes", None)
    assert runpy.run_path(sys.modules[Ring.__module__].__file__)["Ring"].open() is None


@has_ring
@pytest.mark.xfail(
    strict=True,
    raises=AssertionError,
    reason="with io_uring, a write is timed until the event loop sees its end",
)
def test_a_busy_event_loop_is_not_taken_for_a_slow_disk(tmp_path, monkeypatch):
    clock, seconds = SimpleNamespace(monotonic=lambda: 0), []
    monkeypatch.setattr(log_writer, "time", clock)
    monkeypatch.setattr(log_writer, "warn_if_slow", lambda took_s, _: seconds.append(took_s))

    def be_busy_after_the_write(ring):
        poll = select.poll()
        poll.register(ring.descriptor, select.POLLIN)
        poll.poll(60_000)
        clock.monotonic = lambda: 1

    async def main():
        writing = Writing(tmp_path, monkeypatch)
        await writing.write(update_of(1, HardState(1, 1)))
        while not (writing.writer._ring.idle and writing.writer._thread.idle):
            await asyncio.sleep(0.001)
        write = writing.log.prepare([update_of(2)])
        writing.writer.submit(write)
        be_busy_after_the_write(writing.writer._ring)
        await writing.answers.get()
        await writing.stop()

    uvloop.run(main())
    assert not any(seconds)

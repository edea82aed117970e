"""A user's or group's quota limits the free space. Only root can set one, so the kernel is imitated."""

import errno
import os
import runpy
import struct
import sys
from contextlib import closing
from unittest.mock import Mock

import pytest

from quoit.base.errors import DiskFull
from quoit.runtime import quota
from quoit.runtime.disk import RealDisk
from quoit.runtime.machine import measure
from quoit.storage.engine import RocksEngine
from quoit.storage.log import Log
from quoit.storage.tight import give_room
from tests.known_limits import beyond
from tests.unit.storage.helpers import SEGMENT_BYTES, entries, update, write

MIB = 1 << 20
FREE = 500 * MIB
USER, GROUP = (0, 70001), (1, 70002)
PAST_S, FUTURE_S = 1, 0xFFFFFFFF


class Kernel:
    """Answers `quotactl_fd` with the structures of `linux/dqblk_xfs.h`."""

    def __init__(self):
        self.flags = 0b1111
        self.quotas = {}
        self.calls = 0

    def limit(self, owner, hard=0, used=0, *, soft=0, end_s=0, files=(0, 0)):
        """Sizes are in MiB. `files` has their limit and their number."""
        self.quotas[owner] = struct.pack(
            "=8x6Q2I", hard * 2048, soft * 2048, files[0], 0, used * 2048, files[1], 0, end_s
        )

    def __call__(self, number, descriptor, command, owner, answer):
        self.calls += 1
        if command.value >> 8 == 0x5805:
            answer.raw = struct.pack("=bxH", 1, self.flags)
        else:
            answer.raw = self.quotas.get((command.value & 0xFF, owner.value), b"")


@pytest.fixture
def kernel(tmp_path, monkeypatch):
    kernel = Kernel()
    blocks = FREE // 4096
    disk = os.statvfs_result((4096, 4096, 2 * blocks, blocks, blocks, 9000, 8000, 8000, 0, 255))
    tmp_path.chmod(0o700)
    (tmp_path / "status").write_text("Seccomp:\t0\n")
    monkeypatch.setattr(quota, "_STATUS", tmp_path / "status")
    monkeypatch.setattr(quota, "_syscall", kernel)
    monkeypatch.setattr(quota, "_has_quotas", {})
    monkeypatch.setattr(os, "statvfs", lambda place: disk)
    monkeypatch.setattr(os, "geteuid", lambda: USER[1])
    monkeypatch.setattr(os, "getegid", lambda: GROUP[1])
    return kernel


@pytest.fixture
def free_bytes(tmp_path):
    return RealDisk(str(tmp_path)).free_bytes


def test_a_flush_waits_until_the_quota_has_room(tmp_path, kernel, free_bytes):
    with closing(RocksEngine(str(tmp_path / "data"), free_bytes)) as engine:
        engine.fill({b"mkey": b"value"})
        kernel.limit(USER, 100, 100)
        with pytest.raises(DiskFull):
            engine.flush()
        kernel.limit(USER, 200, 100)
        engine.flush()


@pytest.mark.parametrize(
    ("user", "group", "left"),
    [(0, 0, 500), (50, 0, 40), (50, 30, 20), (30, 50, 20), (900, 900, 500), (5, 0, 0)],
)
def test_the_tightest_limit_counts(kernel, free_bytes, user, group, left):
    kernel.limit(USER, user, 10)
    kernel.limit(GROUP, group, 10)
    assert free_bytes() == left * MIB


@pytest.mark.parametrize(("end_s", "left"), [(0, 30), (FUTURE_S, 30), (PAST_S, 0)])
def test_a_soft_limit_counts_after_its_grace_period(kernel, free_bytes, end_s, left):
    kernel.limit(USER, 50, 20, soft=10, end_s=end_s)
    assert free_bytes() == left * MIB


@pytest.mark.parametrize(("files", "left"), [(900, FREE), (990, 0)])
def test_a_quota_that_allows_few_more_files_is_used_up(kernel, free_bytes, files, left):
    kernel.limit(USER, files=(1000, files))
    assert free_bytes() == left


@pytest.mark.slow
def test_the_log_opens_if_only_a_few_more_files_are_allowed(tmp_path, kernel, monkeypatch):
    disk = RealDisk(str(tmp_path / "log"))
    with closing(Log.open(disk, SEGMENT_BYTES)[0]) as log:
        write(log, update(0, entries(1, 3)))
    kernel.limit(USER, files=(1000, 960))
    monkeypatch.setattr(quota, "_read_quotas", lambda descriptor, disk: [kernel.quotas[USER]])
    give_room(disk)
    log, recovery = Log.open(disk, SEGMENT_BYTES)
    log.close()
    assert recovery.shards[0].entries == entries(1, 3)


@pytest.mark.slow
@pytest.mark.xfail(
    strict=True, raises=AssertionError, reason="a start with few files left gives up the reserve"
)
def test_a_start_with_few_files_left_keeps_room_for_deletions(tmp_path, kernel, monkeypatch):
    disk = RealDisk(str(tmp_path / "log"))
    Log.open(disk, 4 * MIB)[0].close()
    kernel.limit(USER, files=(1000, 960))
    monkeypatch.setattr(quota, "_read_quotas", lambda descriptor, disk: [kernel.quotas[USER]])
    give_room(disk)
    with closing(Log.open(disk, 4 * MIB)[0]) as log:
        assert not log.is_scarce


@pytest.mark.slow
@pytest.mark.xfail(
    strict=True, raises=AssertionError, reason="each start takes one of the last files"
)
def test_restarts_do_not_use_up_the_last_files(tmp_path, kernel, monkeypatch):
    disk = RealDisk(str(tmp_path / "log"))
    with closing(Log.open(disk, SEGMENT_BYTES)[0]) as log:
        write(log, update(0, entries(1, 3)))
    kernel.limit(USER, files=(1000, 990))
    monkeypatch.setattr(quota, "_read_quotas", lambda descriptor, disk: [kernel.quotas[USER]])
    before = len(disk.list())
    for _ in range(10):
        give_room(disk)
        with closing(Log.open(disk, SEGMENT_BYTES)[0]) as log:
            log.release()
            write(log)
    assert len(disk.list()) < before + 10


@pytest.mark.slow
@pytest.mark.xfail(
    strict=True, raises=AssertionError, reason="with few files left, deletions make no room"
)
def test_deleted_data_give_their_files_back_if_few_are_left(tmp_path, kernel, free_bytes):
    with closing(RocksEngine(str(tmp_path / "data"), free_bytes)) as engine:
        engine.fill({b"mkey": b"value"})
        engine.flush()
        kernel.limit(USER, files=(1000, 937))
        engine.write([([(b"m", b"n")], {})])
        engine.compact()
        assert not engine.tables()


@pytest.mark.parametrize(("size", "words"), [(50 * MIB, "quota is used up"), (2 * FREE, "is full")])
def test_the_error_says_whether_the_quota_or_the_disk_lacks_room(
    tmp_path, kernel, monkeypatch, size, words
):
    kernel.limit(USER, 50, 10)
    monkeypatch.setattr(quota, "_read_quotas", lambda descriptor, disk: [kernel.quotas[USER]])
    file = RealDisk(str(tmp_path)).open("a", create=True)
    with closing(file), pytest.raises(DiskFull, match=words):
        file.allocate(size)


def test_a_limit_that_is_no_longer_enforced_does_not_count(kernel, free_bytes):
    kernel.limit(USER, 50)
    assert free_bytes() == 50 * MIB
    kernel.flags = 0b1101
    assert free_bytes() == FREE


def test_the_own_group_does_not_count_if_new_files_get_another(tmp_path, kernel, free_bytes):
    kernel.limit(GROUP, 50)
    tmp_path.chmod(0o2700)
    assert free_bytes() == FREE


def test_root_has_no_quota(kernel, free_bytes, monkeypatch):
    kernel.limit(GROUP, 50)
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    assert free_bytes() == FREE


def test_a_disk_without_quotas_is_asked_only_once(kernel, free_bytes):
    kernel.flags = 0
    assert (free_bytes(), free_bytes(), kernel.calls) == (FREE, FREE, 1)


def test_a_process_under_a_seccomp_filter_never_asks(tmp_path, kernel, free_bytes):
    (tmp_path / "status").write_text("NoNewPrivs:\t1\nSeccomp:\t2\nSeccomp_filters:\t1\n")
    assert (free_bytes(), kernel.calls) == (FREE, 0)


@pytest.mark.parametrize(
    "has_descriptor", [True, beyond("asking for a quota takes a file descriptor", False)]
)
def test_a_used_up_quota_leaves_no_room(kernel, free_bytes, monkeypatch, has_descriptor):
    kernel.limit(USER, 50, 50)
    with monkeypatch.context() as patch:
        if not has_descriptor:
            patch.setattr(os, "open", Mock(side_effect=OSError(errno.EMFILE, "Too many files")))
        free = free_bytes()
    assert free == 0


def test_the_status_shows_the_quota_as_the_disk(tmp_path, kernel):
    kernel.limit(USER, 50, 10)
    descriptor = os.open(tmp_path, os.O_RDONLY)
    machine = measure(descriptor, None)
    os.close(descriptor)
    assert (machine.disk, machine.free) == (50 * MIB, 40 * MIB)


@pytest.mark.parametrize(
    "ctypes",
    [None, Mock(CDLL=Mock(side_effect=OSError("Dynamic loading not supported")))],
    ids=["no ctypes", "no libraries"],
)
def test_a_python_that_cannot_ask_for_quotas_measures_the_disk(
    tmp_path, kernel, monkeypatch, ctypes
):
    monkeypatch.setitem(sys.modules, "ctypes", ctypes)
    room = runpy.run_path(quota.__file__)["room_at"](str(tmp_path))
    assert room.f_bavail * room.f_frsize == FREE

"""Each file operation of a start fails in turn, and then the disk works again. The start may stop, but the
node must end up with what it would have had without the fault.

This covers the operations of Python code, and not those inside RocksDB."""

import builtins
import errno
import io
import os
import random
import shutil
import sys
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from unittest.mock import Mock

import pytest

from quoit.base.errors import DiskFault, EngineDamaged
from quoit.data.errors import CommandError
from quoit.runtime import opening, salvage
from quoit.runtime.alone import open_log
from quoit.runtime.directory import DirectoryLock
from quoit.runtime.disk import PatientDisk, RealDisk, Shortage
from quoit.runtime.quarantine import Quarantine
from quoit.runtime.seams import RealClock
from quoit.runtime.spares import SparedEngine
from quoit.shard.state import ShardState, decode_state, encode_state, state_key
from quoit.storage.log import Log
from quoit.storage.peer_marks import PeerMark, PeerMarks, write_peer_marks
from tests.sleeping import replace_sleep
from tests.unit.runtime.test_driver import options
from tests.unit.runtime.test_salvage import record, spoil
from tests.unit.runtime.test_table_end import spoil_end
from tests.unit.storage.helpers import SEGMENT_BYTES, entries, update, write

CALLS = (
    "open", "stat", "lstat", "fstat", "listdir", "scandir", "pread", "pwrite", "fsync", "fdatasync", "mkdir",
    "link", "rename", "replace", "unlink", "remove", "rmdir", "truncate", "ftruncate", "statvfs",
)  # fmt: skip
KEYS = [record(number, 0)[0] for number in range(60)]
STEPS = [{key: random.Random(key * step).randbytes(500) for key in KEYS[::step]} for step in (1, 2)]
"""What the entries of the log stand for. Each has a table of its own."""


@contextmanager
def started(place):
    with ExitStack() as undo:
        lock = DirectoryLock(place)
        undo.callback(lock.release)
        directory = opening.DataDirectory(options(place.parent, engine="rocks"), lock, RealClock())
        try:
            yield directory
        finally:
            for name in ("log", "engine"):
                if hasattr(directory, name):
                    undo.callback(getattr(directory, name).close)


def outcome(directory, found):
    """What the node knows, and what it has once it has applied its log."""
    values = dict.fromkeys([*KEYS, *(key + b"never" for key in KEYS)], "lost")
    for key in values:
        with suppress(CommandError):
            values[key] = directory.engine.read(key)
    recovery = found.recovery
    applied = decode_state(directory.engine.get(state_key(0))).applied_index
    for entry in recovery.shards[0].entries:
        if entry.index > applied:
            values |= STEPS[entry.index - 1]
    return values | {
        "damage": (recovery.damaged, recovery.amnesia, recovery.mended),
        "peers": found.marks,
        "history": directory.log.old.wanted_ms,
    }


def flush(data, index, records):
    state = encode_state(ShardState(applied_index=index, applied_term=1, slot_high=16383))
    with closing(SparedEngine(str(data))) as engine:
        engine.write([([], {**records, state_key(0): state})])
        engine.flush()


def intact(place, compacted=2):
    with started(place) as directory:
        directory.open()
    with closing(Log.open(RealDisk(str(place / "log")), SEGMENT_BYTES)[0]) as log:
        write(log, update(0, entries(1, 3), hard=(1, 1)))
        if compacted:
            write(log, update(0, compacted=(compacted, 1)))
    for index, records in enumerate(STEPS, 1):
        flush(place / "data", index, records)
    write_peer_marks(RealDisk(str(place)), PeerMarks({2: PeerMark(1, 1, 1)}))
    (place / "log" / "history.wanted").write_text("7\n")


def suspected(place, compacted=2):
    """Let the next start salvage the engine. Returns its newest table."""
    intact(place, compacted)
    Quarantine(str(place), alone=True).found(EngineDamaged("block 7"), 1, alone=True)
    return max((place / "data").glob("*.sst"))


def whole_log(place):
    spoil(suspected(place, compacted=0), 1)
    flush(place / "data.new", 2, {})  # An earlier salvage has not come further.


def dispensable_table(place):
    spoil(suspected(place, compacted=1), 1)


def bad_block(place):
    spoil(suspected(place), 1)


def earlier_loss(place):
    bad_block(place)
    with started(place) as directory:
        directory.open()


def bad_end(place):
    spoil_end(suspected(place))
    shutil.rmtree(place / "data" / "spare")


def power_cut(place):
    """It has left an unfinished manifest, and the copy of a table whose number was used again."""
    table, data = suspected(place), place / "data"
    (data / "MANIFEST-000999").write_bytes(b"")
    shutil.copy(data / "spare" / table.name, min((data / "spare").glob("*.sst")))


class Faults:
    """seen  the operations so far. Each is a call, its file, and the lines of quoit that have led to it
    target  the operation that fails. A read fails twice in a row, because some callers try a smaller one
    code    its error number
    """

    def __init__(self, target=None, code=errno.EIO):
        self.seen = {}
        self.target = target
        self.code = code
        self._fails_again = False

    def open(self, directory):
        """`directory.open()`, with the fault."""
        with pytest.MonkeyPatch.context() as patch:
            for owner, name in [(io, "open"), (builtins, "open"), *((os, one) for one in CALLS)]:
                patch.setattr(owner, name, partial(self._call, name, getattr(owner, name)))
            return directory.open()

    def _call(self, name, real, file, *args, **named):
        lines, frame = [], sys._getframe()
        while frame := frame.f_back:
            if frame.f_globals.get("__name__", "").startswith("quoit."):
                lines.append(f"{frame.f_code.co_name}:{frame.f_lineno}")
        last = "" if isinstance(file, int) else os.path.basename(file)
        operation = (name, last if last.endswith(".sst") else "", *lines)
        is_target = operation == self.target and operation not in self.seen
        self.seen[operation] = None
        fails = is_target or (self._fails_again and name == "pread")
        if name == "pread":
            self._fails_again = is_target
        if fails:
            raise OSError(self.code, os.strerror(self.code))
        return real(file, *args, **named)


def outcome_with(faults, original, place):
    shutil.rmtree(place, ignore_errors=True)
    shutil.copytree(original, place)
    with started(place) as directory, suppress(DiskFault, OSError):
        return outcome(directory, faults.open(directory))
    with started(place) as directory:
        return outcome(directory, directory.open())


def hurry(patch):
    replace_sleep(patch, lambda _: None)
    for name in ("fsync", "fdatasync"):
        patch.setattr(os, name, lambda _: None)
    patch.setattr(opening, "open_log", partial(open_log, segment_bytes=SEGMENT_BYTES))
    patch.setattr("quoit.storage.mark.SLOT_BYTES", 4096)


def sweep(tmp_path, monkeypatch, prepare, function, code=errno.EIO):
    """Fail each operation within this function of quoit."""
    hurry(monkeypatch)
    original, place, watch = tmp_path / "original" / "n1", tmp_path / "n1", Faults()
    prepare(original)
    expected = outcome_with(watch, original, place)
    assert all(expected[key] in (value, "lost") for key, value in (STEPS[0] | STEPS[1]).items())
    targets = [one for one in watch.seen if any(at.startswith(f"{function}:") for at in one)]
    assert targets
    for target in targets:
        assert outcome_with(Faults(target, code), original, place) == expected, target


@pytest.mark.long
@pytest.mark.parametrize("prepare", [whole_log, dispensable_table, bad_block, bad_end, power_cut])
def test_no_failed_operation_changes_the_result_of_a_salvage(tmp_path, monkeypatch, prepare):
    sweep(tmp_path, monkeypatch, prepare, "repair")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("prepare", "function"),
    [
        (intact, "open"),
        (earlier_loss, "find_losses"),
        (whole_log, "read_log"),
        (whole_log, "_discard"),
        (dispensable_table, "opened_without"),
        (power_cut, "_name_manifest"),
        (power_cut, "_is_of_another"),
    ],
)
def test_no_failed_operation_passes_for_damage_or_absence(tmp_path, monkeypatch, prepare, function):
    sweep(tmp_path, monkeypatch, prepare, function)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("prepare", "function", "code"),
    [
        (intact, "read_peer_marks", errno.ENFILE),
        (intact, "read_wanted", errno.EMFILE),
        (whole_log, "read_log", errno.ENOMEM),
        (dispensable_table, "opened_without", errno.ENFILE),
        (power_cut, "_name_manifest", errno.ENOMEM),
        (power_cut, "_is_of_another", errno.ENFILE),
    ],
)
def test_no_shortage_passes_for_damage_or_absence(tmp_path, monkeypatch, prepare, function, code):
    sweep(tmp_path, monkeypatch, prepare, function, code)


def test_a_lasting_lack_of_memory_does_not_damage_the_log(tmp_path, monkeypatch):
    def pread(fd, size, offset, real=os.pread):
        if offset == 0 and os.path.samestat(os.fstat(fd), segment.stat()):
            raise OSError(errno.ENOMEM, os.strerror(errno.ENOMEM))
        return real(fd, size, offset)

    hurry(monkeypatch)
    with closing(Log.open(RealDisk(str(tmp_path)), SEGMENT_BYTES)[0]) as log:
        write(log, update(0, entries(1, 3), hard=(1, 1)))
    segment = min(tmp_path.glob("0*.log"))
    with monkeypatch.context() as patch, suppress(Shortage):
        patch.setattr(os, "pread", pread)
        Log.open(PatientDisk(str(tmp_path)), SEGMENT_BYTES)[0].close()
    log, recovery = Log.open(RealDisk(str(tmp_path)), SEGMENT_BYTES)
    log.close()
    assert [entry.index for entry in recovery.shards[0].entries] == [1, 2]
    assert not recovery.shards[0].damaged


@pytest.mark.slow
def test_what_a_crashed_salvage_has_left_costs_no_key_if_it_cannot_be_deleted(
    tmp_path, monkeypatch
):
    hurry(monkeypatch)
    original, place, watch = tmp_path / "original" / "n1", tmp_path / "n1", Faults()
    dispensable_table(original)
    (original / "data" / "older").mkdir()
    shutil.copy(original / "data" / "CURRENT", original / "data" / "older")
    expected = outcome_with(watch, original, place)
    assert "lost" not in expected.values()
    target = next(
        one for one in watch.seen if one[0] == "unlink" and one[2].startswith("leave_out_newest:")
    )
    assert outcome_with(Faults(target), original, place) == expected


@pytest.mark.slow
def test_a_salvage_drops_no_key_if_rocksdb_does_without_a_filter(tmp_path, monkeypatch):
    hurry(monkeypatch)
    original, place = tmp_path / "original" / "n1", tmp_path / "n1"
    bad_block(original)
    expected = outcome_with(Faults(), original, place)

    def without_filter(data, real=salvage.open_damaged):
        engine = real(data)
        # A scan does not use the filter.
        engine.get = lambda key: dict(engine.scan(key, key + b"\0")).get(key)
        return engine

    monkeypatch.setattr(salvage, "open_damaged", without_filter)
    assert outcome_with(Faults(), original, place) == expected


def pauses_of_failed_read(file):
    with pytest.MonkeyPatch.context() as patch, pytest.raises(DiskFault):
        replace_sleep(patch, sleep := Mock())
        patch.setattr(os, "pread", Mock(side_effect=OSError(errno.EIO, os.strerror(errno.EIO))))
        file.pread(0, 1)
    return sleep.call_count


def test_a_start_waits_only_once_for_a_file_with_bad_blocks(tmp_path):
    with closing(PatientDisk(str(tmp_path)).open("file", create=True)) as file:
        assert pauses_of_failed_read(file)
        assert not pauses_of_failed_read(file)


def test_a_running_node_does_not_wait_for_its_log(tmp_path, monkeypatch):
    hurry(monkeypatch)
    with started(tmp_path / "n1") as directory:
        directory.open()
        assert not pauses_of_failed_read(directory.log._files.get(1))

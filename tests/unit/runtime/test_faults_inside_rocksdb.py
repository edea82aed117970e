"""A file operation inside RocksDB fails during a start, and then the system works again. The errors have the
texts that RocksDB gives them."""

import errno
import os
from contextlib import closing, suppress
from itertools import count

import pytest

from quoit.base.errors import DiskFault, EngineDamaged
from quoit.runtime.disk import RealDisk, Shortage
from quoit.runtime.quarantine import Quarantine
from quoit.storage import rocks
from quoit.storage.log import Log
from tests.known_limits import beyond
from tests.unit.runtime.test_each_failed_operation import (
    STEPS,
    flush,
    hurry,
    intact,
    outcome,
    started,
)
from tests.unit.runtime.test_salvage import spoil
from tests.unit.storage.helpers import SEGMENT_BYTES, entries, update, write

pytestmark = pytest.mark.slow

OPENING = "IO error: While opening a file for sequentially reading: data/CURRENT: "
READING = "IO error: While pread offset 0 len 4096: data/000020.sst: "


@pytest.fixture(autouse=True)
def _hurried(monkeypatch):
    hurry(monkeypatch)


def start(place):
    with started(place) as directory:
        return outcome(directory, directory.open())


def start_despite(place, text, failing):
    """The outcome of a start in which the attempts to open an engine with these numbers fail. If it stops,
    that of the next one."""
    attempts = count()

    def opened(*args, real=rocks.Rdict, **named):
        if next(attempts) in failing:
            raise Exception(text)
        return real(*args, **named)

    with pytest.MonkeyPatch.context() as patch, suppress(DiskFault, Shortage):
        patch.setattr(rocks, "Rdict", opened)
        return start(place)
    return start(place)


def older_log(place):
    """The log and the spare copy of the node's records lack the last table, which has a bad block."""
    data = place / "data"
    with started(place) as directory:
        directory.open()
    with closing(Log.open(RealDisk(str(place / "log")), SEGMENT_BYTES)[0]) as log:
        write(log, update(0, entries(1, 2), hard=(1, 1)))
    flush(data, 1, STEPS[0])
    own = (data / "spare" / "own").read_bytes()
    flush(data, 2, STEPS[1])
    (data / "spare" / "own").write_bytes(own)
    spoil(max(data.glob("*.sst")), 1)
    Quarantine(str(place), alone=True).found(EngineDamaged("block 7"), 1, alone=True)


@pytest.mark.parametrize(
    ("text", "failing"),
    [
        (OPENING + os.strerror(errno.ENFILE), range(1)),
        (OPENING + os.strerror(errno.EMFILE), range(100)),
        (READING + os.strerror(errno.EIO), range(1)),
        (os.strerror(errno.ENOSPC), range(1)),
        (os.strerror(errno.EDQUOT), range(1)),
    ],
)
def test_an_older_log_does_not_replace_an_engine_that_can_be_read_later(tmp_path, text, failing):
    older_log(tmp_path / "n1")
    found = start_despite(tmp_path / "n1", text, failing)
    assert all(found[key] in (value, "lost") for key, value in STEPS[1].items())


@pytest.mark.parametrize(
    "is_damaged", [False, beyond("a damaged CURRENT and an outdated spare hide an older log", True)]
)
def test_an_older_log_does_not_replace_an_engine_whose_current_is_damaged(tmp_path, is_damaged):
    older_log(tmp_path / "n1")
    if is_damaged:
        (tmp_path / "n1" / "data" / "CURRENT").write_bytes(bytes(16))
    found = start(tmp_path / "n1")
    assert all(found[key] in (value, "lost") for key, value in STEPS[1].items())


def test_a_lack_of_memory_while_rocksdb_checks_its_tables_is_no_damage(tmp_path):
    text = (
        "Corruption: Can't access /000020.sst: IO error: while stat a file for size: data/000020.sst: "
        + os.strerror(errno.ENOMEM)
    )
    intact(tmp_path / "n1")
    found = start_despite(tmp_path / "n1", text, range(1))
    assert all(found[key] == value for key, value in STEPS[1].items())

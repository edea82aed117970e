"""A flush or compaction in another thread may run after a write has begun, and before RocksDB has it."""

from contextlib import closing

import pytest

from quoit.base.errors import DiskFull
from quoit.storage.engine import RocksEngine


class Disk:
    """Each write asks for the free space, and that system call lets the other thread run."""

    def __init__(self):
        self.free = 1 << 40
        self.other_thread = []

    def free_bytes(self):
        if self.other_thread:
            self.other_thread.pop()()
        return self.free


@pytest.fixture
def disk():
    return Disk()


@pytest.fixture
def engine(tmp_path, disk):
    with closing(RocksEngine(str(tmp_path), disk.free_bytes)) as opened:
        yield opened


@pytest.mark.parametrize("as_range", [True, False])
def test_deletions_that_a_compaction_has_missed_get_another_one(engine, disk, as_range):
    keys = [b"m%d" % number for number in range(25_000)]
    engine.write([([], dict.fromkeys(keys[:10], b"value"))])
    engine.flush()
    disk.other_thread.append(engine.compact)
    engine.write([([(b"m", b"n")], {}) if as_range else ([], dict.fromkeys(keys))])
    assert not disk.other_thread
    engine.flush()
    assert engine.wants_compaction
    engine.compact()
    assert not engine.tables()


def test_a_write_that_a_flush_has_missed_needs_room_in_the_next_one(engine, disk):
    disk.other_thread.append(engine.flush)
    engine.write([([], {b"ma": bytes(2 << 20)})])
    assert not disk.other_thread
    disk.free = 1 << 20
    with pytest.raises(DiskFull):
        engine.flush()

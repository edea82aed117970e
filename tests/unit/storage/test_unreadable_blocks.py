"""Linux reads a block before it writes a part of it, so such a write fails if the block is unreadable."""

import errno
import os
from pathlib import Path

import pytest

from quoit.runtime.directory import DirectoryLock
from quoit.sim.disk import PAGE_BYTES
from quoit.storage.mark import SLOT_BYTES
from quoit.storage.unheard import known_sequence
from tests.unit.storage.helpers import entries, new_disk, open_log, restart, update, write


@pytest.mark.parametrize("slot", range(4))
@pytest.mark.parametrize(("shards", "page"), [(1, 0), (200, 1)])
def test_the_log_goes_on_with_an_unreadable_block_in_the_mark(
    slot: int, shards: int, page: int
) -> None:
    disk = new_disk()
    log, _ = open_log(disk)
    write(log, *[update(shard, entries(1, 2)) for shard in range(shards)])
    disk.lose("synced.mark", slot * SLOT_BYTES // PAGE_BYTES + page)
    log, _ = restart(disk)
    for index in range(2, 5):
        write(log, update(0, hard=(index, 1)))
        write(log, update(0, entries(index, index + 1)))
    _, recovery = restart(disk)
    assert not recovery.damaged
    assert recovery.shards[0].entries == entries(1, 5)


def test_a_start_replaces_the_file_unheard_if_it_is_unreadable() -> None:
    disk = new_disk()
    open_log(disk)
    disk.lose("unheard", 0)
    restart(disk)
    assert known_sequence(disk, 2, 99) == 1


def test_a_store_opens_although_its_lock_file_is_unreadable(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    DirectoryLock(tmp_path, yields=True).release()
    path, pwrite = tmp_path / "lock", os.pwrite
    before = path.stat()

    def reading_first(fd: int, data: bytes, offset: int) -> int:
        if os.path.samestat(os.fstat(fd), before) and os.fstat(fd).st_size:
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        return pwrite(fd, data, offset)

    monkeypatch.setattr(os, "pwrite", reading_first)
    DirectoryLock(tmp_path, yields=True).release()
    assert path.read_bytes() == b"yields"
    assert path.stat().st_mtime_ns == before.st_mtime_ns

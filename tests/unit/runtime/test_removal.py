"""When the room of a removed file comes back."""

import contextlib
import errno
import os

import pytest

from quoit.base.errors import DiskFull
from quoit.runtime import disk
from tests.real.nodes import until


def is_open(path):
    targets = []
    for descriptor in os.listdir("/proc/self/fd"):
        with contextlib.suppress(FileNotFoundError):
            targets.append(os.readlink(f"/proc/self/fd/{descriptor}"))
    return f"{path} (deleted)" in targets


@pytest.fixture
def segment(tmp_path):
    path = tmp_path / "1.log"
    with path.open("wb") as file:
        file.truncate(64 * 1024 * 1024)
    return path


def test_the_log_does_not_wait_until_the_blocks_of_a_large_file_are_free(segment, monkeypatch):
    monkeypatch.setattr(disk, "usable_bytes", lambda found: 1 << 40)
    with disk._freeing:
        disk.RealDisk(str(segment.parent)).remove(segment.name)
        assert not segment.exists()
        assert is_open(segment)
    until(lambda: not is_open(segment), "the file to be closed")


def test_a_crowded_disk_gets_the_room_at_once(segment, monkeypatch):
    monkeypatch.setattr(disk, "usable_bytes", lambda found: 1 << 20)
    with disk._freeing:
        disk.RealDisk(str(segment.parent)).remove(segment.name)
        assert not segment.exists()
        assert not is_open(segment)


def test_the_removal_of_a_long_history_does_not_use_up_the_descriptors(tmp_path, monkeypatch):
    monkeypatch.setattr(disk, "usable_bytes", lambda found: 1 << 40)
    monkeypatch.setattr(disk, "_FREE_PAUSE_S", 0)
    paths = [tmp_path / f"{number}.old" for number in range(40)]
    with disk._freeing:
        for path in paths:
            with path.open("wb") as file:
                file.truncate(64 * 1024 * 1024)
            disk.RealDisk(str(tmp_path)).remove(path.name)
        assert 0 < sum(map(is_open, paths)) <= 16
    until(lambda: not any(map(is_open, paths)), "the files to be closed")


def test_the_room_of_a_removed_file_can_be_reserved_at_once_under_a_quota(segment, monkeypatch):
    """The free space may not show a user's quota. The log deletes its history to get a new segment."""

    def fallocate(descriptor, offset, size):
        if segment.exists() or is_open(segment):
            raise OSError(errno.EDQUOT, os.strerror(errno.EDQUOT))

    monkeypatch.setattr(disk, "usable_bytes", lambda found: 1 << 40)
    monkeypatch.setattr(os, "posix_fallocate", fallocate)
    directory = disk.RealDisk(str(segment.parent))
    with contextlib.closing(directory.open("2.log", create=True)) as file:
        with pytest.raises(DiskFull):
            file.allocate(4096)
        directory.remove(segment.name)
        file.allocate(4096)

"""Measures the node's disk and memory."""

import os
from contextlib import suppress
from pathlib import Path

from quoit.cluster.vitals import Machine
from quoit.runtime.disk import usable_bytes
from quoit.runtime.quota import room_at

__all__ = ["measure", "resident_bytes", "used_bytes"]


def used_bytes(directory: int) -> int | None:
    """The room that the files below this descriptor take. Hard links count once. Blocks."""
    blocks: dict[int, int] = {}
    try:
        for _, _, names, folder in os.fwalk(dir_fd=directory):
            for name in names:
                with suppress(FileNotFoundError):
                    found = os.stat(name, dir_fd=folder, follow_symlinks=False)
                    blocks[found.st_ino] = found.st_blocks
    except OSError:
        return None
    return 512 * sum(blocks.values())


def measure(directory: int, used: int | None) -> Machine:
    """The disk of the directory with this descriptor, and the memory of this process. Blocks."""
    disk = free = None
    with suppress(OSError):
        found = room_at(directory)
        if found.f_blocks:
            disk, free = found.f_blocks * found.f_frsize, usable_bytes(found)
    return Machine(used, disk, free, resident_bytes())


def resident_bytes() -> int | None:
    """The resident memory of this process, if the system tells it."""
    try:
        return int(Path("/proc/self/statm").read_bytes().split()[1]) * os.sysconf("SC_PAGE_SIZE")
    except OSError:
        return None

"""Measures the room on a disk within the quotas of this process's user and group, which `statvfs` ignores.

Linux tells them through `quotactl_fd` since 5.14. This module uses the commands that were made for XFS,
because other file systems answer them too, and the ordinary ones wait while a file system is frozen. The
layouts are those of `linux/dqblk_xfs.h`. A quota that cannot be read counts as none.
"""

import os
import stat
import struct
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

__all__ = ["room_at"]

_syscall: Any = None
with suppress(ImportError, OSError):  # Some builds of Python lack ctypes, or cannot load libraries.
    import ctypes

    _syscall = ctypes.CDLL(None).syscall

_QUOTACTL_FD = 443
"""The number of the system call, which is the same on x86-64 and ARM."""
_GET_QUOTA, _GET_STATE = 0x5803, 0x5805
_USER, _GROUP = 0, 1
_ENFORCED = {_USER: 1 << 1, _GROUP: 1 << 3}
_ANSWER_BYTES = 112
_BLOCK_BYTES = 512
_STATUS = Path("/proc/self/status")
_state = struct.Struct("=2xH")
_quota = struct.Struct("=8x6Q2I")

_has_quotas: dict[int, bool] = {}
"""For each file system, whether it enforced quotas at the first look. The others cost no further calls."""


def room_at(place: str | int) -> os.statvfs_result:
    """Like `os.statvfs`, but a quota takes the place of the disk if it leaves fewer blocks or files."""
    found = os.statvfs(place)
    if _has_quotas.get(found.f_fsid, True):
        with suppress(OSError):
            descriptor = place if isinstance(place, int) else os.open(place, os.O_RDONLY)
            try:
                for quota in _read_quotas(descriptor, found.f_fsid):
                    found = _within(found, quota)
            finally:
                if descriptor != place:
                    os.close(descriptor)
    return found


def _read_quotas(descriptor: int, disk: int) -> list[bytes]:
    """The quotas that limit this file, or new files in this directory."""
    if disk not in _has_quotas:
        _has_quotas[disk] = _may_ask() and bool(_enforced(descriptor))
    if not _has_quotas[disk]:
        return []
    found = os.fstat(descriptor)
    owners = {_USER: found.st_uid, _GROUP: found.st_gid}
    if stat.S_ISDIR(found.st_mode):
        owners[_USER] = os.geteuid()
        if not found.st_mode & stat.S_ISGID:
            owners[_GROUP] = os.getegid()
    # XFS keeps its default limits under the number 0, and does not apply them to that owner.
    kinds = [kind for kind in _enforced(descriptor) if owners[kind]]
    return [_ask(descriptor, _GET_QUOTA, kind, owners[kind]) for kind in kinds]


def _may_ask() -> bool:
    # Most file systems let root exceed all quotas.
    if _syscall is None or os.geteuid() == 0 or not _STATUS.exists():
        return False
    # A seccomp filter may kill the process for this call, as systemd's `@system-service` does.
    return b"Seccomp:\t2" not in _STATUS.read_bytes()


def _enforced(descriptor: int) -> list[int]:
    """The kinds of quota that are enforced now. The limits of the others can still be read."""
    (flags,) = _state.unpack_from(_ask(descriptor, _GET_STATE, _USER, 0))
    return [kind for kind, flag in _ENFORCED.items() if flags & flag]


def _ask(descriptor: int, command: int, kind: int, owner: int) -> bytes:
    """The kernel's answer. After a refusal it is all zeros, which means that there is no limit."""
    answer = ctypes.create_string_buffer(_ANSWER_BYTES)
    _syscall(*map(ctypes.c_long, (_QUOTACTL_FD, descriptor, command << 8 | kind, owner)), answer)
    return answer.raw


def _within(found: os.statvfs_result, quota: bytes) -> os.statvfs_result:
    hard, soft, hard_files, soft_files, used, files, files_end_s, end_s = _quota.unpack_from(quota)
    size = _limit(hard, soft, end_s) * _BLOCK_BYTES
    blocks = _tighter(found[2:5], size, used * _BLOCK_BYTES, found.f_frsize)
    inodes = _tighter(found[5:8], _limit(hard_files, soft_files, files_end_s), files, 1)
    return os.statvfs_result((*found[:2], *blocks, *inodes, *found[8:]))


def _limit(hard: int, soft: int, grace_end_s: int) -> int:
    """The limit that holds now, or 0 for none."""
    return soft if soft and 0 < grace_end_s <= time.time() else hard


def _tighter(disk: tuple[int, ...], limit: int, used: int, unit: int) -> tuple[int, ...]:
    """The total, free and available units of the disk or of the quota, whichever leaves less."""
    total, _, available = disk
    left = max(0, limit - used) // unit
    if not limit or (total and available <= left):
        return disk
    return max(1, limit // unit), left, left

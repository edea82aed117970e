"""Finds the directories and files that settings, flags and URLs name.

Newer versions of pathlib take any error of the disk for a missing file. Where that could cost data, use the
functions here, which raise OSError instead.
"""

import errno
import itertools
import os
from pathlib import Path
from stat import S_ISDIR, S_ISREG

__all__ = [
    "exists",
    "expanded",
    "has_any",
    "is_dir",
    "is_file",
    "matching",
    "may_exist",
    "status_of",
    "unambiguous",
    "unused_path",
]


def expanded(path: str) -> str:
    """`path` with the home directory in place of a leading `~`. A shell does this for `--data-dir ~/data`,
    but not for `--data-dir=~/data`, nor for variables in files such as `.env`.

    Earlier releases created a directory called `~`, and what is stored there stays in use."""
    return path if os.path.exists(path) else os.path.expanduser(path)


def unambiguous(path: Path) -> Path:
    """`path`, or its real form if `..` follows a symbolic link. RealDisk does not follow such a link, so the
    log would come from another directory than the engine."""
    real = os.path.realpath(path)
    return path if os.path.realpath(os.path.abspath(path)) == real else Path(real)


def status_of(path: Path) -> os.stat_result | None:
    """The status of a file or a directory, or None if there is none."""
    try:
        return path.stat()
    except OSError as error:
        if error.errno not in (errno.ENOENT, errno.ENOTDIR, errno.ELOOP):
            raise
        return None


def exists(path: Path) -> bool:
    """Whether there is such a file or directory."""
    return status_of(path) is not None


def may_exist(path: Path) -> bool:
    """Like `exists`, but True after an error of the disk. This is for a file whose damage must not stop the
    caller. Raises OSError if the path is forbidden or too long."""
    try:
        return exists(path)
    except OSError as error:
        if error.errno in (errno.EACCES, errno.EPERM, errno.ENAMETOOLONG):
            raise
        return True


def is_file(path: Path) -> bool:
    """Whether there is such a regular file."""
    status = status_of(path)
    return status is not None and S_ISREG(status.st_mode)


def is_dir(path: Path) -> bool:
    """Whether there is such a directory."""
    status = status_of(path)
    return status is not None and S_ISDIR(status.st_mode)


def matching(directory: Path, pattern: str) -> list[Path]:
    """What has such a name in the directory, sorted. Empty if there is no such directory."""
    try:
        return sorted(path for path in directory.iterdir() if path.match(pattern))
    except (FileNotFoundError, NotADirectoryError):
        return []


def has_any(directory: Path, patterns: tuple[str, ...]) -> bool:
    """Whether one of these paths exists below the directory. Only their last parts may have wildcards."""
    return any(matching(directory / one.parent, one.name) for one in map(Path, patterns))


def unused_path(directory: Path, prefix: str) -> Path:
    """The first free name in the directory that consists of `prefix` and a number from 1 on."""
    paths = (directory / f"{prefix}{number}" for number in itertools.count(1))
    return next(path for path in paths if not os.path.lexists(path))

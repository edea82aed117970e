"""Whose store a directory is. If root ran its server, for example for a nightly backup, the owner's programs
could open neither the socket nor the new files."""

import os
import pwd
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from quoit.runtime.directory import suppress_os_errors

__all__ = ["Owner", "other_owner"]


class Owner(NamedTuple):
    """The numbers of a user, of the group for new files, and of the groups that the user belongs to."""

    user: int
    group: int
    groups: tuple[int, ...] = ()

    def create(self, path: Path) -> None:
        """Create an empty file that belongs to this user, unless the path exists."""
        with suppress(FileExistsError):
            fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
            try:
                os.fchown(fd, self.user, self.group)
            finally:
                os.close(fd)


def other_owner(directory: Path) -> Owner | None:
    """The owner of the store, if this process is root's and one other user has all files of the log and the
    engine."""
    if os.geteuid() == 0:
        with suppress_os_errors():
            found = (directory / "node.json").lstat()
            files = (file for name in ("log", "data") for file in (directory / name).iterdir())
            if found.st_uid and all(_is_owned(file, found.st_uid) for file in files):
                return _with_groups(found.st_uid, found.st_gid)
    return None


def _with_groups(user: int, group: int) -> Owner:
    """The user may need other groups to reach the directory. `group` is root's after `chown -R USER`."""
    try:
        account = pwd.getpwuid(user)
    except KeyError:  # A container's user may have only a number.
        return Owner(user, group)
    groups = os.getgrouplist(account.pw_name, account.pw_gid)
    return Owner(user, group or account.pw_gid, tuple(groups))


def _is_owned(file: Path, user: int) -> bool:
    try:
        return file.lstat().st_uid == user
    except FileNotFoundError:  # A server that is ending has removed it.
        return True

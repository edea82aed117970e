"""The commands that the driver sends for one database.

A commit with Redis commands is one script, because a script that fails changes nothing. In a MULTI, the other
commands would take effect.
"""

import os
from collections.abc import Callable, Iterable, Sequence
from typing import Any, NamedTuple

import redis

from quoit.base.limits import SQL_PAGES_MAX
from quoit.client.sql.patience import patiently
from quoit.client.sql.transfer import PAGE_BYTES, upload

__all__ = ["PAGE", "News", "Remote", "Task", "pages_in"]

PAGE = PAGE_BYTES
_SCRIPT_PAGES = 2048
"""How many pages a script can commit, since Lua passes fewer than 8,000 arguments to a function."""

_SCRIPT = """
local at = 1
local function call()
  local first = at + 1
  at = first + tonumber(ARGV[at])
  return redis.call(unpack(ARGV, first, at - 1))
end
local version = call()
if type(version) == 'table' then version = version[1] == tonumber(ARGV[4]) and version[1] end
if not version then return false end
while at <= #ARGV do call() end
return version
"""
"""ARGV has commands, each behind the number of its words. The first one is SQL.COMMIT, SQL.SWAP or SQL.PULL.
The others run only if the database still has the version that it names."""


def pages_in(length: int) -> int:
    """How many pages so many bytes need."""
    return -(-length // PAGE)


class News(NamedTuple):
    """What has happened since some version.

    numbers  those of the pages that have changed, or None if that is not known
    pages    these pages, or none of them
    """

    version: int
    length: int
    numbers: list[int] | None
    pages: list[bytes]


class Task(NamedTuple):
    """A Redis command, and the keys among its words."""

    words: list[bytes]
    keys: list[bytes]


class Remote:
    """A database in a store, as one process uses it. All methods raise the errors of redis-py.

    _owner  the name of this process in the queue for the writer's lock
    """

    def __init__(self, client: redis.Redis, name: bytes) -> None:
        self.client = client
        self.name = name
        self._owner = os.urandom(8)

    def pull(self, since: int) -> News:
        """What has happened since this version."""
        return News(*self._call("SQL.PULL", self.name, since))

    def begin(self, since: int, wait_s: float = 0.0) -> News | None:
        """Like `pull`, and take or prolong the writer's lock. Returns None if others still come first."""
        wait = ("WAIT", max(1, round(wait_s * 1000))) if wait_s > 0 else ()
        reply = self._call("SQL.BEGIN", self.name, since, self._owner, *wait)
        return None if isinstance(reply, int) else News(*reply)

    def end(self) -> None:
        """Give back the lock, or the place in its queue."""
        self.client.execute_command("SQL.END", self.name, self._owner)

    def read(self, version: int, numbers: Sequence[int]) -> list[bytes] | None:
        """These pages of a version, or None if the store no longer has all of them."""
        try:
            return list(self._call("SQL.READ", self.name, version, *numbers))
        except redis.ResponseError as error:
            if str(error).startswith("SNAPSHOT"):
                return None
            raise

    def fits(self, pages: int, tasks: Sequence[Task]) -> bool:
        """Whether `commit` can write or remove so many pages. Otherwise `replace` has to."""
        return pages <= (_SCRIPT_PAGES if tasks else SQL_PAGES_MAX)

    def commit(
        self, version: int, length: int, pages: dict[int, bytes], tasks: Sequence[Task]
    ) -> int | None:
        """Write the pages and run the tasks. Returns the new version, or None if the database no longer has
        `version`. Without pages, the version stays, and so does the writer's lock."""
        if not pages:
            return self._with(tasks, "SQL.PULL", self.name, version)
        words = [word for pair in pages.items() for word in pair]
        return self._with(tasks, "SQL.COMMIT", self.name, version, self._owner, 0, length, *words)

    def replace(
        self,
        version: int,
        pages: Iterable[bytes],
        tasks: Sequence[Task],
        progress: Callable[[], object],
    ) -> int | None:
        """Like `commit`, with all pages of the database. The writer's lock stays."""
        return upload(
            self.client, self.name, version, pages, lambda *_: progress(),
            swap=lambda other: self._with(tasks, "SQL.SWAP", self.name, version, other),
        )  # fmt: skip

    def _with(self, tasks: Sequence[Task], *command: Any) -> int | None:
        if tasks:
            keys = dict.fromkeys([self.name, *(key for task in tasks for key in task.keys)])
            commands = [command, *(task.words for task in tasks)]
            words = [word for one in commands for word in (len(one), *one)]
            command = ("EVAL", _SCRIPT, len(keys), *keys, *words)
        version = self._call(*command)
        return None if version is None else int(version)

    def _call(self, *words: Any) -> Any:
        return patiently(self.client.execute_command, *words)

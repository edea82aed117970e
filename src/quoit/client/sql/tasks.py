"""Redis commands that commit together with a transaction: `con.redis`."""

from collections.abc import Callable
from sqlite3 import ProgrammingError
from typing import Any

from redis.commands.core import DataAccessCommands, PubSubCommands

# The command table has about ninety modules, which must not load in the middle of a transaction.
import quoit.data  # noqa: F401
from quoit.base.slots import hash_tag
from quoit.client.sql.remote import Remote, Task
from quoit.data.table import COMMANDS, keys_of

__all__ = ["Queued", "Tasks"]

_WORDS_MAX = 7000
"""Lua passes fewer than 8,000 arguments to a function."""


class Tasks:
    """The commands of one transaction.

    _savepoints  the name of each savepoint, and how many commands there were before it
    """

    def __init__(self) -> None:
        self.queued: list[Task] = []
        self._savepoints: list[tuple[bytes, int]] = []

    def savepoint(self, name: bytes) -> None:
        """SQLite has run SAVEPOINT."""
        self._savepoints.append((name, len(self.queued)))

    def release(self, name: bytes) -> None:
        """SQLite has run RELEASE."""
        del self._savepoints[self._find(name) :]

    def roll_back_to(self, name: bytes) -> None:
        """SQLite has run ROLLBACK TO. The savepoint stays."""
        place = self._find(name)
        del self.queued[self._savepoints[place][1] :]
        del self._savepoints[place + 1 :]

    def _find(self, name: bytes) -> int:
        return max(place for place, (other, _) in enumerate(self._savepoints) if other == name)


class Queued(DataAccessCommands, PubSubCommands):
    """The methods of redis.Redis that write. They return None, because their commands run when the
    transaction commits. If one of them fails then, neither the others nor the transaction take effect."""

    _event_dispatcher: Any = None

    def __init__(self, remote: Remote, queue: Callable[[Task], None]) -> None:
        self._name = remote.name
        self._encoder = remote.client.get_encoder()
        self._queue = queue

    def get_encoder(self) -> Any:
        """See redis.Redis."""
        return self._encoder

    def execute_command(self, *args: Any, **options: Any) -> Any:
        """Add a command to the transaction. Raises ProgrammingError if it cannot be a part of one."""
        name, *rest = (bytes(self._encoder.encode(word)) for word in args)
        words = [*name.upper().split(), *rest]
        keys = _keys(words)
        tag = hash_tag(self._name)
        for key in keys:
            if key == self._name:
                raise _refusal(f"{_shown(key)} is the database itself")
            if b"}" in tag:
                raise _refusal(
                    f"{_shown(tag)} cannot be a hash tag; name the database without braces"
                )
            if hash_tag(key) != tag:
                raise _refusal(
                    f"the key {_shown(key)} lacks the database's hash tag; "
                    f"name it {{{_shown(tag)}}}{_shown(key)}"
                )
        self._queue(Task(words, keys))


def _keys(words: list[bytes]) -> list[bytes]:
    if not words:
        raise _refusal("the command has no name")
    name = _shown(words[0])
    if name in ("PUBLISH", "SPUBLISH"):
        return []
    spec = COMMANDS.get(words[0])
    if spec is None or not (spec.write and spec.first_key) or "noscript" in spec.flags:
        raise _refusal(f"{name} is not a command that writes keys; send it with quoit.connect")
    if len(words) != spec.arity if spec.arity > 0 else len(words) < -spec.arity:
        raise _refusal(f"{name} has the wrong number of arguments")
    if len(words) > _WORDS_MAX:
        raise _refusal(f"{name} has more than {_WORDS_MAX} arguments; use several commands")
    return keys_of(spec, words)


def _shown(word: bytes) -> str:
    return word.decode(errors="backslashreplace")


def _refusal(problem: str) -> ProgrammingError:
    return ProgrammingError(f"nothing was added to the transaction: {problem}")

"""Follows a SELECT in a pipeline or a transaction, where only the replies tell whether it has taken effect.

A new connection does not select such a database again, unless it repeats a write. The receipt of that write
is in the shard of the database, so it would run a second time in another one.
"""

import sys
from collections import deque
from typing import Any

from quoit.client.kinds import ENDINGS, is_word, name_of, state_words

__all__ = ["Selection", "inherit_db", "is_raising", "is_same_db", "may_select"]

_NAMES = frozenset(("SELECT", "RESET"))


def may_select(names: list[Any]) -> bool:
    """Whether commands with these names can change the database of their connection."""
    return not _NAMES.isdisjoint(map(name_of, set(names)))


def is_same_db(one: Any, other: Any) -> bool:
    """Whether both name the same database. Programs write its number as int, str or bytes."""
    return _text(one) == _text(other)


def inherit_db(made: Any, spent: Any) -> None:
    """Give a new connection what the program has selected on the one that it replaces."""
    made.db = spent.db
    if hasattr(spent, "usual_db"):
        made.usual_db = spent.usual_db


def is_raising(outer: int) -> bool:
    """Whether an exception is ending a transaction. `outer` is the id of the one that the program was already
    handling when the transaction began."""
    error = sys.exc_info()[1]
    return error is not None and id(error) != outer


def _text(db: Any) -> str:
    return db.decode("latin-1") if isinstance(db, bytes) else str(db or 0)


class Selection:
    """The database of one connection.

    db        where it was when it last had all its replies. A repetition has to begin there
    chosen    the database of the last single SELECT after WATCH, or None. It counts for new connections once
              that transaction has ended. If the program learns that it got lost, it begins it again in the
              earlier database
    _latest   where it was at the latest reply
    _sent     for each of the newest commands without a reply, its words if it changes the connection, or ()
    _queued   the same for the last commands that wait for EXEC
    """

    def __init__(self, db: Any, *, chosen: Any = None) -> None:
        self.chosen = chosen
        self.db = self._latest = db or 0
        self._sent: deque[tuple[Any, ...]] = deque()
        self._queued: list[tuple[Any, ...]] = []

    def sent(self, commands: list[Any]) -> None:
        """Note commands that are about to be sent."""
        for name, *rest in commands:
            words = state_words(name)
            self._sent.append(words and (*words, *rest))

    def name_last(self, words: tuple[Any, ...]) -> None:
        """Note the words of the newest command, which were not known when it was sent."""
        if self._sent:
            self._sent.pop()
        self._sent.append(words)

    def heard(self, reply: Any, unread: float) -> None:
        """Note a reply or an error, after which `unread` replies are missing."""
        words: tuple[Any, ...] = ()
        while self._sent and len(self._sent) > unread:
            words = self._sent.popleft()
        if (words or self._queued) and is_word(reply, "QUEUED"):
            self._queued.append(words)
        elif words:
            self._apply(words, reply)
        if not unread:
            self.db = self._latest

    def _apply(self, words: tuple[Any, ...], reply: Any) -> None:
        if words[0] in ENDINGS:
            queued, self._queued = self._queued, []
            if isinstance(reply, list):
                for command, result in zip(queued, reply[-len(queued) :], strict=False):
                    if command:
                        self._apply(command, result)
        if words[0] in _NAMES and not isinstance(reply, Exception):
            self._latest = words[-1] if words[0] == "SELECT" else 0

    def is_back(self, db: Any) -> bool:
        """Whether the connection is in `db`, and there is nothing left to follow."""
        return not (self._sent or self._queued) and self.chosen is None and is_same_db(self.db, db)

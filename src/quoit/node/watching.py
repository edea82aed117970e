"""WATCH: remember the keys' versions, so that EXEC can tell whether the keys have changed."""

from typing import Protocol

import msgspec

from quoit.node.session import Session
from quoit.shard.items import Origin
from quoit.wire import resp

__all__ = ["NEVER", "WatchOrigin"]

NEVER = (1 << 63) - 1
"""Stands for a version that WATCH has not found out. It never equals a key's version."""
_LEFT_OUT = NEVER - 1
"""The same after a WATCH that has answered OK, so that no later WATCH may replace it."""


class Answerer(Protocol):
    """What a WATCH needs from its node."""

    def reply(self, session: Session, ticket: int, reply: bytes) -> None:
        """Send the reply to the client."""
        ...


class WatchOrigin(Origin):
    """Receives the versions of the watched keys and writes them into the session's `watched`.

    ticket   the ticket of the WATCH
    parts    the keys of each shard. Each shard's item has its number here as ticket
    missing  how many shards have not answered
    reply    the client's reply: OK, or an error of one shard
    """

    __slots__ = ("db", "missing", "node", "parts", "reply", "session", "ticket", "watched")

    def __init__(
        self, node: Answerer, session: Session, ticket: int, parts: list[list[bytes]]
    ) -> None:
        self.node = node
        self.session = session
        self.ticket = ticket
        self.watched = session.watched
        self.parts = parts
        self.missing = len(parts)
        self.reply = resp.OK
        self.db = session.db

    @property
    def owner(self) -> Session:
        return self.session

    def place(self, ticket: int) -> int:
        return self.ticket

    def narrow(self, ticket: int, keys: list[bytes]) -> None:
        """Ask only for these keys of a part, because its shard has split. The next EXEC fails for the others,
        and the client begins again, as after any change of a watched key."""
        asked = set(keys)
        for key in self.parts[ticket]:
            if key not in asked and self.watched.get((self.db, key)) == NEVER:
                self.watched[self.db, key] = _LEFT_OUT
        self.parts[ticket] = keys

    def deliver(self, ticket: int, reply: bytes) -> None:
        if reply[:1] == b"-":
            self.reply = reply
        else:
            for key, version in zip(self.parts[ticket], msgspec.msgpack.decode(reply), strict=True):
                # Keep the first version. A second WATCH must not hide a change that came before it.
                if self.watched.get((self.db, key)) == NEVER:
                    self.watched[self.db, key] = version
        self.missing -= 1
        if not self.missing:
            self.node.reply(self.session, self.ticket, self.reply)

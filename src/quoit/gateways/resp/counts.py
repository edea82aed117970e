"""Counts the keys of the whole cluster for INFO. Each shard's leader is asked, as for DBSIZE."""

from collections.abc import Callable
from typing import TYPE_CHECKING

from quoit.data.commands.keyspace import COUNTS
from quoit.gateways.resp.splice import elements
from quoit.node.session import Session

if TYPE_CHECKING:
    from quoit.gateways.resp.connection import RespConnection

__all__ = ["AskCounts"]

Complete = Callable[[dict[int, int] | bytes], bytes]
"""Makes the client's reply from the counts (see quoit/data/tally.py), or from the error reply if there is
one."""


class AskCounts:
    """Asks for the counts and answers the client. It has a session of its own, and receives the replies of
    that session."""

    __slots__ = ("_answer", "_client", "_complete", "_session")

    def __init__(self, client: "RespConnection", complete: Complete) -> None:
        self._client = client
        self._complete = complete

    def start(self, answer: Callable[[bytes], None]) -> None:
        """Ask the shards. See Dispatcher.submit_aside."""
        client = self._client
        self._answer = answer
        self._session = Session(self, -client.session.id)
        self._session.led_only = client.session.led_only
        reply = client.host.commands.submit(self._session, 0, COUNTS, [COUNTS.name.encode()])
        if reply is not None:
            self._finish(reply)

    def fill(self, ticket: int, reply: bytes) -> None:
        """Take the shards' replies. The client gets its own in the next turn."""
        self._finish(reply)
        self._client.host.kick()

    def _finish(self, reply: bytes) -> None:
        """Add up the counts of all shards, and answer the client."""
        client = self._client
        self._session.forget_sink()  # This ends a cycle of references.
        client.host.commands.close_session(self._session)
        counts: dict[int, int] | bytes = reply
        if reply[:1] == b"*":
            counts = {}
            numbers = [int(part[1:-2]) for part in elements(reply)]
            for kind, number in zip(numbers[::2], numbers[1::2], strict=True):
                counts[kind] = counts.get(kind, 0) + number
        self._answer(b"" if client.session.closed else self._complete(counts))

    def flush(self) -> None:
        """Do nothing, because the node flushes the client's connection."""

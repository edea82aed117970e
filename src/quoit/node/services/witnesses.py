"""Tells the peers the newest hash of this node's audit log, and passes theirs to it (runtime/audit.py).

Whoever rewrites one node's log, or cuts off its end, then has to change the logs of all others as well.
"""

from typing import Annotated, Protocol

import msgspec

from quoit.node.links import Links
from quoit.node.service import Service, reader

__all__ = ["Witnesses"]


class AuditHead(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """The number and the hash of a durable line in the sender's audit log."""

    number: int
    digest: Annotated[str, msgspec.Meta(max_length=64)]


class Chain(Protocol):
    """The audit log. `head` is (number, hash) of its newest line, or has the number 0."""

    head: tuple[int, str]

    def witness(self, peer: int, head: tuple[int, str]) -> None:
        """Write a peer's newest hash soon."""
        ...


_read = reader(AuditHead)
_PAUSE_US = 1_000_000
"""Each message costs every peer a line and a sync, so there is at most one in this time."""


class Witnesses(Service):
    """told     peer -> the head that it was sent on its present connection
    next_us  when to look for a new head again
    """

    number = 23

    def __init__(self, links: Links, chain: Chain) -> None:
        self.links = links
        self.chain = chain
        self.told: dict[int, tuple[int, str]] = {}
        self.next_us = 0

    def connection(self, peer: int, connected: bool, now_us: int) -> None:
        """The last message may have been lost with the connection."""
        self.told.pop(peer, None)

    def tick(self, now_us: int) -> None:
        """Send the head to the peers that do not have it."""
        head = self.chain.head
        if not head[0] or now_us < self.next_us:
            return
        for peer in self.links.connected:
            if self.told.get(peer) != head:
                self.told[peer] = head
                self.next_us = now_us + _PAUSE_US
                self.links.send(peer, self.number, AuditHead(*head))

    def received(self, peer: int, payload: bytes, now_us: int) -> None:
        """Write down the peer's head."""
        message: AuditHead = _read(payload)
        self.chain.witness(peer, (message.number, message.digest))

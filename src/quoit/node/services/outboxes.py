"""Sends a service's large messages only as fast as each peer's connection takes them.

Together they may not fit into the queue to the peer, and a queue that overflows breaks its connection."""

from collections import deque

import msgspec

from quoit.base import limits
from quoit.node.links import Links

__all__ = ["Outboxes"]

_SHARE = 16
"""The queue to a peer is so many times larger than the messages that it gets at once."""


class _Outbox(msgspec.Struct):
    """The large messages for one peer.

    sent     their bytes since its connection last had room
    waiting  (until when it is of use, size, message) for those that come next, the oldest first
    """

    sent: int = 0
    waiting: deque[tuple[int, int, msgspec.Struct]] = msgspec.field(default_factory=deque)


class Outboxes:
    """The service passes its own `tick` and `drained` on.

    _of  peer -> its large messages, while some wait or count against its queue
    """

    def __init__(self, links: Links, service: int) -> None:
        self._links = links
        self._service = service
        self._of: dict[int, _Outbox] = {}

    @property
    def are_waiting(self) -> bool:
        """Whether messages wait for room."""
        return any(outbox.waiting for outbox in self._of.values())

    def send(self, peer: int, message: msgspec.Struct, size: int, until_us: int) -> None:
        """Send the message, or drop it if there is no room by `until_us`. Small ones do not wait."""
        if peer == self._links.own or size <= limits.REPLY_BYTES_SMALL:
            self._links.send(peer, self._service, message)
            return
        outbox = self._of.setdefault(peer, _Outbox())
        outbox.waiting.append((until_us, size, message))
        self._send_waiting(peer, outbox)

    def tick(self, now_us: int) -> None:
        """Drop the messages that are too late, and go on where a connection is not busy."""
        for peer, outbox in list(self._of.items()):
            while outbox.waiting and now_us >= outbox.waiting[0][0]:
                outbox.waiting.popleft()
            if peer not in self._links.busy:
                self.drained(peer)

    def drained(self, peer: int) -> None:
        """Send the next messages that wait for the peer."""
        outbox = self._of.pop(peer, None)
        if outbox is not None and outbox.waiting:
            self._of[peer] = _Outbox(waiting=outbox.waiting)
            self._send_waiting(peer, self._of[peer])

    def _send_waiting(self, peer: int, outbox: _Outbox) -> None:
        while outbox.waiting and outbox.sent < limits.PEER_QUEUE_BYTES_MAX // _SHARE:
            _, size, message = outbox.waiting.popleft()
            outbox.sent += size
            self._links.send(peer, self._service, message)

"""Clients that keep what they have read, and a writer for each that changes it through any node.

The node tells a cacher when its value has changed (node/services/tracking.py). An old value may stay in the
cache for a moment, and for a little longer while nodes do not hear each other.
"""

from collections.abc import Sequence

from quoit.data.table import COMMANDS
from quoit.node.node import Node
from quoit.node.services.tracking import Tracking
from quoit.sim.callers import Members
from quoit.sim.options import stream
from quoit.sim.requests import Unexpected
from quoit.sim.workload import Client, Workload

__all__ = ["Cacher", "Writer", "cachers"]

_FIRST_NUMBER = 2000
_STALE_US = 2_000_000
"""A cache may be behind for so long, and for as long again until its node has noticed that others are
silent."""


def cachers(workload: Workload, members: Members) -> list[Client]:
    """Make the cachers of a run and their writers; its options say how many."""
    made: list[Client] = []
    for number in range(workload.options.cachers):
        writer = Writer(workload, _FIRST_NUMBER + 2 * number)
        made += [writer, Cacher(workload, _FIRST_NUMBER + 2 * number + 1, writer, members)]
    return made


class Writer(Client):
    """Counts up.

    acknowledged  (time, number) of each answered INCR
    asked         whether an INCR has no reply yet
    """

    def __init__(self, workload: Workload, number: int) -> None:
        super().__init__(workload, number)
        self.rng = stream(workload.options.seed, f"cached/{number}")
        self.key = b"cached%d" % number
        self.acknowledged: list[tuple[int, int]] = []
        self.asked = False

    @property
    def busy(self) -> bool:
        """Whether the client is waiting for a reply."""
        return self.asked

    def act(self) -> None:
        """Count once more."""
        if not self.workload.stopped and self._connect():
            self._send()

    def arrive(self, node: Node, life: int) -> None:
        """Give the node the command."""
        self.taken = self.ticket
        self.asked = True
        reply = node.commands.submit(
            self._session(life), self.ticket, COMMANDS[b"INCR"], [b"INCR", self.key]
        )
        if reply is not None:
            self.fill(self.ticket, reply)

    def fill(self, ticket: int, reply: bytes) -> None:
        """Note the number."""
        if ticket == self.ticket:
            self.ticket += 1
            self.asked = False
            if reply[:1] == b":":
                self.acknowledged.append((self.place.now_us, int(reply[1:])))
            self.unlucky = reply[:1] != b":"
            self.place.after(self.workload.pause_us(), self.act)

    def lost(self) -> None:
        """Handle a broken connection."""
        self._leave()
        self.ticket += 1
        self.names += 1
        self.asked = False
        self.place.after(self.workload.pause_us(), self.act)

    def newest(self, before_us: int) -> int:
        """The newest number that was acknowledged by then."""
        return max((number for when, number in self.acknowledged if when <= before_us), default=0)


class Cacher(Client):
    """A client with a cache for one key.

    cached    the number that its cache has, or None
    changed   whether the key has changed since the client asked for it
    stale_us  since when the cache is behind, or 0
    tracking  the part of the node's process that tells the client of changes
    """

    def __init__(self, workload: Workload, number: int, writer: Writer, members: Members) -> None:
        super().__init__(workload, number)
        self.rng = stream(workload.options.seed, f"cached/{number}")
        self.writer = writer
        self.key = writer.key
        self.members = members
        self.cached: int | None = None
        self.changed = False
        self.stale_us = 0
        self.tracking: Tracking | None = None

    @property
    def busy(self) -> bool:
        """Whether the client is waiting for a reply. Nobody misses a read of a cache."""
        return False

    def act(self) -> None:
        """Look at the value."""
        if not self.workload.stopped and self._connect():
            self._send()

    def _connect(self) -> bool:
        """Stay with a node as long as possible: each change of the node empties the cache."""
        return self.node in self.place.up_nodes() or super()._connect()

    def arrive(self, node: Node, life: int) -> None:
        """The node is running. Ask it for the value if the cache has none."""
        self.taken = self.ticket
        tracking = self.tracking
        if tracking is None or self.session is None or self.life != life:
            self._forget_node()
            member = self.members(node.config.node_id)
            if member is None:
                return
            self.tracking = tracking = member.tracking
            tracking.begin(self, None)
        session = self._session(life)
        if self.cached is not None:
            self._judge(self.cached)
            self.fill(self.ticket, b"")
            return
        tracking.note(self, [self.key])
        self.changed = False
        reply = node.commands.submit(session, self.ticket, COMMANDS[b"GET"], [b"GET", self.key])
        if reply is not None:
            self.fill(self.ticket, reply)

    def _judge(self, cached: int) -> None:
        """Raise Unexpected if the cache has been behind for too long."""
        now_us = self.place.now_us
        if cached >= self.writer.newest(now_us - _STALE_US):
            self.stale_us = 0
        elif not self.stale_us:
            self.stale_us = now_us
        elif now_us - self.stale_us > _STALE_US:
            raise Unexpected(
                f"a cache at node {self.node} still has {cached} for {self.key!r}, and "
                f"{self.writer.newest(now_us - 2 * _STALE_US)} was acknowledged long ago"
            )
        self.place.saw("cached")

    def fill(self, ticket: int, reply: bytes) -> None:
        """Keep the value, unless the node has said meanwhile that it has changed."""
        if ticket != self.ticket:
            return
        self.ticket += 1
        if reply[:1] == b"$" and not self.changed:
            self.cached = int(reply.split(b"\r\n")[1]) if reply[1:2] != b"-" else 0
        self.unlucky = reply[:1] == b"-"
        self.place.after(self.workload.pause_us(), self.act)

    def forget(self, keys: Sequence[bytes] | None) -> None:
        """See tracking.Cache."""
        if keys is None or self.key in keys:
            if self.cached is not None:
                self.place.saw("caches_emptied")
            self.cached = None
            self.changed = True
            self.stale_us = 0

    def lost(self) -> None:
        """Handle a broken connection."""
        self._leave()
        self.ticket += 1
        self.place.after(self.workload.pause_us(), self.act)

    def _leave(self) -> None:
        super()._leave()
        self._forget_node()

    def _forget_node(self) -> None:
        """A client empties its cache with its connection."""
        tracking, self.tracking = self.tracking, None
        if tracking is not None and self in tracking.caches:
            tracking.end(self)
        self.cached = None
        self.stale_us = 0

"""Clients that keep what they have read, and a writer for each that changes it through any node.

The node tells a cacher when its value has changed (node/services/tracking.py). An old value may stay in the
cache for a moment, and for a little longer while nodes do not hear each other.

Each write lets the caches forget its key, and so it hides an earlier change of which they were not told. A
writer therefore often rests after a write that met a fault, and some end with a FLUSHDB.
"""

from collections.abc import Sequence

from quoit.base.slots import DATABASES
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
_SLOW_US = 200_000
"""A write that takes so long has probably met a fault."""
_REST_US = 2 * _STALE_US + 500_000


def cachers(workload: Workload, members: Members) -> list[Client]:
    """Make the cachers of a run and their writers; its options say how many."""
    made: list[Client] = []
    for number in range(workload.options.cachers):
        # Each of the first few has a database of its own, which it may empty.
        db = DATABASES - 1 - number if number < DATABASES // 4 else 0
        writer = Writer(workload, _FIRST_NUMBER + 2 * number, db)
        made += [writer, Cacher(workload, _FIRST_NUMBER + 2 * number + 1, writer, members)]
    return made


class Writer(Client):
    """Counts up.

    acknowledged  (time, number) of each answered INCR
    doubtful      how many others it has sent. They may take effect at any time
    asked         whether a command has no reply yet; asked_us: since when
    last_us       when it empties its database, and ends. Often that is after the run
    has_ended     whether it has sent that command; emptied_us: when it got the reply, or 0
    """

    def __init__(self, workload: Workload, number: int, db: int) -> None:
        super().__init__(workload, number)
        self.rng = stream(workload.options.seed, f"cached/{number}")
        self.key = b"cached%d" % number
        self.acknowledged: list[tuple[int, int]] = []
        self.db = db
        self.doubtful = self.asked_us = self.emptied_us = 0
        self.asked = self.has_ended = False
        self.last_us = self.rng.randrange(3 * workload.options.safety_us) if db else 1 << 62

    @property
    def busy(self) -> bool:
        """Whether the client is waiting for a reply."""
        return self.asked

    def act(self) -> None:
        """Count once more."""
        if not (self.workload.stopped or self.has_ended) and self._connect():
            self._send()

    def arrive(self, node: Node, life: int) -> None:
        """Give the node the command."""
        self.taken = self.ticket
        self.asked, self.asked_us = True, self.place.now_us
        self.has_ended = self.asked_us >= self.last_us
        self.doubtful += not self.has_ended
        words = [b"FLUSHDB"] if self.has_ended else [b"INCR", self.key]
        session = self._session(life)
        session.db = self.db
        reply = node.commands.submit(session, self.ticket, COMMANDS[words[0]], words)
        if reply is not None:
            self.fill(self.ticket, reply)

    def fill(self, ticket: int, reply: bytes) -> None:
        """Note the number."""
        if ticket == self.ticket:
            self.ticket += 1
            self.asked = False
            now_us = self.place.now_us
            if reply[:1] == b":":
                self.acknowledged.append((now_us, int(reply[1:])))
                self.doubtful -= 1
            elif reply[:1] == b"+":
                self.emptied_us = now_us
                self.place.saw("cached_flushed")
            self.unlucky = reply[:1] != b":"
            # The first write is slow because there is no leader yet.
            met_fault = len(self.acknowledged) > 1 and now_us - self.asked_us > _SLOW_US
            rests = met_fault and self.rng.random() < 0.5
            self.place.after(_REST_US if rests else self.workload.pause_us(), self.act)

    def lost(self) -> None:
        """Handle a broken connection."""
        self._leave()
        self.ticket += 1
        self.names += 1
        self.asked = False
        self.place.after(self.workload.pause_us(), self.act)

    def later_change(self, cached: int, before_us: int) -> str:
        """A change that was acknowledged by then, and after which the key cannot have this value, or ""."""
        if self.has_ended:
            return "FLUSHDB" if 0 < self.emptied_us <= before_us and cached > self.doubtful else ""
        newest = max((number for when, number in self.acknowledged if when <= before_us), default=0)
        return str(newest) if newest > cached else ""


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
        session.db = self.writer.db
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
        change = self.writer.later_change(cached, now_us - _STALE_US)
        if not change:
            self.stale_us = 0
        elif not self.stale_us:
            self.stale_us = now_us
        elif now_us - self.stale_us > _STALE_US:
            raise Unexpected(
                f"a cache at node {self.node} still has {cached} for {self.key!r}, and "
                f"{change} was acknowledged long ago"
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

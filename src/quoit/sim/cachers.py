"""Clients that keep what they have read, and a writer for each that changes it through any node.

The node tells a cacher when its value has changed (node/services/tracking.py). An old value may stay in the
cache for a moment, and for a little longer while nodes do not hear each other.

Each write lets the caches forget its key, and so it hides an earlier change of which they were not told. A
writer therefore often rests after a write that met a fault, and some end with a FLUSHDB.
"""

from collections.abc import Callable

import hiredis

from quoit.base.slots import DATABASES
from quoit.cluster.member import Member
from quoit.data.table import COMMANDS
from quoit.gateways.resp.connection import RespConnection
from quoit.gateways.resp.gateway import RespGateway, RespSettings
from quoit.node.node import Node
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
            burst = self.workload.options.cached_burst
            ends_burst = burst and not len(self.acknowledged) % burst
            rests = ends_burst or (met_fault and self.rng.random() < 0.5)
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


class _Socket:
    """The host and the transport of a cacher's connection."""

    def __init__(self, member: Member, received: Callable[[bytes], None]) -> None:
        self.member = member
        self.commands = member.commands
        self.write = received

    def kick(self) -> None:
        """Do nothing, because a turn follows each request."""

    def crash(self, error: Exception) -> None:
        """Let the simulator see the error."""
        raise error

    def get_extra_info(self, name: str) -> None:
        """There is no real socket."""

    def pause_reading(self) -> None:
        """Do nothing, because the cacher waits for its reply anyway."""

    resume_reading = pause_reading


class _Connection(RespConnection):
    """Sends each reply as soon as it has it."""

    def fill(self, ticket: int, reply: bytes) -> None:
        super().fill(ticket, reply)
        self.flush()


class Cacher(Client):
    """A client with a cache for one key. It talks to the real gateway, which orders replies and names.

    cached    the number that its cache has, or None
    stale_us  since when the cache is behind, or 0
    reader    cuts what the connection sends into replies
    """

    def __init__(self, workload: Workload, number: int, writer: Writer, members: Members) -> None:
        super().__init__(workload, number)
        self.rng = stream(workload.options.seed, f"cached/{number}")
        self.writer = writer
        self.key = writer.key
        self.members = members
        self.cached: int | None = None
        self.stale_us = 0
        self.connection: RespConnection | None = None
        self.reader = hiredis.Reader()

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
        connection = self.connection
        if connection is None or self.life != life:
            self._leave()
            member = self.members(node.config.node_id)
            if member is None:
                return
            connection = self._open(member, life)
        if self.cached is None:
            connection.data_received(b"GET %b\r\n" % self.key)
        else:
            self._judge(self.cached)
            self._go_on()

    def _open(self, member: Member, life: int) -> RespConnection:
        socket = _Socket(member, self._received)
        connection = _Connection(RespGateway(RespSettings()), socket, self.number * 1000)
        connection.connection_made(socket)
        connection.data_received(b"HELLO 3\r\nSELECT %d\r\nCLIENT TRACKING ON\r\n" % self.writer.db)
        if connection.caching is None:
            raise Unexpected(f"node {self.node} has refused CLIENT TRACKING")
        self.connection, self.life, self.reader = connection, life, hiredis.Reader()
        return connection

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

    def _received(self, data: bytes) -> None:
        """Keep each value until the node names its key, as the caches of libraries do."""
        if self.connection is None:
            return
        self.reader.feed(data)
        while (reply := self.reader.gets()) is not False:
            if isinstance(reply, list):
                if self.cached is not None:
                    self.place.saw("caches_emptied")
                self.cached, self.stale_us = None, 0
            else:
                self.unlucky = isinstance(reply, Exception)
                self.cached = None if self.unlucky else int(reply or 0)
                self._go_on()

    def _go_on(self) -> None:
        self.ticket += 1
        self.place.after(self.workload.pause_us(), self.act)

    def lost(self) -> None:
        """Handle a broken connection."""
        self._leave()
        self._go_on()

    def _leave(self) -> None:
        """A client empties its cache with its connection."""
        connection, self.connection = self.connection, None
        if connection is not None:
            connection.connection_lost(None)
        self.cached, self.stale_us = None, 0

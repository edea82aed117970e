"""Fetches each node's figures for the overview (overview.py).

A node sends its figures only to those who ask, so the service costs nothing until its owner calls `ask`, and
it needs no ticks. Nobody waits for an answer: older releases never give one. A question and its answer also
measure the round trip and the offset between the two clocks, as in Cristian's algorithm.
"""

from collections.abc import Callable

import msgspec

from quoit.base import limits
from quoit.base.seams import Clock
from quoit.cluster.membership import Membership
from quoit.cluster.messages import OperationRequest
from quoit.cluster.reports import Reports
from quoit.cluster.vitals import Meter, Rates, Vitals, rates_between
from quoit.data.tally import keys_of_databases
from quoit.node.links import Links
from quoit.node.service import Service, reader
from quoit.node.services.liveness import Liveness
from quoit.node.services.snapshots import Snapshots
from quoit.node.shards import Shards
from quoit.shard.replica import Replica

__all__ = ["Answer", "Exchange", "Figures", "Heard", "LeaderFigures", "ReplicaFigures"]

_FRESH_US = 200_000
"""All who ask within this time get the same figures."""


class LeaderFigures(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """What only a shard's leader knows.

    led_us     for how long it has led
    ops        the commands that have run on its replica
    bytes      estimate of one replica's data (reports.py)
    reached    member -> the last entry that it is known to have
    operation  the running change of members
    copied     bytes sent for that change, and the exact size of the copy, which is 0 until all was sent
    """

    led_us: int
    ops: int
    bytes: int
    reached: dict[int, int]
    operation: OperationRequest | None = None
    copied: tuple[int, int] = (0, 0)


class ReplicaFigures(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One replica of the sender. `damaged` is false for a learner, where that is normal, and older releases
    do not send it."""

    term: int
    first: int
    last: int
    commit: int
    applied: int
    keys: int
    pending: int
    leading: LeaderFigures | None = None
    damaged: bool = False


class Figures(msgspec.Struct, frozen=True, array_like=True):
    """What a node says about itself.

    life       differs for each start of its process
    uptime_us  when it made these figures
    replicas   shard -> its replica
    deaf       the nodes that it does not hear
    trips_us   node -> the latest round trip, for some of those that share a shard with it
    digests    how often it has compared replicas, and how many differed
    waits_for  what holds up the running job, if it leads the meta shard
    """

    life: int
    uptime_us: int
    vitals: Vitals
    replicas: dict[int, ReplicaFigures]
    deaf: list[int] = []
    trips_us: dict[int, int] = {}
    digests: tuple[int, int] = (0, 0)
    waits_for: list[str] = []


class Question(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """Asks for the receiver's figures. `sent_us` is from the sender's monotonic clock."""

    sent_us: int


class Answer(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """`sent_us` is that of the question, and `wall_ms` the Unix time of the node that answers."""

    sent_us: int
    wall_ms: int
    figures: Figures


_read = reader(Question | Answer)


class Heard(msgspec.Struct):
    """A node's newest figures, and what follows from the ones before.

    at_us     when they arrived
    clock_ms  by how much that node's clock is ahead
    rates     None until there are two figures of the same life
    ops       shard that it leads -> commands per second
    """

    figures: Figures
    at_us: int
    trip_us: int
    clock_ms: int
    rates: Rates | None = None
    ops: dict[int, float] = {}


class Exchange(Service):
    """heard  node -> what it has said last; this node is included
    _allowed  (peer, kind of message) that may be sent once although the connection is busy
    """

    number = 35

    def __init__(
        self,
        clock: Clock,
        links: Links,
        shards: Shards,
        liveness: Liveness,
        membership: Membership,
        snapshots: Snapshots,
        reports: Reports,
        meter: Meter,
        counters: dict[str, int],
        waits_for: Callable[[], list[str]],
    ) -> None:
        self._clock = clock
        self._links = links
        self._shards = shards
        self._liveness = liveness
        self._membership = membership
        self._snapshots = snapshots
        self._reports = reports
        self._meter = meter
        self._counters = counters
        self._waits_for = waits_for
        self._started_us = clock.now_us()
        self._own: Figures | None = None
        self.heard: dict[int, Heard] = {}
        self._allowed: set[tuple[int, type]] = set()

    def ask(self) -> None:
        """Renew this node's figures, and ask all peers for theirs in the next turn."""
        now_us, links = self._clock.now_us(), self._links
        watched = self._liveness.detector.peers
        self.heard = {
            node: heard
            for node, heard in self.heard.items()
            if node in watched or node == links.own
        }
        self._take(links.own, Heard(self._figures(now_us), now_us, 0, 0))
        for peer in links.connected:
            if not self._liveness.is_away(peer) and self._take_turn(peer, Question):
                links.send(peer, self.number, Question(now_us))

    def drained(self, peer: int) -> None:
        """A connection that moves carries figures, even if it is never free."""
        self._allowed |= {(peer, Question), (peer, Answer)}

    def _take_turn(self, peer: int, kind: type) -> bool:
        """Whether such a message may be sent now. They must not pile up behind a stalled connection."""
        is_allowed = (peer, kind) in self._allowed
        self._allowed.discard((peer, kind))
        return is_allowed or peer not in self._links.busy

    def connection(self, peer: int, connected: bool, now_us: int) -> None:
        """A peer that comes back may run an older release now, which would never replace its figures."""
        if connected:
            self.heard.pop(peer, None)

    def received(self, peer: int, payload: bytes, now_us: int) -> None:
        message: Question | Answer = _read(payload)
        wall_ms = self._clock.wall_ms()
        if isinstance(message, Answer):
            trip_us = max(0, now_us - message.sent_us)
            clock_ms = message.wall_ms - wall_ms + trip_us // 2000
            self._take(peer, Heard(message.figures, now_us, trip_us, clock_ms))
        elif self._take_turn(peer, Answer):
            answer = Answer(message.sent_us, wall_ms, self._figures(now_us))
            self._links.send(peer, self.number, answer)

    def _take(self, node: int, heard: Heard) -> None:
        last, new = self.heard.get(node), heard.figures
        if last is not None and last.figures.life == new.life:
            old = last.figures
            seconds = (new.uptime_us - old.uptime_us) / 1e6
            if seconds <= 0:
                return
            heard.rates = rates_between(old.vitals, new.vitals, seconds)
            for shard, replica in new.replicas.items():
                before = old.replicas.get(shard)
                if replica.leading and before is not None and before.leading:
                    more = max(0, replica.leading.ops - before.leading.ops)
                    heard.ops[shard] = round(more / seconds, 1)
            if heard.trip_us > 2 * last.trip_us + 2000 and abs(heard.clock_ms - last.clock_ms) <= (
                heard.trip_us // 2000
            ):
                # A slow answer says little about the clock, and does not contradict the last one.
                heard.clock_ms = last.clock_ms
        self.heard[node] = heard

    def _figures(self, now_us: int) -> Figures:
        uptime_us = now_us - self._started_us
        if self._own is not None and uptime_us - self._own.uptime_us < _FRESH_US:
            return self._own
        links, liveness, counters = self._links, self._liveness, self._counters
        deaf = [
            peer
            for peer in liveness.detector.peers
            if peer not in links.connected or liveness.is_unheard(peer)
        ]
        near = [one for one in self.heard if one in links.near and one in links.connected]
        self._own = Figures(
            links.guard.own.life,
            uptime_us,
            self._meter.vitals(),
            {shard: self._replica(one, now_us) for shard, one in self._shards.replicas.items()},
            deaf,
            {peer: self.heard[peer].trip_us for peer in near[: limits.OVERVIEW_TRIPS_MAX]},
            (counters["digests_compared"], counters["digests_differ"]),
            list(self._waits_for()),
        )
        return self._own

    def _replica(self, replica: Replica, now_us: int) -> ReplicaFigures:
        core = replica.core
        return ReplicaFigures(
            core.term, core.first_index, core.last_index, core.commit_index, replica.state.applied_index,
            sum(keys_of_databases(replica.state.counts).values()), replica.pending(),
            self._leading(replica, now_us) if replica.was_serving and core.is_leader else None,
            core.damaged and self._links.own in core.members.voters,
        )  # fmt: skip

    def _leading(self, replica: Replica, now_us: int) -> LeaderFigures:
        core, shard = replica.core, replica.id
        report = self._reports.shard(replica)
        operation = report.operation
        copy = self._snapshots.copies.get((shard, operation.node)) if operation else None
        return LeaderFigures(
            now_us - self._shards.since.get(shard, now_us), replica.ops, report.bytes,
            {peer: core.reached(peer) for peer in core.members.everyone if peer != core.leader},
            operation, (copy.sent, copy.size) if copy is not None else (0, 0),
        )  # fmt: skip

"""Merges what a node knows into one frame of the whole cluster.

Who answers and who leads is always the asked node's own view, as in its status. The figures of other nodes
(figures.py) only add numbers. Those of a node that does not answer are left out if they describe the present,
such as rates, and are kept if they stay true, such as the size of its disk.
"""

from collections import Counter
from collections.abc import Mapping

import msgspec

from quoit.base.histogram import added, percentile_ms
from quoit.cluster.figures import Heard, LeaderFigures
from quoit.cluster.frame import Copying, Frame, FrameJob, FrameNode, FrameShard, Move, Place, Totals
from quoit.cluster.jobs import job_view
from quoit.cluster.member import Member
from quoit.cluster.observed import Observed
from quoit.cluster.state import JOINING, LIVE, REMOVED, ClusterState, NodeRecord
from quoit.cluster.status import NodeStatus, PeerStatus, ShardStatus
from quoit.cluster.vitals import Rates
from quoit.quorum.members import quorums

__all__ = ["frame_of", "totals_of"]

_UNFINISHED = 0.99
"""A copy's size is an estimate until it ends, so no running copy is shown as further than this."""
_LATE_US = 10_000_000
"""An answer that took this long says nothing about a clock, because the error can be half of that time."""


def frame_of(member: Member, status: NodeStatus) -> Frame:
    """The cluster now. `status` is the member's present status. `oldest` is the frame's own time."""
    return _Merge(member, status).frame()


def totals_of(rates: list[Rates]) -> Totals:
    """The rates of these nodes together. Without any, the totals are unknown."""
    if not rates:
        return Totals()
    latency = added(one.latency for one in rates)
    return Totals(
        round(sum(one.writes for one in rates), 1), round(sum(one.reads for one in rates), 1),
        percentile_ms(latency, 0.5), percentile_ms(latency, 0.99),
    )  # fmt: skip


class _Merge:
    """One frame that is being made.

    heard    node -> its newest figures, however old
    up       the nodes that answer
    leading  shard -> the figures of its present leader
    """

    def __init__(self, member: Member, status: NodeStatus) -> None:
        self.member = member
        self.status = status
        self.state: ClusterState = member.cluster.state
        self.heard: Mapping[int, Heard] = member.exchange.heard
        self.now_us, self.now_ms = member.clock.now_us(), member.clock.wall_ms()
        self.up = {one.id for one in status.peers if one.connected and one.state == "live"}
        self.leading: dict[int, LeaderFigures] = {}

    def frame(self) -> Frame:
        status = self.status
        shards = [self._shard(one) for one in status.shards]
        nodes = self._nodes(shards)
        heard = [one for node, one in self.heard.items() if node in self.up]
        rates = [one.rates for one in heard if one.rates is not None]
        return Frame(
            t=self.now_ms / 1000,
            cluster=status.cluster_id,
            version=status.version,
            asked=status.node_id,
            consensus=status.consensus,
            record=status.record is None or bool(status.record.leader),
            oldest=self.now_ms / 1000,
            digests=sum(one.figures.digests[0] for one in self.heard.values()),
            differed=sum(one.figures.digests[1] for one in self.heard.values()),
            has_lost=bool(status.lost),
            has_unserved=bool(status.unserved_shards),
            full=[peer.id for peer in status.peers if peer.full],
            missing_founders=status.missing_founders,
            rates=totals_of(rates),
            nodes=nodes,
            shards=shards,
            jobs=self._jobs(shards),
        )

    def _time(self, at_us: int) -> float:
        """The Unix time of a moment of the monotonic clock."""
        return (self.now_ms - (self.now_us - at_us) // 1000) / 1000

    # Shards

    def _needs(self, shard: ShardStatus) -> int:
        return quorums(self.member.config.quorum, max(1, len(shard.replicas))).write

    def _is_behind(self, shard: ShardStatus, node: int) -> bool:
        if node == self.status.node_id and shard.role in ("damaged", "incomplete"):
            return True
        return node in shard.behind or node not in self.up

    def _shard(self, shard: ShardStatus) -> FrameShard:
        roles = dict.fromkeys(shard.replicas, "follower") | dict.fromkeys(shard.learners, "learner")
        roles |= dict.fromkeys(shard.observers, "observer")
        replicas = {
            node: replica
            for node in roles
            if node in self.heard and (replica := self.heard[node].figures.replicas.get(shard.id))
        }
        best = replicas.get(shard.leader)
        leading = best.leading if best is not None else None
        if best is None:
            best = max(replicas.values(), key=lambda one: (one.commit, one.term), default=None)
        members = []
        for node, role in roles.items():
            replica = replicas.get(node)
            index, applied = (replica.last, replica.applied) if replica else (None, None)
            if leading is not None:
                # A new leader knows nothing about a follower that is away.
                index = leading.reached.get(node) or index
            role = "leader" if node == shard.leader else role
            members.append(Place(node, role, index, applied, self._is_behind(shard, node)))
        announced = self.member.announcements.known.get(shard.id)
        term = max(shard.term, announced.term if announced else 0, best.term if best else 0)
        found = FrameShard(
            id=shard.id, lo=shard.slot_low, hi=shard.slot_high, leader=shard.leader,
            needs=self._needs(shard), members=members, term=term or None,
        )  # fmt: skip
        if best is not None:
            found.commit, found.first = best.commit, best.first
            found.keys, found.pending = best.keys, best.pending
        if leading is not None:
            heard = self.heard[shard.leader]
            self.leading[shard.id] = leading
            found.since = self._time(heard.at_us - leading.led_us)
            found.ops, found.bytes, found.copy = (
                heard.ops.get(shard.id),
                leading.bytes,
                _copy(leading),
            )
        return found

    # Nodes

    def _nodes(self, shards: list[FrameShard]) -> list[FrameNode]:
        peers = {one.id: one for one in self.status.peers}
        records = {one.id: one for one in self.state.nodes}
        for number, peer in peers.items():
            # A new cluster has no record yet.
            zone = self.member.peers.nodes[number].zone
            records.setdefault(number, NodeRecord(id=number, name=peer.name, zone=zone, state=LIVE))
        ids = sorted(number for number, one in records.items() if one.state != REMOVED)
        # Figures from before a join do not list the new node among those that are not heard.
        audible = [one for one in ids if records[one].state != JOINING or one in self.up]
        nodes = [self._node(records[number], peers.get(number), audible) for number in ids]
        replicas = Counter(place.node for shard in shards for place in shard.members)
        leads = Counter(shard.leader for shard in shards)
        needed = self._needed()
        for node in nodes:
            node.replicas, node.leads = replicas[node.id], leads[node.id]
            node.may_stop = needed is not None and node.id not in needed
        return nodes

    def _needed(self) -> set[int] | None:
        """The nodes without which some shard would accept no writes; None if one accepts none already.
        A node with a full disk will soon fall behind, so it is no reason to do without another one."""
        needed: set[int] = set()
        full = {peer.id for peer in self.status.peers if peer.full}
        for shard in self.status.every_shard:
            good = [node for node in shard.replicas if not self._is_behind(shard, node)]
            spare = len(good) - self._needs(shard)
            if spare < 0 or not shard.leader:
                return None
            if not spare:
                needed.update(good)
            elif spare <= len(full.intersection(good)):
                needed.update(node for node in good if node not in full)
        return needed

    def _node(self, record: NodeRecord, peer: PeerStatus | None, audible: list[int]) -> FrameNode:
        number, address = record.id, peer or record
        seen = peer.state if peer is not None else "unreachable"
        node = FrameNode(
            id=number, name=record.name, zone=record.zone, host=address.host, resp_port=address.resp_port,
            admin_port=address.admin_port, version=self.member.peers.versions.get(number, record.version),
            state=record.state, observer=record.observer,
            seen="suspect" if seen == "live" and number not in self.up else seen,
            phi=round(min(peer.phi, 1000.0), 2) if peer is not None else 0.0,
        )  # fmt: skip
        if number not in self.up and (last_us := self.member.links.heard_us.get(number)):
            node.since = self._time(last_us)
        heard = self.heard.get(number)
        if heard is None:
            return node
        figures = heard.figures
        machine = figures.vitals.machine
        node.reported = self._time(heard.at_us)
        node.bytes, node.disk, node.free = machine.used, machine.disk, machine.free
        if number not in self.up:
            return node
        node.since = self._time(heard.at_us - figures.uptime_us)
        node.clock = heard.clock_ms if heard.trip_us < _LATE_US else None
        node.memory = machine.memory
        node.clients = figures.vitals.traffic.clients
        if paused_s := figures.vitals.traffic.paused_s:
            node.paused_s = paused_s
        if damaged := [shard for shard, replica in figures.replicas.items() if replica.damaged]:
            node.damaged = damaged
        deaf = {number, *figures.deaf}
        node.hears = [other for other in audible if other not in deaf]
        node.trips = {other: round(us / 1000, 2) for other, us in figures.trips_us.items()}
        if (rates := heard.rates) is not None:
            node.ops, node.writes, node.reads = rates.commands, rates.writes, rates.reads
            node.p50, node.p99 = (percentile_ms(rates.latency, share) for share in (0.5, 0.99))
            node.fsync = percentile_ms(rates.syncs, 0.99)
        return node

    # Jobs

    def _jobs(self, shards: list[FrameShard]) -> list[FrameJob]:
        running = {shard: one.operation for shard, one in self.leading.items() if one.operation}
        copied = {(shard, one.node): self.leading[shard].copied for shard, one in running.items()}
        seen = Observed(asked=running, copied=copied)
        leader = self.heard.get(self.status.record.leader if self.status.record else 0)
        why = leader.figures.waits_for if leader is not None else []
        if self.status.record is not None and not self.status.record.leader:
            why = ["the cluster's record has no leader"]
        jobs = []
        for job in self.state.jobs:
            view = job_view(self.state, job, self.now_ms, seen, why)
            steps = {step.shard for step in job.steps}
            moves = [
                Move(one.id, one.copy.source, one.copy.node, one.copy.over)
                for one in (shards if steps else ())
                if one.copy is not None and one.id in steps
            ]
            jobs.append(FrameJob(**msgspec.structs.asdict(view), now_moves=moves))
        return jobs


def _copy(leading: LeaderFigures) -> Copying | None:
    operation = leading.operation
    if operation is None or operation.kind not in ("move", "add-replica"):
        return None
    sent, size = leading.copied
    over = min(_UNFINISHED, sent / max(1, size or leading.bytes))
    return Copying(operation.node, operation.source, round(over, 3))

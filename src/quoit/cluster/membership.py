"""Operations on a shard's members: add, remove or move a replica, or choose the leader.

An operation is a list of steps. Each step changes one member, because Raft changes one voter at a time,
and is finished when the agreed members show it. Operations run on the shard's leader, one per shard, and
live only in memory. If the leader changes, the operation ends as interrupted. The same request then
continues the work, because steps that are already done are left out.

A new member begins as a learner and votes only after it has caught up, so the quorum never waits for it.
A leader transfers its leadership before it is removed.
"""

from collections.abc import Container, Iterable

import msgspec

from quoit.base.errors import BadRequest, NotLeader
from quoit.base.seams import Clock, Trace
from quoit.base.words import count
from quoit.cluster.leadership import Leadership
from quoit.cluster.messages import BEHIND_SPLIT, KEEPING_UP, UNCOMMITTED
from quoit.cluster.observed import fingerprint
from quoit.cluster.record import WAS_REMOVED, ClusterRecord
from quoit.cluster.state import DECOMMISSIONING, DRAINING, OBSERVERS_LEVEL
from quoit.detector.peer import PeerState
from quoit.node.config import NodeConfig
from quoit.node.dispatcher import Dispatcher
from quoit.node.links import Links
from quoit.node.service import Service, reader
from quoit.node.services.liveness import Liveness
from quoit.node.services.room import Room
from quoit.node.services.snapshot_receiving import IncomingSnapshots
from quoit.node.shards import Shards
from quoit.quorum.members import Members, quorums
from quoit.shard.replica import Replica

__all__ = ["KINDS", "STEP_WORDS", "Membership", "Operation", "Plan", "Request", "Step", "steps_of"]

STEP_WORDS = {"learn": "gets the data", "vote": "votes", "lead": "leads", "leave": "leaves"}
"""What a node does in each kind of step, for people."""
KINDS = ("add-replica", "remove-replica", "move", "leader")
_AWAY_US = 30_000_000
"""How long a step waits for a node that is not connected, does not answer, can store nothing, or shall lead
and does not keep up. It waits as long for a change of members to be committed, and for a learner that has the
data but holds up other changes."""
_QUERY_US = 100_000
_HANDOVERS_MAX = 5

Step = tuple[str, int]
"""What to do ("learn", "vote", "lead" or "leave"), and the node that does it."""


class Request(msgspec.Struct, frozen=True, kw_only=True):
    """A requested operation. `node` is added, removed or made leader; for a move, `source` loses its
    replica to `node`."""

    kind: str
    shard: int
    node: int
    source: int = 0


class Plan(msgspec.Struct):
    """What an operation would do. It can begin only if `against` is empty."""

    request: Request
    members: Members
    steps: list[Step]
    against: list[str]
    notes: list[str]


class Operation(msgspec.Struct):
    """An operation and its progress. `state` is running, done, failed, interrupted (the leader changed)
    or handed-over (the new leader, `next`, has to do the rest)."""

    id: int
    request: Request
    steps: list[Step]
    term: int
    state: str = "running"
    step: int = 0
    """How many steps are finished."""
    waits_for: str = ""
    reason: str = ""
    """Why it ended; empty if it is done."""
    next: int = 0
    since_us: int = 0
    """When the current step began, or when its node could last take part."""
    committed: int = 0
    """The commit index when the current step began, or when its learner was last not known to have the
    data."""
    unhindered_us: int = 0
    """When the operation last did not have to wait for a split or a change of members to be committed."""
    copying_us: int = 0
    """When the learner was last not known to have the data."""
    queried_us: int = 0
    holds: int | None = None
    """The applied index that the step's node reported last; -1 if it has no replica."""
    is_blocked: bool = False
    """Whether that node has also said that it can store nothing."""
    hanging: dict[int, bool] = {}
    """Each node that has answered a query -> whether its disk hung then."""
    handovers: int = 0
    staying: frozenset[int] = frozenset()
    """The voters and learners that the plan counts on."""


def steps_of(
    request: Request,
    members: Members,
    leader: int,
    able: Container[int],
    draining: Container[int] = (),
) -> list[Step]:
    """The steps that `request` still needs with these members, of which those in `able` could take over soon.
    Raises BadRequest for an unknown kind.

    A leader that leaves avoids successors that are `draining`. They may pass the leadership back before they
    are asked for the last step."""
    kind, node = request.kind, request.node
    heirs = [voter for voter in members.voters if voter != leader]
    heirs.sort(key=lambda heir: (heir not in able, heir in draining))
    if kind == "leader":
        return [] if node == leader else [("lead", node)]
    if kind == "add-replica":
        return _adding(node, members)
    if kind == "remove-replica":
        first = [("lead", heirs[0])] if node == leader and heirs else []
        return [*first, ("leave", node)] if node in members.everyone else []
    if kind == "move":
        steps = _adding(node, members)
        if request.source in members.everyone:
            if request.source == leader:
                # Before a copy, nobody knows which of the others could take over after it.
                steps.append(("lead", heirs[0] if node in heirs and node in draining else node))
            steps.append(("leave", request.source))
        return steps
    raise BadRequest(f"there is no operation {kind!r}; there are: {', '.join(KINDS)}")


def _leaving(request: Request) -> int:
    """The node that loses its replica, or 0."""
    return request.node if request.kind == "remove-replica" else request.source


def _adding(node: int, members: Members) -> list[Step]:
    if node in members.voters:
        return []
    return [("vote", node)] if node in members.learners else [("learn", node), ("vote", node)]


def _has_open_change(leader: Replica, applied: Members) -> bool:
    """Whether the leader's log has a change of members that is not applied yet. Raft uses the new members at
    once. Paxos keeps the old ones, but takes no proposals meanwhile."""
    core = leader.core
    return core.members != applied or not (core.takes_proposals() or core.transfer_to)


class ReplicaQuery(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """Asks a node what it has of the shard."""

    shard: int
    operation: int


class ReplicaReply(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """The answer to `ReplicaQuery`. It arrives after every message that an earlier replica of the shard
    sent on this connection."""

    shard: int
    operation: int
    applied: int
    """The applied index; -1 if the node has no replica."""
    is_blocked: bool = False
    """Whether the node can store no copy, because its disk is full or hangs. Older releases do not say it."""


_read = reader(ReplicaQuery | ReplicaReply)


class Membership(Service):
    """The service that runs operations.

    operations  shard -> the newest operation that began here
    changes     how many times an operation has begun or ended
    """

    number = 7

    def __init__(
        self,
        config: NodeConfig,
        clock: Clock,
        links: Links,
        shards: Shards,
        commands: Dispatcher,
        cluster: ClusterRecord,
        liveness: Liveness,
        room: Room,
        incoming: IncomingSnapshots,
        leadership: Leadership,
        trace: Trace,
        first_id: int,
    ) -> None:
        self.config = config
        self.clock = clock
        self.links = links
        self.shards = shards
        self.commands = commands
        self.cluster = cluster
        self.liveness = liveness
        self.room = room
        self.incoming = incoming
        self.leadership = leadership
        self.trace = trace
        self.next_id = first_id
        self.operations: dict[int, Operation] = {}
        self.changes = 0

    # Plans

    def plan(self, request: Request) -> Plan:
        """What `request` would do now, and the reasons against it. Raises NotLeader with the node to ask
        instead."""
        replica = self._leading_replica(request.shard)
        members = replica.state.members or replica.core.members
        if request.kind not in KINDS:
            raise BadRequest(
                f"there is no operation {request.kind!r}; there are: {', '.join(KINDS)}"
            )
        plan = Plan(request, members, [], [], [])
        for node in (request.node, request.source):
            # A removed node is unknown by now, but its replica still has to be replaced. Only a node that
            # gets a replica must be known.
            leaves = node in members.everyone and node == _leaving(request)
            if node in members.observers or node in self.cluster.state.observers:
                plan.against.append(
                    f"node {node} is an observer, which follows every shard and never votes or leads; to "
                    f"give it new data or another role, run `quoit node remove {node}` and let it join again"
                )
            elif node and not leaves and node not in self.cluster.peers.nodes:
                known = " ".join(str(id) for id in sorted(self.cluster.peers.nodes))
                plan.against.append(f"there is no node {node}; the cluster has {known}")
        if not plan.against:
            able = self.shards.successors(replica, self.clock.now_us())
            # A move to a node that has stopped keeps its steps, and is refused.
            nodes = (one for one in self.cluster.state.nodes if one.id in self.links.connected)
            draining = {one.id for one in nodes if one.state in (DRAINING, DECOMMISSIONING)}
            plan.steps = steps_of(request, members, self.config.node_id, able, draining)
            self._check(plan, replica)
        running = self.operations.get(request.shard)
        if running is not None and running.state == "running":
            plan.against.append(f"an operation on shard {request.shard} is under way; wait for it")
        return plan

    def _check(self, plan: Plan, replica: Replica) -> None:
        request, members, against = plan.request, plan.members, plan.against
        node, kind = request.node, request.kind
        up = {*self.links.connected, self.config.node_id}
        # An interrupted move leaves one voter too many. Then the same request may finish it.
        few = len(members.voters) <= self.cluster.replication_factor
        if kind == "add-replica" and node in members.voters:
            against.append(f"node {node} is already a member")
        elif kind == "remove-replica" and node not in members.everyone:
            against.append(f"node {node} is not a member")
        elif kind == "move" and not plan.steps:
            against.append(f"node {node} is already a member, and node {request.source} is not")
        elif kind == "move" and node == request.source:
            against.append("a replica cannot move to the node that it is on")
        elif kind == "move" and request.source not in members.everyone:
            against.append(f"node {request.source} is not a member")
        elif kind == "move" and node in members.voters and few:
            against.append(
                f"node {node} is already a member; for fewer replicas, use remove-replica of "
                f"node {request.source}"
            )
        elif kind == "leader" and node not in members.voters:
            against.append(f"node {node} is not a voter, so it cannot lead")
        elif kind == "leader" and not plan.steps:
            plan.notes.append(f"node {node} already leads")
        needed = dict.fromkeys(node for step, node in plan.steps if step != "leave")
        against += [f"node {node} is not connected" for node in needed if node not in up]
        # A removed node stays connected for some seconds, and then stops.
        self._check_quorum(plan, up - self.cluster.peers.gone)
        if self.config.quorum == "all" and plan.steps and not against:
            # A change would stay open, and a new leader could not serve. Either can stop the reads.
            against += [
                f"write-all needs every voter, but node {voter} {absence}"
                for voter in members.voters
                if voter != self.config.node_id and (absence := self._absence(voter))
            ]
        if replica.core.damaged:
            against.append("the leader's replica is damaged")

    def _check_quorum(self, plan: Plan, up: set[int]) -> None:
        voters = set(plan.members.voters)
        before = len(voters)
        for step, node in plan.steps:
            if step == "vote":
                voters.add(node)
            elif step == "leave":
                voters.discard(node)
            else:
                continue
            if not voters:
                plan.against.append(f"node {node} is the only voter; add another one first")
                return
            need = quorums(self.config.quorum, len(voters)).write
            reachable = len(voters & up)
            if reachable < need:
                plan.against.append(
                    f"it would lose the quorum: {count(len(voters), 'voter')}, {need} needed, "
                    f"{reachable} connected"
                )
                return
        if len(voters) < before:
            spare = len(voters) - quorums(self.config.quorum, len(voters)).write
            plan.notes.append(
                f"{count(len(voters), 'voter remains', 'voters remain')}; {spare} of them may fail"
            )

    def begin(self, request: Request) -> Operation:
        """Begin the operation. Raises BadRequest with the reasons against it, or NotLeader with the node
        to ask instead."""
        plan = self.plan(request)
        if plan.against:
            raise BadRequest("; ".join(plan.against))
        return self._start(plan)

    def attempt(self, request: Request) -> None:
        """Begin the operation unless another one is running. If there are reasons against it, it is
        recorded in `operations` as failed. Raises NotLeader."""
        newest = self.operations.get(request.shard)
        if newest is None or newest.state != "running":
            self._start(self.plan(request))

    def _start(self, plan: Plan) -> Operation:
        request = plan.request
        self.next_id += 1
        self.changes += 1
        now = self.clock.now_us()
        replica = self._leading_replica(request.shard)
        operation = Operation(
            self.next_id, request, plan.steps, replica.core.term, since_us=now, unhindered_us=now
        )
        before = frozenset((*plan.members.voters, *plan.members.learners))
        operation.staying = before - {_leaving(request)}
        operation.committed = replica.core.commit_index
        self.operations[request.shard] = operation
        self.trace("operation_begins", shard=request.shard, kind=request.kind)
        if plan.against:
            self._end(operation, "failed", "; ".join(plan.against))
        else:
            if request.kind == "leader" and not plan.steps:
                self.leadership.keep(replica, now)
            self._advance(operation, now)
        return operation

    def _leading_replica(self, shard: int) -> Replica:
        replica = self.shards.serving.get(shard)
        # Until the turn ends, `serving` may still contain a replica that has stepped down.
        if replica is None or not replica.core.is_leader:
            leader = self.commands.leader_of(shard)
            raise NotLeader(leader if leader != self.config.node_id else 0)
        return replica

    # Progress

    @property
    def in_a_hurry(self) -> bool:
        """Each tick looks whether the next step of an operation is possible."""
        return any(one.state == "running" for one in self.operations.values())

    def tick(self, now_us: int) -> None:
        for operation in self.operations.values():
            if operation.state == "running":
                self._advance(operation, now_us)

    def _advance(self, operation: Operation, now_us: int) -> None:
        shard = operation.request.shard
        replica = self.shards.serving.get(shard)
        if replica is None or not replica.core.is_leader or replica.core.term != operation.term:
            self._leader_changed(operation, now_us)
            return
        members = replica.state.members or replica.core.members
        while operation.step < len(operation.steps):
            step = operation.steps[operation.step]
            if not self._finished(step, members):
                break
            operation.step += 1
            operation.since_us = operation.unhindered_us = now_us
            operation.committed = replica.core.commit_index
            operation.waits_for = ""
            operation.holds = None
            operation.is_blocked = False
        else:
            self._end(operation, "done")
            return
        if gone := operation.staying.difference(members.everyone):
            # An operation that had failed has left its change in the log.
            reason = f"an earlier request has removed node {min(gone)}'s replica meanwhile"
            self._end(operation, "failed", reason)
            return
        if _has_open_change(replica, members):
            self._wait_for_agreement(operation, "agreement on the change", now_us)
            return
        if replica.splitting:
            self._wait_for_agreement(
                operation, "the end of the shard's split", now_us, BEHIND_SPLIT
            )
            return
        try:
            self._begin_step(operation, replica, members, now_us)
            operation.unhindered_us = now_us
        except (BadRequest, NotLeader) as error:
            self._wait_for_agreement(operation, str(error), now_us)

    def _wait_for_agreement(
        self, operation: Operation, why: str, now_us: int, failure: str = UNCOMMITTED
    ) -> None:
        """The core takes no further change yet. If the quorum needs a disk that hangs, that can last for
        ever, and no plan is made for any shard while an operation runs."""
        operation.waits_for = why
        if now_us - operation.unhindered_us > _AWAY_US:
            self._end(operation, "failed", failure)

    def _finished(self, step: Step, members: Members) -> bool:
        what, node = step
        if what == "learn":
            return node in members.everyone
        if what == "vote":
            return node in members.voters
        if what == "leave":
            return node not in members.everyone
        return node == self.config.node_id

    def _begin_step(
        self, operation: Operation, replica: Replica, members: Members, now_us: int
    ) -> None:
        what, node = operation.steps[operation.step]
        core, holds = replica.core, operation.holds
        ready = what == "vote" and holds is not None and holds >= replica.state.config_index
        if what != "leave":
            if node in self.cluster.peers.gone:
                # It may answer for some more seconds, but stops as soon as it hears of that.
                self._end(operation, "failed", f"node {node} {WAS_REMOVED}")
                return
            absence = self._absence(node)
            is_urgent = ready and self._holds_up_others(node)
            if not (absence or operation.is_blocked or is_urgent):
                operation.since_us = now_us if what != "lead" else operation.since_us
            elif now_us - operation.since_us > _AWAY_US:
                # While this operation runs, no other one can give the replica to another node.
                blocked = "can store nothing: its disk is full or hangs"
                late = "could not become a voter in time"
                why = absence or (blocked if operation.is_blocked else late)
                self._end(operation, "failed", f"node {node} {why}")
                return
            elif absence:
                operation.waits_for = f"node {node}, which {absence}"
                return
        if what == "learn" and not self._may_vote(operation, node):
            return
        if what == "learn":
            # If the node missed its removal, it still has its earlier replica. Were that one to become a
            # voter, a power cut could make it forget that it was added again, and a former leader that
            # announces the removal would then delete it. A new replica starts with a durable record of the
            # later change.
            task = "become a learner" if holds in (None, -1) else "delete its earlier replica"
            operation.waits_for = f"node {node} to {task}"
            if operation.holds == -1 and not operation.is_blocked:
                core.change(members.with_learner(node), now_us)
        elif what == "vote":
            if not ready:
                operation.copying_us, operation.committed = now_us, core.commit_index
            lags = now_us - operation.copying_us > _AWAY_US
            operation.waits_for = KEEPING_UP if lags else f"node {node} to catch up"
            after = members.with_voter(node)
            # In a quiet shard, even a node that stores nothing seems to keep up.
            keeps_up = core.keeps_up(node) and core.reached(node) >= operation.committed
            is_able = ready and not operation.is_blocked and keeps_up
            if is_able and self._keeps_quorum(operation, replica, after, now_us):
                core.change(after, now_us)
        elif what == "leave":
            operation.waits_for = ""
            after = members.without(node)
            self._query(operation, after.voters, now_us)
            # This holds for a silent replica, too: it may return, and another one may be dead for good.
            if self._keeps_quorum(operation, replica, after, now_us):
                core.change(after, now_us)
        elif core.takes_proposals():
            self._hand_over(operation, replica, node, now_us)
        if what in ("learn", "vote"):
            if operation.is_blocked:
                operation.waits_for = f"node {node}, whose disk is full or hangs"
            self._query(operation, (node,), now_us)

    def _holds_up_others(self, learner: int) -> bool:
        """Whether a new plan, or the learner's own removal, waits for the end of its operation. Otherwise the
        learner may wait for its vote until clients write less, or until a missing voter returns."""
        state = self.cluster.state
        leaving = [node.id for node in state.nodes if node.state == DECOMMISSIONING]
        plans = state.nodes and (state.settings.rebalance or leaving)
        return learner in leaving or (bool(plans) and fingerprint(state) != state.placed_for)

    def _absence(self, node: int) -> str:
        """How the node is absent, as text for people; "" if it is there."""
        if node not in self.links.connected and node != self.config.node_id:
            return "is not connected"
        # A suspended process keeps its connections, and so does a node that can receive but not send.
        liveness = self.liveness
        # The detector does not notice if a dead node falls silent again after its return.
        is_back = node in liveness.returned() and node not in self.links.silent
        is_heard = liveness.state_of(node) is PeerState.LIVE or is_back
        return "" if is_heard else "does not answer"

    def _may_vote(self, operation: Operation, node: int) -> bool:
        """Whether the node is known not to be an observer. This node's copy of the record may be too old to
        know it."""
        state = self.cluster.state
        if node in state.observers:
            self._end(operation, "failed", f"node {node} is an observer")
            return False
        may_have_some = self.config.meta_shard and self.commands.level >= OBSERVERS_LEVEL
        if may_have_some and state.node(node) is None:
            operation.waits_for = f"a copy of the cluster's record that has node {node}"
            return False
        return True

    def _keeps_quorum(
        self, operation: Operation, replica: Replica, after: Members, now_us: int
    ) -> bool:
        """Whether the voters in `after` could accept writes now. A node may have died since the operation
        was planned, and its connections last longer. If the voters do not reply for long, the operation
        fails."""
        is_heard = replica.core.hears(after.voters, now_us)
        if is_heard and self._can_store(operation, replica, after):
            return True
        hanging = [voter for voter in after.voters if operation.hanging.get(voter)]
        behind = self._left_behind(operation, replica, after)
        if is_heard and hanging:
            operation.waits_for = f"node {hanging[0]}, whose disk hangs"
        elif full := behind.intersection(self.room.full):
            operation.waits_for = f"node {min(full)}, whose disk is full"
        elif is_heard and behind:
            operation.waits_for = f"node {min(behind)} to catch up"
        else:
            operation.waits_for = "replies of most of the remaining replicas"
        if now_us - operation.since_us > _AWAY_US:
            self._end(operation, "failed", "the remaining replicas would have no quorum")
        return False

    def _can_store(self, operation: Operation, replica: Replica, after: Members) -> bool:
        """Whether enough of the voters that remain when one leaves have said that their disks work. A node
        whose disk hangs or is full still replies to its leader, and so does a removed one for some seconds.
        If the quorum needed one that stores nothing, no entry could be committed any more, not even one that
        removes it."""
        if operation.steps[operation.step][0] != "leave":
            return True  # The new voter keeps up, so the quorum needs no more of the others than before.
        storing = {node for node, hangs in operation.hanging.items() if not hangs}
        storing -= self._left_behind(operation, replica, after)
        storing -= self.cluster.peers.gone
        storing = storing & self.links.connected.keys() | {self.config.node_id}
        need = quorums(self.config.quorum, len(after.voters)).write
        return len(storing.intersection(after.voters)) >= need

    def _left_behind(self, operation: Operation, replica: Replica, after: Members) -> set[int]:
        """The voters in `after` that lack committed entries, and may never store them. A node leaves out what
        does not fit, even before its disk counts as full. One with room needs only the entries from before
        the step, because a slower node seldom has the newest ones while clients write."""
        core = replica.core

        def needed(node: int) -> int:
            return core.commit_index if node in self.room.full else operation.committed

        others = set(after.voters) - {self.config.node_id}
        return {node for node in others if core.reached(node) < needed(node)}

    def _hand_over(self, operation: Operation, replica: Replica, node: int, now_us: int) -> None:
        operation.waits_for = f"node {node} to take over"
        if operation.handovers >= _HANDOVERS_MAX:
            self._end(operation, "failed", f"node {node} did not take over in time")
        elif replica.core.keeps_up(node):
            operation.handovers += 1
            replica.core.transfer(node, now_us)
        elif now_us - operation.since_us > _AWAY_US:
            # Its disk may hang or be full. Other operations must be possible, such as one that removes it.
            self._end(operation, "failed", f"node {node} did not catch up")

    def _leader_changed(self, operation: Operation, now_us: int) -> None:
        shard = operation.request.shard
        leader = self.commands.leader_of(shard)
        what, node = operation.steps[operation.step] if operation.steps else ("", 0)
        if what == "lead" and leader == node:
            operation.step += 1
            rest = operation.step < len(operation.steps)
            operation.next = node if rest else 0
            self._end(operation, "handed-over" if rest else "done")
        elif what == "lead" and not leader and now_us - operation.since_us < _AWAY_US:
            operation.waits_for = f"node {node} to take over"
        else:
            operation.next = leader
            self._end(operation, "interrupted", "the shard's leader changed; repeat the request")

    def _end(self, operation: Operation, state: str, reason: str = "") -> None:
        operation.state, operation.reason, operation.waits_for = state, reason, ""
        self.changes += 1
        self.trace("operation_ends", shard=operation.request.shard, state=state, reason=reason)

    # What the nodes of a step have

    def _query(self, operation: Operation, nodes: Iterable[int], now_us: int) -> None:
        if now_us - operation.queried_us >= _QUERY_US:
            operation.queried_us = now_us
            ask = ReplicaQuery(operation.request.shard, operation.id)
            for node in nodes:
                if node in self.links.connected:
                    self.links.send(node, self.number, ask)

    def received(self, peer: int, payload: bytes, now_us: int) -> None:
        """A leader asks what this node has of a shard, or a node replies."""
        message = _read(payload)
        if isinstance(message, ReplicaReply):
            self._answered(peer, message)
            return
        replica = self.shards.replicas.get(message.shard)
        applied = -1 if replica is None else replica.state.applied_index
        disk = self.shards.disk
        # A node that only waits for its first copy writes nothing to the log.
        waited_us = max(disk.writing_us(now_us), self.incoming.flushing_us(message.shard, now_us))
        is_blocked = not disk.space.has_room or waited_us > self.config.disk_hang_us
        is_blocked |= replica is None and self._waits_for_half(message.shard)
        reply = ReplicaReply(message.shard, message.operation, applied, is_blocked)
        self.links.send(peer, self.number, reply)

    def _waits_for_half(self, shard: int) -> bool:
        """Whether some of the shard's slots belong to a half of a split that waits for this node's flush.
        No replica can begin there until then."""
        owners = self.shards.router.slot_to_shard
        halves = self.shards.unborn.values()
        return any(shard in owners[half.slot_low : half.slot_high + 1] for half in halves)

    def _answered(self, peer: int, reply: ReplicaReply) -> None:
        operation = self.operations.get(reply.shard)
        if operation is None or operation.id != reply.operation or operation.state != "running":
            return
        # A node with a full disk still stores entries as long as they fit (see `_left_behind`).
        operation.hanging[peer] = reply.is_blocked and peer not in self.room.full
        if operation.steps[operation.step][1] == peer:
            operation.holds = reply.applied
            operation.is_blocked = reply.is_blocked

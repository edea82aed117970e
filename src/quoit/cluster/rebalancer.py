"""The rebalancer: moves replicas to where the record wants them.

It runs on every node, but acts only on the leader of the meta shard. There it collects the nodes'
reports, lets decide.py judge, proposes the change of the record, and requests operations from the shards'
leaders. A successor can go on without its memory: the members of the shards show what is done, and
the reports show what is running and what it has cost. Only `moves` is lost, which may leave a shard with a
replica too many until the next job.
"""

import msgspec

from quoit.base import limits
from quoit.base.seams import Trace
from quoit.base.slots import META_SHARD
from quoit.cluster import decide
from quoit.cluster.changes import Change, EndMerge
from quoit.cluster.membership import Membership, Request
from quoit.cluster.messages import Load, NodeReport, OperationRequest, ShardReport
from quoit.cluster.observed import Observed
from quoit.cluster.record import ClusterRecord
from quoit.cluster.reports import EVERY_US, Reports
from quoit.cluster.splits import MergeRequest, Pair, SplitRequest, calm_pairs
from quoit.cluster.state import JOINING, REMOVED, ClusterState, NodeRecord
from quoit.detector.peer import PeerState
from quoit.node.dispatcher import Dispatcher
from quoit.node.links import Links
from quoit.node.service import Service, reader
from quoit.node.services.liveness import Liveness
from quoit.node.services.splitting import Splitting
from quoit.node.shards import Shards

__all__ = ["Rebalancer"]

_DECIDE_US = 100_000
_DECIDE_SHARD_US = 500
"""How often to decide if no report brings news. A decision looks at all shards, so with many of them it costs
more."""
_DECIDE_IDLE_SHARD_US = 2_000
"""The same while no job, split or merge is under way."""
_RETRY_US = 1_000_000
_GRACE_US = 10_000_000
"""A shard without a report for so long has no leader."""
_BACKOFF_US = 5_000_000
_BACKOFF_US_MAX = 60_000_000
_COOLED_US = 60_000_000
_COOL_EVERY_US = 10_000_000
_BUSY_US = limits.COMMAND_US
"""After a long command, even the newest answers to a leader's heartbeats are that old. It must still rebuild
lost replicas. If it was replaced meanwhile, its changes are checked against the record, and a move
is at most needless."""


_read = reader(OperationRequest | NodeReport | SplitRequest | MergeRequest)
Message = OperationRequest | NodeReport | SplitRequest | MergeRequest


class Backoff(msgspec.Struct):
    """Why no operation on a shard is requested before `until_us`. The next failure doubles `wait_us`."""

    reason: str
    until_us: int
    wait_us: int


class Rebalancer(Service):
    """The service on each node.

    reports       collects this node's report
    report_cause  what made the last report urgent; if it changes, the next one is sent at once
    left_out      the shards with a running operation that the last report could not include. The next one is
                  sent as soon as it can, or a quick move would end unseen, and nobody would finish it
    lost          node -> since when it has been unreachable, while this node could reach half of them;
                  long pauses of this node postpone it
    job_us        when this node last saw a job running

    The other fields are reset whenever this node begins or ceases to lead the meta shard:

    shards     shard -> its newest report
    heard_us   shard -> when that report came
    nodes      node -> its newest report, and when it came
    hot        node -> since when it has been overloaded
    asked      shard -> the requested operation and when it was requested, until the shard's leader
               reports a change, or another node leads
    moves      see `Observed`
    inherited  the new half of a split -> the latest move of its parent, until the half first reports
    backoffs   shard -> why no operation is requested now
    cooled     shard -> when its preferred leader was changed
    slots      the splits and merges that were under way at the last look, and since when
    calm       the neighbours that could merge -> since when every look has found them so
    why        what holds up the job, as text for people
    proposing  a change of the record is pending
    """

    number = 9

    def __init__(
        self,
        own: int,
        links: Links,
        shards: Shards,
        commands: Dispatcher,
        cluster: ClusterRecord,
        liveness: Liveness,
        membership: Membership,
        splitting: Splitting,
        reports: Reports,
        trace: Trace,
        counters: dict[str, int],
    ) -> None:
        self.own = own
        self.links = links
        self.shards_here = shards
        self.commands = commands
        self.cluster = cluster
        self.liveness = liveness
        self.membership = membership
        self.splitting = splitting
        self.reports = reports
        self.trace = trace
        self.counters = counters
        self.leading = False
        self.report_us = 0
        self.report_cause: tuple[int, ...] = ()
        self.left_out: list[int] = []
        self.lost: dict[int, int] = {}
        self.job_us = 0
        self.epoch = 0
        self._reset(0)

    def _reset(self, now_us: int) -> None:
        self.shards: dict[int, ShardReport] = {}
        self.heard_us: dict[int, int] = {}
        self.nodes: dict[int, tuple[NodeReport, int]] = {}
        self.hot: dict[int, int] = {}
        self.asked: dict[int, tuple[OperationRequest, int]] = {}
        self.moves: dict[int, OperationRequest] = {}
        self.inherited: dict[int, OperationRequest] = {}
        self.backoffs: dict[int, Backoff] = {}
        self.cooled: dict[int, int] = {}
        self.slots: tuple[object, int] = ((), now_us)
        self.calm: dict[Pair, int] = {}
        self.why: list[str] = []
        self.proposing = False
        self.next_propose_us = self.decide_us = self.next_cool_us = 0
        self.began_us = self.changed_us = now_us
        self.epoch = self.epoch + 1

    # On every node

    @property
    def may_rest(self) -> bool:
        """Other nodes wait for the next step of a job, a split or a merge."""
        state = self.cluster.state
        return not (state.running() or state.splits or state.merges)

    def tick(self, now_us: int) -> None:
        self._skip_pause(now_us)
        leads = self.cluster.leads
        if leads != self.leading:
            self.leading = leads
            self._reset(now_us)
        if self.cluster.state.running():
            self.job_us = now_us
        leader = self.commands.leader_of(META_SHARD)
        cause = (leader, leads, self.membership.changes, self.counters["elections_won"])
        due = now_us >= self.report_us
        if due:
            self.report_us = now_us + EVERY_US
            self.reports.measure(now_us)
            self._watch_nodes(now_us)
            self._forget_removed(now_us)
        has_news = cause != self.report_cause or any(map(self.reports.includes, self.left_out))
        if leader and (due or has_news):
            self.left_out = [
                shard
                for shard, operation in self.membership.operations.items()
                if operation.state == "running" and not self.reports.includes(shard)
            ]
            self.report_cause = cause
            self._send(leader, self.reports.report(self.cluster.state.version))
        if leads and now_us >= self.decide_us and self.cluster.is_current(now_us, _BUSY_US):
            shards = len(self.cluster.state.shards)
            each_us = _DECIDE_IDLE_SHARD_US if self.may_rest else _DECIDE_SHARD_US
            self.decide_us = now_us + max(_DECIDE_US, each_us * shards)
            self._decide(now_us)

    def _skip_pause(self, now_us: int) -> None:
        """Do not count a long pause of this node against those that were away before it. They may have
        returned meanwhile. Short ones count, or a busy leader would rebuild lost replicas much later."""
        paused_us = now_us - self.report_us
        if self.lost and paused_us > limits.LONG_WORK_US:
            self.lost = {node: since + paused_us for node, since in self.lost.items()}
            self.job_us += paused_us  # decide.py compares the two.

    def _watch_nodes(self, now_us: int) -> None:
        """Note since when nodes have been unreachable. While most of them are, this node may be the one that
        is cut off. So those that are still away afterwards get their full time to return."""
        nodes = self.cluster.state.nodes
        away = {one.id for one in nodes if one.id != self.own and self._is_lost(one, now_us)}
        holding = [one.id for one in nodes if one.is_holder]
        if 2 * len(away.intersection(holding)) > len(holding):
            self.lost = {}
        self.lost = {node: self.lost.get(node, now_us) for node in away}

    def _forget_removed(self, now_us: int) -> None:
        """Drop the old reports of removed nodes, except those that count copies of the running job."""
        state = self.cluster.state
        job = state.running()
        for peer, (report, at_us) in list(self.nodes.items()):
            node = state.node(peer)
            is_needed = now_us - at_us < _GRACE_US or (job is not None and report.job == job.id)
            if node is not None and node.state == REMOVED and not is_needed:
                del self.nodes[peer]
                self.hot.pop(peer, None)

    def _is_lost(self, node: NodeRecord, now_us: int) -> bool:
        """Whether the node is unreachable, or is heard but accepts no connections, so that it gets no writes.
        Only the leader has the reports that show the latter."""
        if self.liveness.is_away(node.id):
            return True
        # A joining node has no replicas to rebuild, and would be removed while somebody repairs its port.
        if not self.leading or node.id in self.links.connected or node.state in (JOINING, REMOVED):
            return False
        # The time of a node that has stopped begins with the detector's verdict, unless this node is slow.
        # The detector does not count the time of long commands, so its verdict may then take many minutes.
        is_suspect = self.liveness.state_of(node.id) is PeerState.SUSPECT
        if is_suspect and node.id not in self.lost and not self.liveness.health:
            return False
        # An observer never leads, so its connection brings the node no writes.
        witnesses = self.links.connected.keys() - self.cluster.state.observers
        return not any(
            report.connected is None or node.id in report.connected
            for peer, (report, at_us) in self.nodes.items()
            if peer in witnesses and now_us - at_us < _GRACE_US
        )

    def _send(self, node: int, message: Message) -> None:
        if node == self.own:
            self.take(node, message, self.reports.ticked_us)
        elif node in self.links.connected:
            self.links.send(node, self.number, message)

    def received(self, peer: int, payload: bytes, now_us: int) -> None:
        self.take(peer, _read(payload), now_us)

    def take(self, peer: int, message: Message, now_us: int) -> None:
        """Handle a message from `peer`, which may be this node itself."""
        if isinstance(message, OperationRequest):
            self._begin_operation(message)
        elif isinstance(message, SplitRequest):
            self._begin_split(message)
        elif isinstance(message, MergeRequest):
            reason = self.splitting.give(message.shard, message.taker, message.epoch)
            if reason:
                end = EndMerge(message.shard, reason, message.epoch)
                self.cluster.propose(end, lambda outcome: None)
        elif self.leading:
            self._take_report(peer, message, now_us)

    def _begin_operation(self, request: OperationRequest) -> None:
        """Begin the requested operation if the shard's members are still those that the sender saw."""
        replica = self.shards_here.serving.get(request.shard)
        if (
            replica is not None
            and replica.core.is_leader
            and replica.state.config_index == request.index
        ):
            self.membership.attempt(
                Request(
                    kind=request.kind, shard=request.shard, node=request.node, source=request.source
                )
            )

    def _begin_split(self, request: SplitRequest) -> None:
        """Begin the requested split unless merges have undone it already. A deposed leader of the meta shard
        cannot tell that from a split that has not begun, and the half would get the id of a shard that has
        ended. Ids only rise, so the shard has then taken the slots of that half or of a later one."""
        replica = self.shards_here.serving.get(request.shard)
        if replica is not None and all(giver < request.child for giver in replica.state.taken):
            self.splitting.begin(request.shard, request.at, request.child, request.epoch)

    # On the leader of the meta shard

    def _take_report(self, peer: int, report: NodeReport, now_us: int) -> None:
        self.nodes[peer] = (report, now_us)
        limit = self.cluster.state.settings.rebalance_latency_ms * 1000
        if report.load.worst_us > limit:
            self.hot.setdefault(peer, now_us)
        elif 2 * report.load.worst_us < limit:
            self.hot.pop(peer, None)
        for split in self.cluster.state.splits:
            if split.shard in self.moves and split.child not in self.shards:
                self.inherited[split.child] = self.moves[split.shard]
        for shard, newest in report.shards.items():
            known = self.shards.get(shard, newest)
            if (newest.term, newest.index) < (known.term, known.index):
                continue
            if newest.members != known.members:
                self.backoffs.pop(shard, None)
            if newest.failure != known.failure and newest.failure[1]:
                last = self.backoffs.get(shard)
                wait = min(_BACKOFF_US_MAX, 2 * last.wait_us) if last is not None else _BACKOFF_US
                self.backoffs[shard] = Backoff(newest.failure[1], now_us + wait, wait)
                self.moves.pop(shard, None)
            self._note_move(shard, newest)
            if (newest.members, newest.operation, newest.failure) != (
                known.members,
                known.operation,
                known.failure,
            ):
                self.asked.pop(shard, None)
                self.decide_us = 0
                # The last step of a move cannot wait for quiet again: its new leader may not lead for long.
                is_last_step = (
                    shard in self.moves and self.moves[shard].node in known.members.voters
                )
                if newest.members != known.members or not is_last_step:
                    self.changed_us = now_us
            if newest.term != known.term and shard in self.asked:
                # The new leader has to do the rest, before it passes the leadership back.
                del self.asked[shard]
                self.decide_us = 0
            self.shards[shard] = newest
            self.heard_us[shard] = now_us

    def _note_move(self, shard: int, report: ShardReport) -> None:
        """Remember a move until its source has left. The shard's next leader knows nothing of it, and neither
        does a half that was split off while both replicas voted."""
        earlier = self.moves.pop(shard, None)
        inherited = self.inherited.pop(shard, None)
        if inherited is not None and inherited.node in report.members.voters:
            earlier = msgspec.structs.replace(inherited, shard=shard)
        move = report.operation or earlier
        if move is not None and move.kind == "move" and move.source in report.members.voters:
            self.moves[shard] = move

    def observed(self, now_us: int) -> Observed:
        """The cluster as this node sees it. It is `complete` only on the leader of the meta shard."""
        state = self.cluster.state
        for shard in [shard for shard in self.shards if state.has_ended(shard)]:
            del self.shards[shard]
            self.moves.pop(shard, None)
            self.asked.pop(shard, None)
        if (changing := (state.splits, state.merges)) != self.slots[0]:
            self.slots = (changing, now_us)
        oldest = now_us - _GRACE_US
        shards = [META_SHARD, *(shard.id for shard in state.shards)]
        silent = frozenset(id for id in shards if self.heard_us.get(id, self.began_us) < oldest)
        calm = calm_pairs(state, self.shards, silent)
        self.calm = {pair: self.calm.get(pair, now_us) for pair in calm}
        # A suspended process keeps its connections, so a connection alone does not show that a node works.
        away = self.liveness.is_away
        connected = frozenset((self.own, *(n for n in self.links.connected if not away(n))))
        asked = {
            shard: request for shard, (request, at) in self.asked.items() if now_us - at < _RETRY_US
        }  # fmt: skip
        # A full node has told all its peers, so that is known before its first report.
        loads = {node: Load(is_full=True) for node in connected if node in self.shards_here.full}
        loads |= {node: report.load for node, (report, at) in self.nodes.items() if at > oldest}
        return Observed(
            complete=self.leading and all(id in self.shards or id in silent for id in shards),
            shards=dict(self.shards),
            silent=silent,
            loads=loads,
            lacks_loads=now_us - self.began_us < 2 * EVERY_US and not connected <= loads.keys(),
            connected=connected,
            away_us={node: now_us - since for node, since in self.lost.items()},
            hot_us={node: now_us - since for node, since in self.hot.items() if node in connected},
            asked=asked,
            moves=dict(self.moves),
            backing_off={
                shard: backoff.reason
                for shard, backoff in self.backoffs.items()
                if now_us < backoff.until_us
            },
            quiet_us=0 if asked else now_us - self.changed_us,
            idle_us=now_us - self.job_us,
            same_slots_us=now_us - self.slots[1],
            calm_us={pair.giver: now_us - since for pair, since in self.calm.items()},
            copied=self._copied(state),
            cooled=frozenset(
                shard for shard, at in self.cooled.items() if now_us - at < _COOLED_US
            ),
            may_cool=now_us >= self.next_cool_us,
            empty=self._empty(connected, state.version),
            write_all=self.cluster.config.quorum == "all",
        )

    def _empty(self, connected: frozenset[int], version: int) -> dict[int, bool]:
        """See `Observed.empty`."""
        empty = {}
        for node in connected:
            report = self.nodes[node][0] if node in self.nodes else None
            if report is None or report.version >= 0:
                empty[node] = (
                    report is not None and report.version >= version and not report.replicas
                )
        return empty

    def _copied(self, state: ClusterState) -> dict[tuple[int, int], tuple[int, int]]:
        """The copies of the running job, added up over all nodes: a shard's new leader may have finished
        a copy that its predecessor began."""
        job = state.running()
        copies: dict[tuple[int, int], tuple[int, int]] = {}
        for report, _ in self.nodes.values():
            if job is not None and report.job == job.id:
                for copy in report.copies:
                    sent, size = copies.get((copy.shard, copy.node), (0, 0))
                    copies[copy.shard, copy.node] = (sent + copy.sent, max(size, copy.size))
        return copies

    def _decide(self, now_us: int) -> None:
        state = self.cluster.state
        decision = decide.decide(state, self.observed(now_us))
        self.why = decision.why
        if decision.change is not None and not self.proposing and now_us >= self.next_propose_us:
            self._propose(decision.change, now_us)
            if decision.cooled >= 0:
                self.cooled[decision.cooled] = now_us
                self.next_cool_us = now_us + _COOL_EVERY_US
        for request in decision.requests:
            self.asked[request.shard] = (request, now_us)
            self.trace(
                "rebalance_asks",
                shard=request.shard,
                kind=request.kind,
                node=request.node,
                source=request.source,
            )
            self._send(self.shards[request.shard].leader, request)
        # A split or merge that the record has given up must not begin.
        for change in decision.slots if self.cluster.is_current(now_us) else ():
            self._send(self.shards[change.shard].leader, change)

    def _propose(self, change: Change, now_us: int) -> None:
        epoch = self.epoch
        self.proposing = True
        # After a failure or an unknown outcome, decide anew instead of sending the same change again.
        self.next_propose_us = now_us + _RETRY_US

        def done(outcome: str) -> None:
            if self.epoch != epoch:
                return
            self.proposing = False
            if not outcome:
                self.next_propose_us = self.decide_us = 0
            else:
                self.trace("rebalance_refused", reason=outcome)

        self.cluster.propose(change, done)

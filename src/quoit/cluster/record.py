"""This node's copy of the cluster's record, and how to change the record.

Replicas of the meta shard read the record from their own engine. The meta shard's leader sends each new
version to all nodes, and announces the version number every second, so that a node notices a lost message.
A copy is replaced only by a higher version, so it may be old but never goes back. Code that must not act on
an old copy proposes a change, which is checked against the record itself.
"""

from collections.abc import Callable

import msgspec

from quoit.base.seams import Clock, Trace
from quoit.base.slots import META_DB, META_SHARD
from quoit.cluster.changes import STALE, Change, Found, Guarded, NodeSeen, encode_change
from quoit.cluster.command import CHANGE, RECORD_KEY, REFUSED, change_result, record_in
from quoit.cluster.state import (
    DEAD,
    HOLDERS,
    JOINING,
    LIVE,
    REMOVED,
    ClusterState,
    NodeRecord,
    Settings,
    decode_cluster,
    encode_cluster,
)
from quoit.node.config import NodeConfig, PeerAddress
from quoit.node.dispatcher import Dispatcher
from quoit.node.links import Links
from quoit.node.rollback_guard import BEFORE_JOINING
from quoit.node.service import Service, reader
from quoit.node.services.liveness import Liveness
from quoit.node.services.peers import Peers
from quoit.node.services.snapshots import Snapshots
from quoit.node.session import Pipeline
from quoit.node.shards import Shards
from quoit.placement.shard_map import ShardRange
from quoit.shard.items import Item, Origin

__all__ = ["UNKNOWN", "WAS_REMOVED", "ClusterRecord", "Proposal"]

_ANNOUNCE_US = 1_000_000
_CURRENT_US = 3 * _ANNOUNCE_US
"""How long an announcement of the same version shows that this node's copy is the newest."""
_LARGE_BYTES = 16 * 1024
"""A larger record goes to each peer at most once in _ANNOUNCE_US. While many replicas move, it changes many
times a second. A peer that misses a version asks for it after the next announcement."""
_CHECK_US = 200_000
_CHECK_ELSEWHERE_US = 1_000_000
_END_US = 100_000
_END_REPLICA_US = 1_000
"""How often to look for replicas of shards that have ended, and for nodes that have returned."""
_WAIT_US = 1_000_000
"""How long an applied proposal waits until this node's copy shows it."""
_PATIENT_US = 4_000_000
"""The same after `Proposal.be_patient`. A joining node allows five seconds for each proposal."""
_HEARD_US = 5_000_000
"""A node that is joining or dead is not taken in if it has fallen silent for this long."""
UNKNOWN = "unknown"
_NAMES_US = 3_000_000
"""How long the first record waits for a founder to say its name."""
WAS_REMOVED = "was removed from the cluster"
"""Part of the refusal of a removed node, in every release."""


class VersionMessage(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """The sender's copy of the record has this version."""

    version: int


class RecordMessage(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """The encoded record (`ClusterState`)."""

    record: bytes
    from_file: bool = False
    """It counts only until the cluster has spoken, usually because the sender has it from a file on which
    nobody has agreed. Older releases do not read this."""


_read = reader(VersionMessage | RecordMessage)


class Proposal(Origin):
    """A proposed change and its outcome.

    outcome  None while it is pending, "" if the change was applied, "unknown" if it may have been applied
             (look at the record), otherwise the reason why it was not
    refused  the change was not applied because it does not fit the record
    number   the id of the node that joined by this change
    wait_us  how long it waits, once applied, until this node's copy shows it
    """

    __slots__ = (
        "deadline_us", "done", "meta", "number", "outcome", "refused", "session", "version", "wait_us",
    )  # fmt: skip

    def __init__(self, meta: "ClusterRecord", done: Callable[[str], None]) -> None:
        self.meta = meta
        self.session = Pipeline()
        self.done = done
        self.outcome: str | None = None
        self.number = 0
        self.refused = False
        self.version = 0
        self.deadline_us = 0
        self.wait_us = _WAIT_US

    def be_patient(self) -> None:
        """Wait longer for this node's copy, because the caller will report what that shows."""
        self.wait_us = _PATIENT_US

    @property
    def owner(self) -> Pipeline:
        """See Origin."""
        return self.session

    def deliver(self, ticket: int, reply: bytes) -> None:
        """The meta shard's leader replied, or the command failed on the way."""
        if reply[:1] == b"-":
            text = reply[1:-2].decode(errors="replace")
            if reply.startswith(REFUSED):
                self.refused = True
                text = text[len(REFUSED) - 1 :]
                if text.startswith(STALE):
                    self.meta.ask()
            elif text.startswith("NOTYET "):
                text = text[7:]
            elif reply.startswith(b"-UNKNOWN"):
                text = UNKNOWN
            self.end(text)
            return
        self.version, self.number = change_result(reply)
        self.meta.applied(self)

    def give_up(self) -> None:
        """Let the change fail if it has not begun. Its outcome is still reported."""
        self.session.given_up = True

    def end(self, outcome: str) -> None:
        """Report the outcome to the caller of `propose`."""
        self.outcome = outcome
        self.done(outcome)


class ClusterRecord(Service):
    """The service that keeps this node's copy and proposes changes.

    state    this node's copy of the record
    changed  the copy is newer than the one that the driver saved
    waiting  applied proposals that this node's copy does not show yet
    found_us      when this node creates the first record without the names of all founders
    spread_us     when this node last sent all peers the record
    confirmed_us  when the meta shard's leader last announced a version that this copy has reached
    awaited  the last version that the leader announced while this copy was older, and when
    is_heard  whether the copy comes from the cluster in this life, and not from some node's file alone
    announcer  the peer that has last announced a version while this copy was not `is_heard`, or 0
    users_changed  is called when the first copy arrives, and when a newer one has other users. It is told
                   whether versions were skipped
    level_rose     is called when a newer copy has a higher level
    """

    number = 8

    def __init__(
        self,
        config: NodeConfig,
        clock: Clock,
        links: Links,
        shards: Shards,
        commands: Dispatcher,
        peers: Peers,
        liveness: Liveness,
        snapshots: Snapshots,
        trace: Trace,
        remembered: ClusterState | None,
    ) -> None:
        self.config = config
        self.clock = clock
        self.links = links
        self.shards = shards
        self.commands = commands
        self.peers = peers
        self.liveness = liveness
        self.snapshots = snapshots
        self.trace = trace
        self.state = ClusterState()
        self.changed = False
        self.waiting: list[Proposal] = []
        self.seen_seq = -1
        self.announce_us = 0
        self.spread_us = -_ANNOUNCE_US
        self.confirmed_us = -_CURRENT_US
        self.awaited = (0, -_CURRENT_US)
        self.check_us = 0
        self.end_us = 0
        self.found_us = 0
        self.proposed: Proposal | None = None
        self.is_heard = remembered is None
        self.announcer = 0
        self.users_changed: Callable[[bool], None] = lambda skipped: None
        self.level_rose: Callable[[], None] = lambda: None
        if remembered is not None:
            self.state = remembered
            self._follow(ClusterState(), remembered)

    @property
    def replication_factor(self) -> int:
        """How many replicas a shard should have."""
        if self.state.nodes:
            return self.state.settings.replication_factor
        return self.config.replication_factor

    @property
    def leads(self) -> bool:
        """Whether this node leads the meta shard. Then its copy is the record itself, if it `is_current`."""
        return META_SHARD in self.shards.serving and bool(self.state.nodes)

    @property
    def removed(self) -> bool:
        """Whether this node was removed from the cluster."""
        own = self.state.node(self.config.node_id)
        return own is not None and own.state == REMOVED

    def is_current(self, now_us: int, slack_us: int = 0) -> bool:
        """Whether this node's copy is the record itself, or was the newest a few seconds ago. A leader that
        was paused still `leads` for a moment, although it may have been replaced long ago. With `slack_us`,
        such a pause may have lasted that much longer."""
        if not self.leads:
            return now_us - self.confirmed_us < _CURRENT_US
        core = self.shards.serving[META_SHARD].core
        if core.lease_valid(now_us):
            return True
        # Leases can be switched off, and an attempt to hand over ends them for the rest of the term. The time
        # counts from the question, because an answer may have waited during the pause.
        asked_us = core.answered_us
        if core.silent:
            asked_us = max(asked_us, min(one.sent_us for one in core.silent.values()))
        return now_us - asked_us <= 2 * self.config.election_timeout_us + slack_us

    def _may_be_replaced(self, now_us: int) -> bool:
        return self.leads and not self.is_current(now_us)

    def refuses(self, peer: int) -> str:
        """Why this node must not connect with `peer`; "" if it may."""
        node = self.state.node(peer)
        if node is None or node.state != REMOVED:
            return ""
        return (
            f"node {peer} ({node.name}) {WAS_REMOVED}; start it with an empty data directory and --join to "
            f"have it back under a new number. {BEFORE_JOINING}. Or take it back with its data: "
            f"quoit node recommission {peer}"
        )

    # Changes

    def propose(self, change: Change, done: Callable[[str], None]) -> Proposal:
        """Change the record, from any node.

        `done` is called once with the outcome (see `Proposal`). If that is "", this node's copy normally
        shows the change by then; after its `wait_us`, `done` is called in any case.
        """
        proposal = Proposal(self, done)
        item = Item(proposal, 0, CHANGE, [b"META.CHANGE", encode_change(change)], META_DB, 2)
        self.commands.dispatch(META_SHARD, item, True)
        return proposal

    def applied(self, proposal: Proposal) -> None:
        """Finish the proposal as soon as this node's copy shows it."""
        self.refresh()
        if self.state.version >= proposal.version:
            proposal.end("")
            return
        proposal.deadline_us = self.clock.now_us() + proposal.wait_us
        self.waiting.append(proposal)
        self.ask()

    def ask(self) -> None:
        """This copy is old, and somebody needs a newer one now. If the record is large, the next one would
        come after a second, and be old again."""
        leader = self.commands.leader_of(META_SHARD)
        if META_SHARD not in self.shards.replicas and leader in self.links.connected:
            self.links.send(leader, self.number, VersionMessage(self.state.version))

    def ask_peers(self) -> None:
        """If this node does not hear the record's leader, ask all peers for their copies. Each peer sends its
        copy before it answers a later question."""
        has_leader = self.leads or self.commands.leader_of(META_SHARD) in self.links.connected
        if self.state.nodes and not (has_leader and self.is_current(self.clock.now_us())):
            for peer in self.links.connected:
                # A peer of an older release would take its own version for the leader's announcement.
                self.links.send(peer, self.number, VersionMessage(0))

    # The copy

    def refresh(self) -> None:
        """If this node has a replica of the meta shard, read the record from it when it has changed."""
        replica = self.shards.replicas.get(META_SHARD)
        if replica is None or replica.core.incomplete:
            return
        # Nobody has agreed on the file with which the node started. But after a power cut, the replica is
        # older than the file, until it has applied its log again. A leader has done that.
        must_hear = not self.is_heard and META_SHARD in self.shards.serving
        if replica.state.seq == self.seen_seq and not must_hear:
            return
        self.seen_seq = replica.state.seq
        data = record_in(self.shards.disk.engine.get(RECORD_KEY))
        if data is not None:
            self._replace(decode_cluster(data), always=must_hear)

    def replica_changed(self, shard: int, now_us: int) -> None:
        """A new leader's copy `is_current` at once, so it must not wait for the next tick."""
        if shard == META_SHARD and shard in self.shards.serving:
            self.refresh()

    def _replace(self, state: ClusterState, *, always: bool = False, is_heard: bool = True) -> None:
        if state.version <= self.state.version and not always:
            return
        self.is_heard, self.announcer = is_heard, 0
        before, self.state = self.state, state
        self.changed = True
        version, announced_us = self.awaited
        if is_heard and state.version >= version:
            # While a large record keeps changing, a node without a replica is behind at each announcement.
            self.confirmed_us = max(self.confirmed_us, announced_us)
        if state.level > before.level:
            self.level_rose()
        self._follow(before, state)
        if before.users != state.users or not before.nodes:
            self.users_changed(state.version != before.version + 1)
        self.trace("cluster_changed", version=state.version, epoch=state.epoch)
        if META_SHARD in self.shards.serving:
            self._spread(encode_cluster(state))
        waiting, self.waiting = self.waiting, []
        for proposal in waiting:
            if state.version >= proposal.version:
                proposal.end("")
            else:
                self.waiting.append(proposal)

    def _spread(self, record: bytes) -> None:
        now_us = self.clock.now_us()
        if len(record) > _LARGE_BYTES and now_us < self.spread_us + _ANNOUNCE_US:
            return
        self.spread_us = now_us
        for peer in self.links.connected:
            self.links.send(peer, self.number, RecordMessage(record))

    def connection(self, peer: int, connected: bool, now_us: int) -> None:
        """A node that is new or was away must know the users before it can forward a command to this one.
        One that was taken back must know that before it finds its removal in the log, or it would stop. A
        busy leader announces nothing, so its peers would not learn that the last user was deleted. A
        joining node must know the level before it hears of the shards' leaders, because it is ready then.
        Only the record's leader tells it, because a node locks early clients out only at its first copy,
        and another peer may have missed the password."""
        node = self.state.node(peer)
        states = (JOINING, DEAD) if self.leads else (DEAD,)
        comes = self.is_heard and node is not None and node.state in states
        if connected and self.state.users:
            self._send_copy(peer)
        elif connected and (comes or self._may_be_replaced(now_us)):
            # This node may be cut off, so the peer must not conclude that there are no users.
            copy = RecordMessage(encode_cluster(self.state), from_file=True)
            self.links.send(peer, self.number, copy)

    def _send_copy(self, peer: int) -> None:
        copy = RecordMessage(encode_cluster(self.state), from_file=not self.is_heard)
        self.links.send(peer, self.number, copy)

    def received(self, peer: int, payload: bytes, now_us: int) -> None:
        """A peer announced its version, or sent the record."""
        message = _read(payload)
        if isinstance(message, RecordMessage):
            state = decode_cluster(message.record)
            # Only the leader can tell that the file is ahead of the cluster. Another peer may have been away.
            # A leader that has stepped down is still known as the leader, but announces nothing.
            leads = peer == self.announcer == self.commands.leader_of(META_SHARD)
            if message.from_file:
                # It may have newer users, so it counts until the leader has spoken.
                if not self.leads:
                    self._replace(state, is_heard=False)
            elif leads or state.version >= self.state.version:
                self._replace(state, always=not self.is_heard)
            return
        self.refresh()
        if message.version and not self.is_heard:
            # Ask for the whole record, because this copy may differ even if it has the same version.
            self.announcer = peer
            self.links.send(peer, self.number, VersionMessage(0))
        elif message.version < self.state.version:
            self._send_copy(peer)
        elif message.version > self.state.version:
            if peer == self.commands.leader_of(META_SHARD):
                self.awaited = (message.version, now_us)
            self.links.send(peer, self.number, VersionMessage(self.state.version))
        elif peer == self.commands.leader_of(META_SHARD):
            # Any other peer is asking for a newer copy, because it still takes this node for the leader.
            self.confirmed_us = now_us

    def _follow(self, before: ClusterState, after: ClusterState) -> None:
        """Apply a new copy to this node: known nodes and their addresses, dead and removed nodes, and the
        job and speed of snapshots."""
        peers, liveness = self.peers, self.liveness
        if before.settings.dead_after_s != after.settings.dead_after_s or not before.nodes:
            liveness.dead_after(after.settings.dead_after_s * 1_000_000)
        self.links.observers = after.observers
        # A node that has a number may never connect. Until it does, it must not count for a majority.
        joining = {node.id for node in after.nodes if node.state == JOINING}
        liveness.set_observers(after.observers | joining)
        job = after.running()
        self.snapshots.serve(job.id if job is not None else 0, after.settings.rebalance_bytes_per_s)
        for node in after.nodes:
            known = before.node(node.id)
            if node.id == self.config.node_id or node == known:
                continue
            if node.state == REMOVED:
                # Replies that wait for it are still sent, because it finishes its clients' commands.
                peers.remove(node.id)
                liveness.remove_peer(node.id)
                continue
            if known is not None and known.state == REMOVED:
                peers.take_back(node.id)
            peers.learn(_address_of(node))
            if node.state == DEAD:
                liveness.mark_dead(node.id)
            elif known is not None and known.state == DEAD and node.state == LIVE:
                # A dead node can also be decommissioned. `_readmit` notices if that one returns.
                liveness.readmit(node.id)

    def tick(self, now_us: int) -> None:
        self.refresh()
        if now_us >= self.end_us:
            self.end_us = now_us + max(_END_US, _END_REPLICA_US * len(self.shards.replicas))
            if self.is_heard:
                self.shards.end_merged(self.state.has_ended)
            self._readmit()
            if self.state.nodes and self.is_current(now_us):
                self._forget_strangers()
        for proposal in [late for late in self.waiting if late.deadline_us <= now_us]:
            self.waiting.remove(proposal)
            proposal.end("")
        leads = META_SHARD in self.shards.serving
        if leads and now_us >= self.announce_us and not self._may_be_replaced(now_us):
            self.announce_us = now_us + _ANNOUNCE_US
            version = VersionMessage(self.state.version)
            for peer in self.links.connected:
                self.links.send(peer, self.number, version)
        is_due = now_us >= self.check_us or (leads and not self.state.nodes)
        if is_due and (self.proposed is None or self.proposed.outcome is not None):
            self.check_us = now_us + (_CHECK_US if leads else _CHECK_ELSEWHERE_US)
            change = self._own_change() if leads else self._address_change()
            if change is not None:
                self.proposed = self.propose(change, self._trace_failure)

    def _readmit(self) -> None:
        """Watch nodes again that have returned, unless the record calls them dead. While it had no leader, it
        could not say so, but this node's failure detector decided by itself."""
        for peer in self.liveness.returned():
            node = self.state.node(peer)
            if node is not None and node.state != DEAD:
                self.liveness.readmit(peer)

    def _forget_strangers(self) -> None:
        """Forget unreachable nodes that have never joined. Somebody has listed them as peers after the
        cluster was created, and no command can remove a node that the record lacks."""
        for peer in [one for one in self.liveness.away if self.state.node(one) is None]:
            if peer not in self.links.connected:
                self.peers.remove(peer)
                self.peers.take_back(peer)  # Its number is still free.
                self.liveness.remove_peer(peer)

    def _trace_failure(self, outcome: str) -> None:
        if outcome:
            self.trace("cluster_change_failed", reason=outcome)

    # Changes that a node proposes by itself

    def _own_change(self) -> Change | None:
        """On the meta shard's leader: create the first record, or record a node that came or moved."""
        config = self.config
        nodes, versions = self.peers.nodes, self.peers.versions
        if not self.state.nodes:
            founders = config.founders or tuple(node.id for node in config.nodes)
            # The record keeps these names for good, and only a founder itself knows its own.
            self.found_us = self.found_us or self.clock.now_us() + _NAMES_US
            if any(one not in versions for one in founders) and self.clock.now_us() < self.found_us:
                return None
            # Founders are live even before they connect. A plan without them would remove their replicas.
            first = tuple(
                msgspec.structs.replace(
                    _record_of(nodes[founder], versions.get(founder, "")), state=LIVE
                )
                for founder in sorted(founders)
                if founder in nodes
            )
            settings = Settings(
                rebalance_bytes_per_s=config.snapshot_bytes_per_s,
                replication_factor=config.replication_factor,
                dead_after_s=max(1, config.detector.dead_after_us // 1_000_000),
                plain=config.plain,
            )
            return Found(first, self._first_shards(), settings)
        for number in sorted({*self.links.connected, config.node_id}):
            node = nodes.get(number)
            if node is None or self._must_be_heard_first(number):
                continue
            known = self.state.node(number)
            if known is not None and known.state == REMOVED:
                continue
            current = _record_of(node, self._version_of(number))
            # Older releases could make a node live before it had connected, and left it its request.
            comes = (
                known is None
                or known.state == JOINING
                or (known.state in HOLDERS and bool(known.request))
            )
            moved = number in versions and _moved(known, current)
            if comes or self._returned(known) or moved:
                return Guarded(self.state.version, NodeSeen(current))
        return None

    def _first_shards(self) -> tuple[ShardRange, ...]:
        return tuple(shard for shard in self.shards.first if shard.id != META_SHARD)

    def _address_change(self) -> Change | None:
        """On every other node: report a peer whose address differs from the record. The leader may not be
        connected to that peer yet, and two nodes that moved at the same time might otherwise never find
        each other."""
        for number in sorted(self.links.connected):
            node, known = self.peers.nodes.get(number), self.state.node(number)
            has_spoken = number in self.peers.versions
            if node is None or not has_spoken or known is None or known.state == REMOVED:
                continue
            current = _record_of(node, self._version_of(number))
            if _moved(known, current) and not self._must_be_heard_first(number):
                return Guarded(self.state.version, NodeSeen(current))
        return None

    def _version_of(self, node: int) -> str:
        """The version of quoit that the node runs, or "" if this node does not hear it. It may have been
        upgraded since, and those that hear it would correct the record again and again."""
        if self.liveness.is_unheard(node) and node not in self.liveness.returned():
            return ""
        return self.peers.versions.get(node, "")

    def _returned(self, node: NodeRecord | None) -> bool:
        """Whether the node was declared dead but has been heard again, or is this node itself."""
        if node is None or node.state != DEAD:
            return False
        return node.id == self.config.node_id or node.id in self.liveness.returned()

    def _must_be_heard_first(self, number: int) -> bool:
        """Whether any report about this connected node would make it live, although it has been silent. It
        may have come long before this node could tell the record, and be frozen with an open connection."""
        known = self.state.node(number)
        state = JOINING if known is None else known.state
        if number == self.config.node_id or state not in (JOINING, DEAD):
            return False
        heard_us = self.links.heard_us.get(number, -_HEARD_US)
        if state == JOINING and heard_us < self.links.connected[number]:
            # A node that cannot dial the others yet sends only its handshake, and would be removed.
            return False
        return self.clock.now_us() - heard_us >= _HEARD_US


def _moved(known: NodeRecord | None, current: NodeRecord) -> bool:
    """Whether the node's address or version differs from the record."""
    if known is None or current.moves < known.moves:
        return False
    fields = ["host", "peer_port", "resp_port", "admin_port", "moves"]
    if current.version:
        fields.append("version")
    return any(getattr(known, field) != getattr(current, field) for field in fields)


def _address_of(node: NodeRecord) -> PeerAddress:
    """The address of a node, as the record has it."""
    return msgspec.convert(node, PeerAddress, from_attributes=True)


def _record_of(node: PeerAddress, version: str) -> NodeRecord:
    """A node's address and version, in the form in which the record has them."""
    return NodeRecord(**msgspec.structs.asdict(node), version=version)

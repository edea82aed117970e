"""The interface that every agreement core (raft.Raft, paxos.Paxos) implements.

A core handles one shard. Its inputs are method calls with values, and its outputs are collected in a `Ready`.
It never reads a clock, draws random numbers or touches a disk or socket by itself.

For each `Ready`, the node must do the following in this order:
 1. Send `messages` at once.
 2. Write `hard_state` and `entries` to the log in ONE write, and sync it. Then call `persisted`, and only
    then send `messages_after_persist`.
 3. Apply `committed` in order, then answer the clients.
 4. Answer the reads in `reads` once `index` is applied.
The node may call `ready()` again before an earlier write is durable. Writes become durable in order.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Protocol

import msgspec

from quoit.base.ids import Index, NodeId, Term
from quoit.quorum.members import Members
from quoit.quorum.silence import Answers, SharedBeat

__all__ = [
    "CONFIG",
    "DIGEST",
    "EFFECTS",
    "EMPTY",
    "ENTRY_HEAD_BYTES",
    "Agreement",
    "Entry",
    "EntryReader",
    "GIVE",
    "SPLIT",
    "TAKE",
    "HardState",
    "Ready",
    "SnapshotMeta",
]

EFFECTS = 0
"""The entry's data are the effects of one batch of commands."""
EMPTY = 1
"""A new leader's first entry; it changes nothing."""
CONFIG = 2
"""A change of members. The data are the new members (`members.encode_members`)."""
DIGEST = 3
"""Changes nothing. The replicas compare digests of their data at this index (node/services/digests.py)."""
SPLIT = 4
"""Gives the shard's upper slots to a new shard (shard/splitting.py)."""
GIVE = 5
"""Gives all of the shard's slots to its neighbour (shard/merging.py). The data are the neighbour's number."""
TAKE = 6
"""Adds the slots and records of a neighbour."""

ENTRY_HEAD_BYTES = 32
"""The most bytes that an entry adds to its data in a message."""


class Entry(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One position of a shard's log."""

    index: Index
    term: Term
    kind: int
    data: bytes


class HardState(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """What a replica has promised. It must be durable before any message that depends on it is sent.
    Invariant: the term never falls, and the vote changes only from 0 or with a new term."""

    term: Term = 0
    vote: NodeId = 0


class SnapshotMeta(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A snapshot replaces all entries up to `index`, the last of which had `term`."""

    index: Index
    term: Term
    members: Members


class EntryReader(Protocol):
    """Reads old entries from the log on disk when the core no longer has them in memory."""

    def entries(self, low: Index, high: Index, bytes_max: int) -> list[Entry]:
        """The entries from `low` to `high` - 1, at least one, but no more than `bytes_max` bytes. Raises
        Corruption if they are damaged."""
        ...


class Ready(msgspec.Struct, gc=False):
    """What the node must do, and in which order (see the module's docstring)."""

    hard_state: HardState | None
    entries: list[Entry]
    """Entries to append. If the log already has entries from entries[0].index on, these replace them."""
    snapshot: SnapshotMeta | None
    """Follower: remove the whole log, which now starts after this snapshot, in the same write. The snapshot's
    data are already in the engine."""
    messages: list[tuple[NodeId, Any]]
    """(to, message): send at once."""
    messages_after_persist: list[tuple[NodeId, Any]]
    """(to, message): send only after this write is durable."""
    committed: list[Entry]
    """Entries to apply in order, exactly once."""
    reads: list[tuple[int, Index]]
    """(read id, index): the read may be answered once `index` is applied."""
    reads_failed: list[int]
    """Ids of reads without a proof. Another leader has to run them."""
    snapshot_wanted: list[NodeId]
    """Leader: followers that need a snapshot, because the log no longer has the entries that they lack."""
    chosen: Index = 0
    """Paxos: entries up to this index are chosen. Record this in the log, unless it is 0 or room is short."""


class Agreement(Protocol):
    """The agreement core of one replica."""

    id: NodeId
    """The node that has this replica."""
    term: Term
    """Raft's term or Paxos' ballot."""
    role: str
    """leader, follower, learner, candidate or pre-candidate, for status displays."""
    leader: NodeId
    """The leader's id, or 0 if it is unknown."""
    first_led_term: Term
    """The first term whose leader the replica has known since the node's start, or 0."""
    commit_index: Index
    has_ready: bool
    """Whether `ready` will return something."""
    woken: Callable[[], None]
    """The core calls this whenever `has_ready` becomes true, and when a deadline comes earlier."""
    only_beats: bool
    """`ready` has nothing but heartbeats and answers to them, and no deadline comes earlier. Then
    `take_beats` is enough, which costs less. A node may have thousands of idle replicas."""
    beating: Callable[[], None]
    """The core calls this instead of `woken` when `only_beats` becomes true."""
    damaged: bool
    """The disk lost data that had been synced. The replica accepts entries, but does not count until a leader
    has healed it."""
    incomplete: bool
    """The node lacks the data that come before the log. The replica votes, but neither leads nor accepts
    entries until it has installed a snapshot."""
    term_start: Index
    """Leader: the index of the first entry of this leadership."""
    copied_index: Index
    """Where the log ended when the replica may last have got another one's data: at its last snapshot, or at
    its start, since nobody remembers the snapshots before a restart or a split. The snapshot itself may be
    older than entries that the replica had applied before."""
    suspended: bool
    """The node's disk hangs, so the replica does not campaign. The node sets this."""
    paused: bool
    """The node cannot apply more entries now. See `hold_back`."""
    transfer_to: NodeId
    """The node to which this leader is handing its leadership over, or 0."""
    members: Members
    """The members that this core uses now. Raft takes them from the newest entry in the log, and Paxos from
    the newest applied one. Each change replaces the value."""
    shared: SharedBeat | None
    """Follower: the beats that stand for its leader's heartbeats (silence.py)."""
    silent: Mapping[NodeId, Answers] | None
    """Leader: not None while it sends no heartbeats. The node must call `speak` when it gets any work."""

    @property
    def members_durable(self) -> bool:
        """Whether the replica would still use these members after a crash. A leader announces them only
        then, so Paxos also waits until the remaining voters no longer need a removed one."""
        ...

    @property
    def last_index(self) -> Index:
        """Index of the newest entry."""
        ...

    @property
    def first_index(self) -> Index:
        """Index of the oldest entry that is still in the log."""
        ...

    @property
    def is_leader(self) -> bool:
        """Whether this replica leads, as far as it knows."""
        ...

    @property
    def answered_us(self) -> int:
        """Leader: when the newest round began that enough voters have answered to keep it in office. The
        answers to shared beats may be missing here while it is `silent`."""
        ...

    @property
    def is_done(self) -> bool:
        """Whether this replica leads, and has nothing to do but to say so."""
        ...

    def step(self, sender: NodeId, message: Any, now_us: int) -> None:
        """Handle a peer's message. Never raises. Messages that are outdated or foreign have no effect."""
        ...

    def tick(self, now_us: int) -> None:
        """Do what is due: elections, heartbeats and time-outs."""
        ...

    def next_deadline_us(self) -> int:
        """When `tick` must be called next."""
        ...

    def take_beats(self) -> list[tuple[NodeId, Any]]:
        """(to, message) pairs to send at once. Call this instead of `ready` while `only_beats` is true."""
        ...

    def propose(self, data: bytes, now_us: int, kind: int = EFFECTS) -> tuple[Index, Term]:
        """Leader: append an entry. Raises NotLeader if nothing was proposed."""
        ...

    def takes_proposals(self) -> bool:
        """Whether this replica leads and accepts proposals now. They have to wait during a transfer of
        leadership and, with Paxos, during a change of members."""
        ...

    def change(self, members: Members, now_us: int) -> Index:
        """Leader: propose other members, and return the entry's index. Raises NotLeader, or BadRequest if the
        change is not possible now or not in one step. Nothing was proposed then."""
        ...

    def persisted(self, index: Index, term: Term) -> None:
        """The entries of a Ready are durable, the last of which is (index, term). Call this once for each
        Ready with entries, in order."""
        ...

    def promised(self, hard_state: HardState, took_us: int = 0) -> None:
        """`hard_state` is durable, after a log write of `took_us`."""
        ...

    def promise_again(self) -> None:
        """The hard state with which this core has just begun is not durable yet. The next Ready contains it,
        and nothing that depends on the term is sent before `promised`."""
        ...

    def works(self, peer: NodeId, now_us: int) -> None:
        """The node `peer` is busy with one long command."""
        ...

    def reconnected(self, peer: NodeId) -> None:
        """The node has a new connection to `peer`, which may have restarted."""
        ...

    def was_away(self, lost_us: int, now_us: int) -> None:
        """This node has read nothing for `lost_us`."""
        ...

    def lacks_room_for(self, message: Any, now_us: int) -> None:
        """The node has dropped a peer's message, because its disk has no room for the entries in it."""
        ...

    def regains_room(self) -> None:
        """The node's disk was full, and has room again."""
        ...

    def hold_back(self, paused: bool) -> None:
        """Hand out no committed entries while `paused`. They stay in the log."""
        ...

    def applied_to(self, index: Index) -> None:
        """The node has applied the entries up to `index`."""
        ...

    def evict_old(self) -> None:
        """Free the memory of most entries that were durable, committed and on all followers at the
        previous call. They stay on the disk, also those that `hold_back` keeps from being applied."""
        ...

    def entries_between(self, low: Index, high: Index, bytes_max: int) -> list[Entry]:
        """The first entries from `low` to `high` - 1: at least one if there are any, and more as far as they
        fit into `bytes_max`. They must be in the log."""
        ...

    def term_at(self, index: Index) -> Term | None:
        """The term or ballot in which the entry at `index` was first proposed. Together they identify the
        entry. None if it is not in the log."""
        ...

    def read(self, read_id: int, now_us: int) -> None:
        """Ask for a proof that the data are current. Ready.reads or reads_failed brings the answer."""
        ...

    def lease_valid(self, now_us: int) -> bool:
        """Whether reads of the applied data are linearizable now without a message to other replicas."""
        ...

    def can_serve(self) -> bool:
        """Whether this replica leads and an entry of its own term is committed. The node also checks that it
        is applied."""
        ...

    def transfer(self, to: NodeId, now_us: int) -> None:
        """Leader: hand the leadership over to `to`. The lease ends at once and for the rest of the term.
        A transfer to `to` that is under way keeps its deadline. Paxos begins one only while it
        `takes_proposals`."""
        ...

    def compactable(self, index: Index) -> Index:
        """How far the log may be compacted if the engine has the effects of the entries up to `index`. A
        snapshot that is arriving may need the entries after it."""
        ...

    def compact(self, index: Index) -> None:
        """Forget the entries up to `index`, whose effects are durable in the engine."""
        ...

    def campaign_soon(self, at_us: int) -> None:
        """Campaign at `at_us` if there is no leader."""
        ...

    def beat_at(self, at_us: int) -> None:
        """Leader: send the next heartbeat at this time. Call it only just after `tick`."""
        ...

    def send_heartbeats(self, now_us: int) -> None:
        """Leader: tell the followers now how far the log is committed."""
        ...

    def share_beat(self, beat: SharedBeat, leader: NodeId, term: Term) -> bool:
        """Follower: let the beats of `leader` stand for its heartbeats in `term`, if that is possible."""
        ...

    def leave_beat(self) -> None:
        """Follower: wait for the leader's own messages again."""
        ...

    def fall_silent(self, sharing: Mapping[NodeId, Answers], now_us: int) -> bool:
        """Leader: send no more heartbeats if the shared beats of these peers are enough. Call it instead of
        `tick`, and then `tick` if it returns False."""
        ...

    def speak(self, now_us: int, *, at_least_once: bool = False) -> None:
        """Leader: send heartbeats again, if they are needed or `at_least_once`."""
        ...

    def most_advanced(self, among: list[NodeId]) -> NodeId:
        """Leader: the node in `among` with the longest log; voters come first."""
        ...

    def missed_us(self, peer: NodeId) -> int:
        """Leader: when `peer` last failed to take over from this leadership, or 0. In a quiet shard, nothing
        else shows that its disk hangs."""
        ...

    @property
    def is_unconfirmed(self) -> bool:
        """Whether this replica leads again after it lost its majority, and none has answered it since.
        Only write-all allows that."""
        ...

    @property
    def has_applied(self) -> bool:
        """Whether the node has applied all entries that it was given."""
        ...

    def delay_us(self, peer: NodeId, now_us: int) -> int:
        """Leader: how long `peer` has lately needed to acknowledge an entry, or 0 if that is unknown."""
        ...

    def keeps_up(self, peer: NodeId) -> bool:
        """Leader: whether `peer` has all but the newest entries."""
        ...

    def hears(self, voters: Sequence[NodeId], now_us: int) -> bool:
        """Leader: whether a write quorum of `voters` takes entries, and replied within the last election
        time-out."""
        ...

    def reached(self, peer: NodeId) -> Index:
        """Leader: the last entry that `peer` is known to have on disk, or 0."""
        ...

    def report_state(self, leader: NodeId, offered: Index) -> None:
        """Answer a leader's offer of a snapshot at `offered` with this replica's term and commit index."""
        ...

    def offered(
        self,
        sender: NodeId,
        term: Term,
        meta: SnapshotMeta,
        log_start: tuple[Index, Term],
        now_us: int,
    ) -> bool:
        """A leader, whose log begins after `log_start`, offers a snapshot. Return whether this replica needs
        it. If so, the replica is incomplete until `install`, and the node may replace its data step by
        step."""
        ...

    def install(self, sender: NodeId, term: Term, meta: SnapshotMeta, now_us: int) -> None:
        """The snapshot's data are durable in the engine, so the log starts again after it."""
        ...

    def snapshot_done(self, to: NodeId, index: Index, ok: bool, now_us: int) -> None:
        """Leader: the transfer of the snapshot at `index` ended."""
        ...

    def log_bytes(self) -> int:
        """The approximate size of the log's data."""
        ...

    def cached_bytes(self) -> int:
        """The size of the data of those entries that are in memory."""
        ...

    def check(self) -> None:
        """Assert every invariant; the simulator calls this all the time."""
        ...

    def ready(self) -> Ready | None:
        """What the node must do since the last call, or None."""
        ...

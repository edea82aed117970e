"""One Raft replica: it dispatches messages, and handles time, proposals and reads.

Follows Ongaro and Ousterhout, *In Search of an Understandable Consensus Algorithm* (extended
version) and Ongaro's thesis, *Consensus: Bridging Theory and Practice*. The mechanisms are functions
over the `Core`: election.py, replication.py (the leader), follower.py and membership.py. What Raft
shares with Paxos is in quoit.quorum: the log, leases, reads, snapshots and transfers of leadership.

quoit differs from the papers in two ways. Messages contain round numbers, so that leases and the proofs of
reads count from when a message was sent. And a replica whose disk lost synced data takes part without being
counted.
"""

from collections.abc import Callable
from typing import Any

from quoit.base import limits
from quoit.base.check import invariant
from quoit.base.errors import NotLeader
from quoit.base.ids import Index, NodeId, Term
from quoit.quorum import silence, snapshot, transfer
from quoit.quorum.agreement import EFFECTS, HardState, SnapshotMeta
from quoit.quorum.core import SharedCore
from quoit.quorum.members import Members
from quoit.raft import election, follower, membership, replication
from quoit.raft import messages as m
from quoit.raft.core import CANDIDATE, FOLLOWER, LEADER, PRE_CANDIDATE, Core

__all__ = ["CANDIDATE", "FOLLOWER", "LEADER", "PRE_CANDIDATE", "Raft"]


class Raft(Core):
    """quorum.agreement.Agreement documents the methods, and core.Core the state."""

    __slots__ = ()

    # State

    @property
    def members_durable(self) -> bool:
        """Whether the newest CONFIG entry is durable."""
        index = self.configs[-1][0]
        return self.stable_index >= index or self.log.compacted_index >= index

    def lease_valid(self, now_us: int) -> bool:
        """Whether nobody else can have been elected, and this replica knows all committed entries."""
        if not self.can_serve():
            return False
        if not self.config.lease_enabled:
            return self.alone
        return self.lease.valid(now_us) or self.alone or silence.renews(self, now_us)

    # Inputs

    def takes_proposals(self) -> bool:
        """Whether this replica leads and is not handing its leadership over."""
        return self.role == LEADER and not self.transfer_to

    def change(self, members: Members, now_us: int) -> Index:
        """Leader: propose other members, with at most one voter more or less (membership.py)."""
        return membership.change(self, members, now_us)

    def install(self, sender: NodeId, term: Term, meta: SnapshotMeta, now_us: int) -> None:
        """The snapshot's data are durable in the engine, so the log starts again after it."""
        self.step(sender, m.InstallSnapshot(term, meta), now_us)

    def step(self, sender: NodeId, message: Any, now_us: int) -> None:
        """Handle a peer's message."""
        handler = _HANDLERS.get(type(message))
        # Messages from other nodes than the members count, too, because this replica's list may be outdated.
        if handler is None or sender == self.id:
            self.trace("foreign_message", node=self.id, sender=sender)
            return
        handler(self, sender, message, now_us)

    def reconnected(self, peer: NodeId) -> None:
        """See SharedCore. A queued append would leave on the new connection. It is dropped, because it may be
        older than an acknowledgement that has counted since, and give a damaged `peer` too low a goal."""
        SharedCore.reconnected(self, peer)
        self.messages = [
            (to, message)
            for to, message in self.messages
            if to != peer or not isinstance(message, m.AppendEntries)
        ]

    def tick(self, now_us: int) -> None:
        """Do what is due."""
        if self.role != LEADER:
            election.own_vote(self, now_us)
            if self.role != LEADER and now_us >= self.election_us:
                election.pre_campaign(self, now_us)
            return
        election.check_quorum(self, now_us)
        transfer.expire(self, now_us)
        if not self.change_finished and self.role == LEADER:
            membership.finish_change(self, now_us)
        if self.role == LEADER and now_us >= self.heartbeat_us:
            # Heartbeats that prove reads do not move this deadline. Otherwise `tick` would never be called
            # while there are many reads.
            self.heartbeat_us = self.next_beat_us(now_us)
            self.broadcast_heartbeat(self.rounds.start(now_us), now_us)

    def next_deadline_us(self) -> int:
        """When `tick` must be called next."""
        if self.role == LEADER:
            return self.heartbeat_us if self.silent is None else silence.NEVER_US
        return self.election_us if self.shared is None else silence.NEVER_US

    def propose(self, data: bytes, now_us: int, kind: int = EFFECTS) -> tuple[Index, Term]:
        """Leader: append an entry. Raises NotLeader if nothing was proposed."""
        if self.role != LEADER:
            raise NotLeader(self.leader)
        if self.transfer_to:
            raise NotLeader(self.transfer_to)
        return replication.append(self, data, kind, now_us), self.term

    def persisted(self, index: Index, term: Term) -> None:
        """This replica's log is durable up to the entry (index, term), if it still has that entry."""
        # Writes are made in order, and the term was promised before it was used.
        if term > self.durable_term:
            self.durable_term = term
            if self.may_apply:
                self.wake()
        if self.stable_index < index <= self.handed_index and self.log.term(index) == term:
            self.stable_index = index
            if self.role == LEADER:
                replication.maybe_commit(self)

    def promised(self, hard_state: HardState, took_us: int = 0) -> None:
        """`hard_state` is durable."""
        self.promises_durable += 1
        self.durable_term = max(self.durable_term, hard_state.term)
        if self.may_apply:
            self.wake()
        if self.role == CANDIDATE and self.alone and self.durable_term == self.term:
            # It needs no other vote, so it leads at the next tick (election.own_vote).
            self.election_us = self.waiting_us
            self.woken()
        elif self.role == CANDIDATE and 2 * took_us >= self.config.election_timeout_us:
            # Nobody knew of this candidate for so long that it probably has a rival. The two would help each
            # other into the next term before voters with equally slow disks can decide between them.
            self.slow_vote_us = took_us
            self.election_us += min(2 * took_us, limits.LONG_WORK_US)

    def transfer(self, to: NodeId, now_us: int) -> None:
        """Leader: hand the leadership over to `to`. The lease ends at once and for the rest of the term."""
        if transfer.begin(self, to, now_us):
            self.transfer_sent = False
            replication.hand_over(self, now_us)

    def snapshot_done(self, to: NodeId, index: Index, ok: bool, now_us: int) -> None:
        """Leader: the transfer of the snapshot at `index` has ended."""
        if snapshot.ended(self, to, index, ok):
            replication.replicate(self, to, self.progress[to], now_us)

    # Outputs

    def begin_reads(self) -> None:
        """Start one round for all waiting reads. If there is no other voter, they are proven at once."""
        if not self.alone:
            SharedCore.begin_reads(self)
            return
        reads, rounds = self.reads, self.rounds
        # This also proves reads that waited for replicas that were removed.
        rounds.quorum_reached(rounds.current)
        reads.begin(rounds.acknowledged, self.commit_index)
        self.proven.extend(reads.proven(rounds.acknowledged))

    def check(self) -> None:
        """Assert every invariant; the simulator calls this all the time."""
        SharedCore.check(self)
        invariant(self.role not in (CANDIDATE, LEADER) or self.vote == self.id, "votes for itself")


_HANDLERS: dict[type, Callable[[Core, NodeId, Any, int], None]] = {
    m.AppendEntries: follower.on_append,
    m.AppendEntriesReply: replication.on_append_reply,
    m.Heartbeat: follower.on_heartbeat,
    m.HeartbeatReply: replication.on_heartbeat_reply,
    m.PreVote: election.on_pre_vote,
    m.PreVoteReply: election.on_pre_vote_reply,
    m.RequestVote: election.on_request_vote,
    m.RequestVoteReply: election.on_request_vote_reply,
    m.TimeoutNow: election.on_timeout_now,
    m.InstallSnapshot: follower.on_install,
    m.InstallSnapshotReply: replication.on_snapshot_reply,
}

"""The state that only Raft has: votes, and members that count as soon as they are in the log. Each mechanism
is a file of functions that take a `Core`."""

from quoit.base.check import invariant
from quoit.base.ids import Index, NodeId, Term
from quoit.quorum import healing
from quoit.quorum.agreement import CONFIG, Entry, SnapshotMeta
from quoit.quorum.core import CANDIDATE, FOLLOWER, LEADER, PRE_CANDIDATE, SharedCore
from quoit.quorum.majority import quorum_size
from quoit.quorum.members import Members, decode_members
from quoit.quorum.progress import Progress
from quoit.raft.messages import Heartbeat, InstallSnapshotReply

__all__ = ["CANDIDATE", "FOLLOWER", "LEADER", "PRE_CANDIDATE", "Core"]


class Core(SharedCore):
    """The state of one replica (figure 2 of the Raft paper), in addition to that in quorum/core.py.

    pre_votes       pre-candidate: the answers so far
    votes           the answers so far to its candidacy in `term`
    slow_vote_us    how long it took to write its own vote in that candidacy; 0 if that was quick
    configs         (index, members): the newest committed change, then those that are not committed.
                    `members`, `peers` and `quorum` come from the last of them
    counted         leader: the progress of the followers that have a vote
    change_finished leader: no committed change of members waits for `membership.finish_change`
    transfer_sent   leader: the follower that shall take over was told to campaign
    """

    __slots__ = (
        "change_finished",
        "configs",
        "counted",
        "pre_votes",
        "quorum",
        "slow_vote_us",
        "transfer_sent",
        "votes",
    )

    def begin(self, entries: list[Entry], now_us: int) -> None:
        """Use the newest members in the log."""
        self.pre_votes: dict[NodeId, bool] = {}
        self.votes: dict[NodeId, bool] = {}
        self.slow_vote_us = 0
        self.counted: list[Progress] = []
        self.change_finished = True
        self.transfer_sent = False
        self.configs: list[tuple[Index, Members]] = [(self.commit_index, self.members)]
        self.set_members(self.members)
        for entry in entries:
            if entry.kind == CONFIG and entry.index > self.commit_index:
                self.add_config(entry)
        if self.alone and len(self.configs) == 1 and not (self.damaged or self.incomplete):
            # Nobody else can lead, or hold a lease that this replica supported.
            self.refuse_until_us = self.election_us = now_us

    # Members

    def set_members(self, members: Members) -> None:
        """Use `members` from now on. A leader keeps removed replicas in `progress` until the change is
        committed, so that they can learn of it."""
        members.check()
        was_alone = self.role == LEADER and self.alone
        self.members = members
        self.peers = [peer for peer in members.everyone if peer != self.id]
        self.quorum = quorum_size(len(members.voters))
        if self.role == LEADER:
            if was_alone:
                # Until now no other voter had to answer, so missing answers do not mean lost contact.
                self.rounds.contact_us = max(self.rounds.contact_us, self.rounds.current_us)
            self.add_progress()
        self.count_voters()

    def count_voters(self) -> None:
        """Leader: find out which followers' answers count, in addition to the leader's own."""
        voters = self.members.voters
        self.counted = [progress for peer, progress in self.progress.items() if peer in voters]

    @property
    def alone(self) -> bool:
        """Whether no other replica has a vote."""
        return self.members.voters == (self.id,)

    @property
    def possible_members(self) -> list[Members]:
        """The committed members and those of each open change, because a replica may lack that change."""
        return [members for _, members in self.configs]

    def add_config(self, entry: Entry) -> None:
        """A CONFIG entry was appended. Use its members from now on."""
        self.configs.append((entry.index, decode_members(entry.data)))
        self.set_members(self.configs[-1][1])

    def drop_configs(self, index: Index) -> None:
        """The entries from `index` on were removed. Use the newest members that are left."""
        if self.configs[-1][0] >= index:
            self.configs = [config for config in self.configs if config[0] < index]
            self.set_members(self.configs[-1][1])

    def restore_members(self, meta: SnapshotMeta) -> None:
        """Use the snapshot's members, unless the log still has later ones."""
        last = self.log.last_index
        later = [config for config in self.configs if meta.index < config[0] <= last]
        self.configs = [(meta.index, meta.members), *later]
        self.set_members(self.configs[-1][1])

    # Terms and votes

    def promise(self, term: Term, vote: NodeId) -> None:
        """Adopt `term`, having voted for `vote` in it (0: nobody yet)."""
        invariant(term >= self.term, "the term never falls", term=term, now=self.term)
        if term == self.term:
            if vote == self.vote:
                return
            invariant(self.vote == 0, "one vote per term", term=term, vote=self.vote, new=vote)
        self.term = term
        self.vote = vote
        self.hard_dirty = True
        self.wake()

    @property
    def is_promising(self) -> bool:
        """Whether a vote is still being written. No election waits for a term without one."""
        return bool(self.vote) and self.durable_term < self.term

    def become_follower(self, term: Term, leader: NodeId, now_us: int) -> None:
        """Follow `leader` (0: unknown) in `term`."""
        if term > self.term:
            self.promise(term, 0)
        if self.role != FOLLOWER or self.leader != leader:
            self.trace("follower", node=self.id, term=term, leader=leader)
        self.end_leadership(leader, now_us)
        self.votes = {}
        self.counted = []
        self.change_finished = True

    # Commitment

    def commit_to(self, index: Index) -> None:
        """Entries up to `index` are committed."""
        if index > self.commit_index:
            invariant(index <= self.log.last_index, "commit beyond the log", index=index)
            self.commit_index = index
            self.wake()
            if len(self.configs) > 1 and index >= self.configs[1][0]:
                self._commit_configs()
            if self.damaged:
                self.check_healed()

    def _commit_configs(self) -> None:
        while len(self.configs) > 1 and self.configs[1][0] <= self.commit_index:
            self.configs.pop(0)
            voters = len(self.configs[0][1].voters)
            self.trace("members", node=self.id, index=self.configs[0][0], voters=voters)
        if self.role == LEADER:
            # At the next tick: see membership.finish_change.
            self.change_finished = False
            self.heartbeat_us = 0
            if self.id not in self.configs[0][1].voters:
                # The remaining voters no longer need this leader. If only one is left, it may lead as soon as
                # it has restarted.
                self.lease.revoked = True

    def check_healed(self) -> None:
        """A damaged replica may be counted again once a leader has brought it past everything that it may
        have acknowledged, and as far as a committed entry of that leader's own term. Do not call this
        while it is incomplete: its members may be outdated, so it does not know whose terms it needs."""
        if (
            self.commit_index >= self.must_reach
            and self.log.term(self.commit_index) == self.term
            and healing.knows_enough(self, self.commit_index)
        ):
            healing.heal(self)

    @property
    def answered_us(self) -> int:
        """When the newest round began that a quorum has answered."""
        return self.rounds.contact_us

    @property
    def is_steady(self) -> bool:
        """Whether no change of members is under way."""
        return self.change_finished and len(self.configs) == 1

    def broadcast_heartbeat(self, round_number: int, now_us: int) -> None:
        """Send every follower a heartbeat, even if other messages are on their way."""
        for peer, progress in self.progress.items():
            # The follower may have entries of other leaders after those that are known to match.
            commit = min(progress.match_index, self.commit_index)
            self.send_beat(peer, Heartbeat(self.term, round_number, commit))

    def report_state(self, leader: NodeId, offered: Index) -> None:
        """Answer a leader's offer of a snapshot at `offered` with this replica's term and commit index."""
        index = healing.reported_commit(self, offered)
        self.send_after_persist(leader, InstallSnapshotReply(self.term, index))

"""The state that only Paxos has: ballots, promises, and members that count once their entry is applied. Each
mechanism is a file of functions that take a `Core`."""

from collections.abc import Callable

from quoit.base.check import invariant
from quoit.base.ids import Index, NodeId, Term
from quoit.paxos.ballots import ballot, round_of
from quoit.paxos.messages import Beat, Prepare, Promise, TakeSnapshotReply
from quoit.quorum import healing
from quoit.quorum.agreement import CONFIG, Entry, SnapshotMeta
from quoit.quorum.core import CANDIDATE, FOLLOWER, LEADER, PRE_CANDIDATE, SharedCore
from quoit.quorum.majority import agreed_value
from quoit.quorum.members import Members, Quorums, quorums
from quoit.quorum.rounds import Rounds

__all__ = ["CANDIDATE", "FOLLOWER", "LEADER", "PRE_CANDIDATE", "Core"]

_QUIET_US = 500_000
"""For how long nothing must have been chosen before a log write is spent only on the commit index."""


class Core(SharedCore):
    """The state of one replica, in addition to that in quorum/core.py. A replica is proposer, acceptor and
    learner. `term` is the greatest promised ballot, and an entry's term is the ballot in which it was first
    proposed.

    now_us          the time of the newest input
    promised_us     when the replica promised `term`
    round_seen      the greatest known round; this replica's next ballot is above it
    backlogs        candidate -> (its commit index, last index here, that entry's term), and whether the
                    entries in between fit into a promise. Only the pre-phase relies on it

    Members (as of the newest change that was handed out to be applied)
    groups          (voters, quorums) for each list of members that has to agree. There are two while the
                    leader's or candidate's log has a change that is not applied
    electors        the peers that a candidate asks: all except observers
    members_promise the number of the write that records that the newest change is chosen

    Reads with write-all (see Paxos.readable)
    looked_at       (applied index, last index, its term) when `harmless` was found out
    harmless        whether the entries that were not applied then change nothing
    chosen_us       when commit_index last rose
    recorded_index  the commit index in the newest write that was handed out, or at the start
    must_record     whether the next Ready records the commit index, even if it has nothing else to write

    Candidate
    asked_us        when the pre-phase began
    refused         whether a replica has refused in the pre-phase
    willing         the replicas that have said in the pre-phase that they would promise
    votes           the answers so far to `prepare`
    prepare, asked  the request for promises, and the peers that got it
    no_room_at      the commit index when the disk last had no room for a promise, or -1
    no_room_pause_us, no_room_until_us
                    the length and the end of the pause that began then (see Paxos.lacks_room_for)

    Leader
    config_pending  index of a change of members that is not applied yet, or 0. It blocks further proposals
    after_removal   index of the empty entry that follows the newest removal of another voter, or 0
    removal_us      when it appended that entry
    leaving         0, or the round that the remaining voters must answer before this removed leader leaves
    contact         the rounds that a majority answered; the same as `rounds` if a majority can confirm a
                    lease
    cut_off_at      with write-all, the commit index when it last stepped down for lack of a majority, or -1
    """

    __slots__ = (
        "after_removal", "asked", "asked_us", "backlogs", "chosen_us", "config_pending", "contact",
        "cut_off_at", "electors", "groups", "harmless", "leaving", "looked_at", "members_promise",
        "must_record", "no_room_at", "no_room_pause_us", "no_room_until_us", "now_us", "prepare",
        "promised_us", "recorded_index", "refused", "removal_us", "round_seen", "votes", "willing",
    )  # fmt: skip

    def begin(self, entries: list[Entry], now_us: int) -> None:
        """Use the members from the engine's state record."""
        self.now_us = self.promised_us = self.chosen_us = now_us
        self.round_seen = round_of(self.term)
        self.members_promise = 0
        self.looked_at: tuple[Index, Index, Term] = (0, 0, 0)
        self.harmless = True
        self.recorded_index = self.commit_index
        self.must_record = False
        self.backlogs: dict[NodeId, tuple[tuple[Index, Index, Term], bool]] = {}
        self.asked_us = 0
        self.refused = False
        self.willing: dict[NodeId, None] = {}
        self.votes: dict[NodeId, Promise] = {}
        self.prepare = Prepare(0, 0, 0, 0, False)
        self.asked: dict[NodeId, None] = {}
        self.no_room_at: Index = -1
        self.no_room_pause_us = self.no_room_until_us = 0
        self.config_pending: Index = 0
        self.after_removal: Index = 0
        self.removal_us = self.leaving = 0
        self.contact: Rounds = self.rounds
        self.cut_off_at: Index = -1
        self.set_members(self.members)
        is_settled = not any(
            one.kind == CONFIG and one.index > self.applied_index for one in entries
        )
        if self.alone and is_settled and not (self.damaged or self.incomplete):
            # Nobody else can lead, or hold a lease that this replica supported.
            self.refuse_until_us = self.election_us = now_us

    # Log

    def commit_to(self, index: Index) -> None:
        """Entries up to `index` are chosen."""
        if index > self.commit_index:
            invariant(index <= self.log.last_index, "commit beyond the log", index=index)
            self.commit_index = index
            self.chosen_us = self.now_us
            self.wake()
            if 0 < self.config_pending <= index and self.id not in self.groups[-1][0]:
                # The remaining voters no longer need this leader. If only one is left, it may lead as soon as
                # it has restarted.
                self.lease.revoked = True

    def learn(self, index: Index, term: Term) -> None:
        """The entry (index, term) is chosen. If this log has it, everything before it is chosen, too."""
        if self.log.term(index) == term:
            self.commit_to(index)

    def record_if_quiet(self) -> None:
        """Call this at each heartbeat. Each log write records what is chosen, but no other may follow the
        last one. With write-all, a replica that forgot its outcome in a crash would need every voter to
        choose it again, and could not serve reads until then."""
        if (
            self.recorded_index < self.commit_index
            and self.config.quorum == "all"
            and self.now_us - self.chosen_us >= _QUIET_US
            and not self.alone
        ):
            self.must_record = True
            self.wake()

    # Members

    def set_members(self, members: Members) -> None:
        """Use `members` from now on."""
        members.check()
        self.members = members
        self.require_agreement_of([members])

    def restore_members(self, meta: SnapshotMeta) -> None:
        """Use the members of the snapshot."""
        self.set_members(meta.members)

    def require_agreement_of(self, several: list[Members]) -> None:
        """Require a quorum of each of these lists of members to elect a leader or choose an entry. There are
        two while it is unknown whether a change is chosen. Then this leader's quorums intersect with those of
        any leader that uses the old or the new members."""
        mode = self.config.quorum
        self.groups: list[tuple[tuple[NodeId, ...], Quorums]] = [
            (members.voters, quorums(mode, len(members.voters))) for members in several
        ]
        everyone = dict.fromkeys(peer for members in several for peer in members.everyone)
        self.peers = [peer for peer in everyone if peer != self.id]
        observers = [peer for members in several for peer in members.observers]
        # A learner may be a voter in a log that this replica lacks. An observer is none in any log.
        self.electors = [peer for peer in self.peers if peer not in observers]
        if self.role == LEADER:
            self.add_progress()

    def agreed(self, reached: dict[NodeId, int], enough: Callable[[Quorums], int]) -> int:
        """The greatest value that enough voters of every group have reached."""
        return min(
            agreed_value([reached.get(voter, 0) for voter in voters], enough(sizes))
            for voters, sizes in self.groups
        )

    def is_voter(self, peer: NodeId) -> bool:
        """Whether `peer` is a voter of any group."""
        return any(peer in voters for voters, _ in self.groups)

    @property
    def alone(self) -> bool:
        """Whether there is no other voter."""
        return all(voters == (self.id,) for voters, _ in self.groups)

    # Ballots

    def next_ballot(self) -> Term:
        """A ballot of this replica that is above all that it has promised or knows."""
        return ballot(self.round_seen + 1, self.id)

    def waits_without_room(self, now_us: int) -> bool:
        """Whether this replica begins no ballot now, because it had no room for a promise. Other candidates
        do not end the pause, since they may be full, too. It ends early if the replica catches up, or
        if its disk gets room."""
        return now_us < self.no_room_until_us and self.commit_index == self.no_room_at

    def promise(self, term: Term) -> None:
        """Promise to accept no entries of leaders with a ballot below `term`."""
        invariant(term >= self.term, "a promise is never withdrawn", term=term, now=self.term)
        if term > self.term:
            self.term = term
            self.promised_us = self.now_us
            self.round_seen = max(self.round_seen, round_of(term))
            self.hard_dirty = True
            self.wake()

    def become_follower(self, term: Term, leader: NodeId, now_us: int) -> None:
        """Follow `leader` (0: unknown) in `term`."""
        if term > self.term or self.role != FOLLOWER or self.leader != leader:
            self.trace("follower", node=self.id, term=term, leader=leader)
        self.promise(term)
        self.end_leadership(leader, now_us)
        self.votes = {}
        self.config_pending = self.after_removal = self.leaving = 0

    @property
    def answered_us(self) -> int:
        """When the newest round began that a majority has answered."""
        return self.contact.contact_us

    @property
    def is_unconfirmed(self) -> bool:
        """See Agreement."""
        is_repeated = self.is_leader and self.commit_index == self.cut_off_at
        return is_repeated and not self.contact.acknowledged

    @property
    def is_steady(self) -> bool:
        """Whether no change of members is under way."""
        return not (self.config_pending or self.leaving) and len(self.groups) == 1

    def broadcast_heartbeat(self, round_number: int, now_us: int) -> None:
        """Send every follower a heartbeat, even if other messages are on their way."""
        if self.contact is not self.rounds:
            self.contact.note(round_number, now_us)
        index = self.commit_index
        message = Beat(self.term, round_number, index, self.log.term(index) or 0)
        for peer in self.progress:
            self.send_beat(peer, message)

    def report_state(self, leader: NodeId, offered: Index) -> None:
        """Answer a leader's offer of a snapshot at `offered` with this replica's ballot and commit index."""
        index = healing.reported_commit(self, offered)
        self.send_after_persist(leader, TakeSnapshotReply(self.term, index))

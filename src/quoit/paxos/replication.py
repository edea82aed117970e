"""The leader's side of phase 2: it sends entries, counts which are accepted, and learns which are chosen.
Accepts are pipelined. If a follower lacks earlier entries, the leader goes back to them
(quorum/progress.py)."""

from quoit.base.ids import Index, NodeId, Term
from quoit.paxos.core import LEADER, PRE_CANDIDATE, Core
from quoit.paxos.messages import Accept, Accepted, BeatReply, TakeOver, TakeSnapshotReply
from quoit.quorum import snapshot
from quoit.quorum.agreement import EMPTY, Entry
from quoit.quorum.majority import agreed_value
from quoit.quorum.progress import NEEDS_SNAPSHOT, Mode, Progress

__all__ = [
    "append", "count_rounds", "hand_over", "maybe_choose", "on_accepted", "on_beat_reply",
    "on_snapshot_reply", "replicate",
]  # fmt: skip

_PROBE, _REPLICATE, _SNAPSHOT = Mode.PROBE, Mode.REPLICATE, Mode.SNAPSHOT


def append(core: Core, data: bytes, kind: int, now_us: int) -> Index:
    """Propose a value in the next instance, and send it to each follower that flow control allows."""
    log = core.log
    index = log.last_index + 1
    log.append(Entry(index, core.term, kind, data))
    core.wake()
    for peer, follower in core.progress.items():
        follower.start_timing(index, now_us)
        replicate(core, peer, follower, now_us)
    return index


def replicate(core: Core, peer: NodeId, follower: Progress, now_us: int) -> None:
    """Send what the follower lacks, as far as flow control allows."""
    if now_us < follower.retry_us:
        return
    log = core.log
    last = _last_to_send(core, peer, follower)
    while follower.may_send(from_disk=log.on_disk(follower.next_index)):
        low = follower.next_index
        if low > last and follower.mode is _REPLICATE:
            return
        if low <= log.compacted_index:
            snapshot.want(core, peer, follower)
            return
        entries = log.slice(low, last + 1, core.config.append_bytes_max)
        _send_accept(core, peer, follower, entries, now_us)


def _last_to_send(core: Core, peer: NodeId, follower: Progress) -> Index:
    """The last entry that the follower may get now."""
    if core.commit_index < core.term_start and _gets_only_chosen(core, peer):
        return max(core.commit_index, follower.next_index - 1)
    return core.log.last_index


def _gets_only_chosen(core: Core, peer: NodeId) -> bool:
    """Whether `peer` has no vote, and must wait for the open entries until all voters know this ballot. A
    write-all leader elects itself alone. If it then loses its log, the voters may heal it in a lower ballot,
    and it uses this one again. `peer` could not tell the new entries from those that it had before."""
    voters = core.members.voters
    if core.config.quorum != "all" or peer in voters:
        return False
    if not core.is_voter(peer):
        # A voter that an open change adds may know that the change is chosen, and so may heal this leader.
        voters = tuple(voter for group, _ in core.groups for voter in group)
    return any(core.reached(voter) < core.term_start for voter in voters if voter != core.id)


def _probe(core: Core, peer: NodeId, follower: Progress, now_us: int) -> None:
    """Ask whether the logs match below next_index. No entries are sent, because this may be repeated
    often."""
    if follower.next_index <= core.log.compacted_index:
        snapshot.want(core, peer, follower)
    else:
        _send_accept(core, peer, follower, [], now_us)


def _send_accept(
    core: Core, peer: NodeId, follower: Progress, entries: list[Entry], now_us: int
) -> None:
    prev = follower.next_index - 1
    message = Accept(
        core.term, prev, core.log.term(prev) or 0, core.commit_index, _heal(core, peer, follower),
        core.rounds.at(now_us), entries,
    )  # fmt: skip
    follower.sent(prev + len(entries), len(entries), core.weight(entries))
    core.send(peer, message)


def _accepted(core: Core) -> dict[NodeId, Index]:
    """The last entry of this leader's log that each replica has on disk, without damaged replicas."""
    found = {
        peer: progress.match_index for peer, progress in core.progress.items() if progress.voting
    }
    found[core.id] = core.stable_index
    return found


def _heal(core: Core, peer: NodeId, follower: Progress) -> Index:
    """The entry that a damaged follower must reach before it counts again, or 0 if the follower is not
    damaged. Enough others to form a write quorum with it have accepted that entry in this ballot. So no
    higher ballot can have won with a promise that the follower has forgotten (acceptor.py).

    With write-all, each sound voter has every chosen entry. As long as a group has one, its damaged voters
    count, too, once they have those entries. They must not be left out, because one of them may have healed
    and taken over without this leader hearing of it."""
    if follower.voting or _may_be_deposed_by(core, peer, follower):
        return 0
    accepted = _accepted(core)
    reached = []
    for voters, sizes in core.groups:
        others = [voter for voter in voters if voter != peer]
        matches = [accepted.get(voter, 0) for voter in others]
        if core.config.quorum == "all" and any(voter in accepted for voter in others):
            matches = [accepted.get(voter, core.reached(voter)) for voter in others]
            if min(matches) < core.commit_index:
                return 0
        if others:
            reached.append(agreed_value(matches, min(sizes.write, len(others))))
    index = min(reached, default=0)
    if core.config.quorum != "all" and index < follower.relied_index:
        return 0  # With write-all, the other voters have every chosen entry anyway.
    return index if index >= core.term_start else 0


def _may_be_deposed_by(core: Core, peer: NodeId, follower: Progress) -> bool:
    """Whether another write-all voter may have a higher ballot that the damaged `peer` has forgotten. `peer`
    may have elected itself alone, and have replaced entries that this leader counts as accepted. So each
    voter has to answer a round that began after the damage."""
    if core.config.quorum != "all":
        return False
    return any(
        one.round <= follower.doubt_round
        for other, one in core.progress.items()
        if other != peer and core.is_voter(other)
    )


def maybe_choose(core: Core) -> None:
    """An entry of this ballot is chosen once a write quorum has it on disk, and everything before it is
    chosen with it. Older entries must not be counted by themselves, because a log without them may have a
    greater last ballot (Raft section 5.4.2, figure 8)."""
    index = core.agreed(_accepted(core), lambda sizes: sizes.write)
    if index >= core.term_start:
        core.commit_to(index)


def _stays_for_reads(core: Core, sender: NodeId, now_us: int) -> bool:
    """Whether this write-all leader ignores the higher ballot of a replica without a vote. A voter that is
    away may have elected itself and told only that replica. No successor could serve until the voter is back,
    and nothing can be chosen without this leader, so its reads stay correct."""
    if core.config.quorum != "all" or core.is_voter(sender) or not core.can_serve():
        return False
    return not core.hears(core.members.voters, now_us)


def heard(
    core: Core, sender: NodeId, term: Term, round_number: int, voting: bool, now_us: int
) -> Progress | None:
    """Record that a follower replied, and return its progress; None if the reply does not belong to this
    leadership."""
    if term > core.term:
        if not _stays_for_reads(core, sender, now_us):
            core.become_follower(term, 0, now_us)
        return None
    if term != core.term or core.role != LEADER:
        return None
    follower = core.progress.get(sender)
    if follower is None or (voting and follower.may_predate_damage(round_number)):
        return None
    if not voting:
        follower.note_damage(core.rounds.current)
        if follower.voting:
            core.trace("distrust", node=core.id, term=term, follower=sender)
            follower.distrust(core.log.last_index + 1, core.commit_index)
            core.woken()  # A silent leader must speak, or it would never ask the follower again.
        if core.config.quorum != "all":
            return follower
    else:
        follower.heard_us = now_us
        if not follower.voting:
            follower.trust()
    if round_number > follower.round:
        follower.round = min(round_number, core.rounds.current)
        count_rounds(core)
    return follower if core.role == LEADER else None


def count_rounds(core: Core) -> None:
    """Extend the lease by the newest round that enough voters have answered, and prove the reads that
    waited for it."""
    rounds = core.rounds
    answered = {peer: one.round for peer, one in core.progress.items() if one.voting}
    answered[core.id] = rounds.current
    if core.contact is not rounds:
        # Damaged voters keep a write-all leader in office, too, because it may be the only one to heal them.
        following = {peer: one.round for peer, one in core.progress.items()} | answered
        core.contact.quorum_reached(core.agreed(following, lambda sizes: sizes.majority))
    if core.leaving:
        _maybe_leave(core)
    elif rounds.quorum_reached(core.agreed(answered, lambda sizes: sizes.confirm)):
        core.lease.extend(rounds.contact_us)
        if core.reads.waiting:
            core.proven.extend(core.reads.proven(rounds.acknowledged))
            core.wake()


def _maybe_leave(core: Core) -> None:
    """Step down if this leader was removed and a write quorum of the remaining voters knows of the
    change. Before that, they might need this replica to learn that the change was chosen."""
    index = core.commit_index
    ready = [
        peer
        for peer, one in core.progress.items()
        if peer in core.members.voters and one.voting
        if one.round >= core.leaving and one.match_index >= index
    ]
    if len(ready) >= core.groups[0][1].write:
        core.trace("removed", node=core.id, term=core.term)
        core.send(ready[0], TakeOver(core.term))
        core.become_follower(core.term, 0, core.now_us)


def on_accepted(core: Core, sender: NodeId, message: Accepted, now_us: int) -> None:
    """A follower reports how far its log matches durably, or that it does not match."""
    follower = heard(core, sender, message.term, message.round, message.voting, now_us)
    if follower is None:
        return
    log = core.log
    if message.ok:
        if follower.mode is _SNAPSHOT and message.match < log.compacted_index:
            return
        if message.match > log.last_index:
            core.trace("match_beyond_log", node=core.id, sender=sender, index=message.match)
            return
        if follower.matched(message.match):
            maybe_choose(core)
        follower.stop_timing(now_us)
        follower.time_lap(log.last_index, now_us, core.config.election_timeout_us)
        if core.transfer_to == sender:
            hand_over(core)
    elif message.hint_index == NEEDS_SNAPSHOT:
        if follower.mode is not _SNAPSHOT:
            snapshot.want(core, sender, follower)
        return
    else:
        back_to = message.hint_index
        if back_to >= log.compacted_index:
            back_to = log.conflict_hint(back_to, message.hint_term)[0]
        if not follower.rejected(message.match, back_to):
            return
    replicate(core, sender, follower, now_us)


def hand_over(core: Core) -> None:
    """Tell the follower that shall take over to campaign, once it has the whole log (quorum/transfer.py)."""
    follower = core.progress[core.transfer_to]
    if follower.match_index == core.log.last_index and follower.voting:
        core.send(core.transfer_to, TakeOver(core.term))


def on_beat_reply(core: Core, sender: NodeId, message: BeatReply, now_us: int) -> None:
    """The follower is alive. If its log is behind, an Accept or its reply may have been lost: send again."""
    if core.role == LEADER and not message.term:
        core.works(sender, now_us)  # The follower is still writing its promise (acceptor.on_beat).
    if core.role == PRE_CANDIDATE and message.commit > core.commit_index:
        _learn_as_candidate(core, message, now_us)
        return
    follower = heard(core, sender, message.term, message.round, message.voting, now_us)
    if follower is None:
        return
    # The follower may have heard from an earlier leader that an entry is chosen. This leader might never find
    # out by counting, because replicas that the entry removed may be gone.
    core.learn(message.commit, message.commit_term)
    if core.transfer_to == sender:
        # The follower ignores the request while it has entries to apply, so it is asked again.
        hand_over(core)
    last = core.log.last_index
    if follower.mode is _SNAPSHOT or follower.is_settled(last):
        return
    if follower.mode is _PROBE:
        # The follower has everything that it knows to be chosen, so it needs no snapshot for that.
        follower.next_index = max(follower.next_index, min(message.commit, last) + 1)
    follower.unanswered(now_us)
    may_send = follower.may_send(from_disk=core.log.on_disk(follower.next_index))
    has_more = follower.next_index <= _last_to_send(core, sender, follower)
    if follower.mode is _REPLICATE and may_send and has_more:
        replicate(core, sender, follower, now_us)
    else:
        # If the follower rejects this, the search for the last matching entry begins. A damaged follower
        # is always probed, because only Accepts tell it how far it has to come.
        _probe(core, sender, follower, now_us)
    caught_up = follower.match_index == last == core.stable_index
    if caught_up and not follower.voting and not core.transfer_to:
        # The follower has the whole log, but it may once have accepted entries that nobody else has. It
        # heals only beyond their index. If no client writes, empty entries bring it there. Unless it has kept
        # its promises, it also needs other voters to accept them, and those may be away or full.
        ahead = last - max(_heal(core, sender, follower), core.commit_index)
        for _ in range(follower.more_empties(ahead)):
            append(core, b"", EMPTY, now_us)


def _learn_as_candidate(core: Core, message: BeatReply, now_us: int) -> None:
    """A replica that was asked for its promise knows more chosen entries (election.on_ask). They may change
    the members, so the candidacy ends. Leaders below the sender's ballot may lack them, so this replica must
    follow none of those any more."""
    if core.log.term(message.commit) == message.commit_term:
        core.become_follower(max(core.term, message.term), 0, now_us)
        core.commit_to(message.commit)


def on_snapshot_reply(core: Core, sender: NodeId, message: TakeSnapshotReply, now_us: int) -> None:
    """The follower has everything up to `match` on disk. Continue with the entries after it."""
    known = core.progress.get(sender)
    voting = known is None or known.voting
    follower = heard(core, sender, message.term, 0, voting, now_us)
    if follower is None or message.match > core.log.last_index:
        return
    if follower.mode is _SNAPSHOT and message.match < core.log.compacted_index:
        return
    if follower.matched(message.match):
        maybe_choose(core)
    follower.stop_timing(now_us)
    replicate(core, sender, follower, now_us)

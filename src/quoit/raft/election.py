"""Elections: pre-vote, votes, when a vote must be refused, and when a leader gives up (Raft sections
5.2 and 5.4.1; thesis sections 9.6, pre-vote, 6.4.1, refusing votes while a leader is alive, and
6.2, check-quorum)."""

from quoit.base import limits
from quoit.base.ids import Index, NodeId, Term
from quoit.quorum import healing, silence
from quoit.quorum.agreement import EMPTY
from quoit.quorum.majority import VoteResult, vote_result
from quoit.raft.core import CANDIDATE, LEADER, PRE_CANDIDATE, Core
from quoit.raft.messages import PreVote, PreVoteReply, RequestVote, RequestVoteReply, TimeoutNow
from quoit.raft.replication import append

__all__ = [
    "check_quorum", "on_pre_vote", "on_pre_vote_reply", "on_request_vote", "on_request_vote_reply",
    "on_timeout_now", "own_vote", "pre_campaign", "refuses_votes",
]  # fmt: skip


def _may_campaign(core: Core) -> bool:
    if core.damaged or core.incomplete or core.suspended or core.is_promising:
        return False
    # A replica that is being removed may be the only one with the entry that removes it. Then it has to
    # lead until that entry is committed (thesis section 4.2.2). After a restart, it may not even know that
    # the change which made it a voter is committed.
    return any(core.id in members.voters for _, members in core.configs)


def pre_campaign(core: Core, now_us: int) -> None:
    """Ask the voters whether this replica could win an election. That disturbs nobody."""
    core.reset_election(now_us)
    core.leader = 0
    if not _may_campaign(core):
        return
    core.role = PRE_CANDIDATE
    core.pre_votes = {core.id: True} if core.id in core.members.voters else {}
    core.trace("pre_candidate", node=core.id, term=core.term)
    if core.alone:
        _campaign(core, now_us, transfer=False)
        return
    message = PreVote(core.term + 1, core.log.last_index, core.log.last_term)
    for peer in _voters(core):
        core.send(peer, message)


def _voters(core: Core) -> list[NodeId]:
    return [peer for peer in core.members.voters if peer != core.id]


def _campaign(core: Core, now_us: int, *, transfer: bool) -> None:
    core.begin_candidacy(now_us)
    core.promise(core.term + 1, core.id)
    core.slow_vote_us = 0
    core.votes = {core.id: True} if core.id in core.members.voters else {}
    core.trace("candidate", node=core.id, term=core.term)
    if core.alone:
        if core.peers and core.durable_term < core.term:
            # Learners hear of this leader's entries at once, so its vote must be durable first: see
            # `own_vote`.
            return
        # Writes are made in order, so its entries become durable after its vote, and nothing is committed
        # before they are.
        _become_leader(core, now_us)
        return
    message = RequestVote(core.term, core.log.last_index, core.log.last_term, transfer)
    for peer in _voters(core):
        # The candidate counts its own vote from the start, so that vote must be durable before others arrive.
        core.send_after_persist(peer, message)


def _become_leader(core: Core, now_us: int) -> None:
    core.votes = {}
    core.begin_leadership(now_us)
    core.count_voters()
    core.change_finished = True
    # Raft section 8: an entry of the own term commits everything before it.
    append(core, b"", EMPTY, now_us)


def own_vote(core: Core, now_us: int) -> None:
    """Lead once this replica's own vote is durable, if it needs no other."""
    if core.role == CANDIDATE and core.alone and core.durable_term == core.term:
        _become_leader(core, now_us)


def check_quorum(core: Core, now_us: int) -> None:
    """Step down if no quorum has answered for two election time-outs. The time counts from when the newest
    answered round was sent, so that delayed answers do not keep a leader in office."""
    since_us = max(core.rounds.contact_us, core.patient_us)
    if not core.alone and now_us - since_us > 2 * core.config.election_timeout_us:
        core.trace("quorum_lost", node=core.id, term=core.term)
        core.become_follower(core.term, 0, now_us)


def refuses_votes(core: Core, now_us: int) -> bool:
    """Whether this replica must not vote now: a leader may hold a lease that relies on it, or its disk lost
    data."""
    if core.damaged or now_us < core.refuse_until_us:
        return True
    if core.role == LEADER and core.alone:
        # This leader is its own quorum. The candidate may not know yet that it was removed.
        return True
    silence.catch_up(core, now_us)
    contact_us = core.rounds.contact_us if core.role == LEADER else core.contact_us
    return now_us - contact_us < core.config.election_timeout_us


def _up_to_date(core: Core, last_index: Index, last_term: Term) -> bool:
    """Raft section 5.4.1: the later last term wins, then the longer log."""
    return (last_term, last_index) >= (core.log.last_term, core.log.last_index)


def _may_be_replaced_unnoticed(core: Core, asker: NodeId, question: PreVote) -> bool:
    """Whether this replica may have led in its term, and a damaged `asker` may have replaced it alone, or
    with voters that it has forgotten. The answers of the voters that it knows would then prove nothing. Its
    goal does not make it learn of the others, because an append from before their change may have set it."""
    if core.role != LEADER:
        # Its appends can still be on their way, and a restart may have taken a change that others have.
        return core.vote == core.id and not core.leader
    committed_index, committed = core.configs[0]
    voters = core.members.voters
    is_adding = any(voter != asker and voter not in committed.voters for voter in voters)
    # Older releases do not say where their log ends.
    lacks_change = (0, 0) < (question.last_term, question.last_index) < (core.term, committed_index)
    return is_adding or lacks_change or voters == (asker,)


def _lacks_acknowledged(core: Core, asker: NodeId, question: PreVote) -> bool:
    """Whether a damaged `asker` lacks entries for which this leader has counted it. With up to three voters,
    it cannot heal without this leader's answer. A log that ends in an earlier term gets none anyway."""
    progress = core.progress.get(asker)
    if progress is None:
        return False
    return question.last_term == core.term and question.last_index < progress.relied_index


def on_pre_vote(core: Core, sender: NodeId, message: PreVote, now_us: int) -> None:
    """Say whether this replica would vote for the sender. Its state does not change, not even the term."""
    if message.term == healing.QUESTION:
        if _lacks_acknowledged(core, sender, message):
            return
        if not _may_be_replaced_unnoticed(core, sender, message):
            healing.answer(core, sender, PreVoteReply(core.term, False))
        return
    granted = (
        message.term > core.term
        and not core.is_promising
        and not refuses_votes(core, now_us)
        and _up_to_date(core, message.last_index, message.last_term)
    )
    if not granted and (core.vote == core.id or healing.must_ask(core)):
        # If the sender has been damaged since, it would take a refusal for the answer to its question, which
        # a leader, a former one or a damaged replica may have to withhold. If the sender lacks this term, a
        # refused vote tells it.
        if message.term <= core.term:
            core.send_after_persist(sender, RequestVoteReply(core.term, False))
        return
    term = message.term if granted else core.term
    core.send_after_persist(sender, PreVoteReply(term, granted))


def on_pre_vote_reply(core: Core, sender: NodeId, message: PreVoteReply, now_us: int) -> None:
    """Campaign once a quorum would vote for this replica. A damaged one has only asked for the term."""
    if core.damaged and not message.granted:
        core.terms_told[sender] = None
    if not message.granted and message.term > core.term:
        core.become_follower(message.term, 0, now_us)
        return
    if core.role != PRE_CANDIDATE or (message.granted and message.term != core.term + 1):
        return
    if sender not in core.members.voters:
        return
    core.pre_votes[sender] = message.granted
    if vote_result(core.pre_votes, len(core.members.voters)) is VoteResult.WON:
        _campaign(core, now_us, transfer=False)


def on_request_vote(core: Core, sender: NodeId, message: RequestVote, now_us: int) -> None:
    """Vote, at most once per term, for a candidate whose log is at least as up to date as this one."""
    if refuses_votes(core, now_us) and (core.damaged or not message.transfer):
        # Not even the term is adopted: a cut-off replica must not depose a working leader.
        core.trace("vote_refused", node=core.id, term=message.term, sender=sender)
        return
    if message.term > core.term:
        core.become_follower(message.term, 0, now_us)
    granted = (
        message.term == core.term
        and core.vote in (0, sender)
        and _up_to_date(core, message.last_index, message.last_term)
    )
    if granted:
        core.promise(core.term, sender)
        core.reset_election(now_us)
    core.send_after_persist(sender, RequestVoteReply(core.term, granted))


def on_request_vote_reply(
    core: Core, sender: NodeId, message: RequestVoteReply, now_us: int
) -> None:
    """Lead once a quorum voted for this replica."""
    if message.term > core.term:
        core.become_follower(message.term, 0, now_us)
        return
    if message.term != core.term or not core.counts_vote(message.granted, now_us):
        return
    if sender not in core.members.voters:
        return
    core.votes[sender] = message.granted
    result = vote_result(core.votes, len(core.members.voters))
    if result is VoteResult.WON:
        _become_leader(core, now_us)
    elif result is VoteResult.LOST:
        core.become_follower(core.term, 0, now_us)
        if core.slow_vote_us:
            # Rivals split the votes again unless one begins a whole write before the other.
            core.election_us += core.rng.randrange(
                0, min(4 * core.slow_vote_us, limits.LONG_WORK_US)
            )


def on_timeout_now(core: Core, sender: NodeId, message: TimeoutNow, now_us: int) -> None:
    """The leader of this term hands over: campaign at once, without pre-vote."""
    asked = message.term == core.term and sender == core.leader
    if asked and core.has_applied and _may_campaign(core):
        _campaign(core, now_us, transfer=True)

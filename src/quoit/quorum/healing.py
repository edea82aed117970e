"""When a damaged replica may vote and count again. This is what Raft and Paxos have in common; each adds a
condition of its own (raft/core.py, paxos/acceptor.py).

The damage can also have taken the records of what the replica has promised and acknowledged. So it does not
rely on its disk alone, and learns two things from others, as in the recovery protocol of Viewstamped
Replication:

- Its term. It may have helped to replace the leader that it hears first. So it asks the other voters for
  their terms, and adopts the greatest. Each quorum that it was part of must include one that has answered.
- Its goal. The leader says how many entries may rely on it. If a late acknowledgement adds to them, the
  leader holds the replica back until it has those, too (`Progress.relied_index`).

A voter that has not answered may still be a candidate that counts this replica's vote, or may lead other
members. A replica that remembers no term at all may also have forgotten whom to ask. In both cases, the
others must also accept an entry beyond the goal. A replaced leader gets that only by a late acknowledgement.

The question is a pre-vote for term 0, which every release refuses with its own term. The answers prove
something only if the replica knows all voters with which it may have elected a leader. So a Raft leader
withholds its own answer until the replica does (raft/election.py).
"""

from quoit.base.ids import Index, NodeId
from quoit.quorum.agreement import Entry
from quoit.quorum.core import SharedCore
from quoit.quorum.majority import quorum_size

__all__ = [
    "QUESTION",
    "answer",
    "ask",
    "assume_reach",
    "heal",
    "is_from_replaced_leader",
    "knows_enough",
    "may_teach",
    "must_ask",
    "reported_commit",
]

QUESTION = 0
"""The term of a pre-vote that only asks for the receiver's term."""


def _may_have_forgotten(core: SharedCore) -> bool:
    return core.damaged and not core.keeps_promises


def must_ask(core: SharedCore) -> bool:
    """Whether the replica needs the terms of other voters. With write-all it does not, because each voter has
    every chosen entry."""
    return _may_have_forgotten(core) and core.config.quorum != "all"


def _silent_voters(core: SharedCore) -> list[NodeId]:
    voters = [voter for members in core.possible_members for voter in members.voters]
    return [voter for voter in voters if voter != core.id and voter not in core.terms_told]


def _lacks_terms(core: SharedCore) -> bool:
    """Whether this replica and the voters that have not told it their terms can have been a quorum."""
    for members in core.possible_members if must_ask(core) else ():
        others = [voter for voter in members.voters if voter != core.id]
        silent = [voter for voter in others if voter not in core.terms_told]
        if len(silent) + 1 >= quorum_size(len(others) + 1):
            return True
    return False


def ask(core: SharedCore, leader: NodeId, question: object) -> None:
    """Ask for the terms that are missing, before the reply to a heartbeat. Even the last one matters, because
    the others may be unable to accept an entry beyond the goal. While too few have answered, the leader gets
    the question again, because it would otherwise add entries in vain (`Progress.more_empties`)."""
    if must_ask(core):
        peers = _silent_voters(core)
        if _lacks_terms(core):
            peers.append(leader)
        for peer in dict.fromkeys(peers):
            core.send(peer, question)


def answer(core: SharedCore, asker: NodeId, reply: object) -> None:
    """Tell a damaged replica this one's term, unless this one may have forgotten it, too."""
    if asker in core.progress:
        core.progress[asker].is_asking = True
    if not _may_have_forgotten(core):
        core.send_after_promise(asker, reply)


def assume_reach(core: SharedCore, commit: Index, prev: Index) -> None:
    """A leader has committed the entries up to `commit`, and may still count earlier acknowledgements up to
    `prev`. Any of these entries may rely on this replica. That holds for each append of a leader, so the
    lowest goal counts. A higher one may run away, or include entries that cannot be committed without this
    replica."""
    reach = max(commit, prev)
    if _may_have_forgotten(core) and (core.assumed_term < core.term or reach < core.must_reach):
        core.assumed_term = core.term
        core.must_reach = max(core.recorded_reach, reach)


def reported_commit(core: SharedCore, offered: Index) -> Index:
    """The commit index with which to answer a snapshot at `offered`. The leader commits its own entries up to
    there. But a replica that has forgotten a term may have its later entries from that leader's successor,
    even if they are of an earlier term (Raft section 5.4.2, figure 8)."""
    return min(core.commit_index, offered) if _may_have_forgotten(core) else core.commit_index


def may_teach(core: SharedCore) -> bool:
    """Paxos: whether a leader may learn from this replica that more entries are chosen. If that happened in a
    ballot which the replica has forgotten, the leader would go on to follow one in between that lacks them.

    An incomplete replica may be asking outdated voters, so it does not wait for their terms. Its leader may
    have to learn from it before it can send a snapshot that is new enough."""
    return core.incomplete or not _lacks_terms(core)


def is_from_replaced_leader(core: SharedCore, entries: list[Entry]) -> bool:
    """Whether one of these entries differs from one that was committed in a term which the replica has
    forgotten. It would have refused their sender if it remembered that term."""
    return _may_have_forgotten(core) and any(
        entry.index <= core.commit_index and core.log.term(entry.index) not in (None, entry.term)
        for entry in entries
    )


def knows_enough(core: SharedCore, accepted: Index) -> bool:
    """Whether the replica has learned its term and its goal, so that it may heal once it has reached the
    goal. `accepted` is the last entry of the leader's log that enough other voters have."""
    if core.term < core.must_term:
        return False
    if not _may_have_forgotten(core):
        return True
    # A snapshot sets no goal, because only appends say how far the leader counts on this replica.
    has_goal = core.assumed_term == core.term
    have_all_told = not _silent_voters(core)
    is_confirmed = (have_all_told and core.must_term > 0) or accepted > core.must_reach
    return has_goal and not _lacks_terms(core) and is_confirmed


def heal(core: SharedCore) -> None:
    """The replica is no longer damaged. The node records that with the next Ready, whose hard state makes the
    replies wait for that write."""
    core.damaged = False
    core.hard_dirty = True
    core.healed_promise = core.promises_handed + 1
    core.wake()
    core.trace("healed", node=core.id, term=core.term, commit=core.commit_index)

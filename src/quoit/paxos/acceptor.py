"""The acceptor's side of phase 2 (*Paxos Made Simple*, section 2.2, rule P1a), which also learns what is
chosen.

An acceptor accepts entries only if it has the entry before them in the leader's log. Otherwise it replies how
far the two logs may agree, and the leader continues from there.

A damaged replica (*Paxos Made Live*, section 5.1) may have forgotten promises or accepted entries. It takes
part without being counted until two things are true:

 * A leader whose ballot is not below any that the replica may have promised (quorum/healing.py) says that
   enough other replicas have accepted everything up to `heal` in this ballot. Together with this replica they
   form a write quorum, and `heal` is after everything that this replica may have accepted. (With write-all,
   some of the others may be damaged, too: see replication._heal.)
 * The replica has all entries up to `heal` itself.

If the replica has forgotten no promise, the first is not necessary. Its node has ended it and begun it again
(node/shards.py), so it lacks only entries. Once it has the log of a leader whose ballot it may accept, beyond
everything that it accepted before, it is in the same state as if it had never ended.
"""

from quoit.base.ids import Index, NodeId
from quoit.paxos.ballots import node_of
from quoit.paxos.core import Core
from quoit.paxos.messages import (
    Accept,
    Accepted,
    Ask,
    Beat,
    BeatReply,
    TakeSnapshot,
)
from quoit.quorum import healing, snapshot
from quoit.quorum.progress import NEEDS_SNAPSHOT

__all__ = ["on_accept", "on_beat", "on_snapshot"]


def on_accept(core: Core, sender: NodeId, message: Accept, now_us: int) -> None:
    """Accept the entries if their ballot is not below the promised one and this replica has the entry before
    them. The reply is sent when they are durable. Earlier entries are durable by then too, since writes are
    made in order."""
    entries, prev = message.entries, message.prev_index
    match = prev + len(entries)
    if node_of(message.term) != sender or (
        entries and (entries[0].index != prev + 1 or entries[-1].index != match)
    ):
        core.trace("malformed_accept", node=core.id, sender=sender)
        return
    if not core.follow(sender, message.term, now_us):
        # The reply names no round, because that number may be from an earlier leadership of a node that leads
        # again now.
        reply = Accepted(core.term, 0, False, 0, 0, 0, not core.damaged)
        core.send_after_persist(sender, reply)
        return
    if core.damaged:
        if healing.is_from_replaced_leader(core, entries):
            core.trace("replaced_leader", node=core.id, term=core.term, sender=sender)
            return
        healing.assume_reach(core, message.commit, prev)
    if core.incomplete:
        _ask_for_snapshot(core, sender, message.round)
        return
    log = core.log
    ok = True
    hint_index = hint_term = 0
    if match <= core.commit_index and prev < core.commit_index:
        # The message was delayed. Its entries are already chosen, and the leader has every chosen entry.
        match = core.commit_index
    elif prev < log.compacted_index or log.term(prev) == message.prev_term:
        core.accept(entries)
        core.commit_to(min(message.commit, match))
    else:
        ok = False
        match = prev
        hint_index, hint_term = log.conflict_hint(prev - 1, message.prev_term)
    if ok and core.damaged:
        _check_healed(core, message.heal, match)
    core.send_after_persist(
        sender,
        Accepted(core.term, message.round, ok, match, hint_index, hint_term, not core.damaged),
    )


def _ask_for_snapshot(core: Core, leader: NodeId, round_number: int) -> None:
    reply = Accepted(core.term, round_number, False, 0, NEEDS_SNAPSHOT, 0, not core.damaged)
    core.send_after_persist(leader, reply)


def _must_apply_first(core: Core) -> bool:
    """Whether chosen entries that this damaged replica has not applied may name other voters to ask."""
    return healing.must_ask(core) and core.applying_index < min(core.must_reach, core.commit_index)


def _check_healed(core: Core, heal: Index, match: Index) -> None:
    if core.keeps_promises:
        heal = match
    if _must_apply_first(core):
        return
    if heal and core.must_reach <= heal <= match and healing.knows_enough(core, heal):
        healing.heal(core)


def on_beat(core: Core, sender: NodeId, message: Beat, now_us: int) -> None:
    """The leader is alive."""
    if node_of(message.term) != sender:
        return
    round_number = 0  # see on_accept
    if core.follow(sender, message.term, now_us):
        round_number = message.round
        core.learn(message.commit, message.commit_term)
        core.record_if_quiet()
        if core.incomplete:
            # The leader may believe that this log is complete, and so send no entries.
            _ask_for_snapshot(core, sender, message.round)
    if core.damaged:
        question = Ask(healing.QUESTION, 0, 0, 0)
        healing.ask(core, sender, question)
        if core.paused and _must_apply_first(core):
            core.send(sender, question)  # Otherwise the leader would add entries in vain.
    index = core.commit_index if healing.may_teach(core) else min(core.commit_index, message.commit)
    reply = BeatReply(core.term, round_number, index, core.log.term(index) or 0, core.is_sound)
    # A slow disk must not cost the leader its lease.
    core.send_after_promise(sender, reply)
    if core.is_promising and round_number and core.config.quorum == "all":
        if now_us - core.promised_us >= core.config.election_timeout_us:
            # The leader was elected without this promise, and must not give up before it is written.
            core.send(sender, BeatReply(0, 0, 0, 0, not core.damaged))


def on_snapshot(core: Core, sender: NodeId, message: TakeSnapshot, now_us: int) -> None:
    """The node has the data of this snapshot (*Paxos Made Live*, section 5.5)."""
    snapshot.install(core, sender, message.term, message.meta, now_us)
    core.report_state(sender, message.meta.index)

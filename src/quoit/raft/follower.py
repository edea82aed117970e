"""The follower's side of log replication (Raft section 5.3)."""

from quoit.base.errors import Corruption, InvariantViolated
from quoit.base.ids import NodeId
from quoit.quorum import healing, snapshot
from quoit.quorum.agreement import CONFIG, Entry
from quoit.quorum.members import decode_members
from quoit.quorum.progress import NEEDS_SNAPSHOT
from quoit.raft.core import Core
from quoit.raft.messages import (
    AppendEntries,
    AppendEntriesReply,
    Heartbeat,
    HeartbeatReply,
    InstallSnapshot,
    PreVote,
)

__all__ = ["on_append", "on_heartbeat", "on_install"]


def on_append(core: Core, sender: NodeId, message: AppendEntries, now_us: int) -> None:
    """Append the entries that are missing, and reply how far the log matches. The reply is sent when they are
    durable. Earlier entries are durable by then too, since writes are made in order."""
    entries = message.entries
    prev = message.prev_index
    last_new = prev + len(entries)
    if entries and (entries[0].index != prev + 1 or entries[-1].index != last_new):
        core.trace("malformed_append", node=core.id, sender=sender, prev=prev)
        return
    changes: list[Entry] = []
    for entry in entries:
        if entry.kind == CONFIG:
            if not _readable(entry):
                core.trace("malformed_append", node=core.id, sender=sender, prev=entry.index)
                return
            changes.append(entry)
    if not core.follow(sender, message.term, now_us):
        # The reply names no round, because that number may be from an earlier leadership of a node that leads
        # again now.
        reply = AppendEntriesReply(core.term, 0, False, 0, 0, 0, not core.damaged)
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
    match_index = last_new
    hint_index = hint_term = 0
    if last_new <= core.commit_index and prev < core.commit_index:
        # The message is late: all its entries are committed here, and committed entries never change.
        match_index = core.commit_index
    elif prev < log.compacted_index or log.term(prev) == message.prev_term:
        known = core.accept(entries)
        for entry in changes:
            if entry.index > prev + known:
                core.add_config(entry)
        core.commit_to(min(message.commit, last_new))
    else:
        ok = False
        match_index = prev
        hint_index, hint_term = log.conflict_hint(prev - 1, message.prev_term)
    if core.damaged:
        # It may be at its goal already, and the next commit may need this replica. The entries come first,
        # because they may name another voter to ask.
        core.check_healed()
    reply = AppendEntriesReply(
        core.term, message.round, ok, match_index, hint_index, hint_term, not core.damaged
    )
    core.send_after_persist(sender, reply)


def _ask_for_snapshot(core: Core, leader: NodeId, round_number: int) -> None:
    voting = not core.damaged
    reply = AppendEntriesReply(core.term, round_number, False, 0, NEEDS_SNAPSHOT, 0, voting)
    core.send_after_persist(leader, reply)


def _readable(entry: Entry) -> bool:
    """Whether the members in a CONFIG entry can be read. An append with one that cannot is dropped."""
    try:
        decode_members(entry.data)
    except (Corruption, InvariantViolated):
        return False
    return True


def on_heartbeat(core: Core, sender: NodeId, message: Heartbeat, now_us: int) -> None:
    """The leader is alive. A damaged replica may have lost entries that the leader believes it has. So it
    learns what is committed from appends alone, whose entries it can compare with its own."""
    current = core.follow(sender, message.term, now_us)
    if current and core.incomplete:
        # The leader may believe that this log is complete, and so send no appends.
        _ask_for_snapshot(core, sender, message.round)
    elif current and not core.damaged:
        if message.commit > core.commit_index:
            core.commit_to(min(message.commit, core.log.last_index))
    if core.damaged and core.log.last_index:
        # The leader answers once this log has its members. An empty one would look like the question of an
        # older release, which it answers without that check.
        question = PreVote(healing.QUESTION, core.log.last_index, core.log.last_term)
        healing.ask(core, sender, question)
    # See on_append for the round. A slow disk must not cost the leader its lease.
    reply = HeartbeatReply(core.term, message.round if current else 0, core.is_sound)
    core.send_after_promise(sender, reply)


def on_install(core: Core, sender: NodeId, message: InstallSnapshot, now_us: int) -> None:
    """The node has the data of this snapshot (Raft section 7)."""
    snapshot.install(core, sender, message.term, message.meta, now_us)
    core.report_state(sender, message.meta.index)

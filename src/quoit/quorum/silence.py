"""Shards without writes fall silent: one *shared beat* between two nodes replaces their heartbeats.

A leader's node names its leaderships in each beat (node/services/shared_beats.py). A follower that is named
with its term *shares* the beat, and treats each further one as a heartbeat: it does not campaign, and
supports no candidate for T. Its node answers with the replicas that share. If all followers of a shard do,
have the whole log, and know that it is committed, the leader sends no heartbeats of its own. The answers to
shared beats then extend its lease, from when the beat was sent.

A beat touches no core, so it costs the same for any number of shards. A core calls `catch_up` before it uses
the time of its last contact.
"""

from collections.abc import Mapping
from typing import TYPE_CHECKING

from quoit.base.ids import NodeId, Term
from quoit.quorum.majority import agreed_value, quorum_size
from quoit.quorum.progress import Mode

if TYPE_CHECKING:
    from quoit.quorum.core import SharedCore

__all__ = [
    "NEVER_US", "Answers", "SharedBeat", "catch_up", "fall_silent", "is_done", "leave_beat", "renews",
    "share_beat", "speak",
]  # fmt: skip

NEVER_US = 1 << 62
"""The deadline of a silent leader, and of a follower that shares a beat."""


class SharedBeat:
    """The beats of one peer, as its followers on this node see them.

    heard_us  when the newest one arrived
    is_left   whether a follower has stopped sharing since the node last looked
    """

    __slots__ = ("heard_us", "is_left")

    def __init__(self, now_us: int) -> None:
        self.heard_us = now_us
        self.is_left = False


class Answers:
    """The answers of one peer to this node's beats.

    sent_us   when the newest answered beat was sent. Invariant: each leader that is silent towards the peer
              is named in that answer, so it must `speak` before an answer without it changes this time
    heard_us  when that answer arrived
    """

    __slots__ = ("heard_us", "sent_us")

    def __init__(self, sent_us: int, now_us: int) -> None:
        self.sent_us = sent_us
        self.heard_us = now_us


def catch_up(core: "SharedCore", now_us: int) -> None:
    """Take note of the shared beats, or of the answers to them, that have come since the last call."""
    if core.shared is not None:
        heard_us = core.shared.heard_us
        core.contact_us = max(core.contact_us, heard_us)
        core.waiting_us = max(core.waiting_us, heard_us)
        core.election_us = max(core.election_us, heard_us + core.patience_us)
    elif core.silent is not None:
        for peer, answers in core.silent.items():
            if (progress := core.progress.get(peer)) is not None:
                progress.heard_us = max(progress.heard_us, answers.heard_us)
        _count_answers(core, core.silent, now_us)


def _count_answers(core: "SharedCore", sharing: Mapping[NodeId, Answers], now_us: int) -> None:
    """Leader: the newest beat that a majority has answered keeps it in office, and extends its lease."""
    voters = core.members.voters
    sent = [now_us] if core.id in voters else []
    for peer, answers in sharing.items():
        if peer in voters:
            sent.append(answers.sent_us)
    if len(sent) >= quorum_size(len(voters)):
        sent_us = agreed_value(sent, quorum_size(len(voters)))
        core.rounds.contact_us = max(core.rounds.contact_us, sent_us)
        core.lease.extend(sent_us)


# Followers


def share_beat(core: "SharedCore", beat: SharedBeat, leader: NodeId, term: Term) -> bool:
    """Let the beats of `leader` stand for its heartbeats in `term`. False if this replica would not simply
    answer such a heartbeat."""
    follows = core.leader == leader and core.term == term == core.durable_term
    if not follows or core.damaged or core.incomplete:
        return False
    core.shared = beat
    return True


def leave_beat(core: "SharedCore") -> None:
    """Wait for the leader's own messages again. The beats so far still count."""
    if core.shared is not None:
        catch_up(core, 0)
        core.shared.is_left = True
        core.shared = None
        core.woken()


# Leaders


def is_done(core: "SharedCore") -> bool:
    """Whether the replica leads, and has nothing to do but to say so."""
    last = core.log.last_index
    if core.commit_index < last or not (core.can_serve() and core.is_steady):
        return False
    if core.transfer_to or core.reads.pending or core.reads.waiting:
        return False
    return all(
        one.match_index == last and one.voting and one.mode is Mode.REPLICATE
        for one in core.progress.values()
    )


def fall_silent(core: "SharedCore", sharing: Mapping[NodeId, Answers], now_us: int) -> bool:
    """Leader: send no more heartbeats if none is needed. `sharing` are the peers whose newest answers name
    this leadership. Call this when a heartbeat is due, and `tick` if it returns False."""
    counts = len(core.members.voters) > 1 and core.config.quorum == "majority" and core.is_steady
    if counts:
        # A leader that has begun to speak gets no answers of its own for a whole round trip.
        _count_answers(core, sharing, now_us)
    if not (counts and sharing.keys() == core.progress.keys() and is_done(core)):
        core.told = (0, 0)
        return False
    index, round_number = core.told
    if index != core.commit_index:
        # The next heartbeat tells the followers that everything is committed.
        core.told = (core.commit_index, core.rounds.current + 1)
        return False
    if any(one.round < round_number for one in core.progress.values()):
        return False
    core.silent = sharing
    return True


def speak(core: "SharedCore", now_us: int, *, at_least_once: bool = False) -> None:
    """Leader: send heartbeats again. If it finds at the next one that it may stay silent, it sends that one
    only `at_least_once`."""
    if at_least_once:
        core.told = (0, 0)
    if core.silent is not None:
        catch_up(core, now_us)
        core.silent = None
        core.heartbeat_us = core.next_beat_us(now_us)


def renews(core: "SharedCore", now_us: int) -> bool:
    """Leader: whether shared beats have extended the lease beyond now."""
    catch_up(core, now_us)
    return core.lease.valid(now_us)

"""The messages between the Paxos replicas of a shard (*Paxos Made Simple*, section 2.2: prepare, promise,
accept, accepted), with a pre-phase, heartbeats and transfer of leadership.

`round` is the number of a leader's broadcast within its ballot (quorum/rounds.py). A reply contains the same
number.
"""

import msgspec

from quoit.base.ids import Index, Term
from quoit.quorum.agreement import Entry, SnapshotMeta

__all__ = [
    "Accept",
    "Accepted",
    "Ask",
    "AskReply",
    "Beat",
    "BeatReply",
    "PaxosMessage",
    "Prepare",
    "Promise",
    "TakeOver",
    "TakeSnapshot",
    "TakeSnapshotReply",
]


class Ask(msgspec.Struct, frozen=True, array_like=True, tag=21, gc=False):
    """Asks whether the receiver would promise `term`. No state changes. The rest is as in Prepare."""

    term: Term
    commit: Index
    last_index: Index
    last_term: Term


class AskReply(msgspec.Struct, frozen=True, array_like=True, tag=22, gc=False):
    """If not granted, `term` is the ballot that the replica has promised."""

    term: Term
    granted: bool


class Prepare(msgspec.Struct, frozen=True, array_like=True, tag=23, gc=False):
    """Phase 1a, for the whole log at once. The sender knows the chosen entries up to `commit`, and its log
    ends with (last_index, last_term). `transfer` means that the leader of ballot `released` asked the sender
    to campaign and has given up its lease. Older releases do not send `released`."""

    term: Term
    commit: Index
    last_index: Index
    last_term: Term
    transfer: bool
    released: Term = 0


class Promise(msgspec.Struct, frozen=True, array_like=True, tag=24, gc=False):
    """Phase 1b. A granted promise was durable before this message was sent, and the replica will accept
    nothing below `term` any more. If its log is newer than the candidate's, `entries` are all its entries
    above the candidate's commit index, and those up to `commit` are chosen. If the promise is not granted,
    `term` is what the replica has promised."""

    term: Term
    granted: bool
    commit: Index
    entries: list[Entry]


class Accept(msgspec.Struct, frozen=True, array_like=True, tag=25, gc=False):
    """Phase 2a: entries that follow (prev_index, prev_term). Without entries, the message only asks whether
    the logs match. Everything up to `commit` is chosen. acceptor.py explains `heal`."""

    term: Term
    prev_index: Index
    prev_term: Term
    commit: Index
    heal: Index
    round: int
    entries: list[Entry]


class Accepted(msgspec.Struct, frozen=True, array_like=True, tag=26, gc=False):
    """Phase 2b. If `ok`, the replica has the leader's entries up to `match` on disk. Otherwise its entry at
    `match` (the request's prev_index) did not match, and the leader may continue below hint_index, whose
    ballot is hint_term. If hint_index is NEEDS_SNAPSHOT, the replica cannot use entries, because it lacks the
    data before them. A higher `term` than the request's is a ballot that the replica has promised."""

    term: Term
    round: int
    ok: bool
    match: Index
    hint_index: Index
    hint_term: Term
    voting: bool
    """False if the replica is damaged. It accepts entries, but must not be counted."""


class Beat(msgspec.Struct, frozen=True, array_like=True, tag=27, gc=False):
    """The leader is alive. The entry (commit, commit_term) is chosen, and so is everything before it in any
    log that has it."""

    term: Term
    round: int
    commit: Index
    commit_term: Term


class BeatReply(msgspec.Struct, frozen=True, array_like=True, tag=28, gc=False):
    """The sender of this reply follows the leader that sent the round. It knows that the entry (commit,
    commit_term) is chosen. Ballot 0 says only that the sender is alive, and has not yet written its promise.
    Older releases ignore that. Round 0 answers no round: the receiver's ballot is over, or it has asked for a
    promise without knowing that the entry is chosen (election.on_ask)."""

    term: Term
    round: int
    commit: Index
    commit_term: Term
    voting: bool


class TakeOver(msgspec.Struct, frozen=True, array_like=True, tag=29, gc=False):
    """The leader of `term` hands its leadership over, so the receiver must campaign at once."""

    term: Term


class TakeSnapshot(msgspec.Struct, frozen=True, array_like=True, tag=30, gc=False):
    """The receiver's node has the data of this snapshot, so its log starts again after it."""

    term: Term
    meta: SnapshotMeta


class TakeSnapshotReply(msgspec.Struct, frozen=True, array_like=True, tag=31, gc=False):
    """The replica has everything up to `match` on disk."""

    term: Term
    match: Index


PaxosMessage = (
    Ask
    | AskReply
    | Prepare
    | Promise
    | Accept
    | Accepted
    | Beat
    | BeatReply
    | TakeOver
    | TakeSnapshot
    | TakeSnapshotReply
)

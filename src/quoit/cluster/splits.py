"""Which shards split or merge, and when.

The record says which splits are decided. The leader of the meta shard asks the shard's leader until the
reports show both halves, and then the record follows. A split that cannot be done now is done later.
"""

from collections.abc import Container, Iterator, Mapping
from itertools import pairwise

import msgspec

from quoit.base import limits
from quoit.cluster.changes import BeginMerge, BeginSplit, EndMerge, EndSplit, PinMerge
from quoit.cluster.messages import ShardReport
from quoit.cluster.observed import Observed, members_now
from quoit.cluster.state import ClusterState, holders
from quoit.placement.shard_map import ShardRange

__all__ = [
    "MergeRequest", "Pair", "SplitRequest", "calm_pairs", "growth", "merges_to_request", "needed_change",
    "next_change", "room_advice", "splits_to_request",
]  # fmt: skip

_CALM_US = 3_600_000_000
"""How long no members must have changed, and two shards must have been calm, before they merge by
themselves."""


class Pair(msgspec.Struct, frozen=True):
    """A shard and the one below it, with the epochs of their slots. A split, a merge and a refused merge all
    change an epoch, so the shards are another pair afterwards."""

    giver: int
    giver_epoch: int
    taker_epoch: int


class SplitRequest(msgspec.Struct, frozen=True, array_like=True, tag=143):
    """The leader of the meta shard asks a shard's leader to split it.

    `epoch` is that of the slots that the sender saw (shard/state.py). If it has changed since, the request
    is ignored, so a late or repeated one does nothing.
    """

    shard: int
    child: int
    at: int
    epoch: int


class MergeRequest(msgspec.Struct, frozen=True, array_like=True, tag=144):
    """The leader of the meta shard asks the leader of `shard` to give everything to `taker`. `epoch` is
    from the record. Once the slots have another one, this merge is impossible for ever, and the record can
    drop it."""

    shard: int
    taker: int
    epoch: int


def next_change(state: ClusterState, seen: Observed) -> EndSplit | EndMerge | PinMerge | None:
    """The change of the record for a split whose halves both have a leader, or for a merge that can begin
    or whose taker has the slots."""
    for giver in state.merges:
        if giver not in state.merge_epochs:
            known = seen.shards.get(giver)
            if known is not None:
                return PinMerge(giver, known.epoch)
            continue
        shard, taker = state.shard(giver), state.below(giver)
        report = seen.shards.get(taker.id) if taker is not None else None
        if shard is None or report is None or report.slots[1] != shard.slot_high:
            continue
        # A late report from before the split that created the giver shows the same slots.
        if report.epoch > state.merge_epochs[giver]:
            return EndMerge(giver)
    for split in state.splits:
        parent, child = seen.shards.get(split.shard), seen.shards.get(split.child)
        if parent is not None and child is not None and parent.slots[1] < child.slots[0]:
            return EndSplit(split.shard, child.slots[0])
    return None


def merges_to_request(state: ClusterState, seen: Observed) -> list[MergeRequest]:
    """What to ask of the leaders of shards that have to end."""
    requests = []
    for giver, epoch in state.merge_epochs.items():
        taker = state.below(giver)
        if taker is not None and giver in seen.shards:
            requests.append(MergeRequest(giver, taker.id, epoch))
    return requests


def needed_change(state: ClusterState, seen: Observed) -> BeginSplit | BeginMerge | None:
    """The next split or merge that the cluster should begin by itself, while no replicas move."""
    if state.splits or state.merges or not state.settings.split:
        return None
    return _needed_split(state, seen) or _needed_merge(state, seen)


def _needed_merge(state: ClusterState, seen: Observed) -> BeginMerge | None:
    """Two small shards that have had little to do for long become one, if every node can still lead one."""
    if seen.quiet_us < _CALM_US or len(state.shards) <= _shards_min(state):
        return None
    storing = seen.connected - seen.blocked
    for taker, shard in pairwise(state.shards):
        report = seen.shards.get(shard.id)
        # The leader has to get the request and store it. With write-all, so does every voter.
        if report is not None and not storing.issuperset((report.leader, *report.members.voters)):
            continue
        is_calm = seen.calm_us.get(shard.id, 0) >= _CALM_US
        # Nobody serves the slots that a shard has given away until the taker has stored their data.
        if is_calm and storing.issuperset(members_now(state, taker, seen).voters):
            return BeginMerge(shard.id)
    return None


def calm_pairs(
    state: ClusterState, reports: Mapping[int, ShardReport], silent: Container[int]
) -> Iterator[Pair]:
    """The neighbours that have leaders, and so little data and load now that they could be one shard."""
    settings = state.settings
    for lower, upper in pairwise(state.shards):
        taker, giver = reports.get(lower.id), reports.get(upper.id)
        if taker is None or giver is None or lower.id in silent or upper.id in silent:
            continue
        if (
            giver.bytes < limits.BATCH_BYTES_MAX // 4
            and 2 * (taker.bytes + giver.bytes) < settings.split_bytes
            and 2 * (taker.ops + giver.ops) < settings.split_ops
        ):
            yield Pair(upper.id, giver.epoch, taker.epoch)


def _needed_split(state: ClusterState, seen: Observed) -> BeginSplit | None:
    settings = state.settings
    shards = _splittable(state, seen)
    if not shards:
        return None
    largest, which = max(shards, key=_size)
    if largest.bytes > settings.split_bytes:
        return BeginSplit(which.id)
    for report, shard in shards:
        if report.ops > settings.split_ops and shard.slot_low < report.middle <= shard.slot_high:
            return BeginSplit(shard.id, report.middle)
    return growth(state, seen)


def growth(state: ClusterState, seen: Observed) -> BeginSplit | None:
    """The next split that the cluster needs because nodes have joined."""
    settings = state.settings
    if not (settings.rebalance and settings.split) or len(state.shards) >= _shards_min(state):
        return None
    shards = _splittable(state, seen)
    return BeginSplit(max(shards, key=_size)[1].id) if shards else None


def _splittable(state: ClusterState, seen: Observed) -> list[tuple[ShardReport, ShardRange]]:
    """The shards that could split now. A split that no leader can be asked for, or that its shard cannot
    commit, would hold up all others."""
    storing = seen.connected - seen.blocked
    return [
        (report, shard)
        for shard in state.shards
        if (report := seen.shards.get(shard.id)) is not None
        and shard.id not in seen.silent
        and report.leader in seen.connected
        and (not seen.write_all or storing.issuperset(report.members.voters))
        and shard.slot_low < shard.slot_high
    ]


def _shards_min(state: ClusterState) -> int:
    """A cluster that is larger than a shard needs one for each node, so that all of them can lead."""
    nodes = len(holders(state))
    return nodes if nodes > state.settings.replication_factor else 1


def _size(pair: tuple[ShardReport, ShardRange]) -> tuple[int, int]:
    report, shard = pair
    return report.bytes, shard.slot_high - shard.slot_low


def splits_to_request(state: ClusterState, seen: Observed) -> list[SplitRequest]:
    """What to ask of the leaders of shards that have to split. They ignore what they know already."""
    requests = []
    for split in state.splits:
        parent, shard = seen.shards.get(split.shard), state.shard(split.shard)
        # Its leader may have reported the split already, and that of the child not yet.
        if parent is not None and shard is not None and parent.slots[1] == shard.slot_high:
            requests.append(SplitRequest(split.shard, split.child, split.at, parent.epoch))
    return requests


def room_advice(state: ClusterState, full: Container[int]) -> str:
    """What to append to a message about a split or merge that has not ended, if some nodes are `full`."""
    names = ", ".join(node.name for node in state.nodes if node.id in full and not node.observer)
    # These nodes may be unrelated to the shard. But who has a new half is unknown until it has a leader.
    advice = "if that does not end, check that the shard's nodes run and have room"
    return names and f" ({advice}; full disks: {names})"

"""Checks whether the cluster accepts writes, and whether it still would without a certain node.

All results are the view of one node: a voter counts while it is connected to that node, unless the
shard's leader says that it is behind. The node's own replica must not be damaged or incomplete."""

from collections.abc import Mapping
from itertools import combinations

from quoit.base.words import count, shard_text
from quoit.cluster.naming import number_of
from quoit.cluster.status import NodeStatus, ShardStatus
from quoit.quorum.members import quorums

__all__ = [
    "CATCHING_UP",
    "LEADERS_CHECK",
    "READS_CHECK",
    "RECORD_CHECK",
    "divided",
    "find_node",
    "leaderless",
    "led_without_room",
    "losses",
    "readiness",
    "unserved",
]

CATCHING_UP = "still catching up"
LEADERS_CHECK = "every-shard-has-a-leader"
READS_CHECK = "reads-have-not-stopped"
RECORD_CHECK = "cluster-record-has-a-leader"
"""The readiness check of the meta shard. All other checks concern clients' data."""


def find_node(status: NodeStatus, name: str) -> int:
    """The number of the node with this name or number, or 0 if there is none."""
    return number_of(name, {peer.id: peer.name for peer in status.peers})


def readiness(status: NodeStatus, stopping: bool) -> dict[str, bool]:
    """The checks of /readyz: name -> whether it passes."""
    return {
        "not-stopping": not stopping,
        LEADERS_CHECK: all(shard.leader for shard in status.shards),
        RECORD_CHECK: status.record is None or bool(status.record.leader),
        "data-are-not-being-rebuilt": not status.rebuilding,
        "no-replica-is-damaged": all(shard.role != "damaged" for shard in status.shards),
        "every-slot-is-served": not status.unserved_shards,
        READS_CHECK: not status.reads_stopped,
    }


def unserved(status: NodeStatus) -> dict[int, str]:
    """The shards that will never serve their slots, even if they have a leader, each with a message."""
    return {one: f"{shard_text(one)} will never serve its slots" for one in status.unserved_shards}


def leaderless(status: NodeStatus) -> dict[int, str]:
    """The shards that have no leader now, each with a message."""
    return {
        shard.id: f"{shard_text(shard.id)} has no leader"
        for shard in status.every_shard
        if not shard.leader
    }


def led_without_room(status: NodeStatus) -> dict[int, str]:
    """The shards whose leaders answer writes with DISKFULL, each with a message."""
    full = {peer.id: peer.name for peer in status.peers if peer.full}
    return {
        shard.id: f"{shard_text(shard.id)} is led by {full[shard.leader]}, whose disk is full"
        for shard in status.shards
        if shard.leader in full
    }


def losses(
    status: NodeStatus, without: int = 0, *, needs_room: bool = False, verb: str = "has"
) -> dict[int, str]:
    """The shards that have too few voters to accept writes, each with the reason, optionally as if node
    `without` had stopped. With `needs_room`, a voter whose disk is full never counts. `verb` stands
    between the shard and its number of voters."""
    live = {peer.id for peer in status.peers if peer.connected and peer.id != without}
    full = _full_nodes(status, without, needs_room=needs_room)
    live.difference_update(full)
    found = {}
    for shard in status.every_shard:
        voters = [node for node in shard.replicas if node in live and _counts(status, shard, node)]
        need = _needs(status, shard)
        if len(voters) < need:
            found[shard.id] = (
                f"{shard_text(shard.id)} {verb} {len(voters)} of {count(len(shard.replicas), 'voter')} "
                f"and needs {need}"
            )
            late = [
                one.name if one.state == "live" else f"{one.name}, which does not answer"
                for one in status.peers
                if one.id in live and one.id in shard.behind
            ]
            if late:
                found[shard.id] += f" ({CATCHING_UP}: {', '.join(late)})"
            if names := [full[node] for node in shard.replicas if node in full]:
                found[shard.id] += f" (disk full: {', '.join(names)})"
    return found


def divided(status: NodeStatus, without: int, unheard: Mapping[int, list[int]]) -> dict[int, str]:
    """The shards in which broken links would keep every voter from a quorum if node `without` stopped, each
    with the reason. `unheard` says whom each node does not hear."""
    absent = {without, *_full_nodes(status, without)}
    names = {one.id: one.name for one in status.peers if one.connected and one.id not in absent}
    found = {}
    for shard in status.every_shard:
        voters = sorted(
            one for one in shard.replicas if one in names and _counts(status, shard, one)
        )
        broken = [
            (one, other)
            for one, other in combinations(voters, 2)
            if other in unheard.get(one, ()) or one in unheard.get(other, ())
        ]
        reached = (len(voters) - sum(node in link for link in broken) for node in voters)
        if broken and max(reached) < _needs(status, shard):
            pairs = ", ".join(f"{names[one]} and {names[other]}" for one, other in broken)
            found[shard.id] = f"{shard_text(shard.id)} has no connection between {pairs}"
    return found


def _full_nodes(status: NodeStatus, without: int, *, needs_room: bool = False) -> dict[int, str]:
    """The nodes that cannot stand in for `without` because their disks are full, with their names."""
    # A node with a full disk will soon fall behind. Such a one may stop itself, so that it can get room.
    is_needed = any(one.id == without and one.connected and not one.full for one in status.peers)
    return {one.id: one.name for one in status.peers if one.full and (is_needed or needs_room)}


def _needs(status: NodeStatus, shard: ShardStatus) -> int:
    mode = "all" if status.consensus.endswith("/all") else "majority"
    return quorums(mode, len(shard.replicas)).write


def _counts(status: NodeStatus, shard: ShardStatus, node: int) -> bool:
    if node in shard.behind:
        return False
    return node != status.node_id or shard.role not in ("damaged", "incomplete")

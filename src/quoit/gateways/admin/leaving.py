"""Checks before a node is drained, decommissioned or removed. They use the cluster's record and the view of
the node that received the request: a voter counts if it is connected to that node."""

import msgspec

from quoit.base.slots import META_SHARD
from quoit.base.words import count, shard_text
from quoit.cluster.member import Member
from quoit.cluster.splits import room_advice
from quoit.cluster.state import (
    DEAD,
    DECOMMISSIONING,
    JOINING,
    LIVE,
    REMOVED,
    ClusterState,
    NodeRecord,
)
from quoit.gateways.admin.answers import Wrong, error
from quoit.gateways.admin.health import CATCHING_UP, losses
from quoit.node.router import UNHEARD

__all__ = ["check_decommission", "check_drain", "check_remove", "shards_on"]


def _refuse(text: str) -> Wrong:
    if CATCHING_UP in text:
        return Wrong(error(503, "NOT_YET", f"{text}; nothing was changed, try again"))
    return Wrong(error(409, "REFUSED", text))


def _there(member: Member) -> list[int]:
    return [member.config.node_id, *member.links.connected]


def _short(member: Member, without: int, verb: str = "has") -> str:
    """The reason why some shard in which `without` votes could not accept writes without that node, or ""."""
    status = member.status()
    voting = {shard.id for shard in status.every_shard if without in shard.replicas}
    lost = losses(status, without, verb=verb)
    return next((why for shard, why in lost.items() if shard in voting), "")


def check_drain(member: Member, state: ClusterState, record: NodeRecord) -> None:
    """Raise Wrong if a shard would have no quorum without the node, because a drained node is usually stopped
    next."""
    others = [one for one in state.nodes if one.state == LIVE and one.id != record.id]
    others = [one for one in others if not one.observer]
    if not others:
        raise _refuse(f"no other node could lead instead of {record.name}")
    if record.state == LIVE and (short := _short(member, record.id, "would have")):
        raise _refuse(f"{record.name} is needed: without it, {short}")


def check_decommission(member: Member, state: ClusterState, record: NodeRecord) -> None:
    """Raise Wrong if the other nodes are too few for the replicas that each shard should have. The
    record's own rules refuse a removed node, however many others there are."""
    if record.observer or record.state == REMOVED:
        return
    others = _other_holders(state, record)
    factor = state.settings.replication_factor
    voting = [one for one in state.nodes if not one.observer]
    joining = [one.name for one in voting if one.state == JOINING and one.id in _there(member)]
    if len(others) < factor <= len(others) + len(joining):
        # Its process may have said that it is ready. The client repeats a request that is answered so.
        text = f"the cluster is taking in {', '.join(joining)}; nothing was changed, try again"
        raise Wrong(error(503, "NOT_YET", text))
    if too_few := _too_few(member, state, record):
        raise _refuse(_no_quorum(member) or too_few)


def _other_holders(state: ClusterState, record: NodeRecord) -> list[NodeRecord]:
    return [one for one in state.nodes if one.is_holder and one.id != record.id]


def _too_few(member: Member, state: ClusterState, record: NodeRecord) -> str:
    """Why the other nodes cannot take this one's replicas, and what to do about it; "" if they can."""
    others = _other_holders(state, record)
    away = [one.name for one in others if one.id not in _there(member)]
    factor = state.settings.replication_factor
    if not others:
        return f"no other node can take the replicas of {record.name}; add a node first"
    if len(others) < factor:
        left = "is 1 node" if len(others) == 1 else f"are {len(others)} nodes"
        settings = state.settings
        splits = (
            settings.rebalance and settings.split and len(state.shards) <= factor <= len(others) + 1
        )
        how = " (it splits the data, unless you run quoit settings rebalance off before)" * splits
        return (
            f"without {record.name} there {left} for {factor} replicas of each shard; "
            f"add a node first{how}, or lower the number: quoit settings replication_factor {len(others)}"
        )
    if len(others) - len(away) < factor:
        return (
            f"{', '.join(away)} cannot be reached, and the remaining nodes are too few for "
            f"{count(factor, 'replica')} of each shard; restart the unreachable nodes or add a node first"
        )
    return ""


def _no_quorum(member: Member) -> str:
    """Which shard has no quorum, and what to do about it; "" if all have one. A new node would not help."""
    status = member.status()
    # A node that is frozen or cut off keeps its connections.
    answering = [peer for peer in status.peers if peer.state == "live" or peer.returned]
    lost = losses(msgspec.structs.replace(status, peers=answering))
    if member.cluster.state.splits or member.cluster.state.merges:
        # For a moment, this node does not know who has the slots that change hands.
        lost.pop(UNHEARD, None)
    short = next(iter(lost.values()), "")
    return short and f"{short}; {_how_to_recover(member)}"


def _how_to_recover(member: Member) -> str:
    # With write-all, each replica that is left has all data.
    has_all = member.status().consensus.endswith("/all")
    last = "copy the data" if has_all else "rescue the data (quoit rescue) or restore a backup"
    return f"restart the nodes that are away, or if their disks are lost, {last} into a new cluster"


def check_remove(member: Member, state: ClusterState, record: NodeRecord) -> None:
    """Raise Wrong while the node keeps replicas, which the cluster would lose. A dead node may be removed
    unless a shard needs its replica for a quorum. Only the shards' leaders know who has replicas, so each of
    them must have told this node. No shard needs an observer, and repeating a removal changes nothing."""
    if record.observer or record.state == REMOVED:
        return
    keeps = shards_on(member, record.id)
    if keeps and record.state != DEAD:
        advice = _instead_of_remove(member, state, record)
        raise _refuse(f"{record.name} keeps {_replicas_text(keeps)}; {advice}")
    if keeps and (short := _short(member, record.id)):
        raise _refuse(
            f"{record.name} is dead, but its data are still needed, because {short}; "
            + _how_to_recover(member)
        )
    if unclear := _unclear(member, state, record):
        text = f"{record.name} may have data that are still needed, because {unclear}"
        raise Wrong(error(503, "NOT_YET", f"{text}; nothing was changed, try again"))


def shards_on(member: Member, node: int) -> list[int]:
    """The shards of which `node` is a member, as far as this node knows."""
    members_of = member.announcements.members_of
    return [shard for shard in member.every_shard() if node in members_of(shard).everyone]


def _replicas_text(shards: list[int]) -> str:
    """A node's replicas in words. The cluster's record does not count as a shard, as in `quoit node ls`."""
    data = [shard for shard in shards if shard != META_SHARD]
    parts = [shard_text(META_SHARD)] if META_SHARD in shards else []
    if len(data) == 1:
        parts.append(f"a replica of shard {data[0]}")
    elif data:
        parts.append(f"replicas of {len(data)} shards")
    return " and ".join(parts)


def _instead_of_remove(member: Member, state: ClusterState, record: NodeRecord) -> str:
    """How to get rid of a node that has replicas and was not declared dead."""
    use = f"use: quoit node decommission {state.word_for(record)}"
    if not (too_few := _too_few(member, state, record)):
        return use
    if no_quorum := _no_quorum(member):
        return no_quorum
    if record.id not in _there(member) and record.state != DECOMMISSIONING:
        use += ". Or remove it when the cluster has declared it dead (see the setting dead_after_s)"
    return f"{too_few}. Then {use}"


def _unclear(member: Member, state: ClusterState, record: NodeRecord) -> str:
    """Why this node cannot know all members of all shards, or "".

    A shard's leader announces its members to each new connection, and after each change. A node that has
    restarted, or a shard without a leader, may know only members of long ago. Even a joining node may have
    got replicas by hand. But its removal waits for no split or merge, which a full disk can hold up."""
    if (state.splits or state.merges) and record.state != JOINING:
        full = [peer.id for peer in member.status().peers if peer.full]
        return f"a shard is being split or merged{room_advice(state, full)}"
    leaders = {one.id: one.leader for one in member.status().every_shard}
    for shard in (*leaders, *(one.id for one in state.shards)):
        if not leaders.get(shard):
            return f"{shard_text(shard)} has no leader"
        if shard not in member.shards.serving and shard not in member.announcements.known:
            return (
                f"the leader of {shard_text(shard)} has not announced its members to this node yet"
            )
    return ""

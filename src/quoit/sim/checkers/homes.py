"""Checks that a cluster has come to rest after all faults have ended, with every replica where it belongs.

Each shard needs as many voters as the settings say, or one on each node if there are fewer nodes. They must
be on members of the cluster, and no other node may keep a replica. If there are fewer nodes than replicas,
those on other nodes wait there for a new one. No job, split or merge may go on for ever. No node may call
another one dead that runs, and every node must know which shard has which slots.
"""

from collections.abc import Mapping

import msgspec

from quoit.base.slots import META_SHARD
from quoit.cluster.state import DECOMMISSIONING, GONE, HOLDERS, JOINING, ClusterState

__all__ = ["Home", "check_homes"]


class Home(msgspec.Struct):
    """What a running node has and knows.

    leads   shard -> its members' ids, voters first, for each shard that the node leads
    keeps   the shards of which the node has a replica
    dead    the nodes that its failure detector considers dead
    ranges  (shard, first slot, last slot), in the order of the slots
    why     why the rebalancer waits, if the node leads the cluster's record
    """

    leads: dict[int, tuple[int, ...]]
    keeps: list[int]
    dead: list[int]
    ranges: list[tuple[int, int, int]]
    why: list[str]


def check_homes(state: ClusterState, homes: Mapping[int, Home]) -> str:
    """What is still wrong, or "". `homes` has all nodes that run."""
    return (
        _check_nodes(state, homes)
        or _check_work(state, homes)
        or _check_replicas(state, homes)
        or _check_maps(state, homes)
    )


def _check_nodes(state: ClusterState, homes: Mapping[int, Home]) -> str:
    for node, home in homes.items():
        record = state.node(node)
        if record is None or record.state in (*GONE, JOINING):
            return f"node {node} runs, but the record says {record.state if record else 'nothing'}"
        wrong = [peer for peer in home.dead if peer in homes]
        if wrong:
            return f"node {node} considers node {wrong[0]} dead, which runs"
    gone = [node.id for node in state.nodes if node.state in HOLDERS and node.id not in homes]
    return f"node {gone[0]} does not run, but the record does not say so" if gone else ""


def _check_work(state: ClusterState, homes: Mapping[int, Home]) -> str:
    why = "; ".join(reason for home in homes.values() for reason in home.why)
    job = state.running()
    if job is not None:
        return f"job {job.id} ({job.kind}) still runs, {job.finished} of {job.total} steps: {why}"
    if state.splits or state.merges:
        return f"not finished: splits {state.splits}, merges {state.merges}: {why}"
    leaving = [node.id for node in state.nodes if node.state == DECOMMISSIONING]
    if _waits_for_nodes(state):
        # Those with replicas have to stay, but the others will be removed soon.
        needed = {node for home in homes.values() for ids in home.leads.values() for node in ids}
        leaving = [node for node in leaving if node not in needed]
    if leaving:
        return f"node {leaving[0]} is still being decommissioned: {why}"
    return ""


def _waits_for_nodes(state: ClusterState) -> bool:
    holders = [node for node in state.nodes if node.is_holder]
    return len(holders) < state.settings.replication_factor


def _check_replicas(state: ClusterState, homes: Mapping[int, Home]) -> str:
    holders = [node.id for node in state.nodes if node.is_holder]
    wanted = min(state.settings.replication_factor, len(holders))
    members = {shard: ids for home in homes.values() for shard, ids in home.leads.items()}
    for shard in [*(one.id for one in state.shards), META_SHARD]:
        if shard not in members:
            return f"shard {shard} has no leader"
        copies = set(members[shard]) - state.observers
        if _waits_for_nodes(state):
            fits = set(holders) <= copies
        else:
            fits = len(copies) == wanted and copies <= set(holders)
        if not fits:
            return f"shard {shard} is on {members[shard]}, not on {wanted} of {holders}"
        missing = [
            node for node in members[shard] if node in homes and shard not in homes[node].keeps
        ]
        if missing:
            return f"node {missing[0]} has no replica of shard {shard}"
    for node, home in homes.items():
        left = [shard for shard in home.keeps if node not in members.get(shard, ())]
        if left:
            return f"node {node} still has a replica of shard {left[0]}"
    return ""


def _check_maps(state: ClusterState, homes: Mapping[int, Home]) -> str:
    wanted = [(one.id, one.slot_low, one.slot_high) for one in state.shards]
    for node, home in homes.items():
        if home.ranges != wanted:
            return f"node {node} believes that the slots are {home.ranges}, not {wanted}"
    return ""

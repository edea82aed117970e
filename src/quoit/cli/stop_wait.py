"""Keeps a node running after SIGTERM while the others cannot do without it (the setting `stop_wait_s`)."""

import asyncio
import time
from collections.abc import Callable

import structlog

from quoit.cluster.status import NodeStatus
from quoit.gateways.admin.health import leaderless, losses
from quoit.quorum.members import quorums

__all__ = ["wait_while_needed", "why_needed"]

_LOOK_S = 0.1

logger = structlog.get_logger("quoit")


def why_needed(status: NodeStatus) -> str:
    """Why this node should not stop yet, or "". A shard is no reason if it can never do without one of its
    voters, or if too few of them run even with this node."""
    if status.missing_founders:
        return ""  # The cluster has not begun.
    connected = {peer.id for peer in status.peers if peer.connected}
    mode = "all" if status.consensus.endswith("/all") else "majority"
    # Without a leader, nobody says which voters have caught up.
    reasons = {**leaderless(status), **losses(status, status.node_id)}
    for shard in status.every_shard:
        if shard.id in reasons and status.node_id in shard.replicas:
            need = quorums(mode, len(shard.replicas)).write
            if need < len(shard.replicas) and need <= len(connected.intersection(shard.replicas)):
                return reasons[shard.id]
    return ""


async def wait_while_needed(status: Callable[[], NodeStatus], wait_s: float) -> None:
    """Return when the other nodes can do without this one, or after `wait_s`."""
    deadline = time.monotonic() + wait_s
    told = ""
    while why := why_needed(status()):
        if time.monotonic() >= deadline:
            logger.warning("stops_although_needed", without_this_node=why)
            return
        if not told:
            told = why
            logger.warning(
                "waits_to_stop", without_this_node=why, help="another SIGTERM ends the wait"
            )
        await asyncio.sleep(_LOOK_S)

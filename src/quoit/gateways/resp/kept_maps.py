"""Keeps the replies to CLUSTER SLOTS, SHARDS and NODES until a leader, a member or an address changes.

Clients ask for the map whenever they connect. With thousands of shards a reply takes tens of milliseconds, in
which the node does nothing else, and after a failure all clients connect at once.
"""

from collections.abc import Callable
from typing import Any

from quoit.cluster.status import NodeStatus

__all__ = ["KeptMaps"]

_KEPT_MAX = 32
"""A node has few kinds of replies, and few addresses at which clients reach it."""


class KeptMaps:
    """_status  the newest status that was seen
    _facts   what the kept replies say, except for replication offsets
    _parts   kind of reply -> the parts of the reply, as they were made
    """

    def __init__(self) -> None:
        self._status: NodeStatus | None = None
        self._facts: Any = None
        self._parts: dict[Any, list[bytes]] = {}

    def get(self, status: NodeStatus, kind: Any, make: Callable[[], list[bytes]]) -> list[bytes]:
        """The parts of a reply of this kind. Calls `make` only if they have changed since the last call."""
        if status is not self._status:
            self._status = status
            facts = _facts(status)
            if facts != self._facts:
                self._facts = facts
                self._parts.clear()
        parts = self._parts.get(kind)
        if parts is None:
            if len(self._parts) >= _KEPT_MAX:
                self._parts.clear()
            parts = self._parts[kind] = make()
        return parts


def _facts(status: NodeStatus) -> Any:
    """Everything in a status on which the map depends."""
    peers = [
        (
            peer.id, peer.host, peer.resp_port, peer.peer_port, peer.cluster_port, peer.connected,
            peer.state, peer.observer,
        )
        for peer in status.peers
    ]  # fmt: skip
    shards = [
        (shard.slot_low, shard.slot_high, shard.leader, shard.replicas, shard.learners)
        for shard in status.shards
    ]
    return peers, shards

"""Lets a new cluster begin only when all of its founders have met.

A majority must not be enough. If two of three nodes lose their disks while the third one is away, they look
like the majority of a new cluster. They would acknowledge writes to an empty store, which are gone when the
third node returns with the data, because it refuses both (node/rollback_guard.py). So a founder supports
other candidates, but does not campaign until it has met every other founder or follows a leader.

A restart does not change that. The cluster has begun only if the log contains a term: a founder reaches one
when it supports a candidate, and a candidate has met all founders.
"""

from quoit.node.config import NodeConfig
from quoit.node.service import Service
from quoit.node.shards import Shards
from quoit.storage.api import Recovery

__all__ = ["Founding"]


class Founding(Service):
    """missing  the founders that this node must meet before it may lead; empty in a cluster that has begun"""

    def __init__(self, config: NodeConfig, recovery: Recovery, shards: Shards) -> None:
        self.shards = shards
        founders = config.founders or tuple(node.id for node in config.nodes)
        has_begun = any(shard.hard_state.term for shard in recovery.shards.values())
        # A founder without a replica has nothing to lead, and its log may never contain a term.
        waits = bool(shards.replicas) and not has_begun and config.node_id in founders
        self.missing = [one for one in founders if waits and one != config.node_id]
        shards.suspend(suspended=bool(self.missing))

    def connection(self, peer: int, connected: bool, now_us: int) -> None:
        """A peer that has the data of an older cluster would have refused this connection."""
        if connected and peer in self.missing:
            self.missing.remove(peer)

    def replica_changed(self, shard: int, now_us: int) -> None:
        """A shard with a leader shows that the cluster has begun."""
        replica = self.shards.replicas.get(shard)
        if self.missing and replica is not None and replica.core.leader:
            self.missing = []

"""Proves that a shard has not split or merged since some time, from this node's own replica.

A split copies receipts, and a merge can bring an old copy back. If neither has happened, a receipt is either
up to date or forgotten, so a node may trust it after an outage of any length (returning.py).
"""

from quoit.base.slots import slot_for
from quoit.node.services.freshness import Age, Freshness
from quoit.node.shards import Shards

__all__ = ["SteadySlots"]

_AGE_US = 5_000_000
"""This only sets how often `Freshness` asks the leaders. Much older proofs are still useful."""


class SteadySlots:
    """_seen  shard -> (the epoch of its replica here, when this node first saw that epoch)"""

    def __init__(self, shards: Shards, freshness: Freshness) -> None:
        self._shards = shards
        self._freshness = freshness
        self._seen: dict[int, tuple[int, int]] = {}

    def note(self, shard: int, now_us: int) -> None:
        """This node's replica of the shard may have changed."""
        replica = self._shards.replicas.get(shard)
        if replica is None:
            self._seen.pop(shard, None)
        elif shard not in self._seen or self._seen[shard][0] != replica.state.epoch:
            epoch = replica.state.epoch
            self._seen[shard] = epoch, now_us if epoch else Age.NEVER

    def proven_us(self, db: int, key: bytes, since_us: int, now_us: int) -> int | None:
        """The latest time up to which the key's shard has surely kept the slots that it had at `since_us`.
        Later calls get later times while the shard has a leader. None if this node will never know one."""
        shard = self._shards.router.shard(db, key)
        self.note(shard, now_us)
        if shard not in self._seen or self._seen[shard][1] > since_us:
            return None
        age = self._freshness.age_of(shard)
        if age is None:
            return Age.NEVER  # The replica waits for a snapshot, as it often does after an outage.
        # The router may have heard of a merge that the replica has not applied yet.
        if not age.state.slot_low <= slot_for(db, key) <= age.state.slot_high:
            return None
        self._freshness.want(_AGE_US, now_us)
        return age.current_us

    def is_waiting(self, db: int, key: bytes) -> bool:
        """Whether the key's replica here waits for a leader or for a commit."""
        replica = self._shards.replicas.get(self._shards.router.shard(db, key))
        if replica is None:
            return False
        return not replica.core.leader or replica.state.applied_index < replica.core.last_index

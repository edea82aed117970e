"""The leader's side of blocking commands (waiting.py): it tells the nodes that wait when keys change.

A leader reports each key once, and forgets what a node does not ask for again. It stores nothing.
"""

from collections import Counter
from collections.abc import Iterator
from typing import TypeVar

import msgspec

from quoit.base import limits
from quoit.data.deletions import ABSENT
from quoit.data.keys import physical_key, split_physical
from quoit.node.links import Links
from quoit.node.shards import Shards

__all__ = [
    "NO_VERSION",
    "REPEAT_US",
    "Key",
    "Ready",
    "Want",
    "WantedKeys",
    "burst_bytes_max",
    "in_frames",
    "key_bytes",
]

Key = tuple[int, bytes]
"""(database, key)."""
_Named = TypeVar("_Named", Key, tuple[int, bytes, int])

NO_VERSION = -1
"""Stands for a version that is not known."""
REPEAT_US = 5_000_000
"""How often a leader is told again what a node waits for."""
_FORGET_US = 3 * REPEAT_US
_KEY_HEAD_BYTES = 16
"""What a key takes in a message besides its name."""
_QUEUE_SHARE = 16
"""The queue to a peer is so many times larger than a burst of keys."""


class Want(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """The sender waits for changes of keys: (database, key, version when it looked)."""

    shard: int
    keys: list[tuple[int, bytes, int]]


class Ready(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """These keys have changed. The receiver has to ask again if it still waits. Without keys: the sender
    has a new connection, and may have lost such messages with the old one, or it has too many keys to
    name them."""

    keys: list[Key]


class WantedKeys:
    """Keeps `Replica.wanted` for the replicas of one node. `number` is the service that gets its messages.

    _reported  peer -> the bytes of keys that it had to ask for again since the last `forget`
    """

    def __init__(self, links: Links, shards: Shards, number: int) -> None:
        self.links = links
        self.shards = shards
        self.number = number
        self._reported: Counter[int] = Counter()
        self._forget_us = 0

    def note(self, peer: int, message: Want, now_us: int) -> None:
        """Report the keys that have changed since the peer looked, and remember the others."""
        replica = self.shards.replicas.get(message.shard)
        if replica is None:
            return  # It asks again soon.
        if message.shard not in self.shards.serving:
            # If this node is the next leader, the peer notices no change. `replica_changed` tells it.
            for db, key, _ in message.keys:
                replica.wanted.setdefault(physical_key(db, key), {})[peer] = now_us
            return
        view = replica.runner.view
        view.begin_read(replica.now_ms, replica.state.counts)
        changed = []
        for db, key, version in message.keys:
            physical = physical_key(db, key)
            now = replica.writers.turn(physical) if version < NO_VERSION else view.version(db, key)
            # A key that is still missing has nothing new, although other deletions change its version.
            if version not in (NO_VERSION, now) and min(version, now) < ABSENT:
                changed.append((db, key))
            else:
                replica.wanted.setdefault(physical, {})[peer] = now_us
        if changed:
            self.links.send(peer, self.number, Ready(changed))

    def woken(self, shard: int, physical: list[bytes]) -> None:
        """A replica has applied changes of keys for which nodes wait."""
        for peer, keys in self._take(shard, physical).items():
            self._report(peer, keys)

    def _take(self, shard: int, physical: list[bytes]) -> dict[int, list[Key]]:
        """Forget these keys, and return them by the peers that wait for them."""
        replica = self.shards.replicas.get(shard)
        wanted = {} if replica is None else replica.wanted
        by_peer: dict[int, list[Key]] = {}
        for one in physical:
            for peer in wanted.pop(one, ()):
                by_peer.setdefault(peer, []).append(split_physical(one))
        return by_peer

    def _report(self, peer: int, keys: list[Key]) -> None:
        for part in in_frames(keys):
            self.links.send(peer, self.number, Ready(part))

    def replica_changed(self, shard: int, now_us: int) -> None:
        """If this node does not serve the shard, or has just begun to, the nodes have to ask again. They may
        not notice that by themselves, because they only look now and then who leads it."""
        replica = self.shards.replicas.get(shard)
        has_served = shard in self.shards.serving and self.shards.since[shard] < now_us
        if replica is None or has_served:
            return
        for peer, keys in self._take(shard, list(replica.wanted)).items():
            self._reported[peer] += sum(key_bytes(key) for _, key in keys)
            if self._reported[peer] <= burst_bytes_max():
                self._report(peer, keys)
            else:
                # The peer would run the commands of all named keys at once. This way it takes them in turns.
                self.links.send(peer, self.number, Ready([]))

    def forget(self, now_us: int) -> None:
        """Now and then, drop the keys for which no node has asked for long."""
        if now_us >= self._forget_us:
            self._forget_us = now_us + REPEAT_US
            self._reported.clear()
            for replica in self.shards.replicas.values():
                for physical, peers in list(replica.wanted.items()):
                    if all(now_us - since_us > _FORGET_US for since_us in peers.values()):
                        del replica.wanted[physical]


def burst_bytes_max() -> int:
    """How many bytes of keys, or of attempts, a node sends to a peer at once when it has to ask again."""
    return limits.PEER_QUEUE_BYTES_MAX // _QUEUE_SHARE


def key_bytes(name: bytes) -> int:
    """How many bytes a key takes in a message."""
    return len(name) + _KEY_HEAD_BYTES


def in_frames(keys: list[_Named]) -> Iterator[list[_Named]]:
    """The keys in parts that fit into frames. A frame that is too large would break the connection."""
    first = size = 0
    for end, named in enumerate(keys, 1):
        size += key_bytes(named[1])
        if size >= limits.FRAME_BYTES_SOFT // 2 or end == len(keys):
            yield keys[first:end]
            first, size = end, 0

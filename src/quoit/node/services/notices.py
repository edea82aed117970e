"""The setting `notify-keyspace-events`, which says what leaders tell about changed keys (data/notices.py).

CONFIG SET reaches one node, but any node may lead the key's shard. So the nodes tell each other the newest
choice. Like other settings of CONFIG SET, it is not stored: it lasts as long as one node of the cluster runs.
"""

import msgspec

from quoit.base.seams import Clock
from quoit.node.links import Links
from quoit.node.service import Service, reader
from quoit.node.shards import Shards

__all__ = ["Notices"]


class Chosen(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """The newest choice that the sender knows, and when it was made."""

    flags: str
    made_ms: int


_read = reader(Chosen)


class Notices(Service):
    """chosen  the newest choice"""

    number = 19

    def __init__(self, clock: Clock, links: Links, shards: Shards) -> None:
        self.clock = clock
        self.links = links
        self.shards = shards
        self.chosen = Chosen("", 0)

    def choose(self, flags: str) -> None:
        """Use these flags on all nodes from now on."""
        self._adopt(Chosen(flags, max(self.clock.wall_ms(), self.chosen.made_ms + 1)))

    def _adopt(self, chosen: Chosen) -> None:
        self.chosen = chosen
        # Each node passes it on, because the one that has chosen may not reach all others.
        for peer in self.links.connected:
            self.links.send(peer, self.number, chosen)
        for replica in self.shards.replicas.values():
            replica.runner.notify(chosen.flags)

    def received(self, peer: int, payload: bytes, now_us: int) -> None:
        """See `Chosen`."""
        message = _read(payload)
        if (message.made_ms, message.flags) > (self.chosen.made_ms, self.chosen.flags):
            self._adopt(message)

    def connection(self, peer: int, connected: bool, now_us: int) -> None:
        """Tell a peer that has just come."""
        if connected and self.chosen.made_ms:
            self.links.send(peer, self.number, self.chosen)

    def replica_changed(self, shard: int, now_us: int) -> None:
        """A new replica needs the choice, too."""
        replica = self.shards.replicas.get(shard)
        if replica is not None:
            replica.runner.notify(self.chosen.flags)

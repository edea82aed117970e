"""Tells the peers when this node's disk is full.

Such a node serves no writes and takes no copies. So it gets no leadership and no snapshot until it has room
again.
"""

import msgspec

from quoit.node.disk import Disk
from quoit.node.links import Links
from quoit.node.service import Service, reader

__all__ = ["Room"]


class HasRoom(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """Whether the sender's disk has room for new writes. A peer that says nothing has room, or runs an older
    release."""

    has_room: bool


_read = reader(HasRoom)
_REPEAT_US = 1_000_000


class Room(Service):
    """full     the peers whose disks are full
    told     whether this node's disk had room when its peers last heard of it
    next_us  when to repeat that it is full, for peers that have forgotten it with a connection
    """

    number = 21

    def __init__(self, links: Links, disk: Disk) -> None:
        self.links = links
        self.disk = disk
        self.full: set[int] = set()
        self.told = True
        self.next_us = 0

    def connection(self, peer: int, connected: bool, now_us: int) -> None:
        """Tell a new peer how it is."""
        self.full.discard(peer)
        if connected:
            self.links.send(peer, self.number, HasRoom(self.told))

    def tick(self, now_us: int) -> None:
        """Tell all peers if something has changed, and again and again while this node's disk is full."""
        has_room = self.disk.space.has_room
        if self.told != has_room or (not has_room and now_us >= self.next_us):
            self.told = has_room
            self.next_us = now_us + _REPEAT_US
            for peer in self.links.connected:
                self.links.send(peer, self.number, HasRoom(has_room))

    def received(self, peer: int, payload: bytes, now_us: int) -> None:
        """The peer's disk is full, or has room again."""
        message: HasRoom = _read(payload)
        if message.has_room:
            self.full.discard(peer)
        else:
            self.full.add(peer)

"""The handshake between two simulated nodes, as in runtime/acceptor.py and runtime/connections.py.

Nodes remember how much their peers had durably written (storage/peer_marks.py). They refuse a node for good
if its log has lost data since.
"""

from typing import Protocol

from quoit.base.errors import DiskFault, DiskFull
from quoit.node.node import Node
from quoit.sim.disk import SimDisk
from quoit.storage.peer_marks import PeerMarks, read_peer_marks, write_peer_marks

__all__ = ["Peer", "meet", "recall", "remember"]


class Peer(Protocol):
    """The part of a machine that the handshake uses."""

    id: int
    disk: SimDisk

    @property
    def process(self) -> Node | None:
        """The running node, or None."""
        ...

    @property
    def sealed(self) -> int:
        """The protocol at which the node's directory is sealed (cluster/levels.py)."""
        ...

    def follow(self, protocol: int) -> bool:
        """Seal the directory at this protocol, too. Returns whether that worked."""
        ...

    def fail(self, reason: str) -> None:
        """End the process because it cannot go on."""
        ...


def recall(peer: Peer) -> PeerMarks:
    """Read what a node has saved about its peers, and whether one of them has refused it."""
    return read_peer_marks(peer.disk) or PeerMarks()


def remember(peer: Peer) -> None:
    """Save what the node knows about its peers, if that has changed.

    If the disk is full, the node tries again later. Any other DiskFault is raised and ends the process.
    """
    node = peer.process
    if node is not None and node.links.guard.changed:
        try:
            write_peer_marks(peer.disk, node.links.guard.marks_to_save())
        except DiskFull:
            node.links.guard.changed = True


def meet(dialer: Peer, acceptor: Peer) -> bool:
    """Let one node dial another. Returns whether they are connected now.

    If the acceptor refuses the dialer, the dialer saves the reason and ends its process.
    """
    caller, called = dialer.process, acceptor.process
    if caller is None or called is None:
        return False
    refusal = called.links.guard.refusal(dialer.id, caller.links.guard.own)
    if refusal:
        marks = caller.links.guard.marks_to_save()
        marks.refused = refusal
        try:
            write_peer_marks(dialer.disk, marks)
        except DiskFault as error:
            refusal += f" ({error})"
        dialer.fail(refusal)
        return False
    if caller.links.guard.refusal(acceptor.id, called.links.guard.own):
        return False  # the acceptor learns that it is refused when it dials itself
    if dialer.sealed > acceptor.sealed and not acceptor.follow(dialer.sealed):
        return False
    called.links.guard.met(dialer.id, caller.links.guard.own)
    caller.links.guard.met(acceptor.id, called.links.guard.own)
    return True

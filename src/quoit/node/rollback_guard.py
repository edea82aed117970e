"""Refuses a peer whose data directory was emptied or replaced by an older copy.

A replica counts towards a quorum because its disk keeps what it acknowledged. An emptied or older directory
breaks that promise. Together with a minority, such a node could elect a leader that never heard of an
acknowledged write (etcd issue 13406, rqlite issue 1717). Therefore every frame says how far its sender's log
is durable, and a node accepts a connection only if the peer's log still goes as far.

Only a peer that knows this can notice. While there are writes, each peer that shares a shard with the node
learns it at least ten times a second, and every other one once a second. It saves what it knows every second
and when it loses the connection. The guard fails only if every peer that has heard from the node since the
copy was made is away or has forgotten it, and that takes more than one fault.
"""

import re

import msgspec

from quoit.storage.peer_marks import PeerMark, PeerMarks

__all__ = ["BEFORE_JOINING", "HAD_REACHED", "RESTORED", "RollbackGuard", "Standing", "set_back_to"]

BEFORE_JOINING = (
    "Without auto_join, first remove node_id and peers from its settings. "
    "If a refused start filled an empty directory, empty it again"
)
"""Part of each refusal of a node. The longest one only just fits into the handshake."""
HAD_REACHED = "but had reached record"
"""Part of the refusal of a node whose log has become shorter. The node keeps that refusal on its disk."""
RESTORED = 1 << 48
"""The directories of a restored or rescued store have numbers above this, and all others below."""


class Standing(msgspec.Struct, array_like=True):
    """What a node says about its log when it connects."""

    directory: int
    """A random number that identifies its data directory."""
    life: int
    """A random number that identifies its process."""
    began: int
    """The sequence number of the newest record in the log when the process started, without the records of
    processes of which no peer has heard (storage/unheard.py)."""
    synced: int = 0
    """That of the newest durable one now. Releases 6bffdb3 and e259345 do not say it."""


class RollbackGuard:
    """own      what this node says about itself
    known    peer -> what is known about its log
    changed  whether `known` has changed since the last call of `marks_to_save`
    """

    __slots__ = ("changed", "known", "own")

    def __init__(self, own: Standing, known: dict[int, PeerMark]) -> None:
        self.own = own
        self.known = known
        self.changed = False

    def refusal(self, peer: int, standing: Standing) -> str:
        """Why this node must refuse `peer`, or "" if it may connect."""
        known = self.known.get(peer)
        if known is not None:
            if standing.directory != known.directory:
                return _refusal(peer, "was emptied or replaced")
            if standing.life == known.life:
                if 0 < standing.synced < known.synced:
                    # The machine runs on from a snapshot that includes its memory.
                    return _refusal(peer, f"was set back: {_lost(standing.synced, known.synced)}")
                return ""
            if standing.began < known.synced:
                lost = _lost(standing.began, known.synced)
                other_cause = "" if standing.began else "has lost its log, or "
                return _refusal(peer, f"{other_cause}was restored from an older copy: {lost}")
        return ""

    def is_restored(self, peer: int, standing: Standing) -> bool:
        """Whether a restored or rescued store has taken the place of the directory that `peer` had."""
        known = self.known.get(peer)
        return (
            standing.directory > RESTORED
            and known is not None
            and known.directory != standing.directory
        )

    def met(self, peer: int, standing: Standing) -> None:
        """`peer` has proved its identity and was not refused."""
        known = self.known.get(peer)
        if known is None or known.life != standing.life:
            self.known[peer] = PeerMark(standing.directory, standing.life, standing.began)
            self.changed = True

    def heard(self, peer: int, synced: int) -> None:
        """A frame from `peer` says that its log is durable up to record `synced`."""
        known = self.known.get(peer)
        # Ignore an older number in a frame that was delayed.
        if known is not None and synced > known.synced:
            self.known[peer] = msgspec.structs.replace(known, synced=synced)
            self.changed = True

    def marks_to_save(self) -> PeerMarks:
        """The marks to save now."""
        self.changed = False
        return PeerMarks(dict(self.known))


def set_back_to(refusal: str) -> tuple[int, int] | None:
    """The refused node and the record at which its log ended, if the refusal is one of a shorter log."""
    found = re.search(rf"node (\d+)'s data directory .* record (\d+), {HAD_REACHED}", refusal)
    return (int(found[1]), int(found[2])) if found else None


def _lost(last: int, known: int) -> str:
    return f"its log ends at record {last}, {HAD_REACHED} {known}"


def _refusal(peer: int, what: str) -> str:
    return (
        f"node {peer}'s data directory {what}. It may have lost writes that it acknowledged, so the node is "
        "refused. With auto_join, it replaces itself if it starts with an empty directory. Otherwise "
        "start a new node instead (quoit settings rebalance off; quoit serve --join ANY_NODE, "
        f"with an empty directory), then give it node {peer}'s replicas (quoit node decommission {peer}; "
        f"quoit settings rebalance on). {BEFORE_JOINING}. A replacement needs a "
        "majority of the nodes with their data. Without one, bring back a lost disk, or begin a new cluster "
        "from the remaining data (quoit rescue) or from a backup (quoit backup restore)"
    )

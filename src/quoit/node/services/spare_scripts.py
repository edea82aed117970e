"""Lets the next leader know the scripts that clients have loaded.

redis-py loads the scripts of a pipeline before it sends the pipeline, and does not expect NOSCRIPT after
that. So a leader sends its peers each script that a client has loaded or asked for. They keep these apart
from their caches until they begin to lead a shard, so that a late message does not undo a SCRIPT FLUSH.
A write-all replica also takes one when it has to run it without a leader (parking.py).

A restarted node leads the shards of which it has the only copy before any peer has connected, and a node that
is cut off misses loads. So a leader takes a peer's first message after each connection into its cache, unless
there has been a SCRIPT FLUSH since its start.

With write-all, a node that is elected during an outage cannot serve that shard. It refuses the shard's part
of a SCRIPT LOAD, and with it the parts for the shards that it does serve (session.py). So it takes all spares
meanwhile.
"""

import msgspec

from quoit.data.scripts.cache import ScriptCache, digest
from quoit.node.links import Links
from quoit.node.service import Service, reader
from quoit.node.shards import Shards

__all__ = ["SpareScripts"]

_BYTES_MAX = 2 * 1024 * 1024
_OVERHEAD_BYTES = 256


class Spares(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """The sources of scripts that clients rely on. With `is_all`, the receiver forgets the earlier ones."""

    sources: list[bytes]
    is_all: bool = False


_read = reader(Spares)


class SpareScripts(Service):
    """spares   digest -> source, the newest last; Invariant: at most _BYTES_MAX
    _led     the shards that this node leads
    _elected  those for which it has been elected, but cannot run commands yet
    _unsent  digest of a spare -> the peers that lack it because their connections were full, or because
             `_new_bytes` was above _BYTES_MAX
    _new_bytes  the size of the spares that clients have added since the last tick
    _senders  the peers that have sent spares since they were last connected
    _uninformed  the peers that get the spares when this node leads a shard, because it led none when they
             connected
    _was_flushed  whether this node has run a SCRIPT FLUSH since its start, or has heard of one
    """

    number = 30

    def __init__(self, links: Links, shards: Shards, scripts: ScriptCache) -> None:
        self.links = links
        self.shards = shards
        self.scripts = scripts
        self.spares: dict[bytes, bytes] = {}
        self._bytes = 0
        self._led: dict[int, None] = {}
        self._elected: dict[int, None] = {}
        self._unsent: dict[bytes, set[int]] = {}
        self._new_bytes = 0
        self._senders: set[int] = set()
        self._uninformed: dict[int, None] = {}
        self._was_flushed = False
        scripts.relied_on = self._relied_on
        scripts.flushed = self._flushed
        scripts.take_spare = self._take

    def _take(self, name: bytes) -> None:
        if name in self.spares:
            self.scripts.add(name, self.spares[name])

    def _relied_on(self, name: bytes, source: bytes) -> None:
        if name not in self.spares:
            self._keep(name, source)
            self._new_bytes += len(source) + _OVERHEAD_BYTES
            for peer in self.links.connected:
                if peer not in self.links.busy and not self._has_sent_enough():
                    self.links.send(peer, self.number, Spares([source]))
                elif name in self.spares:
                    self._unsent.setdefault(name, set()).add(peer)

    def _has_sent_enough(self) -> bool:
        """Whether further scripts must wait for the next tick. If clients rely on more than fit here, these
        displace each other, and each shard that runs the same command adds all of them again. That could
        overflow the queue to a peer within one turn, before its connection counts as busy."""
        return self._new_bytes > _BYTES_MAX

    @property
    def in_a_hurry(self) -> bool:
        """Scripts wait for the next tick."""
        return self._has_sent_enough()

    @property
    def may_rest(self) -> bool:
        """See `in_a_hurry`."""
        return not self._has_sent_enough()

    def tick(self, now_us: int) -> None:
        """Send the scripts that have waited and are still spares."""
        if self._has_sent_enough():
            for peer in self.links.connected:
                if peer not in self.links.busy:
                    self.drained(peer)
        self._new_bytes = 0

    def _flushed(self) -> None:
        # Peers may still have spares from before this node's start.
        if self.spares or not self._was_flushed:
            self._was_flushed = True
            self._forget()
            for peer in self.links.connected:
                self.links.send(peer, self.number, Spares([], is_all=True))

    def drained(self, peer: int) -> None:
        """Send the scripts that were loaded while the connection was full."""
        for name in [name for name, peers in self._unsent.items() if peer in peers]:
            self.links.send(peer, self.number, Spares([self.spares[name]]))
            self._unsent[name].remove(peer)
            if not self._unsent[name]:
                del self._unsent[name]

    def _keep(self, name: bytes, source: bytes) -> None:
        if name not in self.spares:
            self.spares[name] = source
            self._bytes += len(source) + _OVERHEAD_BYTES
        while self._bytes > _BYTES_MAX:
            oldest = next(iter(self.spares))
            self._bytes -= len(self.spares.pop(oldest)) + _OVERHEAD_BYTES
            self._unsent.pop(oldest, None)

    def _forget(self) -> None:
        self.spares, self._unsent, self._uninformed, self._bytes = {}, {}, {}, 0

    def connection(self, peer: int, connected: bool, now_us: int) -> None:
        """The peer may have started again."""
        if not connected:
            self._senders.discard(peer)
            self._uninformed.pop(peer, None)
        elif self.spares:
            self._uninformed[peer] = None
            self._inform()

    def _inform(self) -> None:
        """If this node leads a shard, send all spares to the peers that have connected."""
        if self._led:
            peers, self._uninformed = self._uninformed, {}
            for peer in peers:
                self.links.send(peer, self.number, Spares(list(self.spares.values())))

    def received(self, peer: int, payload: bytes, now_us: int) -> None:
        """See Spares."""
        message = _read(payload)
        if message.is_all:
            self._was_flushed = True
            self._forget()
        is_late = bool(self._led) and peer not in self._senders and not self._was_flushed
        self._senders.add(peer)
        for source in message.sources:
            name = digest(source)
            self._keep(name, source)
            if is_late or self._may_miss_loads():
                self._take(name)

    def _may_miss_loads(self) -> bool:
        """Whether this node runs scripts, but may refuse all its parts of a SCRIPT LOAD."""
        return bool(self._led and self._elected)

    def replica_changed(self, shard: int, now_us: int) -> None:
        """Put the spares into the cache if this node has begun to lead the shard, or to miss loads."""
        replica = self.shards.replicas.get(shard)
        is_new = False
        if shard in self.shards.serving:
            is_new = shard not in self._led
            self._led[shard] = None
            self._elected.pop(shard, None)
            self._inform()
        else:
            self._led.pop(shard, None)
            if replica is None or not replica.core.is_leader:
                self._elected.pop(shard, None)
            elif shard not in self._elected:
                self._elected[shard] = None
                is_new = self._may_miss_loads()
        if is_new:
            for name, source in self.spares.items():
                self.scripts.add(name, source)

"""Client-side caching: tells clients which of the keys that they have read were changed.

While a node has clients with a cache, all leaders tell it the names of the keys that they change. The node
remembers who has read which key, and passes the names on to those clients. A client that may have missed a
name is told to forget everything: when a node begins or ceases to lead a shard, when a connection between
nodes breaks, when a peer takes names too slowly, and once a second while a peer is silent or of an older
release, which names nothing.

A name can arrive before the reply to the read that it concerns. Each client therefore gets names after the
replies to all commands that it has sent so far (gateways/resp/caching.py).
"""

from collections.abc import Callable, Iterable, Sequence
from functools import cached_property
from itertools import chain
from typing import Protocol

import msgspec

from quoit.base import limits
from quoit.base.seams import Clock
from quoit.base.slots import DATABASES
from quoit.data.effects import Effects
from quoit.data.keys import MAIN, split_physical
from quoit.node.dispatcher import Dispatcher
from quoit.node.links import Links
from quoit.node.prefixes import Prefixes
from quoit.node.service import Service, reader
from quoit.node.shards import Shards
from quoit.wire import resp

__all__ = ["Cache", "SharedKeys", "Tracking"]

_KEYS_MAX = 1_000_000
"""How many keys a node remembers for its clients. Beyond that, they have to forget the oldest ones."""
_KEY_BYTES_MAX = 128 * 1024 * 1024
"""The same for the bytes of these keys."""
_READER_BYTES = 50
"""Each reader of a key, except the first, counts as so many bytes."""
_FORGOTTEN_PART = 500
"""This part of them is forgotten at once. To find its first key, a dict passes over all that were deleted
before it, which takes up to a millisecond."""
_LATE_BYTES_MAX = 8 * 1024 * 1024
"""How many bytes may wait for a peer whose connection takes nothing more."""
_CHECK_US = 1_000_000
"""How stale a cache can become while some peers do not know of it."""
_SILENT_US = 2_000_000
"""A peer is silent after this time. On a working connection, something comes at least once a second."""
_MAIN_BYTE = MAIN[0]


class Cache(Protocol):
    """A client with a cache."""

    def forget(self, keys: Sequence[bytes] | None) -> None:
        """These keys have changed, or perhaps all of them."""
        ...


class SharedKeys(list[bytes]):
    """Keys that many clients get. Nobody may change them."""

    @cached_property
    def encoded(self) -> bytes:
        """The keys as an array of RESP."""
        return resp.bulk_array(self)


class Track(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """Whether the sender wants to know which keys change.

    asks     the receiver must answer with the same message
    answers  this is the answer, so the sender knows what the receiver wants
    """

    wanted: bool
    asks: bool = False
    answers: bool = False


class Changed(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """These keys have changed in shards that the sender leads; None: perhaps all of them."""

    keys: list[bytes] | None


_read = reader(Track | Changed)


class Tracking(Service):
    """readers  key -> the clients that have read it since they last heard of a change, the oldest key first.
             Some may have gone. Most keys have one reader, and share a tuple of `_alone`, which takes less
             than half of the memory
    caches   the clients that want to know of changes -> the prefixes of the keys that concern them. None
             stands for the keys that they have read
    _listeners  prefix -> the clients in `caches` that have it; _prefixes: the same prefixes, for searching
    _bytes   the bytes of the keys in `readers`, and of their further readers
    _alone   client -> the tuple with only this client
    peers    the nodes that want to know which keys change
    _has_left  see `Peers.has_left`
    _aware   the peers that know that this node wants the same
    _late    peer -> the bytes that were sent since its connection takes nothing more
    _leaders what `Leaders.changes` was at the latest tick
    _led     the shards that this node leads
    _has_moved  whether that has changed since the latest tick. Nobody names what a leader only learns to be
             committed when it is elected
    _named   the keys that peers have named since the latest turn, for the clients with prefixes
    _again   (client, keys): what clients have to forget at the next tick
    _check_us  when to look for peers that do not understand
    """

    number = 18
    gets_each_tick = True
    """Clients must forget their caches as soon as a peer is silent."""

    def __init__(
        self,
        clock: Clock,
        links: Links,
        shards: Shards,
        commands: Dispatcher,
        has_left: Callable[[int, int], bool],
    ) -> None:
        self.clock = clock
        self.links = links
        self._has_left = has_left
        self.shards = shards
        self.commands = commands
        self.readers: dict[bytes, tuple[Cache] | dict[Cache, None]] = {}
        self._bytes = 0
        self._alone: dict[Cache, tuple[Cache]] = {}
        self.caches: dict[Cache, list[bytes] | None] = {}
        self._listeners: dict[bytes, dict[Cache, None]] = {}
        self._prefixes: Prefixes[bytes] = Prefixes()
        self.peers: dict[int, None] = {}
        self._aware: dict[int, None] = {}
        self._late: dict[int, int] = {}
        self._leaders = 0
        self._led: dict[int, None] = {}
        self._has_moved = False
        self._check_us = 0
        self._named: dict[bytes, None] = {}
        self._again: list[tuple[Cache, list[bytes] | None]] = []
        commands.changed = self.changed

    # Clients

    def begin(self, cache: Cache, prefixes: list[bytes] | None) -> None:
        """Tell this client of changes from now on. See `caches`."""
        is_first = not self.caches
        self._remove_prefixes(cache)
        self.caches[cache] = prefixes
        for prefix in _distinct(prefixes):
            self._listeners.setdefault(prefix, {})[cache] = None
            self._prefixes.add(prefix, prefix)
        self._alone.setdefault(cache, (cache,))
        if is_first:
            self._aware.clear()
            self._leaders = self.commands.leaders.changes
            self._check_us = self.clock.now_us() + _CHECK_US
            self._tell(True)

    def end(self, cache: Cache) -> None:
        """The client has no cache any more."""
        self._remove_prefixes(cache)
        del self.caches[cache], self._alone[cache]
        if not self.caches:
            self.readers.clear()
            self._bytes = 0
            self._tell(False)

    def _remove_prefixes(self, cache: Cache) -> None:
        for prefix in _distinct(self.caches.get(cache)):
            del self._listeners[prefix][cache]
            if not self._listeners[prefix]:
                del self._listeners[prefix]
                self._prefixes.discard(prefix, prefix)

    def note(self, cache: Cache, keys: Sequence[bytes]) -> None:
        """The client reads these keys."""
        readers, caches = self.readers, self.caches
        excess = len(readers) + len(keys) - _KEYS_MAX
        if excess > 0 or self._bytes > _KEY_BYTES_MAX:
            # Make room first. The client gets these names before the reply, so the keys of the reply must
            # stay.
            _notify(self._take_readers(self._oldest(excess)))
        alone = self._alone[cache]
        for key in keys:
            found = readers.get(key)
            if found is None:
                readers[key] = alone
                self._bytes += len(key)
            elif type(found) is dict and len(found) < 2 * len(caches):
                if cache not in found:
                    found[cache] = None
                    self._bytes += _READER_BYTES
            elif found is not alone:
                # Clients that have gone must not pile up under a key that never changes.
                readers[key] = {**{one: None for one in found if one in caches}, cache: None}
                self._bytes += _READER_BYTES * (len(readers[key]) - len(found))

    def _oldest(self, excess: int) -> list[bytes]:
        """The keys to forget: a few more than `excess`, and enough to get below the limit of bytes."""
        if excess > 0:
            excess += _KEYS_MAX // _FORGOTTEN_PART
        excess_bytes = self._bytes - _KEY_BYTES_MAX + _KEY_BYTES_MAX // _FORGOTTEN_PART
        oldest: list[bytes] = []
        for key, found in self.readers.items():
            if len(oldest) >= excess and excess_bytes <= 0:
                break
            oldest.append(key)
            excess_bytes -= len(key) + _READER_BYTES * (len(found) - 1)
        return oldest

    def look_again(self, cache: Cache, keys: list[bytes]) -> None:
        """The client gets the values of these keys only now. If it has already heard of a change, it has to
        hear of it once more, a moment later."""
        if not all(cache in self.readers.get(key, ()) for key in keys):
            self.repeat(cache, keys)

    def repeat(self, cache: Cache, keys: list[bytes] | None) -> None:
        """Let the client forget these keys, or everything, at the next tick."""
        self._again.append((cache, keys))

    def _forget(self, keys: list[bytes] | None) -> None:
        """Let the clients of this node forget these keys, or everything."""
        if keys is None:
            if self._listeners:
                self.commands.old_reads.changed(None)
            self.readers.clear()
            self._bytes = 0
            for cache in list(self.caches):
                cache.forget(None)
            return
        found = self._take_readers(keys)
        if self._listeners:
            found.update(self._match_prefixes(keys))
        _notify(found)

    def _match_prefixes(self, keys: list[bytes]) -> dict[Cache, list[bytes]]:
        """Which of these changed keys each client with prefixes has to hear of."""
        by_prefix: dict[bytes, list[bytes]] = {}
        for key in keys:
            for prefix in self._prefixes.candidates(key):
                if key.startswith(prefix):
                    by_prefix.setdefault(prefix, []).append(key)
        matched: dict[Cache, tuple[bytes, ...]] = {}
        for prefix, wanted in by_prefix.items():
            self.commands.old_reads.changed(wanted)
            for cache in self._listeners[prefix]:
                matched[cache] = (*matched.get(cache, ()), prefix)
        lists = {
            prefixes: SharedKeys(chain.from_iterable(by_prefix[prefix] for prefix in prefixes))
            for prefixes in dict.fromkeys(matched.values())
        }
        return {cache: lists[prefixes] for cache, prefixes in matched.items()}

    def _take_readers(self, keys: list[bytes]) -> dict[Cache, list[bytes]]:
        """Remove these keys from `readers`. Returns which of them each client has read."""
        found: dict[Cache, list[bytes]] = {}
        for key in keys:
            if key in self.readers:
                self._bytes -= len(key) + _READER_BYTES * (len(self.readers[key]) - 1)
            for cache in self.readers.pop(key, ()):
                if cache in self.caches:
                    found.setdefault(cache, []).append(key)
        return found

    # Leaders

    def changed(self, shard: int, changes: list[Effects]) -> None:
        """A replica has applied these changes, or its shard has decided a transaction with them."""
        leads = shard in self.shards.serving
        concerns_own = bool(self.caches) and (leads or self.commands.reads_anywhere)
        peers = [peer for peer in self.peers if peer in self.links.connected] if leads else []
        if not (concerns_own or peers):
            return
        keys = _keys(changes)
        if keys == []:
            return
        if concerns_own:
            self._forget(keys)
        for peer in peers:
            self._send(peer, keys)

    def _send(self, peer: int, keys: list[bytes] | None) -> None:
        size = sum(map(len, keys)) if keys is not None else 0
        late = self._late.get(peer, 0)
        if peer in self.links.busy or late > _LATE_BYTES_MAX:
            self._late[peer] = late + size
            if late > _LATE_BYTES_MAX:
                return  # It has to forget everything later.
        elif late:
            del self._late[peer]
        for part in _parts(keys):
            self.links.send(peer, self.number, Changed(part))

    # Peers

    def _tell(self, wanted: bool) -> None:
        """Let all nodes know whether this one has clients with a cache."""
        for peer in self.links.connected:
            self.links.send(peer, self.number, Track(wanted, wanted))
        self._collect()

    @property
    def _is_wanted(self) -> bool:
        """Whether anybody wants to know which keys change."""
        return bool(self.caches or self.peers)

    def _collect(self) -> None:
        for replica in self.shards.replicas.values():
            replica.collect(self._is_wanted)

    def connection(self, peer: int, connected: bool, now_us: int) -> None:
        """What the peer has changed lately may never have been said, and what this node has said may be
        lost. An observer leads nothing, so it names no keys."""
        if self.caches and peer not in self.links.observers:
            self._forget(None)
        if connected:
            self.links.send(peer, self.number, Track(bool(self.caches), bool(self.caches)))
            if peer in self.peers and self.links.own not in self.links.observers:
                self.links.send(peer, self.number, Changed(None))
        else:
            self._aware.pop(peer, None)  # It may come back with another release.
        self._late.pop(peer, None)

    def received(self, peer: int, payload: bytes, now_us: int) -> None:
        """See the messages."""
        message = _read(payload)
        if isinstance(message, Changed):
            if peer == self.links.own:
                self.tell_listeners()
            else:
                self._pass_on(message.keys)
            return
        if message.wanted:
            self.peers[peer] = None
        else:
            self.peers.pop(peer, None)
        self._collect()
        if message.asks:
            self.links.send(peer, self.number, Track(bool(self.caches), answers=True))
        if message.answers:
            # Each answer counts, because the first one may concern clients that have gone since.
            self._aware[peer] = None
            if self.caches and peer not in self.links.observers:
                self._forget(None)  # It may have changed something just before.

    def tell_listeners(self) -> None:
        """Let the clients with prefixes hear now what `_pass_on` has kept for them."""
        if self._named:
            named, self._named = self._named, {}
            _notify(self._match_prefixes(list(named)))

    def _pass_on(self, keys: list[bytes] | None) -> None:
        """A peer has changed these keys. Their readers hear of it at once, because the peer's next message
        may announce the change on a channel. That costs at most one name for each read.

        Clients with prefixes hear of it when the next turn begins, which a message to this node itself
        reports. Thousands of changes may arrive at once, and each may concern hundreds of these clients."""
        if keys is None:
            self._named.clear()
            self._forget(None)
            return
        _notify(self._take_readers(keys))
        if self._listeners:
            if not self._named:
                self.links.send(self.links.own, self.number, Changed([]))
            self._named.update(dict.fromkeys(keys))

    def replica_changed(self, shard: int, now_us: int) -> None:
        """A new replica has to collect its changes, too."""
        replica = self.shards.replicas.get(shard)
        if replica is not None:
            replica.collect(self._is_wanted)
        leads = shard in self.shards.serving
        if leads != (shard in self._led):
            self._has_moved = self._has_moved or self._is_wanted
            if leads:
                self._led[shard] = None
            else:
                del self._led[shard]

    @property
    def in_a_hurry(self) -> bool:
        """See Service."""
        return bool(self._again) or self._has_moved

    def tick(self, now_us: int) -> None:
        """Let clients forget everything if leaders have changed, and peers that were too slow."""
        changes = self.commands.leaders.changes
        has_moved, self._has_moved = self._has_moved, False
        if has_moved:
            for peer in self.peers:
                if peer in self.links.connected:
                    self._send(peer, None)
        if self.caches and (
            has_moved or changes != self._leaders or self._has_silent_peers(now_us)
        ):
            self._forget(None)
        self._leaders = changes
        again, self._again = self._again, []
        for cache, keys in again:
            cache.forget(keys)
        for peer in list(self._late):
            if peer not in self.links.busy:
                self.drained(peer)
        for peer in list(self.peers):
            if self._has_left(peer, now_us):
                del self.peers[peer]
                self._collect()

    def drained(self, peer: int) -> None:
        """Count the waiting names anew. If some may have been left out, the peer forgets everything."""
        if self._late.pop(peer, 0) > _LATE_BYTES_MAX:
            self.links.send(peer, self.number, Changed(None))

    def _has_silent_peers(self, now_us: int) -> bool:
        """Whether it is time to empty the caches because some peers have not answered, or say nothing any
        more. Observers lead nothing, so they have nothing to say."""
        if now_us < self._check_us:
            return False
        self._check_us = now_us + _CHECK_US
        connected = self.links.connected
        leading = [peer for peer in connected if peer not in self.links.observers]
        unaware = [peer for peer in leading if peer not in self._aware]
        for peer in unaware:
            self.links.send(peer, self.number, Track(True, True))
        heard_us = self.links.heard_us
        return bool(unaware) or any(
            now_us - max(connected[peer], heard_us.get(peer, 0)) > _SILENT_US for peer in leading
        )


def _notify(concerned: dict[Cache, list[bytes]]) -> None:
    """Let each of these clients forget its keys."""
    for cache, keys in concerned.items():
        cache.forget(keys)


def _distinct(prefixes: list[bytes] | None) -> Iterable[bytes]:
    """Each prefix of a client once. An empty list stands for all keys."""
    return () if prefixes is None else dict.fromkeys(prefixes or [b""])


def _keys(changes: list[Effects]) -> list[bytes] | None:
    """The keys that were changed, or None if a whole database was emptied."""
    if any(low[0] == _MAIN_BYTE for effects in changes for low, _ in effects.ranges):
        return None
    physical = dict.fromkeys(one for effects in changes for one in effects.items)
    places = [split_physical(one) for one in physical if one[0] == _MAIN_BYTE]
    return [key for db, key in places if db < DATABASES]


def _parts(keys: list[bytes] | None) -> Iterable[list[bytes] | None]:
    """The keys in parts that fit into frames."""
    if keys is None or sum(map(len, keys)) + 5 * len(keys) <= limits.FRAME_BYTES_SOFT:
        yield keys
        return
    part: list[bytes] = []
    size = 0
    for key in keys:
        part.append(key)
        size += len(key) + 5
        if size > limits.FRAME_BYTES_SOFT:
            yield part
            part, size = [], 0
    yield part

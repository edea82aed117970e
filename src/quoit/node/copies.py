"""Limits how many bytes of whole collections a node's reads on several shards copy at once (node/moment.py).

A short command with a short reply, such as ZINTERCARD, can need copies of many megabytes. The first few such
reads copy without waiting. The others ask for excerpts, which contain small collections whole. If a
collection is large, they ask for its size and wait here until there is room.
"""

from collections.abc import Callable
from typing import Protocol

from quoit.base import limits
from quoit.data.table import keys_of
from quoit.shard.batch import Transaction
from quoit.shard.intents import Key

__all__ = ["Copies", "collections_of"]

_STRING_GROUPS = frozenset(("bitmap", "hyperloglog", "string"))


def collections_of(transaction: Transaction) -> set[Key]:
    """The keys that may be collections, because no command reads them as strings."""
    keys = set(transaction.watched)
    for db, spec, args in transaction.commands:
        if spec.group not in _STRING_GROUPS:
            keys.update((db, key) for key in keys_of(spec, args))
    for db, spec, args in transaction.commands if keys else ():
        if spec.group in _STRING_GROUPS:
            keys.difference_update((db, key) for key in keys_of(spec, args))
    return keys


class Read(Protocol):
    """What the queue needs from a read."""

    def is_wanted(self) -> bool:
        """Whether its client may still wait for the reply."""
        ...

    def has_hung_up(self) -> bool:
        """Whether its client sends nothing more. It has probably timed out, but it may still read."""
        ...

    def resume(self) -> None:
        """Begin again after waiting, or end if it is not wanted."""
        ...


class Copies:
    """The reads of one node that need whole collections.

    running  each read that may copy -> about how many bytes, or 0 if they do not count
    waiting  the same for those that lack room, oldest first
    _eldest  the one read that runs outside the limit. Without it, large copies could wait for ever
    _bytes   the sum of `running`
    """

    __slots__ = ("_bytes", "_eldest", "_is_due", "_repeat", "running", "waiting")

    def __init__(self, repeat: Callable[[Callable[[], None]], None]) -> None:
        self._repeat = repeat
        self.running: dict[Read, int] = {}
        self.waiting: dict[Read, int] = {}
        self._eldest: Read | None = None
        self._bytes = 0
        self._is_due = False

    def admit_unsized(self, read: Read) -> bool:
        """Whether the read may copy now. If not, it has to find out how much it needs."""
        if not self.waiting and len(self.running) < limits.UNSIZED_COPIES_MAX:
            self.running.setdefault(read, 0)
        return read in self.running

    def queue(self, read: Read, size: int) -> None:
        """Resume the read when there is room for so many bytes."""
        if not self.waiting and self._fits(size):
            self._start(read, size)
        else:
            self.waiting[read] = size
            self._advance_soon()

    def leave(self, read: Read) -> None:
        """The read no longer needs its copies."""
        if read in self.running:
            self._bytes -= self.running.pop(read)
            if read is self._eldest:
                self._eldest = None
            self._advance_soon()

    def release_all(self) -> None:
        """Let all waiting reads begin again, because a shard does not answer. Otherwise those that need
        it would wait for their errors one after the other."""
        waiting, self.waiting = self.waiting, {}
        for read in waiting:
            read.resume()

    def _fits(self, size: int) -> bool:
        return self._bytes + limits.COPY_ROOM_DIVISOR * size <= limits.LENT_BYTES_MAX

    def _start(self, read: Read, size: int) -> None:
        self.running[read] = size
        self._bytes += size
        read.resume()

    def _advance_soon(self) -> None:
        if self.waiting and not self._is_due:
            self._is_due = True
            self._repeat(self._advance)

    def _advance(self) -> None:
        self._is_due = False
        # Clients that time out and try again would otherwise wait behind their own earlier attempts.
        for read, size in sorted(self.waiting.items(), key=lambda pair: pair[0].has_hung_up()):
            if self._eldest is None:
                self._eldest = read
            if read is self._eldest or self._fits(size) or not read.is_wanted():
                del self.waiting[read]
                self._start(read, 0 if read is self._eldest else size)

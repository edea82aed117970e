"""Decides whether this node keeps old log segments (storage/history.py), and for how long.

A store that nobody backs up or follows keeps none. A node that is asked for the history tells all others,
because any of them may lead a shard later. A node that was away hears of it when it returns.

A segment must be gone when the oldest deletion in it may be `erase_after_days` old. All that the node knows
about that deletion is that it came after the last round of erasure (runtime/erasure.py).
"""

from collections.abc import Callable

import msgspec

from quoit.base.seams import Clock
from quoit.node.disk import Disk
from quoit.node.links import Links
from quoit.node.service import Service, reader

__all__ = ["Retention"]

_DAY_MS = 86_400_000
_WANTED_MS = 7 * _DAY_MS
"""Old segments are kept for this long after somebody has asked for the history."""
_REPEAT_MS = 3_600_000
"""Further questions count only after this time."""
_EARLY = 16
"""A segment goes this part of `erase_after_days` before its time."""


class Wanted(msgspec.Struct, frozen=True, array_like=True):
    """Somebody asked for the history so long ago."""

    ago_ms: int


_read = reader(Wanted)


class Retention(Service):
    """See the module's docstring.

    settings   returns `history_bytes` and `erase_after_days`
    erased_ms  returns when the last complete round of erasure began
    """

    number = 27

    def __init__(
        self, clock: Clock, links: Links, disk: Disk, settings: Callable[[], tuple[int, int]]
    ) -> None:
        self.clock = clock
        self.links = links
        self.disk = disk
        self.settings = settings
        self.erased_ms = clock.wall_ms
        if not disk.log.volatile and disk.log.old.segments and not disk.log.old.wanted_ms:
            # The time of the last question cannot be read, but the segments show that there was one.
            disk.log.old.want(clock.wall_ms())

    def want(self) -> None:
        """Somebody asks this node for the history."""
        if self._note(0):
            for peer in sorted(self.links.connected):
                self.links.send(peer, self.number, Wanted(0))

    def received(self, peer: int, payload: bytes, now_us: int) -> None:
        """See `Wanted`."""
        self._note(_read(payload).ago_ms)

    def connection(self, peer: int, connected: bool, now_us: int) -> None:
        if connected and (ago_ms := self._ago_ms()) < _WANTED_MS:
            self.links.send(peer, self.number, Wanted(ago_ms))

    def tick(self, now_us: int) -> None:
        if self.disk.log.volatile:
            return
        bytes_max, days = self.settings()
        self.disk.limit_history(bytes_max if self._ago_ms() < _WANTED_MS else 0, self.erased_ms())
        now_ms, within_ms = self.clock.wall_ms(), days * _DAY_MS * (_EARLY - 1) // _EARLY
        # If the clock was set back, nobody knows how old a segment is.
        self.disk.log.old.drop(lambda oldest: abs(now_ms - oldest.since_ms) >= within_ms)

    def _ago_ms(self) -> int:
        """How long ago somebody asked. `_WANTED_MS` if nobody has."""
        log = self.disk.log
        if log.volatile or not log.old.wanted_ms:
            return _WANTED_MS
        return min(abs(self.clock.wall_ms() - log.old.wanted_ms), _WANTED_MS)

    def _note(self, ago_ms: int) -> bool:
        """Remember a question, and return whether it was news."""
        known_ms = self._ago_ms()
        if self.disk.log.volatile or not 0 <= ago_ms <= known_ms - _REPEAT_MS:
            return False
        self.disk.log.old.want(self.clock.wall_ms() - ago_ms)
        self.tick(self.clock.now_us())
        return True

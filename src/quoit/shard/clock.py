"""The shard's time, which decides when its keys expire.

The leader stamps each batch with it. Normally it is the leader's Unix time. But if the shard has already seen
a later time, then the previous leader's clock was ahead, or this node's clock was set back. The shard's time
must not run backwards, or expired keys would come back. It must not stand still either, or no key would
expire. So it advances a little more slowly than real time until Unix time has caught up.
"""

from quoit.base.seams import Clock

__all__ = ["ShardClock"]

_SPEED_PERCENT = 99
"""The speed while Unix time is behind. Keys live one per cent longer then, and the shard catches up with a
clock that was a minute ahead in 100 minutes."""


class ShardClock:
    """The shard's time as one node sees it. Only the leader's lets keys expire.

    A follower counts anew from each stamp that it applies, so that it can take over with a clock that is
    behind. It keeps no other time, because the leader's keys would expire early under a time that the leader
    did not know. It begins a millisecond after the stamp: the leader may have given all microseconds of
    that stamp to scripts, which use them as names.

    _time_us   the latest time that was taken from a stamp or from Unix time
    _since_us  when it was taken, on this node's monotonic clock
    _stamp_ms  the last stamp that this clock was given
    _seq       the shard's write counter then. It shows a write with the same stamp: a new leader of a build
               up to 7a255f2 begins with the last one, however old that is
    """

    __slots__ = ("_clock", "_seq", "_since_us", "_stamp_ms", "_time_us")

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._time_us = 0
        self._since_us = clock.now_us()
        self._stamp_ms = self._seq = 0

    def now_ms(self, stamp_ms: int, seq: int = 0, *, leads: bool = True) -> int:
        """The shard's time in ms. It is never below an earlier result in one leadership or `stamp_ms`, the
        last applied stamp, and above the stamp of another leader.

        With write-all, followers read, too. They do not keep their Unix time, because a time that was wrong
        for a moment would let keys expire early when they lead."""
        now_us = self._clock.now_us()
        if not leads and (stamp_ms != self._stamp_ms or seq != self._seq):
            self._time_us, self._since_us = 0, now_us
        self._stamp_ms, self._seq = stamp_ms, seq
        time_us = self._time_us + (now_us - self._since_us) * _SPEED_PERCENT // 100
        wall_us = self._clock.wall_ms() * 1000
        seen_us = wall_us if leads else 0
        if stamp_ms * 1000 > time_us:
            seen_us = max(seen_us, (stamp_ms + 1) * 1000)
        if seen_us > time_us:
            self._time_us = time_us = seen_us
            self._since_us = now_us
        return (time_us if time_us > wall_us else wall_us) // 1000

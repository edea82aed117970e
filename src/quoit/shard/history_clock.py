"""Gives each entry with effects its *moment*, so that the entries of all shards have one order.

A moment is Unix time in microseconds, or later if the node has heard of a later moment. That is a hybrid
logical clock (Kulkarni et al., 2014) in one number. Every frame between nodes carries the sender's latest
moment. So all entries up to any moment are a correct state of the whole cluster (replay.py):

 * Moments rise along each log, because a new leader has applied what came before.
 * PREPARE, DECIDE, COMMIT and FORGET of a transaction have rising moments, because a message lies between
   them. A state with the decision has all intents, and one that no longer has it has all commits.
 * A child begins with its parent's moment, and TAKE brings the giver's. So the changes of a key are in
   order, whichever shard had it.

Keys do not expire by moments, but by the shard's time (clock.py). The reads in node/moment.py have nothing to
do with them either.
"""

__all__ = ["HISTORY_LEVEL", "HistoryClock"]

HISTORY_LEVEL = 8
"""The cluster's level from which entries have moments. Older releases would drop them."""


class HistoryClock:
    """latest  the greatest moment that this node has given, applied or found in a frame, or 0"""

    __slots__ = ("latest",)

    def __init__(self) -> None:
        self.latest = 0

    def saw(self, moment: int) -> None:
        """Whatever this node does from now on comes after `moment`."""
        if moment > self.latest:
            self.latest = moment

    def next(self, wall_ms: int, level: int) -> int:
        """The moment of a new entry, or 0 below HISTORY_LEVEL. A node that has heard of a moment need not
        wait until it learns of the level, so no entry without a moment depends on one that has a moment."""
        if self.latest or level >= HISTORY_LEVEL:
            self.latest = max(self.latest + 1, wall_ms * 1000)
        return self.latest

"""Counts the keys of the shards that this node leads, a few in each tick, while commands go on.

A split needs the counts of each slot (splitting.py). A shard whose counts may be wrong, as after a salvage,
is counted again and corrected."""

from collections.abc import Callable, Iterable
from functools import partial

from quoit.base.seams import Clock
from quoit.shard.chores import begin_chore
from quoit.shard.replica import Replica
from quoit.shard.splitting import Census

__all__ = ["Counting"]

_RECORDS_PER_TICK = 2000
_BYTES_PER_TICK = 16 << 20
_COUNTS_PER_TICK = 4
"""So many shards count their keys at a time. The others wait until these are done."""


class Counting:
    """counts   how many shards have counted keys in the latest tick
    correcting  the shards whose corrections of counts wait as chores
    """

    def __init__(self, clock: Clock) -> None:
        self.clock = clock
        self.counts = 0
        self.correcting: set[int] = set()

    def tick(self, serving: Iterable[Replica], will_split: Callable[[int], bool]) -> None:
        """Go on with the shards whose counts may be wrong. One that will split keeps its census."""
        self.counts = 0
        for replica in serving:
            # A shard that has given its slots away would find nothing to count.
            if not replica.is_counted and replica.state.given is None:
                self._recount(replica, will_split(replica.id))

    def census(self, replica: Replica) -> Census | None:
        """The shard's census if it is done. Otherwise it goes on, if this tick has time left."""
        if replica.census is not None and replica.census.done:
            return replica.census
        if self.counts < _COUNTS_PER_TICK:
            self.counts += 1
            if replica.census is None:
                replica.census = Census(replica.slot_records())
            replica.census.step(_RECORDS_PER_TICK, _BYTES_PER_TICK)
        return None

    def _recount(self, replica: Replica, keeps_census: bool) -> None:
        """Correct counts that may be wrong. That takes an entry, because all replicas must agree."""
        census = self.census(replica)
        if census is None:
            return
        if census.errors_of(replica.state.counts):
            if replica.id not in self.correcting:
                self.correcting.add(replica.id)
                give_up = partial(self.correcting.discard, replica.id)
                begin_chore(replica, partial(self._correct, replica), give_up)
        else:
            replica.is_counted = True
            if not keeps_census:
                replica.census = None

    def _correct(self, replica: Replica) -> None:
        self.correcting.discard(replica.id)
        census = replica.census
        if (
            census is not None
            and census.done
            and (errors := census.errors_of(replica.state.counts))
        ):
            replica.correct_counts(errors, self.clock.now_us())

"""Keeps the commands of one client in order where they run, and gives other clients their turn in between.

A pipeline's commands run in bursts (node/session.py). The client's own node has an account for each pipeline,
and so has every other node that runs commands for it. An account closes when the client must first receive
earlier replies. The rest of the burst then goes back, and comes again in the next one.
"""

from quoit.base import limits
from quoit.data.scripts.cache import TURN_US

__all__ = ["LONG_US", "Account"]

LONG_US = 1000
"""Commands that run for longer than this count as long."""
_BYTES_PER_US = limits.REPLIES_BYTES_MAX // TURN_US + 1


class Account:
    """What a pipeline has used up in its current burst.

    under_way  how many of its commands were sent to a replica or to another node and have not come back, as a
               reply or refused
    may_run    whether this burst may go on. Only the methods below change it
    batched    shard -> the `id` of each unanswered read that its leader has moved into a batch. Further reads
               join the batches while there are any. The items themselves would form a cycle of references
    _used      size of the large replies in this burst. Long commands count as large replies
    """

    __slots__ = ("_used", "batched", "may_run", "under_way")

    def __init__(self) -> None:
        self.under_way = 0
        self.batched: dict[int, set[int]] = {}
        self.may_run = True
        self._used = 0

    def begin_burst(self) -> None:
        """Allow commands to run again."""
        self.may_run = True
        self._used = 0
        self.batched.clear()

    def batch_read(self, shard: int, item: object) -> None:
        """The shard's leader has moved a read into a batch, so the next reads must not see an older state.
        A write between them does not ensure that, because it may be refused before they arrive."""
        self.batched.setdefault(shard, set()).add(id(item))

    def unbatch(self, shard: int, item: object) -> None:
        """The command has its reply, so the shard has applied all that the reply shows."""
        if reads := self.batched.get(shard):
            reads.discard(id(item))
            if not reads:
                del self.batched[shard]

    def sent(self) -> None:
        """A command is on its way."""
        self.under_way += 1

    def came_back(self) -> None:
        """A command has got its reply, or has to run again."""
        self.under_way -= 1

    def use(self, size: int, took_us: int) -> None:
        """A command ran for so long, and its reply has this size. If its pipeline has many large replies or
        long commands, other clients get their turn before the next burst."""
        if size > limits.REPLY_BYTES_SMALL:
            self._used += size
        if took_us > LONG_US:
            self._used += took_us * _BYTES_PER_US
        if self._used > limits.REPLIES_BYTES_MAX:
            self.may_run = False

    def hold(self) -> None:
        """Let later commands wait for the replies to those that are under way. Otherwise they could overtake
        one that has to run again, or see an older state than a read that has joined a batch."""
        self.may_run = False

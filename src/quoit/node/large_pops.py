"""Rescues the replies to forwarded pops that are too large for a receipt, or whose receipt is out of reach.

A node repeats a pop as soon as it doubts the leader, and the receipt may then only say that the reply is
lost. But the reply to an earlier copy can still arrive, and nothing else has the popped elements. So the
node collects that reply, and passes it on instead of the error. If the error comes first, the pop waits for
as long as it would have without the repetition. A collected reply also replaces the error of a repetition
that no leader has answered. If that error comes first, the node goes on collecting the reply, so that it can
put the elements of a blocking pop back (services/returning.py).

This needs a reply which proves that its copy is the one that took effect. Most transactions and scripts can
return much and change nothing, and a later copy of them would then run again.
"""

from collections.abc import Callable

import msgspec

from quoit.base import limits
from quoit.data.table import is_nothing
from quoit.shard.batch import Transaction, pops
from quoit.shard.items import Item
from quoit.shard.receipt_format import TOO_LARGE
from quoit.shard.receipts import OVERTAKEN, Once

__all__ = ["LargePops", "Pop"]

_EMPTY_BYTES_MAX = len(b"$-1\r\n")
"""Nulls and empty arrays are at most this long. A reply with an element is longer."""


class Pop(msgspec.Struct):
    """A pop that was repeated.

    shard, item  the arguments for answering it
    requests     those of its earlier copies whose replies may still arrive
    until_us     after this time it does not wait for them
    reply        the reply of the copy that took effect, or else TOO_LARGE
    """

    shard: int
    item: Item
    requests: list[int] = []
    until_us: int = 0
    reply: bytes = TOO_LARGE

    @property
    def may_arrive(self) -> bool:
        """Whether its reply is missing, and may be on its way."""
        return self.reply == TOO_LARGE and bool(self.requests)


class _Copy(msgspec.Struct):
    """A request to `peer`, with the parts of its reply that have arrived."""

    pop: Pop
    peer: int
    parts: list[bytes]


class LargePops:
    """The repeated pops of one node. Each is forgotten when it gets its final reply, unless it has failed.

    _copies   request id -> copy, for all `requests` of the pops
    _waiting  the pops whose repetitions have got TOO_LARGE
    failed    those that have ended with an error while their replies could still arrive, until `until_us`
    """

    def __init__(self, answer: Callable[[int, Item, bytes], None]) -> None:
        self._answer = answer
        self._pops: dict[Once, Pop] = {}
        self._copies: dict[int, _Copy] = {}
        self._waiting: dict[Once, Pop] = {}
        self.failed: dict[Once, Pop] = {}

    def note(
        self, request: int, peer: int, shard: int, item: Item, parts: list[bytes], until_us: int
    ) -> None:
        """The node repeats this request, whose reply is due by `until_us` and begins with `parts`."""
        if item.once is not None and _is_lone_pop(item) and request not in self._copies:
            pop = self._pops.setdefault(item.once, Pop(shard, item))
            pop.requests.append(request)
            pop.until_us = until_us
            self._copies[request] = _Copy(pop, peer, parts)

    def received_part(self, request: int, part: bytes) -> None:
        """A part has arrived for which the forwarder did not wait. An empty one ends the reply."""
        copy = self._copies.get(request)
        if copy is not None and part:
            copy.parts.append(part)
        elif copy is not None:
            self.ended(request, b"".join(copy.parts))

    def ended(self, request: int, reply: bytes = b"") -> None:
        """A request for which the forwarder did not wait has got this reply, or will get none."""
        copy = self._copies.pop(request, None)
        if copy is None:
            return
        pop = copy.pop
        pop.requests.remove(request)
        own = reply.removeprefix(b"*1\r\n")  # A transaction wraps the reply of its command.
        # What a blocking pop has taken can come from its receipt at any later time (services/returning.py).
        ignored_max = _EMPTY_BYTES_MAX if pop.item.origin.direct else limits.REPLY_BYTES_SMALL
        if len(own) > ignored_max and not (own[:1] == b"-" or is_nothing(reply)):
            pop.reply = reply
        if pop.item.once in self._waiting and not pop.may_arrive:
            self._answer(pop.shard, pop.item, TOO_LARGE)

    def lost(self, peer: int) -> None:
        """The connection to `peer` broke, so parts of its replies may be missing."""
        for request in [request for request, copy in self._copies.items() if copy.peer == peer]:
            self.ended(request)

    def expire(self, now_us: int) -> None:
        """Answer the pops that have waited in vain, and forget the failed ones whose replies are overdue."""
        for once in [once for once, pop in self.failed.items() if pop.until_us <= now_us]:
            self._drop_copies(self.failed.pop(once))
        for pop in [pop for pop in self._waiting.values() if pop.until_us <= now_us]:
            self._answer(pop.shard, pop.item, TOO_LARGE)

    def final_reply(self, shard: int, item: Item, once: Once, reply: bytes) -> bytes | None:
        """What the item's origin gets for this reply. None if the item has to wait, and is answered later."""
        pop = self._pops.get(once)
        # The steps of a transaction that this node coordinates have its number, too.
        if pop is None or pop.item.origin is not item.origin:
            return reply
        if reply == TOO_LARGE and once not in self._waiting and pop.may_arrive:
            pop.shard, pop.item = shard, item
            self._waiting[once] = pop
            return None
        del self._pops[once]
        self._waiting.pop(once, None)
        # After OVERTAKEN, the client has left, and another attempt may have the elements.
        has_failed = reply[:1] == b"-" and reply != OVERTAKEN
        if has_failed and pop.may_arrive and once not in self.failed:
            self.failed[once] = pop
        else:
            self._drop_copies(pop)
        return pop.reply if has_failed and pop.reply != TOO_LARGE else reply

    def _drop_copies(self, pop: Pop) -> None:
        while pop.requests:
            del self._copies[pop.requests.pop()]


def _is_lone_pop(item: Item) -> bool:
    """Whether the item returns more than an empty reply only if it removes something."""
    is_transaction = type(item.args) is Transaction
    specs = [spec for _, spec, _ in item.args.commands] if is_transaction else [item.spec]
    # HGETDEL returns a null for each missing field.
    return len(specs) == 1 and specs[0].name != "HGETDEL" and pops(item.spec, item.args)

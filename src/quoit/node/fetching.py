"""Fetches the pages that a transaction's excerpts lack (shard/excerpts.py), and decides when to stop.

Nobody knows in advance how many round trips the commands will need. So the first one also asks how large the
collections are, and the node copies them once the round trips have taken as long as a copy would.
"""

from collections import Counter

from quoit.base import limits
from quoit.data.collections import open_collection
from quoit.data.record import TYPE, version_of
from quoit.data.table import INTERNAL, Context, Spec
from quoit.data.view import View
from quoit.node.router import Router
from quoit.shard.excerpts import Excerpts
from quoit.shard.intents import decode_lent

__all__ = ["SIZES_MAX", "Fetching"]

_Requests = list[tuple[int, int, list[bytes]]]

SIZES_MAX = 256
"""The most collections whose sizes one transaction or read asks for."""
_COPIES_FOR_SEARCH_MAX = 4
"""More collections of unknown size are not copied together, because each may have LENT_BYTES_MAX."""
_PATIENCE = 3
"""Pages get this many times as long if their collection seems too large for a copy."""
_UNLOCKED_US_MAX = 4_000_000
"""How long a read whose keys change may wait for room to copy them. Then it locks them."""


def _size(view: View, args: list[bytes], context: Context) -> bytes:
    found = next(view.lend_locked(context.db, args[1]), None)
    if found is None:
        return b"0"
    physical, raw = found
    # Nothing has expired in a new view. Otherwise this read would wait for the lock of its own transaction.
    timeless = View(
        lambda one: raw if one == physical else view.page(one),
        lambda low, high: (),
        0,
        limits.SLOTS - 1,
    )
    return b"%d" % open_collection(timeless, context.db, args[1], raw[0] & TYPE).about_bytes()


INTERNAL[b"ABOUT_BYTES"] = Spec(name="ABOUT_BYTES", arity=2, handler=_size)


class Fetching:
    """The round trips of one transaction.

    _since_us  when the first run that lacked a page began
    _sizes     about how many bytes each collection has; empty until that is known
    _shard_bytes  the greatest sum of these sizes in one shard
    """

    __slots__ = ("_router", "_shard_bytes", "_since_us", "_sizes")

    def __init__(self, router: Router, since_us: int) -> None:
        self._router = router
        self._since_us = since_us
        self._sizes: list[int] = []
        self._shard_bytes = 0

    @property
    def until_us(self) -> int:
        """When the transaction stops waiting for pages, and begins again with whole values."""
        return self._since_us + limits.FETCH_US_MAX * (_PATIENCE if self._is_huge() else 1)

    @property
    def size(self) -> int:
        """About how many bytes a copy has; 0 until that is known."""
        return sum(self._sizes)

    def _is_huge(self) -> bool:
        return max(self._sizes, default=0) > limits.LENT_BYTES_MAX

    def should_copy_for_search(self, excerpts: Excerpts) -> bool:
        """Whether the last run has lacked a key, and the node can copy the whole values that the search for
        such keys needs (node/search.py). That is faster than locking all shards again."""
        are_few = len(excerpts.lent) <= _COPIES_FOR_SEARCH_MAX
        return excerpts.missing is None and are_few and not self._is_huge()

    def should_copy(self, now_us: int, crowd: int = 1) -> bool:
        """Whether a copy would probably take less time than the pages have taken so far. The reads of a
        `crowd` may be slow because they wait for each other, and then all of them would copy."""
        affordable = (now_us - self._since_us) * limits.COPIED_BYTES_PER_US
        return 0 < self.size * crowd <= min(affordable, limits.LENT_BYTES_MAX // 2)

    def should_read_whole(self, now_us: int, crowd: int) -> bool:
        """Whether a read should stop fetching pages. It holds no locks, so in a crowd it can take longer."""
        is_late = now_us >= self.until_us and crowd == 1
        return is_late or self.should_copy(now_us, crowd)

    def prefers_copy_to_locks(self, now_us: int) -> bool:
        """Whether a read whose keys keep changing would copy them if it were alone, and still has time."""
        return self.should_copy(now_us) and now_us < self._since_us + _UNLOCKED_US_MAX

    def fits_beside(self, copied_bytes: int) -> bool:
        """Whether there is room for a copy while other reads copy so many bytes."""
        return copied_bytes + self.size <= limits.LENT_BYTES_MAX // 2

    def note_too_large(self) -> None:
        """A shard has refused a copy, because a collection is much larger than it seemed."""
        self._shard_bytes = limits.LENT_BYTES_MAX + 1
        self._sizes = [self._shard_bytes]

    def _may_fetch_many(self, now_us: int) -> bool:
        """Whether only time limits the round trips, because a copy would probably fail. A copy that works
        is usually faster than many round trips, because the commands run again after each one."""
        most = limits.LENT_BYTES_MAX
        # The sizes are only estimates.
        are_large = self._shard_bytes > most // 8 * 7 or self.size > 2 * most
        return are_large and now_us < self._since_us + limits.FETCH_US_MAX

    def page_requests(self, excerpts: Excerpts, now_us: int) -> _Requests:
        """The commands that fetch the missing pages. There are none if whole values are needed."""
        request = excerpts.request()
        if request is None or (excerpts.needs_many() and not self._may_fetch_many(now_us)):
            return []
        db, args = request
        requests = [(self._router.shard(db, args[1]), db, args)]
        if not self._sizes and len(excerpts.lent) <= SIZES_MAX:
            requests += self._for_each(excerpts, b"ABOUT_BYTES")
        return requests

    def add_pages(self, excerpts: Excerpts, replies: list[bytes]) -> bool:
        """Add the replies to `page_requests`, which must not be errors. False if the key has changed."""
        if sizes := list(map(int, replies[1:])):
            by_shard: Counter[int] = Counter()
            for one, size in zip(excerpts.lent.values(), sizes, strict=True):
                by_shard[self._router.shard(one.db, one.key)] += size
            self._sizes, self._shard_bytes = sizes, max(by_shard.values())
        return excerpts.add(replies[0])

    def copy_requests(self, excerpts: Excerpts) -> _Requests:
        """The commands that fetch all pages."""
        return self._for_each(excerpts, b"HELD")

    def add_copies(self, excerpts: Excerpts, replies: list[bytes]) -> bool:
        """Add the replies to `copy_requests`, which must not be errors. False if a key has changed."""
        for excerpt, reply in zip(excerpts.lent.values(), replies, strict=True):
            records = decode_lent(reply).records
            if not records or version_of(records[0][1]) != excerpt.version:
                return False
            excerpt.records.extend(records[1:])
        excerpts.lent, excerpts.missing = {}, None
        return True

    def _for_each(self, excerpts: Excerpts, command: bytes) -> _Requests:
        shard = self._router.shard
        return [
            (shard(one.db, one.key), one.db, [command, one.key]) for one in excerpts.lent.values()
        ]

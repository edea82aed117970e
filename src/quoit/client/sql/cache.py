"""The pages of a database that a process knows, and snapshots of them for its transactions."""

import threading
import weakref
from collections import OrderedDict
from collections.abc import Mapping

from quoit.client.signals import uninterrupted
from quoit.client.sql.remote import PAGE, News, Remote, pages_in

__all__ = ["CACHE_MB", "Cache", "Conflict", "Snapshot"]

CACHE_MB = 64
"""The default size of a cache."""
_AHEAD = 64
"""How many pages one request fetches."""


class Conflict(Exception):
    """Somebody else has committed first. The transaction has changed nothing, and may begin again."""


class Snapshot:
    """One version of the database.

    saved     the pages in which it differs from the cache; None for those that the cache did not have
    attached  whether the cache's other pages are valid for it
    epoch     that of the cache when it was taken
    """

    def __init__(self, version: int, length: int, epoch: int) -> None:
        self.version = version
        self.length = length
        self.epoch = epoch
        self.saved: dict[int, bytes | None] = {}
        self.attached = True


class Cache:
    """Pages of the latest committed version that this process knows. All threads may use it.

    pages_max  above this number, the pages that were not used for the longest time are dropped
    epoch      changes when SQLite cannot tell from the file's counters whether its own caches are valid
    _moves     how often `version` has changed
    _snapshots  is no WeakSet, because that cannot be listed while a finalizer adds to it
    _lock      keeps other threads out. A signal handler can still advance the cache at any call, and a
               finalizer at any allocation, so neither may come between a check and what relies on it
    """

    def __init__(self, remote: Remote, lock: threading.RLock) -> None:
        self.version = 0
        self.epoch = 0
        self.pages_max = (CACHE_MB << 20) // PAGE
        self._remote = remote
        self._length = 0
        self._moves = 0
        self._pages: OrderedDict[int, bytes] = OrderedDict()
        self._snapshots: weakref.WeakKeyDictionary[Snapshot, None] = weakref.WeakKeyDictionary()
        self._lock = lock

    def __len__(self) -> int:
        return len(self._pages)

    def refresh(self, lock_wait_s: float | None = None) -> Snapshot | None:
        """Learn what others have committed, and return a snapshot of it. A later snapshot could show a
        database that was deleted before this call, if another thread gets a late reply about it.

        With `lock_wait_s`, also ask for the writer's lock, and return None unless the process has it."""
        needed = 0
        while True:
            with self._lock:
                since, moves = self.version, self._moves
            if lock_wait_s is None:
                news: News | None = self._remote.pull(since)
            else:
                news = self._remote.begin(since, lock_wait_s)
            if news is None:
                return None
            with self._lock:
                if moves != self._moves:
                    # Another thread has learned something, too, perhaps from another store. So the changes
                    # do not fit the cache any more. A deletion has no place in the order of versions.
                    needed = needed or news.version
                    if 0 < needed <= self.version:
                        return self.snapshot()
                    continue
                if news.version != self.version:
                    uninterrupted(self._advance, moves, news.version, news.length, _changes(news))
                return self.snapshot()

    def committed(self, base: int, version: int, length: int, pages: Mapping[int, bytes]) -> None:
        """This process has made `version` out of `base`."""
        with self._lock:
            moves = self._moves
            if self.version == base != version:
                uninterrupted(self._advance, moves, version, length, pages)
            if not base and self.version != version:
                # The cache may have gone from version 0 to another database with the same counters.
                self.epoch += 1

    def distrust(self) -> None:
        """SQLite has seen pages that were never committed. Another client can reach the same counters with
        other pages."""
        with self._lock:
            self.epoch += 1

    def snapshot(self) -> Snapshot:
        """The present version. Its pages are saved for as long as somebody refers to it."""
        while True:
            with self._lock:
                moves = self._moves
                snapshot = Snapshot(self.version, self._length, self.epoch)
                self._snapshots[snapshot] = None
                if moves == self._moves:
                    return snapshot

    def page(self, snapshot: Snapshot, number: int) -> bytes:
        """A page of the snapshot. Raises Conflict if nobody has it any more."""
        with self._lock:
            if number in snapshot.saved or not snapshot.attached:
                page = snapshot.saved.get(number)
            elif (page := self._pages.get(number)) is not None and number in self._pages:
                self._pages.move_to_end(number)
            if page is not None:
                return page
            end = min(number + min(_AHEAD, self.pages_max), pages_in(snapshot.length))
            ahead = (n for n in range(number + 1, end) if n not in self._pages)
            numbers = [number, *(n for n in ahead if n not in snapshot.saved)]
        pages = self._remote.read(snapshot.version, numbers)
        if pages is None and len(numbers) > 1:
            numbers = [number]
            pages = self._remote.read(snapshot.version, numbers)
        if pages is None:
            raise Conflict
        with self._lock:
            self._keep(snapshot, numbers, pages)
        return pages[0]

    def _keep(self, snapshot: Snapshot, numbers: list[int], pages: list[bytes]) -> None:
        """Cache those of a snapshot's pages that have not changed since."""
        for number, page in zip(numbers, pages, strict=True):
            if snapshot.attached and number not in snapshot.saved:
                self._pages[number] = page
        self._trim()

    def _advance(
        self, moves: int, version: int, length: int, pages: Mapping[int, bytes | None] | None
    ) -> None:
        """Go to a version in which these pages are different, or any if that is None.

        Stops as soon as `_moves` differs from `moves`. A signal handler before this call, or a finalizer
        during it, has then gone to that version or a later one."""
        known = self._pages
        snapshots = [one for ref in self._snapshots.keyrefs() if (one := ref()) and one.attached]
        if moves != self._moves:
            return
        if pages is None:
            for snapshot in snapshots:
                saved = {**known, **snapshot.saved}
                if moves != self._moves:
                    return
                snapshot.saved, snapshot.attached = saved, False
            known.clear()
            self.epoch += 1
        else:
            cut_off = dict.fromkeys(range(pages_in(length), pages_in(self._length)))
            for number, page in {**pages, **cut_off}.items():
                old = known.pop(number, None)
                if moves != self._moves:
                    return
                for snapshot in snapshots:
                    snapshot.saved.setdefault(number, old)
                if page is not None and moves == self._moves:
                    known[number] = page
        if moves == self._moves:
            self.version, self._length = version, length
            self._moves += 1
            self._trim()

    def _trim(self) -> None:
        # A signal handler may empty the cache when `len` returns.
        while len(self._pages) > self.pages_max and self._pages:
            self._pages.popitem(last=False)


def _changes(news: News) -> Mapping[int, bytes | None] | None:
    if news.numbers is None:
        return None
    if news.pages:
        return dict(zip(news.numbers, news.pages, strict=True))
    return dict.fromkeys(news.numbers)

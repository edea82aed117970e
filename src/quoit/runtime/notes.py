"""Writes two small files while the node runs: how far the peers' logs were, and the copy of the cluster's
record. Each write runs in another thread, at most once a second, and is repeated if the disk was full.

It also reminds the engine to copy what it depends on (spares.py)."""

import asyncio
from collections.abc import Callable
from concurrent.futures import Executor, Future
from contextlib import suppress
from typing import Any

from quoit.base.errors import DiskFull
from quoit.base.seams import Disk
from quoit.cluster.record import ClusterRecord
from quoit.node.rollback_guard import RollbackGuard
from quoit.runtime.record_file import write_record
from quoit.storage.peer_marks import write_peer_marks

__all__ = ["Notes"]

_EVERY_S = 1.0
_UNFINISHED_MAX = 4
"""While so many writes are unfinished, the regular ones are put off. A disk can hang for days."""
_REFUSED_S = 10.0
"""How long to wait for a disk that hangs, before the process ends without this note."""
_KEEP_S = 10.0
"""How often to look for new files of the engine. Compaction writes them at any time."""


class Notes:
    """Writes both files when their content has changed.

    fail  is called with a message if a write fails for another reason than a full disk
    keep  lets the engine's thread bring the spare copies up to date
    _keeping     the result of the latest call of `keep`
    _unfinished  how many writes `executor` has yet to finish
    """

    def __init__(
        self,
        guard: RollbackGuard,
        cluster: ClusterRecord,
        directory: Disk,
        executor: Executor,
        fail: Callable[[str], None],
        keep: Callable[[], Future[Any] | None] = lambda: None,
    ) -> None:
        self.guard = guard
        self.cluster = cluster
        self.directory = directory
        self.executor = executor
        self.fail = fail
        self.keep = keep
        self._due_s = 0.0
        self._keep_s = 0.0
        self._keeping: Future[Any] | None = None
        self._unfinished = 0
        self._users = cluster.state.users

    def tick(self, now_s: float) -> None:
        """Write what has changed, unless the last write was less than a second ago. Other users do not wait,
        because the next process would let clients in by the old ones."""
        if self.cluster.changed and self.cluster.state.users != self._users:
            self.record()
        if now_s >= self._keep_s and (self._keeping is None or self._keeping.done()):
            self._keep_s = now_s + _KEEP_S
            self._keeping = self.keep()
        if now_s < self._due_s or self._unfinished >= _UNFINISHED_MAX:
            return
        if self.guard.changed:
            self._due_s = now_s + _EVERY_S
            self.peers()
        if self.cluster.changed:
            self._due_s = now_s + _EVERY_S
            self.record()

    def keep_soon(self) -> None:
        """Update the spare copies at the next tick, because merged tables keep their space until then."""
        self._keep_s = 0.0

    def peers(self) -> None:
        """Write at once how far the peers' logs are."""

        def again() -> None:
            self.guard.changed = True

        self._write(again, write_peer_marks, self.guard.marks_to_save())

    def refused(self, reason: str) -> None:
        """Write that the peers refuse this node. Blocks, because the process ends next. An earlier write may
        still wait in the other thread, and must not come after this one."""
        marks = self.guard.marks_to_save()
        marks.refused = reason
        written = self.executor.submit(write_peer_marks, self.directory, marks)
        with suppress(TimeoutError):
            written.result(_REFUSED_S)

    def record(self) -> None:
        """Write the copy of the cluster's record at once."""

        def again() -> None:
            self.cluster.changed = True

        self.cluster.changed, self._users = False, self.cluster.state.users
        self._write(again, write_record, self.cluster.state)

    def _write(self, again: Callable[[], None], write: Callable[..., None], what: Any) -> None:
        def done(result: asyncio.Future[None]) -> None:
            self._unfinished -= 1
            error = result.exception()
            if isinstance(error, DiskFull):
                again()
            elif error is not None:
                self.fail(f"what other nodes said could not be written down: {error}")

        loop = asyncio.get_running_loop()
        loop.run_in_executor(self.executor, write, self.directory, what).add_done_callback(done)
        self._unfinished += 1

    def close(self) -> None:
        """Write what has changed since the last write. On a full disk, the files keep their old content, and
        the peers tell the next process the rest."""
        with suppress(DiskFull):
            if self.guard.changed:
                write_peer_marks(self.directory, self.guard.marks_to_save())
        with suppress(DiskFull):
            if self.cluster.changed:
                write_record(self.directory, self.cluster.state)

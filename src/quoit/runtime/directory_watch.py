"""Notices when another program takes away the data directory, or the log segment to which the node writes.

Writes to a deleted file succeed, so the node would go on to acknowledge writes that no start can find. It
begins a new segment instead, flushes its engine, and gives up the earlier entries. Otherwise it would stop
when a follower needs one of them, and its next start would find a damaged log.
"""

import asyncio
import os
import time
from collections.abc import Callable
from concurrent.futures import Executor
from contextlib import suppress

import structlog

from quoit.node.disk import Disk
from quoit.node.runner import Runner
from quoit.runtime.directory import DirectoryLock
from quoit.runtime.paths import status_of
from quoit.shard.replica import Replica
from quoit.storage.log_format import segment_name

__all__ = ["DirectoryWatch"]

_WATCH_S = 1.0
_DELETING_S = 0.5
"""How long the node waits before it writes new files because of a lost segment. Somebody may be deleting the
whole directory, and would fail with "Directory not empty"."""

logger = structlog.get_logger("quoit")


class DirectoryWatch:
    """See the module's docstring.

    _segment  the segment of the log's last durable record
    _is_lost  whether another program has taken that segment
    _seen     (segment, status of its file) at the first look at that segment, or None
    _taken    the newest segment that was lost and left, until the log has released it; otherwise 0
    _reach    shard -> its last index when the log left that segment
    """

    def __init__(
        self,
        lock: DirectoryLock,
        disk: Disk,
        replicas: dict[int, Replica],
        executor: Executor,
        runner: Runner,
        kick: Callable[[], None],
    ) -> None:
        """`executor` must not be the engine's thread, which a flush can keep busy for a long time. `kick`
        asks for a turn of the node."""
        self._lock = lock
        self._disk = disk
        self._replicas = replicas
        self._executor = executor
        self._runner = runner
        self._kick = kick
        self._segment = disk.log.segment
        self._is_lost = False
        self._seen: tuple[int, os.stat_result] | None = None
        self._taken = 0
        self._reach: dict[int, int] = {}

    async def until_gone(self) -> None:
        """Leave each segment that is taken, and return when the directory was deleted or moved."""
        aside = asyncio.get_running_loop().run_in_executor
        while await aside(self._executor, self._lock.is_in_place):
            segment = self._segment
            if await aside(self._executor, self._is_missing, segment):
                await asyncio.sleep(_DELETING_S)
                if not await aside(self._executor, self._lock.is_in_place):
                    return
                self._runner.run(self._leave, segment)
            if self._taken:
                self._runner.run(self._forget)
            await asyncio.sleep(_WATCH_S)

    def persisted(self, segment: int) -> None:
        """A record in this segment is durable. If the previous segment is lost, a flush saves its writes."""
        if segment != self._segment:
            if self._is_lost:
                self._disk.compaction.want_flush()
                self._taken, self._reach = self._segment, self._disk.log.last_indexes()
            self._segment, self._is_lost = segment, False

    def has_lost_log(self) -> bool:
        """Whether the directory is in place, but its log lacks the newest writes. Blocks."""
        if not (self._is_missing(self._segment) and self._lock.is_in_place()):
            return False
        time.sleep(_DELETING_S)
        return self._lock.is_in_place()

    def _is_missing(self, segment: int) -> bool:
        """Whether the segment's file is missing or empty, or was replaced or shortened since the first look
        at it. A segment has its full size from the beginning. Blocks."""
        with suppress(OSError):  # The log notices faults of the disk.
            found = status_of(self._lock.place / "log" / segment_name(segment))
            if found is None or not found.st_size:
                return True
            if self._seen is None or self._seen[0] != segment:
                self._seen = segment, found
            first = self._seen[1]
            return found.st_ino != first.st_ino or found.st_size < first.st_size
        return False

    def _leave(self, segment: int) -> None:
        if self._is_lost or segment != self._segment:
            return  # In the second case, the log itself may have removed the file.
        self._is_lost = True
        logger.error(
            "log_deleted", file=segment_name(segment),
            hint="keep logrotate and other jobs that clean up *.log away from the data directory",
        )  # fmt: skip
        self._disk.end_segment()
        self._kick()

    def _forget(self) -> None:
        """Remove the entries up to the lost segment's end, as far as the engine has them durably."""
        disk = self._disk
        if not disk.log.has_segment(self._taken):
            self._taken = 0  # The next write removes the files, and `forget_entries` asks for one.
        disk.forget_entries(self._replicas, self._reach, waits=False)
        self._kick()

"""Makes deleted and overwritten data leave the node's files within `erase_after_days`.

A round removes what was deleted before it began. One begins when half of that time has passed at the latest,
so there is time for a long round, and to repeat one that has failed:

1. The replicas catch up, and expired keys are deleted. Leaders drop the replies from old receipts. Then
   the expiry index loses the names of keys that are gone.
2. The log begins a new segment, and the engine is flushed.
3. The engine writes all its tables again. That takes long, so slow followers get the older entries meanwhile.
4. The log gives up all entries in the older segments, and removes these.

The round is done when the files that it found at step 2 are gone, with their spare copies. Only then does
`erased.json` get the time at which it began: {"begun_ms": Unix time}. So a process that ends early leaves the
round to the next one.

The history may keep a removed segment under another name. Its deletions came after the round before, so it
goes within `erase_after_days` of that one's beginning (node/services/retention.py).
"""

import asyncio
import contextlib
import json
import math
import random
from collections.abc import Callable
from concurrent.futures import Executor
from functools import partial
from pathlib import Path

import structlog

from quoit.base.errors import DiskFault, QuoitError
from quoit.cluster.member import Member
from quoit.node.runner import Runner
from quoit.runtime.disk import patiently, survived
from quoit.runtime.opening import DataDirectory
from quoit.runtime.paths import exists, matching
from quoit.runtime.upkeep import Upkeep
from quoit.shard.forgetting import FORGET_MS
from quoit.shard.history_clock import HISTORY_LEVEL
from quoit.shard.replica import Replica
from quoit.storage.log_format import segment_number
from quoit.storage.small_file import read_file, replace_file

__all__ = ["Erasure"]

_NAME = "erased.json"
_DAY_MS = 86_400_000
_REPLY_MS = 3_600_000
"""The age at which a receipt loses its reply. A shard without writes would keep it for ever."""
_LOOK_S = 60.0
_POLL_S = 0.05
_PRUNE_PAUSE_S = 0.001
"""The pause between two steps through the expiry index, which leaves time for clients and other threads."""
_PATIENCE_S = 60.0
"""How long a step waits for something that usually takes a moment."""
_CATCH_UP_S = 60.0
_FOLLOWERS_S = 30.0
"""How long slow followers may keep old entries. Afterwards they need a snapshot."""
_ATTEMPTS = 16
"""A round that fails is repeated after this part of `erase_after_days`."""
_FULL = "the disk is full"
_BEHIND = "a replica is behind, so it may not know of some deletions"
_MERGING = "a merge of shards has not ended, and old replies stay until it has"
_EXPIRED = (
    "some expired keys or fields are not deleted yet; after damage to the disk, delete the hashes for which "
    "HLEN answers LOST"
)

logger = structlog.get_logger("quoit")


class _Unfinished(QuoitError):
    """The round cannot be completed now."""


def _has_old_replies(replica: Replica) -> bool:
    return bool(replica.receipts.forgetting.without_replies(replica.now_ms() - _REPLY_MS))


class Erasure:
    """Runs the rounds of one node.

    begun_ms  when the last complete round began, or when the directory was first used with this release
    problem   why the last round has failed or what it has left, as text for people, or ""
    _share    the part of `erase_after_days` between two rounds. It is random, so that the nodes of a cluster
              do not all write their tables at once
    _failed_ms  when the last round has failed, or 0
    """

    def __init__(
        self,
        member: Member,
        directory: DataDirectory,
        upkeep: Upkeep,
        executor: Executor,
        runner: Runner,
        kick: Callable[[], None],
    ) -> None:
        """`executor` is the thread that flushes the engine, and `kick` asks for a turn of the node."""
        self.problem = ""
        self._member = member
        self._directory = directory
        self._upkeep = upkeep
        self._executor = executor
        self._runner = runner
        self._kick = kick
        self._loop = asyncio.get_running_loop()
        self._share = random.SystemRandom().uniform(0.4, 0.5)
        self._failed_ms = 0
        self._look_s = 0.0
        self._round: asyncio.Task[None] | None = None
        self.begun_ms = self._read()
        member.retention.erased_ms = lambda: self.begun_ms

    @property
    def is_running(self) -> bool:
        """Whether a round is under way. A process that may choose when it ends should wait for it."""
        return self._round is not None and not self._round.done()

    def tick(self) -> None:
        """Begin a round if one is due."""
        if self._loop.time() < self._look_s:
            return
        self._look_s = self._loop.time() + _LOOK_S
        # The followers' rounds depend on this, so it does not wait for a round of this node.
        self._drop_replies()
        now_ms = self._member.clock.wall_ms()
        within_ms = self._member.cluster.state.settings.erase_after_days * _DAY_MS
        # If the clock was set back, nobody knows how long ago the last round was.
        is_due = abs(now_ms - self.begun_ms) >= within_ms * self._share
        rests = self._failed_ms and abs(now_ms - self._failed_ms) < within_ms // _ATTEMPTS
        if is_due and not rests and not self.is_running:
            self._round = self._loop.create_task(self._try(now_ms))

    def stop(self) -> None:
        """Give up the round that is under way, and begin no other one."""
        self._look_s = math.inf
        if self._round is not None:
            self._round.cancel()

    def _read(self) -> int:
        try:
            # Without this time, the next round would take all changes in the log for too old to keep.
            data = patiently(partial(read_file, self._directory.files, _NAME))
            if data is not None:
                return int(json.loads(data)["begun_ms"])
        except (DiskFault, ValueError, TypeError, KeyError, OverflowError):
            return 0
        now_ms = self._member.clock.wall_ms()
        with contextlib.suppress(DiskFault):  # A node must also start on a full disk.
            self._write(now_ms)
        return now_ms

    def _write(self, begun_ms: int) -> None:
        replace_file(self._directory.files, _NAME, b'{"begun_ms":%d}\n' % begun_ms)

    async def _try(self, begun_ms: int) -> None:
        try:
            await self._erase()
            left = await asyncio.to_thread(self._left_behind)
            await self._loop.run_in_executor(self._executor, self._write, begun_ms)
        except (QuoitError, OSError, RuntimeError) as error:  # The last: no more threads.
            self._failed_ms = self._member.clock.wall_ms()
            self.problem = self._directory.named(survived(error))
            logger.warning("not_erased", reason=self.problem)
        else:
            self.begun_ms, self._failed_ms, self.problem = begun_ms, 0, left
            if left:
                logger.warning("not_erased", reason=left)
            logger.info("erased", seconds=(self._member.clock.wall_ms() - begun_ms) / 1000)

    async def _erase(self) -> None:
        disk, replicas = self._member.disk, self._member.shards.replicas
        goals: dict[int, float] = {}

        def has_caught_up() -> bool:
            return self._is_current() and self._has_reached(goals)

        # A round is often due right after a long freeze. Giving up would keep the replies for hours.
        await self._until(self._may_drop_replies, FORGET_MS / 1000)
        # A shard without a leader must not keep the data of all others on the disk.
        missing = ""
        if not await self._until(
            lambda: has_caught_up() and not self._has_expired_keys(), _CATCH_UP_S
        ):
            if self._has_given_replies():
                missing = _MERGING
            else:
                missing = _EXPIRED if has_caught_up() else _BEHIND
        else:
            # After a long stop, the next round would be too late for replies that a leader drops just now.
            await self._until(lambda: not self._follows_old_replies(), FORGET_MS / 1000)
        await self._prune_index()
        if not disk.space.has_room:
            raise _Unfinished(_FULL)
        segments = await asyncio.to_thread(self._segments)
        disk.end_segment()
        if not await self._until(lambda: not disk.ends_segment, _PATIENCE_S):
            raise _Unfinished("the log cannot begin a new segment")
        reach = {shard: disk.log.reach(shard) for shard in replicas}
        await self._flush()
        tables = await asyncio.to_thread(self._tables)
        await self._upkeep.erase()
        await self._flush()
        hurry_s = self._loop.time() + _FOLLOWERS_S

        def forget() -> None:
            disk.forget_entries(replicas, reach, waits=self._loop.time() < hurry_s)

        if not await self._until_gone(segments, lambda: self._runner.run(forget)):
            raise _Unfinished("a shard without a leader, or a copy, still needs old log entries")
        # A digest keeps the tables that existed when it began, and takes minutes in a large shard.
        begun = self._digests()
        await self._until(lambda: begun.isdisjoint(self._digests()), math.inf)
        spares = [table.parent / "spare" / table.name for table in tables]
        if not await self._until_gone(
            tables + spares, lambda: self._executor.submit(self._directory.keep_spares)
        ):
            raise _Unfinished("the disk has too little room, or a copy still reads old tables")
        if missing:
            raise _Unfinished(missing)

    async def _prune_index(self) -> None:
        """Remove the names that a flush, a snapshot or a move has left in the expiry index. This gives up
        on a full disk, which may need the room of the tables that the scan keeps."""
        steps, goes_on = self._member.expiry.prune_index(), True

        def step() -> None:
            nonlocal goes_on
            goes_on = next(steps, False)

        with contextlib.closing(steps):
            while goes_on and self._member.disk.space.has_room:
                self._runner.run(step)
                await self._pause(math.inf, _PRUNE_PAUSE_S)

    def _digests(self) -> set[tuple[int, int]]:
        """The shard and index of each running digest. A reference to the digest itself would keep its tables
        on the disk after the node has given it up."""
        return {(shard, one.index) for shard, one in self._member.digests.running.items()}

    def _is_current(self) -> bool:
        """Whether the engine has all deletions that were due when the round began, as far as this node can
        tell by itself. This leaves out expired keys."""
        for replica in self._member.shards.replicas.values():
            core = replica.core
            if not core.leader or core.damaged or core.incomplete:
                return False
            if core.is_leader and not replica.was_serving:
                return False
            # A busy replica always has entries that are not applied yet, but it has applied recent ones.
            is_recent = self._member.clock.wall_ms() - replica.state.stamp_ms < _REPLY_MS
            if replica.state.applied_index < core.last_index and not is_recent:
                return False
            if core.term_at(replica.state.applied_index) != core.term:
                return False
        return not (self._drop_replies() or self._has_given_replies())

    def _has_given_replies(self) -> bool:
        """Whether a shard that has given its slots away has old replies here. Its leader keeps them for as
        long as the merge takes, so a follower cannot leave them to its next round."""
        replicas = self._member.shards.replicas.values()
        return any(_has_old_replies(one) for one in replicas if one.state.given is not None)

    def _follows_old_replies(self) -> bool:
        """Whether a follower here has old replies. Only its leader can drop them."""
        shards = self._member.shards
        followers = (one for one in shards.replicas.values() if one.id not in shards.serving)
        return any(map(_has_old_replies, followers))

    def _has_reached(self, goals: dict[int, float]) -> bool:
        """Whether the replicas here have applied as much as their leaders had in this round. A follower's
        own log does not show what it has missed. A leader asks itself, because it may have been replaced
        without noticing, and the answer proves that it leads.

        `goals` has the leader's index for each shard, or infinity while the question is under way. This asks
        for those that are missing."""
        member = self._member
        if member.commands.level < HISTORY_LEVEL:
            return True  # Leaders of an older release would not answer.

        def answered(shard: int, index: int | None) -> None:
            if index is None:
                del goals[shard]
            else:
                goals[shard] = index

        replicas = list(member.shards.replicas.values())
        for replica in replicas:
            if replica.id not in goals:
                goals[replica.id] = math.inf
                self._runner.run(member.feed.ask_index, replica.id, partial(answered, replica.id))
        return all(one.state.applied_index >= goals.get(one.id, math.inf) for one in replicas)

    def _has_expired_keys(self) -> bool:
        """Whether keys have expired long ago, for example while no process served the directory."""
        before_ms = max(0, self._member.clock.wall_ms() - _REPLY_MS)
        found = []
        self._runner.run(lambda: found.append(self._member.expiry.has_expired(before_ms)))
        return any(found)

    def _may_drop_replies(self) -> bool:
        """False while a replica here spares its replies, as it does for a while after a long outage."""
        now_us, replicas = self._member.clock.now_us(), self._member.shards.replicas
        return all(one.receipts.forgetting.may_erase(now_us) for one in replicas.values())

    def _drop_replies(self) -> bool:
        """Let the leaders here drop old replies. Returns whether any of them still has some."""
        found = []

        def drop() -> None:
            for replica in self._member.shards.serving.values():
                found.append(replica.drop_replies(_REPLY_MS, self._member.clock.now_us()))

        if self._member.disk.space.has_room:
            self._runner.run(drop)
        return any(found)

    async def _flush(self) -> None:
        """Wait for a flush of the engine, however slow the disk is, unless it has no room for that."""
        disk, done = self._member.disk, asyncio.Event()
        disk.when_flushed(lambda now_us: done.set())
        while not await self._until(done.is_set, _PATIENCE_S):
            if disk.compaction.lacks_room:
                raise _Unfinished(_FULL)

    async def _until(self, is_done: Callable[[], bool], patience_s: float) -> bool:
        end_s = self._loop.time() + patience_s
        while not is_done():
            if not await self._pause(end_s):
                return False
        return True

    async def _until_gone(self, files: list[Path], push: Callable[[], object]) -> bool:
        end_s = self._loop.time() + _PATIENCE_S
        pause_s = _POLL_S
        while await asyncio.to_thread(lambda: any(map(exists, files))):
            push()
            if not await self._pause(end_s, pause_s):
                return False
            pause_s = min(2 * pause_s, 1.0)
        return True

    async def _pause(self, end_s: float, pause_s: float = _POLL_S) -> bool:
        """Let the node work for a moment. Returns whether there is time for another attempt."""
        if self._runner.ended:
            raise asyncio.CancelledError
        self._kick()
        await asyncio.sleep(pause_s)
        return self._loop.time() < end_s

    def _left_behind(self) -> str:
        """A text about the files of an abandoned salvage, or "". They may be the only intact copy of some
        data, so people have to delete them."""
        data = self._directory.lock.place / "data"
        found = matching(data, "unreadable-*.orig") + matching(data, "*.sst.new")
        engines = (data.with_name("data.new"), data / "older", data / "beside", data / "beside.new")
        found += [engine for engine in engines if matching(engine, "*.sst")]
        if not found:
            return ""
        names = self._directory.named(", ".join(map(str, found)))
        return f"an interrupted salvage has left old data in {names}; delete them unless keys are missing"

    def _segments(self) -> list[Path]:
        log = self._directory.lock.place / "log"
        return [path for path in log.iterdir() if segment_number(path.name) is not None]

    def _tables(self) -> list[Path]:
        # RocksDB never removes a file such as `._000012.sst`, which archives from macOS have.
        found = matching(self._directory.lock.place / "data", "*.sst")
        return [path for path in found if path.stem.isdecimal()]

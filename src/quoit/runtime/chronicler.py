"""Decides when a node fetches the figures of the others, makes a frame, and adds to its chronicle.

A frame costs time in proportion to the cluster, so the node makes one each second only while somebody watches
or just after a change, and otherwise every ten seconds. Large clusters take longer for both. Between frames
it only compares a few numbers. A thread of its own does everything that touches the disk, and whatever goes
wrong here or there, the node goes on.
"""

import asyncio
import os
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from queue import SimpleQueue

import structlog

from quoit.base import limits
from quoit.cluster.chronicle import Chronicle, Record, Sample, Scene
from quoit.cluster.figures import Figures
from quoit.cluster.frame import Frame, Totals
from quoit.cluster.member import Member
from quoit.cluster.narrator import Event, Narrator, leaderless
from quoit.cluster.overview import frame_of, totals_of
from quoit.cluster.state import JOINING
from quoit.cluster.status import NodeStatus
from quoit.cluster.vitals import rates_between
from quoit.runtime.chronicle_files import ChronicleFiles
from quoit.runtime.machine import measure, used_bytes

__all__ = ["Chronicler"]

_BEAT_S = 1.0
_ANSWERS_S = 0.1
"""How long the peers' answers get before the frame is made. Later ones go into the next frame."""
_RECENT_US = 250_000
"""Figures of this age need no new question. A peer would mostly repeat them."""
_LOOKS, _LOOK_S = 20, 0.02
"""How often `unheard` looks for the peers' answers, and how long it waits each time."""
_OVERDUE_S = 5.0
"""If a peer's regular figures are so late, its last ones no longer count."""
_IDLE_S = 10.0
_WATCHED_S = 10.0
"""For so long after a request, somebody counts as watching."""
_ALERT_S = 5.0
"""For so long after a change, more are expected."""
_SETTLE_S = 5.0
"""For so long after the start, missing peers and leaders are no news."""
_SCENE_S = 30.0
_SCENE_BYTES_PER_S = 30_000
"""Scenes are made at most at this rate, however much happens."""
_WALK_S = 60.0
"""How often to add up the files while nobody watches."""
_STOP_S = 1.0
"""How long a stopping node waits for the last records to be written."""

logger = structlog.get_logger("quoit")


class Chronicler:
    """All times but those in records are seconds of the node's monotonic clock.

    chronicle  what the node remembers
    stopped    whether the node is stopping
    _kick      lets the node run a turn
    _is_replaced  tells whether the directory has the files of another store by now. Blocks
    _news      is set, and replaced, when there is a new frame or the node stops
    _signs     what was compared last to find out whether something has changed
    _began     whether the node has been up for long enough to tell events
    _owes_scene  whether there were events since the last scene; _scene_s: the least time after that one
    _awaits_answers  whether the frame may be older than the figures that were fetched for a new watcher
    _wrong     shards without a leader and nodes that do not answer, in the last sample
    _sampled   node -> its figures at the last sample, if it answered then
    _jobs      work for the thread; None ends it
    _at        what -> when it was done last
    """

    def __init__(
        self,
        member: Member,
        kick: Callable[[], None],
        is_replaced: Callable[[], bool] = lambda: False,
    ) -> None:
        self.chronicle = Chronicle()
        self.stopped = False
        self._member = member
        self._kick = kick
        self._is_replaced = is_replaced
        self._narrator = Narrator()
        self._frame: Frame | None = None
        self._recorded: Frame | None = None
        self._news = asyncio.Event()
        self._signs: object = None
        self._began = self._writes_fail = self._owes_scene = self._awaits_answers = False
        self._scene_s = 0.0
        self._wrong = (0, 0)
        self._sampled: dict[int, Figures] = {}
        self._used: int | None = None
        self._jobs: SimpleQueue[Callable[[], None] | None] = SimpleQueue()
        self._ended = asyncio.Event()
        self._task: asyncio.Task[None] | None = None
        names = ("watched", "changed", "asked", "frame", "sample", "scene", "measured", "walked")
        self._at = dict.fromkeys(names, float("-inf"))

    def start(self, place: Path) -> None:
        """Begin to record in the data directory `place`, and read what is there."""
        self._loop = asyncio.get_running_loop()
        self._directory = os.open(place, os.O_RDONLY | os.O_DIRECTORY)
        self._files = ChronicleFiles(self._directory)
        # Unlike an executor's thread, this one does not keep the process alive if the disk hangs.
        threading.Thread(target=self._work, name="quoit-chronicle", daemon=True).start()
        self._measure()
        self._aside(lambda: self._back(self._restore, self._files.read()))
        self._keep(
            [self._own_event("start", f"started, with version {self._member.config.version}")]
        )
        self._task = self._loop.create_task(self._run())

    async def stop(self) -> None:
        """End all streams, and write the last records."""
        self.stopped = True
        self._news.set()
        if self._task is not None:
            self._task.cancel()
            self._keep([self._own_event("stop", "was stopped")])
            self._jobs.put(None)
            with suppress(TimeoutError):
                await asyncio.wait_for(self._ended.wait(), _STOP_S)

    # Watchers

    def frame(self) -> Frame:
        """The present frame, for somebody who watches. All who ask between two beats get the same object,
        except that the first watcher's frame is replaced when the peers have had time to answer."""
        was_watched = self._age("watched") < _WATCHED_S
        self._did("watched")
        if not was_watched and self._age("asked") >= _BEAT_S:
            self._ask()
            self._awaits_answers = True
        elif self._awaits_answers and self._age("asked") >= _ANSWERS_S:
            self._frame, self._awaits_answers = None, False
        if self._frame is None or self._age("frame") > self._pace_s + 2 * _ANSWERS_S:
            return self._look()[0]
        return self._frame

    async def unheard(self) -> dict[int, list[int]]:
        """Node -> the nodes that it does not hear. If a peer answers too late, its last report counts
        until the next one is overdue. Missing reports prove nothing, because busy links carry few."""
        member = self._member
        since_us = member.clock.now_us() - _RECENT_US
        for look in range(_LOOKS):
            recent = {node for node, one in member.exchange.heard.items() if one.at_us >= since_us}
            if recent >= {member.links.own, *member.links.connected}:
                break
            if not look:
                member.exchange.ask()
                self._kick()
            await asyncio.sleep(_LOOK_S)
        oldest_us = since_us - (self._idle_s + _OVERDUE_S) * 1e6
        return {
            node: one.figures.deaf
            for node, one in member.exchange.heard.items()
            if one.at_us >= oldest_us
        }

    async def news(self) -> None:
        """Wait until there is a new frame, or the node stops."""
        if not self.stopped:
            with suppress(TimeoutError):
                await asyncio.wait_for(self._news.wait(), 2 * self._pace_s)

    # The beat

    def _age(self, what: str) -> float:
        return self._member.clock.now_us() / 1e6 - self._at[what]

    def _did(self, what: str) -> None:
        self._at[what] = self._member.clock.now_us() / 1e6

    @property
    def _pace_s(self) -> float:
        """The least time between two frames."""
        member = self._member
        shards, nodes = len(member.shards.router.all_shards), len(member.peers.nodes)
        return _BEAT_S * max(1, round(shards / 1000), round(nodes / 100))

    @property
    def _idle_s(self) -> float:
        """The time between two frames while nothing happens."""
        member = self._member
        return max(_IDLE_S, len(member.shards.router.all_shards) / 40, len(member.peers.nodes) / 2)

    @property
    def _has_gap(self) -> bool:
        """Whether samples are missing, because the node has just started or was frozen."""
        return self._age("sample") > 2 * self._idle_s

    async def _run(self) -> None:
        failed = False
        while True:
            try:
                waited_s = await self._beat()
            except Exception as error:
                if not failed:
                    logger.error("chronicle_failed", exc_info=error)
                failed, waited_s = True, 0.0
            await asyncio.sleep(_BEAT_S - waited_s)

    async def _beat(self) -> float:
        """Do what is due. Returns how long it has waited for answers."""
        member = self._member
        signs = (
            member.commands.leaders.changes, member.cluster.state.version, member.shards.router.changes,
            len(member.links.connected), member.liveness.recent[-1] if member.liveness.recent else None,
        )  # fmt: skip
        if signs != self._signs or not self._began:
            self._signs = signs
            self._did("changed")
        pace_s, early_s = self._pace_s, _BEAT_S / 2
        is_watched = self._age("watched") < _WATCHED_S
        is_alert = self._age("changed") < _ALERT_S * pace_s
        if self._age("measured") >= _IDLE_S - early_s:
            self._measure()
        # If all nodes of a large cluster asked each other at full pace after a failure, they would add to it.
        ask_s = pace_s if is_watched else self._idle_s / (10 if is_alert else 1)
        asks = self._age("asked") >= ask_s - early_s
        if asks:
            self._ask()
            await asyncio.sleep(_ANSWERS_S)
        if asks or ((is_alert or is_watched) and self._age("sample") >= pace_s - early_s):
            self._record(*self._look())
        return _ANSWERS_S if asks else 0.0

    def _ask(self) -> None:
        self._did("asked")
        self._member.exchange.ask()
        self._kick()

    def _look(self) -> tuple[Frame, NodeStatus]:
        status = self._member.status()
        self._frame = frame = frame_of(self._member, status)
        frame.oldest = self.chronicle.oldest or frame.t
        self._did("frame")
        return frame, status

    def _record(self, frame: Frame, status: NodeStatus) -> None:
        lost, self._recorded = leaderless(self._recorded, frame), frame
        down = sum(node.seen != "live" and node.state != JOINING for node in frame.nodes)
        is_well = not down and frame.record and all(shard.leader for shard in frame.shards)
        self._began = self._began or is_well or status.uptime_ms >= _SETTLE_S * 1000
        if self._began:
            events = self._narrator.tell(frame, self._member.cluster.state, after_gap=self._has_gap)
            records: list[Record] = [*events, *self._samples(frame, lost, down)]
            is_moving = any(job.state == "running" for job in frame.jobs)
            every_s = max(_SCENE_S, self._idle_s) / (3 if is_moving else 1)
            self._owes_scene = self._owes_scene or bool(events)
            if self._age("scene") >= (self._scene_s if self._owes_scene else every_s) - _BEAT_S:
                self._did("scene")
                records.append(scene := Scene.of(frame, status))
                self._owes_scene, self._scene_s = False, scene.size / _SCENE_BYTES_PER_S
            if events:
                self._did("changed")
            self._keep(records)
        news, self._news = self._news, asyncio.Event()
        news.set()

    def _samples(self, frame: Frame, lost: int, down: int) -> list[Sample]:
        """The samples for the time since the last one."""
        pace_s = self._pace_s
        span = pace_s if self._has_gap else self._age("sample")
        self._did("sample")
        totals = self._take_totals(frame)
        rates = (totals.writes, totals.reads, totals.p50, totals.p99)
        before, self._wrong = self._wrong, (lost, down)
        if before == self._wrong or span < 2 * pace_s:
            return [Sample(frame.t, round(span, 3), *rates, lost, down)]
        # An earlier change would have been noticed at an earlier beat.
        return [
            Sample(frame.t - pace_s, round(span - pace_s, 3), *rates, *before),
            Sample(frame.t, pace_s, *rates, lost, down),
        ]

    def _take_totals(self, frame: Frame) -> Totals:
        """The rates since the last sample. Those of the frame cover only a part of that time if a request has
        fetched figures in between."""
        before, self._sampled = self._sampled, {}
        rates = []
        for node in frame.nodes:
            heard = self._member.exchange.heard.get(node.id)
            if heard is None or node.seen != "live":
                continue
            new = self._sampled[node.id] = heard.figures
            old = before.get(node.id, new)
            seconds = (new.uptime_us - old.uptime_us) / 1e6
            if old.life == new.life and seconds > 0:
                rates.append(rates_between(old.vitals, new.vitals, seconds))
            elif heard.rates is not None:
                rates.append(heard.rates)
        return totals_of(rates)

    def _own_event(self, kind: str, what: str) -> Event:
        member = self._member
        text = f"{member.config.own.name} {what}"
        return Event(member.clock.wall_ms() / 1000, kind, "info", text, member.config.node_id)

    def _keep(self, records: list[Record]) -> None:
        for record in records:
            self.chronicle.add(record)
        # The last room on a disk is for clients' data.
        if self._member.disk.space.is_ample:
            self._aside(partial(self._write, records))

    def _restore(self, earlier: Chronicle) -> None:
        earlier.continue_with(self.chronicle)
        self.chronicle = earlier

    def _measure(self) -> None:
        self._did("measured")
        walks = self._age("walked") >= _WALK_S or self._age("watched") < _WATCHED_S
        if walks:
            self._did("walked")

        def look() -> None:
            if walks:
                self._used = used_bytes(self._directory)
            self._back(self._member.meter.measured, measure(self._directory, self._used))

        self._aside(look)

    # The thread

    def _aside(self, job: Callable[[], None]) -> None:
        """Let the thread do this, unless the disk hangs and too much waits already."""
        if self._jobs.qsize() < limits.CHRONICLE_WRITES_MAX:
            self._jobs.put(job)

    def _back(self, call: Callable[..., None], *arguments: object) -> None:
        with suppress(RuntimeError):  # The loop has ended.
            self._loop.call_soon_threadsafe(call, *arguments)

    def _work(self) -> None:
        while (job := self._jobs.get()) is not None:
            try:
                job()
            except Exception as error:
                logger.error("chronicle_failed", exc_info=error)
        os.close(self._directory)
        self._back(self._ended.set)

    def _write(self, records: list[Record]) -> None:
        if self._is_replaced():
            return
        try:
            self._files.append(records)
        except OSError as error:
            if not self._writes_fail:
                logger.warning(
                    "chronicle_not_written",
                    reason=str(error),
                    meaning="the node works as usual, but a restart will lose the console's history",
                )
            self._writes_fail = True

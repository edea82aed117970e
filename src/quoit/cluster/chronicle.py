"""What a node remembers of the cluster's past: samples of its load, events, and whole frames.

It is for people, and nothing in the cluster depends on it. It has no keys, values or secrets. Each series has
a limit, beyond which its oldest records go. Changes of leaders are a series of their own, because one failure
in a large cluster causes thousands, which must not displace the other events.
"""

import math
import zlib
from bisect import bisect_right
from collections.abc import Iterable
from heapq import merge
from itertools import takewhile
from operator import attrgetter

import msgspec

from quoit.base import limits
from quoit.cluster.frame import Frame
from quoit.cluster.narrator import Event
from quoit.cluster.packed_records import PackedRecords
from quoit.cluster.status import NodeStatus

__all__ = ["SERIES", "Chronicle", "Curves", "Record", "Sample", "Scene", "series_of"]

_ID = attrgetter("id")
_REACH_S = 6 * 3600
"""Scenes are thinned out rather than cut off, so that they reach back at least so far."""
_THINNED = 8
"""One scene in so many goes at a time."""
_WITHHELD = "the node's log has the details"


class Sample(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The cluster during the `span` seconds before `t`. `lost` shards had no leader, and `down` nodes did not
    answer."""

    t: float
    span: float
    writes: float | None
    reads: float | None
    p50: float | None
    p99: float | None
    lost: int
    down: int


class Scene(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A frame and the node's status at the same moment, each as compressed JSON."""

    t: float
    frame: bytes
    status: bytes

    @classmethod
    def of(cls, frame: Frame, status: NodeStatus) -> "Scene":
        """The scene of these two."""
        # A description of damage may quote the damaged data.
        texts = {
            name: _WITHHELD for name in ("rebuilding", "lost", "mended") if getattr(status, name)
        }
        status = msgspec.structs.replace(status, **texts)
        # The status already says which disks are full, also in the scenes of older releases.
        frame = msgspec.structs.replace(frame, full=msgspec.UNSET)
        return cls(
            frame.t, *(zlib.compress(msgspec.json.encode(one), 1) for one in (frame, status))
        )

    @property
    def size(self) -> int:
        """Its bytes in the chronicle."""
        return len(msgspec.msgpack.encode(self))


class Curves(msgspec.Struct):
    """The cluster over time. Each list has a value for each step, or null where the node has no samples.

    t       When each step begins.
    writes  Mean per second.
    reads   Mean per second.
    p50     Mean of the median latencies, in milliseconds.
    p99     The worst 99th percentile of the latency, in milliseconds.
    lost    The most shards without a leader.
    down    The most nodes that did not answer.
    """

    t: list[float]
    writes: list[float | None]
    reads: list[float | None]
    p50: list[float | None]
    p99: list[float | None]
    lost: list[int | None]
    down: list[int | None]


Record = Sample | Scene | Event
SERIES: dict[str, type[Record]] = {
    "samples": Sample, "scenes": Scene, "events": Event, "leaders": Event,
}  # fmt: skip


def series_of(record: Record) -> str:
    """The name of the series to which the record belongs."""
    if isinstance(record, Event):
        return "leaders" if record.kind == "leader" else "events"
    return "samples" if isinstance(record, Sample) else "scenes"


class Chronicle:
    """Samples and scenes are in the order of their times, and events in that of their ids.

    newest  the id of the newest event
    """

    def __init__(self) -> None:
        self._samples = PackedRecords(Sample)
        self._scenes = PackedRecords(Scene)
        self._events = PackedRecords(Event)
        self._leaders = PackedRecords(Event)
        self.newest = 0

    def add(self, record: Record) -> None:
        """Remember the record. An event without an id gets one. If the clock was set back, the samples and
        scenes that now lie in the future stay, because it may be corrected. They are the first to go when
        room is needed, or a clock that was once far ahead would leave none for the present."""
        if isinstance(record, Event):
            self._add_event(record)
        elif isinstance(record, Sample):
            self._add_sample(record)
        else:
            self._add_scene(record)

    def _add_event(self, event: Event) -> None:
        # With the time in it, an id is new even if the files are lost.
        event.id = event.id or max(self.newest + 1, int(event.t * 1e6))
        self.newest = max(self.newest, event.id)
        events, most = self._events, limits.CHRONICLE_EVENTS_MAX
        if event.kind == "leader":
            events, most = self._leaders, limits.CHRONICLE_LEADERS_MAX
        events.insert(len(events), event)
        if len(events) > most:
            del events[0]

    def _add_sample(self, sample: Sample) -> None:
        samples, times = self._samples, self._samples.times
        samples.insert(bisect_right(times, sample.t), sample)
        if len(samples) > limits.CHRONICLE_SAMPLES_MAX:
            del samples[-1 if times[-1] > sample.t else 0]

    def _add_scene(self, scene: Scene) -> None:
        self._scenes.insert(bisect_right(self._scenes.times, scene.t), scene)
        while self._scenes.size > limits.CHRONICLE_SCENE_BYTES_MAX:
            times = self._scenes.times
            if times[-1] > scene.t:
                del self._scenes[-1]
            elif len(times) < _THINNED or times[1] < scene.t - _REACH_S:
                del self._scenes[0]
            else:
                self._thin()

    def _thin(self) -> None:
        """Remove the scenes that leave the smallest gaps for their age. Otherwise a few restless minutes of a
        large cluster would displace all that came before."""
        times = self._scenes.times

        def gap(at: int) -> float:
            return (times[at + 1] - times[at - 1]) / (times[-1] - times[at] + 60)

        gone: set[int] = set()
        for at in sorted(range(1, len(times) - 1), key=gap):
            if at - 1 not in gone and at + 1 not in gone and len(gone) < len(times) // _THINNED:
                gone.add(at)
        kept = (scene for at, scene in enumerate(self._scenes) if at not in gone)
        self._scenes = PackedRecords(Scene, kept)

    def continue_with(self, later: "Chronicle") -> None:
        """Add all records of a chronicle that began after this one."""
        records: list[Record] = [*later._samples, *later._scenes, *later._events, *later._leaders]
        for record in records:
            self.add(record)
        self._events = PackedRecords(Event, sorted(self._events, key=_ID))
        self._leaders = PackedRecords(Event, sorted(self._leaders, key=_ID))

    # Questions

    @property
    def oldest(self) -> float | None:
        """The time of the oldest scene."""
        return self._scenes.times[0] if self._scenes else None

    def _scene(self, t: float) -> Scene | None:
        place = bisect_right(self._scenes.times, t)
        return self._scenes[place - 1] if place else None

    def frame_at(self, t: float) -> Frame | None:
        """The last frame at or before `t`."""
        scene = self._scene(t)
        if scene is None:
            return None
        frame = msgspec.json.decode(zlib.decompress(scene.frame), type=Frame)
        frame.oldest = self._scenes.times[0]
        peers = msgspec.json.decode(zlib.decompress(scene.status))["peers"]
        frame.full = [peer["id"] for peer in peers if peer.get("full")]
        return frame

    def status_at(self, t: float) -> bytes | None:
        """The node's last status at or before `t`, as JSON."""
        scene = self._scene(t)
        return zlib.decompress(scene.status) if scene is not None else None

    def events(self) -> Iterable[Event]:
        """All events, newest first."""
        return merge(reversed(self._events), reversed(self._leaders), key=_ID, reverse=True)

    def events_after(self, number: int) -> list[Event]:
        """The events whose ids are above `number`, oldest first."""
        return list(takewhile(lambda event: event.id > number, self.events()))[::-1]

    def curves(self, begin: float, end: float, step: float) -> Curves:
        """The samples from `begin` to `end` in steps of `step` seconds, or longer ones if there would be too
        many. A sample counts in each step that its span touches."""
        step = max(step, (end - begin) / limits.CHRONICLE_POINTS_MAX)
        count = min(limits.CHRONICLE_POINTS_MAX, max(1, math.ceil((end - begin) / step)))
        steps: list[list[Sample]] = [[] for _ in range(count)]
        for sample in takewhile(lambda one: one.t > begin, reversed(self._samples)):
            first = max(0, math.floor((sample.t - sample.span - begin) / step))
            for place in range(first, min(count, math.ceil((sample.t - begin) / step))):
                steps[place].append(sample)
        return Curves(
            [round(begin + place * step, 3) for place in range(count)],
            [_mean(some, "writes") for some in steps],
            [_mean(some, "reads") for some in steps],
            [_mean(some, "p50") for some in steps],
            [max((one.p99 for one in some if one.p99 is not None), default=None) for some in steps],
            [max((one.lost for one in some), default=None) for some in steps],
            [max((one.down for one in some), default=None) for some in steps],
        )


def _mean(samples: list[Sample], name: str) -> float | None:
    total = seconds = 0.0
    for sample in samples:
        if (value := getattr(sample, name)) is not None:
            total += value * sample.span
            seconds += sample.span
    return round(total / seconds, 3) if seconds else None

"""Says in plain sentences what has changed from one frame to the next.

The events are what one node saw, to the second or so. The reason for a new leader is what this node knows of
the previous one, because no message of the agreement cores carries a reason.
"""

from collections import Counter
from collections.abc import Iterator
from typing import Any

import msgspec

from quoit.base.words import count
from quoit.cluster.disks import is_almost_full
from quoit.cluster.frame import Frame, FrameJob, FrameNode, FrameShard
from quoit.cluster.state import DEAD, JOINING, LIVE, ClusterState, Settings

__all__ = ["Event", "Narrator", "leaderless"]

_STALE_S = 3.0
"""For so long after a freeze, a node may still believe in the leaders that it knew before."""


class Event(msgspec.Struct, gc=False):
    """Something that happened.

    kind   seen, dead, join, removed, leader, split, merge, job, setting, start, stop or note.
    level  good, info, warn or bad.
    text   A sentence; empty for a change of leader, which a note sums up.
    node   The node that it is about. For `leader`, the new one, or 0 if there is none.
    seen   For `seen`: live, suspect, unreachable or dead.
    why    For `leader`: what preceded the change.
    id     Higher for each later event of the same node.
    """

    t: float
    kind: str
    level: str
    text: str
    node: int | None = None
    shard: int | None = None
    term: int | None = None
    seen: str | None = None
    why: str | None = None
    id: int = 0


def leaderless(last: Frame | None, frame: Frame) -> int:
    """How many shards have no leader. After each split, some slots have no known shard for a moment. They
    count only if that was so in the previous frame, too."""
    unknown = {(shard.lo, shard.hi) for shard in last.shards if shard.id < 0} if last else set()
    return sum(
        not one.leader and (one.id >= 0 or (one.lo, one.hi) in unknown) for one in frame.shards
    )


def _shown(value: object) -> str:
    return ("on" if value else "off") if isinstance(value, bool) else str(value) or "empty"


_SEEN = {
    "live": ("good", "{name} answers again"),
    "suspect": ("warn", "{name} is silent"),
    "unreachable": ("warn", "{asked} cannot reach {name}"),
    "dead": ("warn", "{asked} has given up on {name}"),
}


class Narrator:
    """_last      the previous frame, or None
    _began     the time of the first frame
    _thawed    the time of the last frame that followed a freeze of this node
    _mapped    the last frame in which the shard of each slot was known
    _settings  the cluster's settings at that time; None until there is a record
    _leaders   shard -> its last leader that was not 0
    _lost      since when some shards have had no leader, and the most that had none; None if all have one
    _differed  the highest `differed` since all of `_counted` last had figures. A restart lowers the sum
    _counted   the nodes that had figures when `differed` last had that value. The others have no share in it
    _names     node -> its name, also after it was removed
    _full      the nodes whose disks were last said to be almost full
    _paused    the nodes whose clients were last said to be paused
    _damaged   the nodes that were last said to have damaged replicas
    """

    def __init__(self) -> None:
        self._last: Frame | None = None
        self._began = 0.0
        self._thawed = float("-inf")
        self._mapped: Frame | None = None
        self._settings: Settings | None = None
        self._leaders: dict[int, int] = {}
        self._lost: tuple[float, int] | None = None
        self._names: dict[int, str] = {}
        self._full: set[int] = set()
        self._paused: set[int] = set()
        self._damaged: set[int] = set()
        self._differed = 0
        self._counted: set[int] = set()
        self._t = 0.0

    def tell(self, frame: Frame, state: ClusterState, *, after_gap: bool = False) -> list[Event]:
        """The events since the last call. The first call tells who leads, and what is wrong already.
        `after_gap` means that the node has not watched the cluster since the last call."""
        last, self._t = self._last, frame.t
        if last is None:
            self._began = frame.t
        elif after_gap:
            self._thawed = frame.t
        self._names.update((node.id, node.name) for node in frame.nodes)
        events = [*self._nodes(last, frame), *self._disks(frame), *self._pauses(frame)]
        events += self._damage(frame)
        if all(shard.id >= 0 for shard in frame.shards):
            events += self._slots(self._mapped or frame, frame)
            self._mapped = frame
        events += self._leaderships(last, frame, state)
        events += self._outage(last, frame)
        events += self._changed_settings(state)
        if last is not None:
            events += self._jobs(last, frame)
            if frame.differed > self._differed:
                events.append(self._event("note", "bad", "a replica differed from the others"))
        # A node is removed only after the job that decommissions it.
        emptied = {job.node for job in frame.jobs if job.kind == "decommission"}
        events.sort(key=lambda one: one.kind == "removed" and self._name(one.node or 0) in emptied)
        missing = (one.id for one in frame.nodes if one.reported is None)
        if frame.differed >= self._differed or self._counted.isdisjoint(missing):
            self._differed = frame.differed
            self._counted = {one.id for one in frame.nodes if one.reported is not None}
        self._last = frame
        return events

    def _event(self, kind: str, level: str, text: str, **more: Any) -> Event:
        return Event(self._t, kind, level, text, **more)

    def _name(self, node: int) -> str:
        return self._names.get(node, f"node {node}")

    # Nodes

    def _nodes(self, last: Frame | None, frame: Frame) -> Iterator[Event]:
        before = {node.id: node for node in last.nodes} if last is not None else {}
        for node in frame.nodes:
            old = before.pop(node.id, None)
            if old is None and last is not None:
                yield self._event("join", "info", f"{node.name} joined the cluster", node=node.id)
                continue
            is_new = JOINING in (node.state, (old or node).state)
            was = old.seen if old else "live"
            # A node that comes back is suspect for a moment.
            if node.seen != was and (was == "live" or node.seen != "suspect") and not is_new:
                level, text = _SEEN[node.seen]
                text = text.format(name=node.name, asked=self._name(frame.asked))
                yield self._event("seen", level, text, node=node.id, seen=node.seen)
            if old is not None:
                yield from self._node(old, node)
        for gone in before.values():
            # A node that has lost its directory can join again under its name, with a new id.
            former = "the former " if any(node.name == gone.name for node in frame.nodes) else ""
            text = f"{former}{gone.name} was removed from the cluster"
            yield self._event("removed", "info", text, node=gone.id)

    def _node(self, old: FrameNode, node: FrameNode) -> Iterator[Event]:
        if node.state != old.state and (old.state, node.state) != (JOINING, LIVE):
            if node.state == DEAD:
                yield self._event("dead", "warn", f"{node.name} was declared dead", node=node.id)
            else:
                now = "in service again" if node.state == LIVE else node.state
                yield self._event("note", "info", f"{node.name} is {now}", node=node.id)
        if old.version and node.version and node.version != old.version:
            text = f"{node.name} runs version {node.version} now, after {old.version}"
            yield self._event("note", "info", text, node=node.id)

    def _disks(self, frame: Frame) -> Iterator[Event]:
        for node in frame.nodes:
            if node.free is None or not node.disk:
                continue
            disk = f"the disk of {node.name}"
            if node.id not in self._full and is_almost_full(node.free, node.disk):
                self._full.add(node.id)
                yield self._event("note", "warn", f"{disk} is almost full", node=node.id)
            # The margin keeps a disk near the limit from causing an event in each frame.
            elif node.id in self._full and not is_almost_full(node.free * 4 // 5, node.disk):
                self._full.remove(node.id)
                yield self._event("note", "good", f"{disk} has room again", node=node.id)

    def _pauses(self, frame: Frame) -> Iterator[Event]:
        for node in frame.nodes:
            if node.paused_s and node.id not in self._paused:
                self._paused.add(node.id)
                text = f"CLIENT PAUSE holds the clients of {node.name} for {node.paused_s:,} s"
                yield self._event("note", "warn", text, node=node.id)
            elif node.id in self._paused and not node.paused_s and node.clients is not None:
                self._paused.remove(node.id)
                yield self._event("note", "good", f"the pause on {node.name} is over", node=node.id)

    def _damage(self, frame: Frame) -> Iterator[Event]:
        for node in frame.nodes:
            if node.damaged and node.id not in self._damaged:
                self._damaged.add(node.id)
                yield self._event("note", "bad", f"{node.name} has damaged replicas", node=node.id)
            elif node.id in self._damaged and not node.damaged and node.clients is not None:
                self._damaged.remove(node.id)
                # That need not be good news, because an older release reports none at all.
                text = f"{node.name} reports no more damaged replicas"
                yield self._event("note", "info", text, node=node.id)

    # Shards

    def _slots(self, last: Frame, frame: Frame) -> Iterator[Event]:
        before, now = {one.id for one in last.shards}, {one.id for one in frame.shards}
        for new in frame.shards:
            if new.id not in before and (parent := _owner(last, new.lo)) in now:
                text = (
                    f"shard {parent} was split; slots {new.lo} to {new.hi} are shard {new.id} now"
                )
                yield self._event("split", "info", text, shard=parent)
        for old in last.shards:
            if old.id not in now:
                self._leaders.pop(old.id, None)
                if (heir := _owner(frame, old.lo)) in before:
                    text = f"shard {old.id} was merged into shard {heir}"
                    yield self._event("merge", "info", text, shard=heir)

    def _leaderships(
        self, last: Frame | None, frame: Frame, state: ClusterState
    ) -> Iterator[Event]:
        before = {one.id: one for one in last.shards} if last is not None else {}
        nodes = {node.id: node for node in frame.nodes}
        taken: Counter[int] = Counter()
        for shard in frame.shards:
            old, previous = before.get(shard.id), self._leaders.get(shard.id, 0)
            if shard.id < 0 or (old is not None and old.leader == shard.leader):
                continue
            if old is None:
                why = (
                    "the shard is new" if last else f"found when {self._name(frame.asked)} started"
                )
            else:
                why = self._why(shard, old.leader, nodes, state)
            yield self._event(
                "leader", "info" if shard.leader else "warn", "", node=shard.leader, shard=shard.id,
                term=shard.term, why=why,
            )  # fmt: skip
            if shard.leader:
                self._leaders[shard.id] = shard.leader
                if previous not in (0, shard.leader):
                    taken[previous] += 1
        for node, number in taken.items():
            text = f"{count(number, 'shard')} that {self._name(node)} led got a new leader"
            yield self._event("note", "info", text, node=node)

    def _why(
        self, shard: FrameShard, old: int, nodes: dict[int, FrameNode], state: ClusterState
    ) -> str:
        voters = [one.node for one in shard.members if one.role in ("leader", "follower")]
        answering = [one for one in voters if one in nodes and nodes[one].seen == "live"]
        if not shard.leader and len(answering) < shard.needs:
            return f"no quorum: {len(answering)} of {len(voters)} voters answer"
        if not old:
            return "election after a time without a leader"
        name = self._name(old)
        if old not in nodes or nodes[old].seen != "live":
            return f"{name} stopped answering"
        if not shard.leader:
            return f"{name} no longer leads"
        if nodes[old].state != LIVE:
            return f"{name} is {nodes[old].state}"
        wanted = state.shard(shard.id)
        if old not in voters or (wanted is not None and old not in wanted.replicas):
            return f"the replica of {name} moves away"
        if wanted is not None and wanted.replicas[:1] == (shard.leader,):
            return f"{self._name(shard.leader)} is the preferred leader"
        return f"{name} handed over or was outvoted"

    def _outage(self, last: Frame | None, frame: Frame) -> Iterator[Event]:
        lost = leaderless(last, frame)
        since, most = self._lost or (frame.t, 0)
        if lost > most:
            have = "has" if lost == 1 else "have"
            text = f"{lost} of {count(len(frame.shards), 'shard')} {have} no leader"
            if len(frame.shards) == 1:
                text = "the only shard has no leader"
            yield self._event("note", "bad", text)
        elif most and not lost:
            name, seconds = self._name(frame.asked), max(1, round(frame.t - since))
            if since == self._began:
                took = f"; {name} started during the outage and saw its last {seconds} s"
            elif 0 <= since - self._thawed <= _STALE_S:
                took = ""  # The outage may have begun at any time during the freeze.
            else:
                took = f"; {count(most, 'shard')} had none for up to {seconds} s"
            yield self._event("note", "good", f"all shards have a leader again{took}")
        self._lost = (since, max(most, lost)) if lost else None
        if frame.record != (last is None or last.record):
            level, has = ("good", "a leader again") if frame.record else ("warn", "no leader")
            yield self._event("note", level, f"the cluster's record has {has}")

    # The record

    def _jobs(self, last: Frame, frame: Frame) -> Iterator[Event]:
        before = {job.id: job.state for job in last.jobs}
        for job in frame.jobs:
            # A node that has just got the record sees jobs of long ago.
            if job.id not in before and (job.ended_ms or frame.t * 1000) >= (last.t - 60) * 1000:
                before[job.id] = "running"
                text = f"{_title(job)} began: {count(job.copies, 'replica')} to copy"
                yield self._event("job", "info", text)
            if before.get(job.id, job.state) != job.state:
                level, end = {"done": ("good", "is done"), "failed": ("bad", "failed")}.get(
                    job.state, ("info", f"was {job.state}")
                )
                reason = f": {job.reason}" if job.reason else ""
                yield self._event("job", level, f"{_title(job)} {end}{reason}")

    def _changed_settings(self, state: ClusterState) -> Iterator[Event]:
        before, self._settings = self._settings, state.settings if state.nodes else None
        if before is None or before == state.settings:
            return
        for name in Settings.__struct_fields__:
            old, new = getattr(before, name), getattr(state.settings, name)
            if old != new:
                text = f"the setting {name} changed from {_shown(old)} to {_shown(new)}"
                yield self._event("setting", "info", text)


def _title(job: FrameJob) -> str:
    return f"job {job.id} ({job.kind}{f' of {job.node}' if job.node else ''})"


def _owner(frame: Frame, slot: int) -> int | None:
    return next((shard.id for shard in frame.shards if shard.lo <= slot <= shard.hi), None)

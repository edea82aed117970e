"""Each node's report to the leader of the meta shard: its load, and the shards that it leads.

The size of a shard is estimated from a sample (shard/sample.py), which is renewed once a minute, and
after a split or a merge. Plans use the size to compare shards, and no correctness depends on it.
"""

from bisect import bisect_left, bisect_right
from itertools import islice

from quoit.cluster.membership import Membership
from quoit.cluster.messages import (
    BEHIND_SPLIT,
    UNCOMMITTED,
    Load,
    NodeReport,
    OperationRequest,
    ShardReport,
)
from quoit.cluster.observed import HANGS_US
from quoit.data.tally import keys_of_databases
from quoit.node.config import NodeConfig
from quoit.node.disk import Disk
from quoit.node.service import Service
from quoit.node.services.announcements import Announcements
from quoit.node.services.snapshot_receiving import IncomingSnapshots
from quoit.node.services.snapshots import Snapshots
from quoit.node.shards import Shards
from quoit.shard.replica import Replica
from quoit.shard.sample import RECORDS, Sample, take_sample

__all__ = ["Reports", "middle"]

EVERY_US = 1_000_000
_SAMPLE_US = 60_000_000
_SMOOTHING = 8
_SLOTS_MIN = 64
"""From fewer commands one cannot tell where a shard's load is."""
_SAMPLES_AT_ONCE = 4
"""How many shards are sampled for one report, so that a node with many shards does not sample all in one
turn."""
_NEW_AT_ONCE = 2
"""How many shards without a sample of their present slots get one just before a report."""


class Reports(Service):
    """What this node reports.

    samples  shard -> a sample of its records
    epochs   shard -> the epoch that its slots had when the sample was taken
    ops      shard -> its number of commands so far, and when that was counted
    rates    shard -> commands per second, smoothed over several seconds, and the epoch of its slots meanwhile
    lag_us   the longest delay of a tick since the last report
    load     the load in the last report
    """

    gets_each_tick = True
    """A missing tick would count as a delay."""

    def __init__(
        self,
        config: NodeConfig,
        disk: Disk,
        shards: Shards,
        membership: Membership,
        snapshots: Snapshots,
        incoming: IncomingSnapshots,
        announcements: Announcements,
    ) -> None:
        self.config = config
        self.disk = disk
        self.shards = shards
        self.membership = membership
        self.snapshots = snapshots
        self.incoming = incoming
        self.announcements = announcements
        self.samples: dict[int, Sample] = {}
        self.epochs: dict[int, int] = {}
        self.ops: dict[int, tuple[int, int]] = {}
        self.rates: dict[int, tuple[float, int]] = {}
        self.lag_us = 0
        self.load = Load()
        self.ticked_us = 0

    def tick(self, now_us: int) -> None:
        """Measure how late the tick is, which shows how busy the event loop was."""
        if self.ticked_us:
            late = now_us - self.ticked_us - self.config.longest_tick_us
            self.lag_us = max(self.lag_us, late)
        self.ticked_us = now_us

    def measure(self, now_us: int) -> None:
        """Measure the load and rates of the last second."""
        is_full = not self.disk.space.has_room
        sync_us = self.disk.take_slowest_us(now_us)
        for shard in (*self.incoming.incoming, *self.incoming.paused):
            # A node that only waits for its first copy has no log write that could show a hang.
            if (flushing_us := self.incoming.flushing_us(shard, now_us)) > HANGS_US:
                sync_us = max(sync_us, flushing_us)
        self.load = Load(sync_us, self.lag_us, is_full)
        self.lag_us = 0
        serving = self.shards.serving
        for shard, replica in serving.items():
            before, at_us = self.ops.get(shard, (replica.ops, now_us))
            if now_us > at_us:
                rate = (replica.ops - before) * 1e6 / (now_us - at_us)
                # A short burst is no reason to move or to split a shard.
                smooth = self._rate_of(replica)
                self.rates[shard] = (smooth + (rate - smooth) / _SMOOTHING, replica.state.epoch)
            self.ops[shard] = (replica.ops, now_us)
        # With many shards, samples become old faster than they are renewed, so the oldest go first.
        old = [replica for replica in serving.values() if self._is_old(replica, now_us)]
        for replica in sorted(old, key=self._sampled_us)[:_SAMPLES_AT_ONCE]:
            self._sample(replica, now_us)
        for known in (self.ops, self.rates, self.samples, self.epochs):
            for shard in [shard for shard in known if shard not in serving]:
                del known[shard]

    def _rate_of(self, replica: Replica) -> float:
        """The shard's smoothed rate. After a split it begins at 0, like that of the new half. Otherwise the
        load that the shard has given away would split it again."""
        rate, epoch = self.rates.get(replica.id, (0.0, 0))
        return rate if epoch == replica.state.epoch else 0.0

    def _sample(self, replica: Replica, now_us: int) -> None:
        self.samples[replica.id] = take_sample(replica, _keys(replica), now_us)
        self.epochs[replica.id] = replica.state.epoch

    def _sample_of(self, replica: Replica) -> Sample | None:
        """The shard's sample, unless that was taken from other slots."""
        is_current = self.epochs.get(replica.id) == replica.state.epoch
        return self.samples.get(replica.id) if is_current else None

    def _sampled_us(self, replica: Replica) -> int:
        """When the shard's sample was taken; 0 if it has none."""
        sample = self._sample_of(replica)
        return sample.at_us if sample is not None else 0

    def _sample_new(self) -> None:
        """Sample the halves of a split, and shards that this node has begun to lead, before their first
        report. The next split or plan may be based on it."""
        serving = self.shards.serving.values()
        new = (one for one in serving if self._sample_of(one) is None)
        for replica in islice(new, _NEW_AT_ONCE):
            self._sample(replica, self.ticked_us)

    def _is_old(self, replica: Replica, now_us: int) -> bool:
        sample = self._sample_of(replica)
        if sample is None:
            return True
        # The mean of a few records says little about many new ones.
        grown = sample.keys < RECORDS and _keys(replica) > 2 * sample.keys
        return grown or now_us - sample.at_us >= _SAMPLE_US

    def includes(self, shard: int) -> bool:
        """Whether a report would include the shard now."""
        replica = self.shards.serving.get(shard)
        return replica is not None and replica.core.members_durable and replica.core.is_leader

    def report(self, version: int) -> NodeReport:
        """The current report, for a node whose copy of the record has this version. Load and rates
        are those of the last second."""
        self._sample_new()
        shards = {
            shard: self.shard(replica)
            for shard, replica in self.shards.serving.items()
            if self.includes(shard)
        }
        halves = {shard for shard in self.shards.unborn if not self._has_left(shard)}
        here = len(self.shards.replicas.keys() | halves)
        connected = tuple(self.shards.links.connected)
        return NodeReport(
            self.load, shards, self.snapshots.job, self.snapshots.costs(), version, here, connected
        )

    def _has_left(self, half: int) -> bool:
        """Whether the leader of a new shard has announced members without this node. That would end a
        replica, but a half stays until the next flush, which never ends on a disk that hangs."""
        known = self.announcements.known.get(half)
        return known is not None and self.config.node_id not in known.members.everyone

    def shard(self, replica: Replica) -> ShardReport:
        """The report about a shard that this node leads."""
        shard, term, keys = replica.id, replica.core.term, _keys(replica)
        under_way, waits_for, failure = None, "", (0, "")
        newest = self.membership.operations.get(shard)
        if newest is not None and newest.term == term:
            if newest.state == "running":
                request, waits_for = newest.request, newest.waits_for
                under_way = OperationRequest(request.kind, shard, request.node, request.source)
            elif newest.reason == BEHIND_SPLIT:
                failure = (newest.id, UNCOMMITTED)
            else:
                failure = (newest.id, newest.reason)
        sample = self._sample_of(replica)
        low, high = replica.state.slot_low, replica.state.slot_high
        # Some of these commands may be from before a split.
        used = sorted(slot for slot in replica.used_slots if low <= slot <= high)
        return ShardReport(
            replica.state.members or replica.core.members, replica.state.config_index,
            self.config.node_id, term, under_way, waits_for, failure, keys,
            sample.bytes_of(keys) if sample is not None else 0, self._rate_of(replica),
            (low, high), replica.state.epoch, middle(used),
        )  # fmt: skip


def middle(slots: list[int]) -> int:
    """The slot at which a split would halve the load, of which `slots` is a sorted sample; 0 if one of the
    halves would have less than a quarter of it."""
    if len(slots) < _SLOTS_MIN:
        return 0
    half = len(slots) // 2
    before, after = bisect_left(slots, slots[half]), bisect_right(slots, slots[half])
    at, below = (slots[half], before) if half - before < after - half else (slots[half] + 1, after)
    return at if len(slots) <= 4 * below <= 3 * len(slots) else 0


def _keys(replica: Replica) -> int:
    return sum(keys_of_databases(replica.state.counts).values())

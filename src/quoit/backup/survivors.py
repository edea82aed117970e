"""Finds the newest data that the remaining nodes of a cluster have, and writes them into one engine.

A replica's data are its part of the engine and all later entries of its log, because a minority cannot know
which of these were committed. Of several replicas of one shard, the one that would win an election is the
newest. But older copies of a majority can elect a leader, and so get a later term without the later writes.
`_forks` finds their replicas, which count last.

Replicas disagree about who has which slots if one has missed a split or a merge. Whenever slots
change hands, their epoch rises (shard/state.py), so the claim with the greatest epoch wins.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from itertools import groupby
from typing import NamedTuple

from msgspec.structs import replace

from quoit.backup.create import Progress
from quoit.backup.errors import Conflict
from quoit.base.errors import Corruption, DiskFault
from quoit.base.limits import SLOTS
from quoit.base.seams import Disk
from quoit.base.slots import META_SHARD
from quoit.cluster.command import RECORD_KEY, record_in
from quoit.cluster.state import ClusterState, decode_cluster
from quoit.data.effects import Effects
from quoit.data.keys import MAIN, shard_ranges
from quoit.data.tally import keys_of_databases
from quoit.node.inventory import applied_indexes, stored_states
from quoit.placement.shard_map import ShardRange
from quoit.quorum.agreement import GIVE, Entry
from quoit.shard.intents import is_intent, transactions_range
from quoit.shard.merging import Take
from quoit.shard.replay import Base, Position, Replay, Step, steps
from quoit.shard.state import ShardState
from quoit.storage.api import Engine
from quoit.storage.entry_reader import EntryFiles, ShardReader
from quoit.storage.recovery import look_at
from quoit.storage.shard_scan import ShardScan

__all__ = ["Remains", "Survivor", "newest_record"]

_PART_BYTES = 1024 * 1024


class Survivor:
    """What a stopped node has. Reading it may raise Corruption or DiskFault.

    name    how people know the node's directory
    states  shard -> its state record. The engine has none for a first shard until its first flush
    scans   shard -> what the log has of it
    """

    def __init__(self, name: str, engine: Engine, log: Disk, first: Iterable[ShardRange]) -> None:
        self.name = name
        self.engine = engine
        self.log = log
        found = look_at(log, applied_indexes(engine))
        self.scans = found.scans
        self._has_log = bool(found.highest) and not (found.damaged or found.amnesia)
        self._first = {
            place.id: ShardState(slot_low=place.slot_low, slot_high=place.slot_high)
            for place in first
            if self.has_entries(place.id)
        }
        self.states = self._first | stored_states(engine)

    def has_entries(self, shard: int) -> bool:
        """Whether the log has entries of the shard."""
        return shard in self.scans and bool(self.scans[shard].entries)

    def had_entries(self, child: int) -> bool:
        """Whether the log shows that a shard has gone on after the split that created it at index 1."""
        scan = self.scans.get(child)
        return scan is not None and max(scan.last_index, scan.must_reach) > 1

    def awaits_snapshot(self, low: int, high: int) -> bool:
        """Whether the engine may have a part of a snapshot in these slots."""
        states = self.states.values()
        return any(
            one.incomplete and one.slot_low <= high and low <= one.slot_high for one in states
        )

    def has_lost_more_than(self, replica: "Replica") -> bool:
        """Whether the log has lost entries that this replica, of any node, may lack."""
        scan = self.scans.get(replica.shard)
        if scan is None:
            is_spare = self._has_log and all(state.removed for state in self.states.values())
            return not (self.scans or is_spare)
        # A new replica counts as damaged, too, until it has caught up.
        is_new = scan.keeps_promises and replica.node is not self
        return scan.damaged and not is_new and self._reach(replica.shard) > replica.last[1]

    def _reach(self, shard: int) -> int:
        """An index that the shard's damaged log may have had."""
        scan, applied = self.scans[shard], self.states.get(shard, ShardState()).applied_index
        # A new half begins at index 1.
        known = max(scan.must_reach, scan.last_index if scan.entries else 1)
        # A goal below the engine's index is no limit (see Shards._reopen). Nor is the 0 of a lost log.
        is_too_low = known < applied and not scan.keeps_promises
        return applied + 1 if is_too_low else scan.must_reach

    def log_end(self, shard: int) -> tuple[int, int]:
        """The term and index at which the shard's log ends. The term is 0 after a replica's removal."""
        scan = self.scans.get(shard) or ShardScan()
        return scan.entries[-1].term if scan.entries else scan.compacted[1], scan.last_index

    def living_shards(self, newest: Mapping[int, "Replica"]) -> set[int]:
        """The users' shards that have gone on in the log, and have neither left the node nor merged.
        `newest` has the newest replica of each shard whose data are whole on some node."""
        return {
            shard
            for shard, scan in self.scans.items()
            if shard != META_SHARD and self.had_entries(shard)
            # The log of a removed replica ends without a term, but so does that of one that has begun anew.
            if self.log_end(shard)[0] or (scan.damaged and scan.keeps_promises)
            if not self.states.get(shard, ShardState()).removed
            if not self._has_merged(shard, newest)
        }

    def _has_merged(self, shard: int, newest: Mapping[int, "Replica"]) -> bool:
        """Whether the shard has given its slots to one that accounts for them. A shard that refuses a merge
        gives to itself. Only then can so much follow that the entry's data are not in memory."""
        gifts = (one for one in self.scans[shard].entries if one.kind == GIVE and one.data)
        taken = {giver for one in newest.values() for giver in one.end.taken}
        # A taker without a whole replica must have merged, too, or be judged by its own log here.
        return any(
            shard in taken or (taker not in newest and (taker in taken or self.log_end(taker)[0]))
            for taker in {int(one.data) for one in gifts} - {shard}
        )

    def replicas(self) -> Iterator["Replica"]:
        """The replicas of users' shards whose data are whole."""
        for shard in self.states:
            if shard != META_SHARD and (replica := self.replica(shard)):
                yield replica

    def replica(self, shard: int) -> "Replica | None":
        """The replica of a shard in `states`, if its data are whole."""
        state, scan = self.states[shard], self.scans.get(shard) or ShardScan()
        if state.removed or state.incomplete or state.applied_index < scan.base:
            return self._from_log(shard, state, scan) if state.incomplete else None
        if not state.applied_index and self.awaits_snapshot(state.slot_low, state.slot_high):
            # The engine was lost, and its data are those of a shard that was split off since.
            state = replace(state, incomplete=True)
        return Replica(self, shard, state, scan)

    def _from_log(self, shard: int, state: ShardState, scan: ShardScan) -> "Replica | None":
        """The replica that the log alone gives, if it has all entries from the cluster's beginning to this
        record. A salvage keeps the record when it drops the copy of a shard whose slots have changed."""
        if scan.base or shard not in self._first or not (state.epoch and state.applied_index):
            return None
        start = replace(self._first[shard], incomplete=True, origin=state.origin)
        replica = Replica(self, shard, start, scan)
        # Other shards may have written to the slots that this one had passed on by then.
        replica.claims = [one for one in replica.claims if one.is_own or one.epoch > state.epoch]
        has_all = replica.last >= (state.applied_term, state.applied_index)
        return replica if has_all and replica.end.epoch >= state.epoch else None


class Claim(NamedTuple):
    """A replica has the data of the slots from `low` to `high`."""

    low: int
    high: int
    epoch: int
    is_own: bool
    """Whether the replica's shard still has the slots."""
    replica: "Replica"

    @property
    def is_outdated(self) -> bool:
        """Whether the data end at or before a split, although the new half has gone on."""
        return not self.is_own and self.epoch in self.replica.outdated


class Replica:
    """One replica of a survivor.

    last       the term and index of its last entry
    end        its position after that entry
    stamp_ms   the time of its last write
    claims     the slots that it has, and those that it has passed on but whose data it still has
    outdated   the epochs of those claims whose slots another shard has used since
    halves     the starts of the shards that its log splits off and that have entries of their own
    decisions  the engine keys of the transactions that it has decided, even if it has forgotten them since.
               The replica of another shard may have missed their end
    """

    def __init__(self, node: Survivor, shard: int, state: ShardState, scan: ShardScan) -> None:
        self.node = node
        self.shard = shard
        self.state = state
        self._scan = scan
        applied = state.applied_index - scan.base
        # The engine can be ahead of the log, whose entries are then those of an earlier leader.
        continues = applied < len(scan.entries) and (
            not applied or scan.entries[applied - 1].term == state.applied_term
        )
        self.last = (state.applied_term, state.applied_index)
        if continues:
            self.last = (scan.entries[-1].term, scan.last_index)
        self.end = Position.of(shard, state)
        self.stamp_ms = state.stamp_ms
        self.claims: list[Claim] = []
        self.outdated: list[int] = []
        self.halves: list[Position] = []
        stored = node.engine.scan(*transactions_range(shard))
        self.decisions = {key for key, _ in stored if not is_intent(key)}
        self._follow_log()

    def steps(self) -> Iterator[Step]:
        """The steps that follow the engine's data."""
        return steps(Position.of(self.shard, self.state), self._entries())

    def lacks(self, term: int, index: int) -> bool:
        """Whether the replica is known to lack this entry. Nothing is known of those before its log."""
        entries, place = self._scan.entries, index - self._scan.base - 1
        if not entries:
            # Perhaps only its log was deleted or set back, and its engine has the newest data.
            return False
        if index >= self.last[1]:
            return (term, index) != self.last
        return 0 <= place < len(entries) and entries[place].term != term

    def contradicts(self, other: "Replica") -> bool:
        """Whether the two logs have different entries with the same index and term. Older copies can reach a
        term that the cluster has had since. Only the entries whose data are in memory are compared."""
        theirs = {(one.index, one.term): one for one in other._scan.entries[other._scan.unloaded :]}
        ours = self._scan.entries[self._scan.unloaded :]
        return any(theirs.get((one.index, one.term), one).data != one.data for one in ours)

    def check_gift(self, halves: list[Position]) -> None:
        """Count a gift that only the log has as outdated, if one of these shards has got its slots since."""
        if self.end.given is not None and not self.state.applied_index:
            _, low, high = self.end.given
            later = (one for one in halves if one.epoch > self.end.epoch)
            if any(one.slot_low <= high and low <= one.slot_high for one in later):
                self.outdated.append(self.end.epoch)

    def _entries(self) -> Iterator[Entry]:
        scan, index = self._scan, self.state.applied_index + 1
        loaded = min(scan.base + scan.unloaded, self.last[1]) + 1
        with closing(EntryFiles(self.node.log)) as files:
            reader = ShardReader(self.shard, files, lambda _: (scan.base, scan.locations))
            while index < loaded:
                entries = reader.entries(index, loaded, _PART_BYTES)
                index += len(entries)
                yield from entries
        yield from scan.entries[index - scan.base - 1 : self.last[1] - scan.base]

    def _follow_log(self) -> None:
        for at, what in self.steps():
            self.end = at
            if isinstance(what, Effects):
                self.stamp_ms = max(self.stamp_ms, what.stamp_ms)
                self.decisions.update(key for key in what.transactions if not is_intent(key))
            elif isinstance(what, Position) and not self.node.has_entries(what.shard):
                # The new half of a split has not begun on this node, or the engine was lost since.
                self._claim(what.slot_low, what.slot_high, what)
                if self.node.had_entries(what.shard):
                    self.outdated.append(what.epoch)
            elif isinstance(what, Position):
                self.halves.append(what)
        end = self.end
        self._claim(end.slot_low, end.slot_high, end, is_own=True)
        if end.given is not None and (self.state.given is None or self._has_gift(*end.given[1:])):
            self._claim(*end.given[1:], end)

    def _claim(self, low: int, high: int, at: Position, *, is_own: bool = False) -> None:
        if low <= high:
            self.claims.append(Claim(low, high, at.epoch, is_own, self))

    def _has_gift(self, low: int, high: int) -> bool:
        """Whether the data that the shard gave away are still there. A snapshot for their taker deletes them,
        and so does its removal."""
        if self.node.awaits_snapshot(low, high):
            return False
        ranges = [pair for pair in shard_ranges(low, high) if pair[0][:1] == MAIN]
        keys = sum(1 for pair in ranges for _ in self.node.engine.scan(*pair))
        return keys == sum(keys_of_databases(self.state.counts).values())


class Remains:
    """The newest data of some survivors. Raises Conflict if these belong to different stores.

    `witnesses` has, for each survivor that was refused as an older copy, those that have heard from its node
    after the copy was made.

    claims   the winning claims, which do not overlap, in the order of their slots
    missing  the first and last slot of each run that no survivor has
    damaged  the survivors whose logs have lost entries that the claims may lack
    forked   the survivors that went on from an older copy -> the witness whose data count instead
    ahead    the other survivors whose logs go further than the claims, but that lack the data to apply them
    """

    def __init__(
        self,
        survivors: Sequence[Survivor],
        witnesses: Mapping[Survivor, Sequence[Survivor]] | None = None,
    ) -> None:
        replicas = [replica for node in survivors for replica in node.replicas()]
        _check_origins(replicas)
        replicas.sort(key=lambda one: one.last)
        self._forks = dict(_forks(replicas, witnesses or {}))
        self.forked = {one.node: witness for one, witness in self._forks.items()}
        replicas.sort(key=lambda one: one not in self._forks)
        self._newest = {one.shard: one for one in replicas}
        halves = [half for one in self._newest.values() for half in one.halves]
        for one in replicas:
            one.check_gift(halves)
        winners: list[Claim | None] = [None] * SLOTS
        for claim in sorted((claim for one in replicas for claim in one.claims), key=self._rank):
            winners[claim.low : claim.high + 1] = [claim] * (claim.high + 1 - claim.low)
        self.claims: list[Claim] = []
        self.missing: list[tuple[int, int]] = []
        for winner, run in groupby(range(SLOTS), winners.__getitem__):
            slots = list(run)
            if winner is None:
                self.missing.append((slots[0], slots[-1]))
            else:
                self.claims.append(winner._replace(low=slots[0], high=slots[-1]))
        used = [claim.replica for claim in self.claims]
        self.damaged = [node for node in survivors if any(map(node.has_lost_more_than, used))]
        ends = {one.shard: self._newest[one.shard].last for one in used}
        # If nobody has the data of a split's new half, a replica that has missed the split fills its slots.
        seems_whole = not (self.missing or any(claim.is_outdated for claim in self.claims))
        self.ahead = [
            node
            for node in survivors
            if node not in self.damaged and node not in self.forked
            if any(node.log_end(shard) > last for shard, last in ends.items())
            or (seems_whole and node.living_shards(self._newest) - self._newest.keys())
        ]

    def _rank(self, claim: Claim) -> tuple[int, ...]:
        """Greater for newer data. The replicas are already in the order of their logs, which breaks ties."""
        replica, newest = claim.replica, self._newest[claim.replica.shard]
        # A deposed leader's log may end with a split or a merge that was never committed.
        is_possible = replica.end.epoch <= newest.end.epoch
        # Its successor may have reached the same epoch with another change, which has passed the slots on.
        is_overruled = replica.end.epoch == newest.end.epoch and claim.high > newest.end.slot_high
        is_own = claim.is_own and not is_overruled
        is_sound = replica not in self._forks
        return is_sound, is_possible, claim.epoch, is_own, replica is newest, newest.end.moment

    def write(self, engine: Engine, progress: Progress = lambda part, size: None) -> int:
        """Write the records and pages into `engine`. Returns a write counter that is not below any of their
        versions and generations."""
        replay, size = Replay(engine), 0

        def parts(claim: Claim) -> Iterator[list[tuple[bytes, bytes]]]:
            nonlocal size
            part, full = [], size + _PART_BYTES
            for low, high in (transactions_range(claim.replica.shard), *shard_ranges(*claim[:2])):
                for key, value in claim.replica.node.engine.scan(low, high):
                    part.append((key, value))
                    size += len(key) + len(value)
                    if size >= full:
                        yield part
                        part, full = [], size + _PART_BYTES
                        progress(min(max(_slot(key), claim.low), claim.high) / SLOTS, size)
            yield part

        decisions = [key for one in self._newest.values() for key in one.decisions]
        for claim in self.claims:
            replica = claim.replica
            start = Position(replica.shard, 0, claim.low, claim.high)
            stored = () if replica.state.incomplete else parts(claim)
            replay.apply((start, Base(replica.state.seq, stored)))
            for at, what in replica.steps():
                replay.apply((at, _within(what, claim.low, claim.high)))
            # The intents of a replica that has missed a split would overwrite the other half's newer data.
            is_current = claim[:2] == (replica.end.slot_low, replica.end.slot_high)
            replay.finish([replica.shard] if is_current else [], decisions)
        return replay.seq


def newest_record(survivors: Iterable[Survivor], saved: ClusterState) -> ClusterState:
    """The cluster's record from the newest readable replica of the meta shard, if that continues `saved`, and
    else `saved`. That is the newest copy in a file, which a node writes late, and not on a full disk."""
    found = []
    for node in survivors:
        with suppress(Corruption, DiskFault):
            if META_SHARD in node.states and (replica := node.replica(META_SHARD)):
                found.append((replica.last, _continued(replica, saved)))
    return max(found, key=lambda pair: pair[0])[1] if found else saved


def _continued(replica: Replica, saved: ClusterState) -> ClusterState:
    """The last record of a replica of the meta shard, or `saved` if that is not among its predecessors."""
    data = record_in(replica.node.engine.get(RECORD_KEY))
    record = decode_cluster(data) if data else ClusterState()
    # Only the engine's record is surely committed. A deposed leader's log may have higher versions than
    # `saved`, and still lack its changes.
    continues = record.version >= saved.version
    for _, what in replica.steps():
        if isinstance(what, Effects) and (data := record_in(what.items.get(RECORD_KEY))):
            record = decode_cluster(data)
            continues = continues or record == saved
    return record if continues else saved


def _forks(
    replicas: list[Replica], witnesses: Mapping[Survivor, Sequence[Survivor]]
) -> Iterator[tuple[Replica, Survivor]]:
    """The replicas that went on from an older copy, each with a witness whose writes it would displace.

    A refusal alone does not show that. A node that has lost only the end of its log may still be ahead of a
    witness. And a survivor that stopped before the copy was made may end with entries that were never
    committed."""
    trusted = {node for nodes in witnesses.values() for node in nodes}
    for intact in (one for one in replicas if one.node in trusted):
        rivals = {
            one.node
            for one in replicas
            if one.shard == intact.shard and one.node not in trusted
            if one.last > intact.last and (one.lacks(*intact.last) or one.contradicts(intact))
        }
        # One refusal is enough, because the other copies may have stopped before they met a witness.
        if any(intact.node in witnesses.get(node, ()) for node in rivals):
            low, high = intact.end.slot_low, intact.end.slot_high
            for one in (one for one in replicas if one.node in rivals):
                # The copies may have split the shard.
                overlaps = one.end.slot_low <= high and low <= one.end.slot_high
                if one.shard == intact.shard or overlaps:
                    yield one, intact.node


def _check_origins(replicas: list[Replica]) -> None:
    seen: dict[int, Replica] = {}
    for one in (one for one in replicas if one.state.origin):
        other = seen.setdefault(one.shard, one)
        if other.state.origin != one.state.origin:
            raise Conflict(f"{other.node.name} and {one.node.name} belong to different clusters")


def _within(what: object, low: int, high: int) -> Effects | Take | None:
    """What a step does to the slots from `low` to `high`."""
    if isinstance(what, Effects):
        ranges = [
            (max(start, first), min(end, last))
            for start, end in what.ranges
            for first, last in shard_ranges(low, high)
            if start < last and first < end
        ]
        items = {key: raw for key, raw in what.items.items() if low <= _slot(key) <= high}
        return replace(what, ranges=ranges, items=items)
    if isinstance(what, Take) and what.slot_low <= high and low <= what.slot_high:
        records = [pair for pair in what.records if low <= _slot(pair[0]) <= high]
        low, high = max(low, what.slot_low), min(high, what.slot_high)
        return replace(what, slot_low=low, slot_high=high, records=records)
    return None


def _slot(key: bytes) -> int:
    """The slot in the engine key of a record or a page (data/keys.py)."""
    return int.from_bytes(key[2:4], "big")

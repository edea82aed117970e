"""Checks that a transaction on several shards has locked whatever its last run has used.

It takes the locks from the shards that grant them, and the reads from the view on which the commands run. So
it does not rely on what the coordinator believes to have locked. No log or message shows these reads, which
is why it wraps methods, unlike the checkers of the simulator.
"""

from collections import defaultdict

from quoit.base.limits import SLOTS
from quoit.data.keys import (
    GENERATION_BYTES,
    MAIN,
    database_ranges,
    generation_prefix,
    is_library,
    physical_key,
    shard_ranges,
)
from quoit.data.record import generation_of
from quoit.data.view import View
from quoit.node.services.coordinator import Coordinator
from quoit.node.services.participant import Participant
from quoit.shard.borrowed import Borrowed


class LockChecker:
    """Judges each run whose changes the shards are asked to store, even if it has none.

    granted    transaction -> (replica, keys, first slot, last slot) of its grants; no keys for a whole shard
    read       engine key -> the record or page that the latest run has got
    databases  those that this run has listed, counted or flushed
    checked    how many runs were judged
    """

    def __init__(self, monkeypatch):
        self.granted = defaultdict(list)
        self.read, self.databases, self.checked = {}, set(), 0

        def before(owner, name, note):
            method = getattr(owner, name)
            monkeypatch.setattr(owner, name, lambda *args: note(*args[1:]) or method(*args))

        def get(borrowed, physical, original=Borrowed._get):
            self.read[physical] = original(borrowed, physical)
            return self.read[physical]

        monkeypatch.setattr(Borrowed, "_get", get)
        for name in ("scan", "count", "flush_db"):
            before(View, name, lambda db, *_: self.databases.add(db))
        before(Participant, "_lent", self._note_grant)
        before(Coordinator, "_run", self._begin)
        before(Coordinator, "_prepare", self._check)

    def _note_grant(self, replica, peer, name, reply):
        if grant := replica.locks.grants.get(name):
            state = replica.state
            self.granted[name].append((replica, grant.keys, state.slot_low, state.slot_high))

    def _begin(self, name, running):
        self.read, self.databases = {}, set()

    def _check(self, name, running, effects):
        self.checked += 1
        grants = self.granted[name]
        locked = {physical_key(*key) for _, keys, _, _ in grants for key in keys or ()}
        wholes = {(low, high) for _, keys, low, high in grants if keys is None}
        ranges = [pair for slots in wholes for pair in shard_ranges(*slots)]
        used = [*self.read.items(), *(effects.items.items() if effects else ())]
        pages = {
            generation_prefix(one, generation_of(raw)) for one, raw in used if raw and one in locked
        }
        for one, _ in used:
            is_named = one in locked if one[:1] == MAIN else one[:GENERATION_BYTES] in pages
            is_locked = is_named or any(low <= one < high for low, high in ranges)
            assert is_locked or is_library(one), f"{name} has used {one} without a lock"
        for db in self.databases:
            if db:
                is_locked = any(database_ranges(db, *slots) for slots in wholes)
            else:
                is_locked = sum(high - low + 1 for low, high in wholes) == SLOTS
            assert is_locked, f"{name} has used all of database {db} without a lock"

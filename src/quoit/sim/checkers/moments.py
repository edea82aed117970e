"""Checks that the entries of all shards up to any moment are a correct state of the whole cluster.

It keeps all committed entries. At the end of a run it restores some moments (shard/replay.py), and looks at
the transactions of sim/transactors.py. Each is there as a whole or not at all, and with everything that it
has read or appended to. After the last entry, the keys are as the nodes have them.
"""

from collections.abc import Iterable

from quoit.base.slots import META_SHARD
from quoit.data.effects import Effects
from quoit.data.keys import physical_key
from quoit.placement.shard_map import ShardRange
from quoit.quorum.agreement import Entry
from quoit.shard.merging import Take
from quoit.shard.replay import Position, Replay, Step, steps
from quoit.sim.transactors import ELEMENT_BYTES, Deed, stored_elements
from quoit.storage.memory import MemoryEngine

__all__ = ["MomentChecker"]

_RESTORES = 24
"""About how many moments are restored in a run."""


class MomentChecker:
    """logs  shard -> index -> committed entry"""

    def __init__(self) -> None:
        self.logs: dict[int, dict[int, Entry]] = {}

    def committed(self, shard: int, entry: Entry) -> None:
        """A node applies an entry."""
        if shard != META_SHARD:
            self.logs.setdefault(shard, {}).setdefault(entry.index, entry)

    def check(
        self, first: Iterable[ShardRange], deeds: list[Deed], final: dict[bytes, bytes]
    ) -> str:
        """What is wrong, or "". `first` are the shards with which the cluster began, and `final` has the
        value of each of the transactions' keys at the end."""
        history: list[Step] = []
        starts = [Position(one.id, 0, one.slot_low, one.slot_high) for one in first]
        for before in starts:  # which grows
            log = self.logs.get(before.shard, {})
            for at, what in steps(before, [log[index] for index in sorted(log)]):
                if isinstance(what, Position):
                    starts.append(what)
                elif isinstance(what, Effects) and what.moment <= before.moment > 0:
                    return f"the moment of entry {at.index} of shard {at.shard} is not later than the last"
                history.append((at, what))
                before = at
        history.sort(key=lambda step: step[0].order)
        return _restore_some(history, deeds, final)


def _restore_some(history: list[Step], deeds: list[Deed], final: dict[bytes, bytes]) -> str:
    keys = {physical_key(0, key): key for key in final}
    # Most can go wrong where a step of a transaction over several shards has just been taken.
    moments = [at.moment for at, what in history if isinstance(what, Effects) and what.transactions]
    moments = [moment for moment in moments or [at.moment for at, _ in history] if moment]
    wanted = moments[:: len(moments) // _RESTORES + 1][::-1]
    replay = Replay(MemoryEngine())
    for at, what in history:
        while wanted and wanted[-1] < at.moment:
            moment = wanted.pop()
            if problem := _check_state(_values(replay, keys), deeds, final):
                return f"at the moment {moment}, {problem}"
        if isinstance(what, Take) or _concerns(what, keys):
            replay.apply((at, what))
    for key, value in _values(replay, keys).items():
        if value != final[key]:
            return f"after the last moment, {key.decode()} is {value!r} and not {final[key]!r}"
    return ""


def _concerns(what: object, keys: dict[bytes, bytes]) -> bool:
    """Whether a step may change one of these engine keys."""
    return isinstance(what, Effects) and bool(
        what.transactions or what.ranges or not keys.keys().isdisjoint(what.items)
    )


def _values(replay: Replay, keys: dict[bytes, bytes]) -> dict[bytes, bytes]:
    """The values that the keys have if the replay ends here. The replay itself can go on."""
    ended = Replay(MemoryEngine())
    ended.engine.write([([], {physical: replay.engine.get(physical) for physical in keys})])
    ended.slots, ended.transactions = replay.slots, replay.transactions
    ended.finish(replay.slots)

    def get(physical: bytes) -> bytes | None:
        # Only the records were copied, so pages that the end has not changed are still in the replay.
        return ended.engine.get(physical) or (
            None if physical in keys else replay.engine.get(physical)
        )

    return {key: stored_elements(get, key) for key in keys.values()}


def _check_state(values: dict[bytes, bytes], deeds: list[Deed], final: dict[bytes, bytes]) -> str:
    elements: set[bytes] = set()
    for key, value in values.items():
        if not final[key].startswith(value):
            return f"{key.decode()} has a value that it never had: {value!r}"
        elements.update(
            value[at : at + ELEMENT_BYTES] for at in range(0, len(value), ELEMENT_BYTES)
        )
    for deed in deeds:
        there = [element in elements for key, element in deed.appended if key in values]
        if not any(there):
            continue
        if not all(there):
            return f"only a part of a transaction is there: {deed.line()}"
        if not all(values.get(key, value).startswith(value) for key, value, _ in deed.read):
            return f"a transaction is there without what it has read: {deed.line()}"
    return ""

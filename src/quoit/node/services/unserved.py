"""Notices when a node without peers has slots that no shard will ever serve, and says so.

That happens if the engine and the log do not fit together: the engine was deleted or is older than the log,
or a repair has given up one half of a merge. There are many such ways, so this service looks only at the
result. Without peers, only the node's own replicas can bring slots back. So it waits until each of them
serves or has stopped getting further, and then compares what they serve with all slots. It changes no data
and stops no shard. Patience is counted in looks, so that a frozen process or a slow disk uses up little.
"""

from itertools import groupby

from quoit.base.limits import SLOTS
from quoit.base.seams import Trace
from quoit.base.slots import META_SHARD
from quoit.node.leaders import Leaders
from quoit.node.service import Service
from quoit.node.services.peers import Peers
from quoit.node.shards import Shards
from quoit.quorum.core import CANDIDATE, FOLLOWER
from quoit.shard.replica import Replica

__all__ = ["Unserved"]

_EVERY_US = 500_000
_SPARE_LOOKS = 6
"""A new leader needs a few log writes until it serves, and each of them can cost one look."""
_NAMED_RANGES_MAX = 5
_ADVICE = (
    "this node's data and its log do not fit together, and there is no other node to repair them. Waiting "
    "does not help. Stop the node, keep its directory, and restore a copy of the whole directory or a backup"
)


class Unserved(Service):
    """text      what cannot be served and what to do, for people; "" if nothing is known to be wrong
    owners    the shards to which the router gives those slots
    ignores_peers  whether peers cannot help even if the node learns of some, because it listens on no port
    _stalled  shard -> applied index, for the replicas that did not serve at the last look
    _looks    how many looks have found `_stalled` unchanged
    _synced   how far the log was durable at the last look
    """

    def __init__(self, shards: Shards, peers: Peers, leaders: Leaders, trace: Trace) -> None:
        self.shards = shards
        self.peers = peers
        self.leaders = leaders
        self.trace = trace
        self.text = ""
        self.owners: list[int] = []
        self.ignores_peers = False
        self._stalled: dict[int, int] = {}
        self._looks = self._synced = self._next_us = 0

    def tick(self, now_us: int) -> None:
        if now_us < self._next_us:
            return
        self._next_us = now_us + _EVERY_US
        if len(self.peers.nodes) > 1 and not self.ignores_peers:
            self._looks = 0
            self._report([])
        elif self._has_come_to_rest(now_us):
            self._report(self._missing_slots(), has_record=META_SHARD not in self._stalled)

    def _has_come_to_rest(self, now_us: int) -> bool:
        """Look at the replicas. Returns whether those that do not serve have had enough time to begin."""
        shards, disk = self.shards, self.shards.disk
        others = [one for one in shards.replicas.values() if one.id not in shards.serving]
        stalled = {one.id: one.state.applied_index for one in others}
        hangs = disk.writing_us(now_us) > shards.config.disk_hang_us
        if stalled != self._stalled or shards.unborn or hangs or any(map(self._will_lead, others)):
            self._looks = 0
        elif disk.write is None or shards.links.synced != self._synced:
            self._looks += 1
        self._stalled, self._synced = stalled, shards.links.synced
        return self._looks > _SPARE_LOOKS

    def _will_lead(self, replica: Replica) -> bool:
        """Whether the replica only waits for its own election. On a slow machine, that can take any time."""
        core = replica.core
        is_hindered = core.damaged or core.incomplete or core.suspended or bool(replica.held)
        is_alone = core.members.voters == (self.shards.config.node_id,)
        # A pre-candidate waits for others, which an open change of members names.
        return is_alone and core.role in (FOLLOWER, CANDIDATE) and not is_hindered

    def _missing_slots(self) -> list[int]:
        """The slots whose commands no shard runs, and which are not on their way in a merge."""
        serving, router = self.shards.serving, self.shards.router
        held = [(one.id, one.state.slot_low, one.state.slot_high) for one in serving.values()]
        if set(held).issuperset(router.ranges()):
            return []
        is_served = [False] * SLOTS
        for shard, low, high in held:
            for slot in range(low, min(high + 1, SLOTS)):
                is_served[slot] |= router.slot_to_shard[slot] == shard
        for giver in serving.values():
            if giver.state.given is not None and self.shards.holdings.has_gift(giver):
                shard, low, high = giver.state.given
                taker = serving.get(shard)
                if taker is None or giver.id in taker.state.taken:
                    continue
                if taker.state.slot_high + 1 == low:
                    is_served[low : high + 1] = [True] * (high + 1 - low)
        return [slot for slot in range(SLOTS) if not is_served[slot]]

    def _report(self, slots: list[int], *, has_record: bool = True) -> None:
        names = [f"the keys in slots {_ranges(slots)}"] if slots else []
        names += [] if has_record else ["the cluster's record"]
        text = f"no shard can serve {' or '.join(names)}, because {_ADVICE}" if names else ""
        if text and text != self.text:
            self.trace("slots_unserved", reason=text)
        self.text = text
        shard_of = self.shards.router.slot_to_shard
        self.owners = list(dict.fromkeys([shard_of[slot] for slot in slots]))
        self.leaders.give_up(dict.fromkeys(self.owners, text))


def _ranges(slots: list[int]) -> str:
    """Sorted slots in words."""
    runs = [
        [slot for _, slot in run]
        for _, run in groupby(enumerate(slots), lambda pair: pair[1] - pair[0])
    ]
    text = ", ".join(f"{run[0]} to {run[-1]}" for run in runs[:_NAMED_RANGES_MAX])
    return f"{text} and others" if len(runs) > _NAMED_RANGES_MAX else text

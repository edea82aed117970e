"""Assigns the replicas of shards to nodes, and moves as few existing replicas as possible.

First, all replicas stay whose node still exists. Missing replicas go to the first nodes in the order of the
ring that have room. Then chains of hand-overs bring every node within its bounds. Another round of chains
balances the preferred leaders. The result depends only on the arguments, not on the order in which the
nodes are listed.
"""

from collections.abc import Sequence

from quoit.base.check import invariant
from quoit.base.ids import NodeId
from quoit.placement.chain import Chain, level
from quoit.placement.leaders import choose_leaders
from quoit.placement.ring import NodeInfo, Preference, Ring, position
from quoit.placement.shares import Shares

__all__ = ["assign"]

Replicas = tuple[NodeId, ...]

_FEW_SHARDS = 16
"""If a node has no more shards than this, trying them all is quicker than ruling out other nodes first."""


def assign(
    names: Sequence[str],
    nodes: Sequence[NodeInfo],
    replication_factor: int,
    previous: Sequence[Replicas] | None = None,
) -> list[Replicas]:
    """The replicas of each shard in `names`, the preferred leader first.

    `previous` contains the current replicas of each shard. Without it, all replicas are new.
    """
    before = [()] * len(names) if previous is None else previous
    invariant(len(before) == len(names), "a previous placement for each shard")
    shares = Shares.of(nodes, len(names), replication_factor)
    ring = Ring(nodes)
    orders = [Preference(ring.walk(position(name))) for name in names]
    placing = _Placing(shares, orders, before, replication_factor)
    placing.keep()
    placing.fill()
    placing.level()
    return choose_leaders(shares.leaders, before, placing.replicas)


class _Placing:
    """An unfinished placement. Shards are numbered 0, 1, 2...

    shares    how much each node should hold
    orders    the nodes in each shard's order of preference
    members   zone -> its nodes
    before    the previous replicas of each shard
    factor    number of replicas that each shard should have
    replicas  the current replicas of each shard; Invariant: distinct, and no zone above its maximum
    held      node -> its shards; Invariant: consistent with `replicas`
    fresh     node -> its new shards, which can move on without an additional copy
    vacated   node -> shards that it held before but does not hold now, which can move back without a copy
    filled    zone -> the shards of which it may hold no further replica
    """

    __slots__ = (
        "before",
        "factor",
        "filled",
        "fresh",
        "held",
        "members",
        "orders",
        "replicas",
        "shares",
        "vacated",
    )

    def __init__(
        self,
        shares: Shares,
        orders: Sequence[Preference],
        before: Sequence[Replicas],
        factor: int,
    ) -> None:
        self.shares = shares
        self.orders = orders
        self.members: dict[str, set[NodeId]] = {zone: set() for zone in shares.zone_max}
        for node, zone in shares.zone_of.items():
            self.members[zone].add(node)
        self.before = before
        self.factor = factor
        self.filled: dict[str, set[int]] = {zone: set() for zone in shares.zone_max}
        self.replicas: list[list[NodeId]] = [[] for _ in orders]
        self.held: dict[NodeId, dict[int, None]] = {node: {} for node in shares.zone_of}
        self.fresh: dict[NodeId, dict[int, None]] = {node: {} for node in shares.zone_of}
        self.vacated: dict[NodeId, dict[int, None]] = {node: {} for node in shares.zone_of}

    def keep(self) -> None:
        """Keep previous replicas. Where a shard has too many, drop those on the fullest nodes."""
        for shard, previous in enumerate(self.before):
            for node in previous:
                if node in self.held:
                    self._add(shard, node)
        for shard, replicas in enumerate(self.replicas):
            while surplus := self._surplus(shard):
                high = self.shares.replicas.high
                last = {node: -place for place, node in enumerate(replicas)}
                self._remove(
                    shard,
                    min(surplus, key=lambda n: (high[n] - len(self.held[n]), last[n])),
                )

    def _surplus(self, shard: int) -> list[NodeId]:
        """Replicas of which one must be dropped, if any. If a zone has too many, all are in that zone."""
        replicas = self.replicas[shard]
        zone_of, zone_max = self.shares.zone_of, self.shares.zone_max
        zones = [zone_of[node] for node in replicas]
        for zone in zones:
            if zones.count(zone) > zone_max[zone]:
                return [node for node in replicas if zone_of[node] == zone]
        return list(replicas) if len(replicas) > self.factor else []

    def fill(self) -> None:
        """Add the missing replicas of each shard in its order of preference.

        Nodes accept replicas up to their high bound as long as enough remain for the nodes below their low
        bound. This saves chains later. If a shard finds no such node, it overfills its first choice.
        `level` corrects this, because it can hand over other shards.
        """
        low, high = self.shares.replicas.low, self.shares.replicas.high
        missing = sum(self.factor - len(replicas) for replicas in self.replicas)
        reserved = sum(max(0, low[node] - len(held)) for node, held in self.held.items())
        for shard, replicas in enumerate(self.replicas):
            while len(replicas) < self.factor:
                node = self._first_choice(shard, high if missing > reserved else low)
                reserved -= len(self.held[node]) < low[node]
                missing -= 1
                self._add(shard, node)

    def _first_choice(self, shard: int, bound: dict[NodeId, int]) -> NodeId:
        """The most preferred possible node, if possible below `bound`, or at least below its high bound."""
        high = self.shares.replicas.high
        below_high = allowed = 0
        for node in self.orders[shard]:
            held = len(self.held[node])
            if held >= bound[node] and (below_high or (allowed and held >= high[node])):
                continue
            if not self._fits(shard, node):
                continue
            if held < bound[node]:
                return node
            if held < high[node]:
                below_high = node
            allowed = allowed or node
        return below_high or allowed

    def level(self) -> None:
        """Bring all nodes within their bounds."""
        level(
            self.shares.replicas,
            lambda node: len(self.held[node]),
            self._reachable,
            self._handover,
            self._apply,
        )

    def _reachable(
        self, source: NodeId, among: set[NodeId], chain: Chain, free: bool
    ) -> set[NodeId]:
        """The nodes in `among` for which `_handover` finds a shard. Checks whole zones at a time, which
        makes this fast for large clusters."""
        zone_of, members = self.shares.zone_of, self.members
        zone = zone_of[source]
        crossing = {shard for shard, a, b in chain if zone_of[a] != zone_of[b]}
        may_return = free
        if len(self.held[source]) > _FEW_SHARDS:
            # Otherwise the loops would try every shard in vain.
            among = among - self._closed(source)
            may_return = free and any(map(self.vacated.get, among))
        left = set(among)
        if may_return:
            for shard in self.held[source]:
                for node in self.before[shard]:
                    if node in left and shard in self.vacated[node]:
                        if zone_of[node] == zone or (
                            shard not in crossing and self._fits(shard, node)
                        ):
                            left.discard(node)
        for shard in self.fresh[source] if free else self.held[source]:
            if not left:
                break
            replicas = self.replicas[shard]
            if shard in crossing:
                left -= (left & members[zone]).difference(replicas)
                continue
            zones = [zone_of[node] for node in replicas]
            most = self.shares.zone_max
            kept = left.intersection(replicas)
            for one in dict.fromkeys(zones):
                if one != zone and zones.count(one) >= most[one]:
                    kept |= left & members[one]
            left = kept
        return among - left

    def _closed(self, source: NodeId) -> set[NodeId]:
        """The nodes that hold all shards of `source`, and those of other zones that have room for none of
        them. The replicas of any one of these shards lead to all such nodes."""
        held, zone_of = self.held[source].keys(), self.shares.zone_of
        closed: set[NodeId] = set()
        for node in self.replicas[next(iter(held))]:
            zone = zone_of[node]
            if node == source or node in closed:
                continue
            if zone != zone_of[source] and held <= self.filled[zone]:
                closed |= self.members[zone]
            elif held <= self.held[node].keys():
                closed.add(node)
        return closed

    def _handover(self, source: NodeId, target: NodeId, chain: Chain, free: bool) -> int | None:
        """The best shard to hand over, or None. Prefers shards that the source does not lead, and then
        those that rank the target highest."""
        zone_of = self.shares.zone_of
        same_zone = zone_of[source] == zone_of[target]
        crossing = [shard for shard, a, b in chain if zone_of[a] != zone_of[b]]
        best: tuple[bool, int, int] | None = None
        held = self.held[source]
        vacated = [shard for shard in self.vacated[target] if shard in held]
        for shard in (*self.fresh[source], *vacated) if free else held:
            if shard in self.held[target]:
                continue
            # Two hand-overs of one shard between zones may each be valid, but not both in the same chain.
            if not same_zone and (shard in crossing or not self._fits(shard, target)):
                continue
            leads = self.before[shard][:1] == (source,)
            key = (leads, self.orders[shard].rank(target), shard)
            if best is None or key < best:
                best = key
        return None if best is None else best[-1]

    def _apply(self, chain: Chain) -> None:
        for shard, source, target in chain:
            self._remove(shard, source)
            self._add(shard, target)

    def _fits(self, shard: int, node: NodeId) -> bool:
        """Whether the rules for nodes and zones allow another replica of the shard on this node."""
        return shard not in self.held[node] and shard not in self.filled[self.shares.zone_of[node]]

    def _count_zone(self, shard: int, node: NodeId) -> None:
        """Update `filled` after the node has got or lost the shard."""
        zone = self.shares.zone_of[node]
        if len(self.members[zone].intersection(self.replicas[shard])) < self.shares.zone_max[zone]:
            self.filled[zone].discard(shard)
        else:
            self.filled[zone].add(shard)

    def _add(self, shard: int, node: NodeId) -> None:
        self.replicas[shard].append(node)
        self.held[node][shard] = None
        self._count_zone(shard, node)
        if node in self.before[shard]:
            self.vacated[node].pop(shard, None)
        else:
            self.fresh[node][shard] = None

    def _remove(self, shard: int, node: NodeId) -> None:
        self.replicas[shard].remove(node)
        del self.held[node][shard]
        self._count_zone(shard, node)
        if node in self.before[shard]:
            self.vacated[node][shard] = None
        else:
            del self.fresh[node][shard]

"""Consistent hashing: a ring that orders the nodes for each shard.

Every node has tokens on a ring of 64-bit positions, in proportion to its weight (Karger et al., *Consistent
Hashing and Random Trees*, STOC 1997, section 4). A shard prefers the nodes in the order in which it meets
their tokens clockwise from its own position. The tokens of a node depend only on its name and weight, so
nodes that join or leave do not change the order of the others. Positions are BLAKE2b hashes, because
`hash()` differs between processes.
"""

from array import array
from bisect import bisect_left
from collections.abc import Iterator, Sequence
from functools import lru_cache
from hashlib import blake2b
from itertools import chain

import msgspec

from quoit.base.check import invariant
from quoit.base.ids import NodeId

__all__ = ["NodeInfo", "Preference", "Ring", "position"]

TOKENS_PER_WEIGHT = 256
WEIGHT_MAX = 64


class NodeInfo(msgspec.Struct, frozen=True):
    """The properties of a node that matter for placement.

    name    determines its tokens, so a node that changes its address keeps them
    zone    nodes that may fail together (rack, room, region); all nodes without a zone share one
    weight  its share of the data relative to the other nodes; 0 <= weight <= WEIGHT_MAX. A node with weight
            0 is being drained, so new placements do not use it
    """

    id: NodeId
    name: str
    zone: str = ""
    weight: float = 1.0


def position(text: str) -> int:
    """The position of a name on the ring, which is the same in all processes."""
    return int.from_bytes(blake2b(text.encode(), digest_size=8).digest(), "big")


# Nobody plans only once: each step of a change computes the ring of nearly the same nodes again.
@lru_cache(maxsize=128)
def _positions(name: str, weight: float) -> Sequence[int]:
    """The positions of a node's tokens. They are packed, because those of removed nodes stay in the cache."""
    count = max(1, round(TOKENS_PER_WEIGHT * weight))
    return array("Q", [position(f"{name}/{number}") for number in range(count)])


class Ring:
    """The tokens of all nodes.

    nodes       ordered by id, without those with weight 0
    _positions  the positions of all tokens in ascending order
    _owners     the node of each token
    """

    __slots__ = ("_owners", "_positions", "nodes")

    def __init__(self, nodes: Sequence[NodeInfo]) -> None:
        self.nodes = sorted(nodes, key=lambda node: node.id)
        for node in self.nodes:
            invariant(0 <= node.weight <= WEIGHT_MAX, "a node's weight is in its range", node=node)
        for one, other in zip(self.nodes, self.nodes[1:], strict=False):
            invariant(one.id != other.id, "node ids are unique", id=one.id)
        self.nodes = [node for node in self.nodes if node.weight]
        # Sorting integers is several times faster than sorting pairs.
        tokens = sorted(
            token << 32 | index
            for index, node in enumerate(self.nodes)
            for token in _positions(node.name, node.weight)
        )
        ids = [node.id for node in self.nodes]
        self._positions = [token >> 32 for token in tokens]
        self._owners = [ids[token & 0xFFFFFFFF] for token in tokens]

    def walk(self, place: int) -> Iterator[NodeId]:
        """All nodes in the order of their first tokens clockwise from `place`, computed one by one.
        Later ones are more expensive."""
        start = bisect_left(self._positions, place)
        owners = self._owners
        met: set[NodeId] = set()
        for at in chain(range(start, len(owners)), range(start)):
            owner = owners[at]
            if owner not in met:
                met.add(owner)
                yield owner
                if len(met) == len(self.nodes):
                    return

    def tokens(self) -> list[tuple[int, NodeId]]:
        """(position, node) of every token, in the order of the ring."""
        return list(zip(self._positions, self._owners, strict=True))


class Preference:
    """The order of preference of one shard, computed on demand.

    _walk   the rest of the order
    _ranks  node -> rank, in the order of preference, as far as it was computed
    """

    __slots__ = ("_ranks", "_walk")

    def __init__(self, order: Iterator[NodeId]) -> None:
        self._walk = order
        self._ranks: dict[NodeId, int] = {}

    def __iter__(self) -> Iterator[NodeId]:
        """All nodes, the most preferred first."""
        yield from list(self._ranks)
        for node in self._walk:
            self._ranks[node] = len(self._ranks)
            yield node

    def rank(self, node: NodeId) -> int:
        """The number of nodes that are preferred to this one."""
        while node not in self._ranks:
            self._ranks[next(self._walk)] = len(self._ranks)
        return self._ranks[node]

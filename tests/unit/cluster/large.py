"""A frame of a large cluster, for tests of the console.

Hundreds of simulated nodes would take minutes. So only the asked node is real. It places the shards itself,
gets the others' announcements and figures as encoded messages, and merges them as in production.
"""

import random

import msgspec

from quoit.base.histogram import Histogram
from quoit.base.slots import META_SHARD
from quoit.cluster.figures import Answer, Figures, LeaderFigures, ReplicaFigures
from quoit.cluster.frame import Frame
from quoit.cluster.member import Member
from quoit.cluster.overview import frame_of
from quoit.cluster.state import LIVE, ClusterState, NodeRecord
from quoit.cluster.vitals import Machine, Traffic, Vitals
from quoit.node.config import NodeConfig, PeerAddress
from quoit.node.services.announcements import Leading
from quoit.placement.shard_map import ShardRange
from quoit.quorum.members import Members
from quoit.sim.disk import SimDisk
from quoit.storage.log import Log
from quoit.storage.memory import MemoryEngine
from tests.unit.node.harness import Clock

__all__ = ["large_frame", "large_member"]

_encode = msgspec.msgpack.encode


def large_frame(nodes: int = 200, shards: int = 2000, down: tuple[int, ...] = ()) -> Frame:
    """The cluster as its last node sees it, which has just joined and holds nothing. The nodes in `down` do
    not answer. `msgspec.json.encode` makes it the body of /v1/overview."""
    member = large_member(nodes, shards, down)
    return frame_of(member, member.status())


def large_member(nodes: int, shards: int, down: tuple[int, ...] = ()) -> Member:
    """That last node."""
    peers = tuple(
        PeerAddress(one, f"n{one}", f"10.0.{one % 5}.{one}", 7401, 7379, 7400, "abcde"[one % 5])
        for one in range(1, nodes + 1)
    )
    config = NodeConfig(
        node_id=nodes, cluster_id="large", nodes=peers, shards=shards, version="0.1.0",
        founders=tuple(range(1, nodes)), founder_zones=tuple(peer.zone for peer in peers[:-1]),
    )  # fmt: skip
    clock, rng = Clock(), random.Random(1)
    log, recovery = Log.open(SimDisk(rng))
    member = Member(config, clock, rng, MemoryEngine(), log, recovery, lambda *_, **__: None)
    places = member.shards.first
    records = [
        NodeRecord(id=peer.id, name=peer.name, zone=peer.zone, state=LIVE, version=config.version)
        for peer in peers
    ]
    data = tuple(place for place in places if place.id != META_SHARD)
    member.cluster.state = ClusterState(
        version=1, nodes=tuple(records), shards=data, next_shard=shards
    )
    up = [peer for peer in range(1, nodes) if peer not in down]
    for peer in up:
        member.node.on_peer(peer, True)
    leaders = {}
    held: dict[int, list[ShardRange]] = {}
    for place in places:
        alive = [node for node in place.replicas if node not in down]
        leaders[place.id] = alive[0] if 2 * len(alive) > len(place.replicas) else 0
        for node in alive:
            held.setdefault(node, []).append(place)
    for second in (3600, 3601):
        clock.us += 1_000_000
        member.exchange.ask()
        for peer in up:
            figures = _figures(peer, second, held.get(peer, []), leaders, down)
            answer = Answer(clock.us - 400, clock.wall_ms() + peer % 7 - 3, figures)
            member.exchange.received(peer, _encode(answer), clock.us)
    for place in places:
        if leaders[place.id]:
            leading = Leading(
                place.id, 3, 0, Members(place.replicas), place.slot_low, place.slot_high, 0
            )
            member.announcements.received(leaders[place.id], _encode(leading), clock.us)
    return member


def _figures(
    node: int, second: int, places: list[ShardRange], leaders: dict[int, int], down: tuple[int, ...]
) -> Figures:
    replicas = {}
    for place in places:
        rate = 20 + place.id * 7919 % 180 + (5000 if place.id % 401 == 7 else 0)
        last, keys = rate * second // 10, 50_000 + place.id * 104_729 % 900_000
        reached = {one: last for one in place.replicas if one != node and one not in down}
        leading = LeaderFigures(second * 1_000_000, rate * second, keys * 300, reached)
        replicas[place.id] = ReplicaFigures(
            3,
            max(1, last - 5000),
            last,
            last,
            last,
            keys,
            0,
            leading if leaders[place.id] == node else None,
        )
    latency = Histogram()
    for step in range(1, 101):
        latency.add(step * step + 200 + node)
    counts = tuple(count * second for count in latency.counts)
    writes = (200 + node % 50) * second
    traffic = Traffic(4 * writes, writes, 3 * writes, 10 + node % 30, counts)
    used = sum(one.keys for one in replicas.values()) * 300
    machine = Machine(used, 10**11, 10**11 - used, 3 * 10**8)
    near = sorted({one for place in places for one in place.replicas} - {node, *down})
    trips = {one: 300 + one * node % 900 for one in near[:16]}
    return Figures(
        node, second * 1_000_000, Vitals(traffic, machine, counts), replicas, list(down), trips
    )

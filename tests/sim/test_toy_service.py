"""A new service needs one file: the nodes of a simulated cluster exchange its messages without knowing it."""

import msgspec
import pytest

from quoit.cluster.member import Member
from quoit.node.links import Links
from quoit.node.service import Service, reader
from quoit.sim.options import Options
from quoit.sim.world import World


class Count(msgspec.Struct, array_like=True):
    """How high the sender has counted."""

    number: int


class Counter(Service):
    """The nodes count together: each tells the others one more than the highest number that it has heard."""

    number = 500

    def __init__(self, links: Links) -> None:
        self.links = links
        self.highest = 0
        self.heard_from: set[int] = set()
        self.lost: list[int] = []

    def received(self, peer: int, payload: bytes, now_us: int) -> None:
        self.heard_from.add(peer)
        self.highest = max(self.highest, reader(Count)(payload).number)

    def tick(self, now_us: int) -> None:
        for peer in self.links.connected:
            self.links.send(peer, self.number, Count(self.highest + 1))

    def connection(self, peer: int, connected: bool, now_us: int) -> None:
        if not connected:
            self.lost.append(peer)


@pytest.mark.slow
def test_the_nodes_of_a_cluster_run_a_service_that_they_do_not_know() -> None:
    counters: dict[int, Counter] = {}

    def services(member: Member) -> list[Service]:
        counters[member.config.node_id] = Counter(member.links)
        return [counters[member.config.node_id]]

    world = World(Options(seed=1, nodes=3, faults=[], clients=2), services=services)
    for number in world.machines:
        world.start(number)
    world.run_until(3_000_000)
    assert world.failure is None
    assert {number: one.heard_from for number, one in counters.items()} == {
        1: {2, 3}, 2: {1, 3}, 3: {1, 2},
    }  # fmt: skip
    assert min(one.highest for one in counters.values()) > 100
    world.machines[3].stop(power=False, reason="the test ends it")
    world.run_until(6_000_000)
    assert counters[1].lost == counters[2].lost == [3]

"""Nodes that join a running cluster, on real sockets: all hear of them, and remember them."""

import asyncio
import json
from contextlib import suppress

import pytest

from quoit.base.errors import Corruption, NotLeader
from quoit.base.slots import META_SHARD
from quoit.cluster.changes import SetSettings
from quoit.cluster.membership import Request
from quoit.cluster.state import Settings
from quoit.node.config import NodeConfig, PeerAddress
from quoit.runtime.disk import RealDisk
from quoit.runtime.driver import Driver
from quoit.runtime.nodes_file import read_view, view_of, write_view
from quoit.runtime.options import NodeOptions
from tests.unit.runtime.test_driver import OK, TIMES, Client, free_ports, until


def options(tmp_path, number, ports, known, founders):
    """`known`: the nodes that this one is told of at its start."""
    config = NodeConfig(
        node_id=number, cluster_id="c", founders=tuple(founders),
        nodes=tuple(PeerAddress(n, f"n{n}", peer_port=ports[n - 1]) for n in known),
        consensus="paxos", replication_factor=1, shards=4, **TIMES,
    )  # fmt: skip
    return NodeOptions(
        node=config, secret=b"s", data_dir=str(tmp_path / f"n{number}"),
        peer_port=ports[number - 1], engine="memory",
    )  # fmt: skip


async def end_rebalancing(driver):
    """Otherwise replicas would move to new nodes by themselves if a test takes long."""
    record = driver.member.cluster
    await until(lambda: record.state.nodes)
    outcomes = []
    record.propose(SetSettings(Settings(rebalance=False)), outcomes.append)
    await until(lambda: outcomes == [""])


async def carry_out(drivers, request, is_done):
    """Ask the shard's leader, and ask again if an election on a busy machine interrupts it."""

    def attempt():
        if is_done():
            return True
        for driver in drivers:
            with suppress(NotLeader):
                driver.member.membership.attempt(request)
        return False

    await until(attempt)


def view(tmp_path, number):
    return read_view(RealDisk(str(tmp_path / f"n{number}")))


def peer_ports(tmp_path, number):
    """Where this node has noted that the nodes are."""
    return {node.id: node.peer_port for node in view(tmp_path, number).nodes}


@pytest.mark.slow
def test_who_joins_by_one_node_is_known_to_all_and_founds_nothing(tmp_path):
    async def main():
        ports = free_ports(4)
        first = Driver(options(tmp_path, 1, ports, [1], []))
        await first.start()
        assert await Client(first).ask("SET", "a", "1") == OK
        await end_rebalancing(first)
        second = Driver(options(tmp_path, 2, ports, [1, 2], [1]))
        await second.start()
        await until(lambda: 2 in first.member.links.connected)
        # Of the third, only the second is told.
        third = Driver(options(tmp_path, 3, ports, [2, 3], [1]))
        await third.start()
        await until(lambda: 3 in first.member.links.connected and 1 in third.member.links.connected)
        assert await Client(third).insist("GET", "a") == b"$1\r\n1\r\n"
        # The cluster's record gets its copies even without rebalancing.
        assert {*second.node.replicas, *third.node.replicas} <= {META_SHARD}
        for number in (1, 2, 3):
            await until(lambda number=number: list(peer_ports(tmp_path, number)) == [1, 2, 3])
            assert view(tmp_path, number).founders == (1,)
        await third.stop(0)
        await first.stop(0)
        # The founder comes back with the settings of its first start, and knows them all.
        first = Driver(options(tmp_path, 1, ports, [1], []))
        await first.start()
        assert len(first.member.shards.router.all_shards) == 4
        assert all(shard.replicas == (1,) for shard in first.member.shards.first)
        await until(lambda: 2 in first.member.links.connected)
        # The third comes back at another address; nobody was told.
        moved = [*ports[:2], ports[3]]
        third = Driver(options(tmp_path, 3, moved, [3], [1]))
        await third.start()
        await until(
            lambda: 3 in first.member.links.connected and 3 in second.member.links.connected
        )
        await until(lambda: peer_ports(tmp_path, 2)[3] == ports[3])
        for driver in (third, second, first):
            await driver.stop(0)

    asyncio.run(main())


@pytest.mark.slow
def test_nodes_that_all_moved_find_each_other_by_one_of_them(tmp_path):
    async def main():
        ports = free_ports(6)
        old, new = ports[:3], ports[3:]
        founders = [1, 2, 3]
        drivers = [Driver(options(tmp_path, number, old, founders, [])) for number in founders]
        for driver in drivers:
            await driver.start()
        await until(lambda: all(len(driver.member.links.connected) == 2 for driver in drivers))
        for driver in drivers:
            await driver.stop(0)
        # Each list of peers is as short as can be: the second and the third know where the first is now.
        drivers = [
            Driver(options(tmp_path, number, new, {1, number}, founders)) for number in founders
        ]
        for driver in drivers:
            await driver.start()
        await until(lambda: all(len(driver.member.links.connected) == 2 for driver in drivers))
        await until(lambda: all(list(peer_ports(tmp_path, n).values()) == new for n in founders))
        for driver in drivers:
            await driver.stop(0)

    asyncio.run(main())


@pytest.mark.slow
def test_a_joined_node_takes_a_shard_over_and_keeps_it_over_a_restart(tmp_path):
    async def main():
        ports = free_ports(2)
        first = Driver(options(tmp_path, 1, ports, [1], []))
        first.options.engine = "rocks"
        await first.start()
        client = Client(first)
        for number in range(50):
            await client.ask("SET", f"k{number}", "1")
        await end_rebalancing(first)
        second = Driver(options(tmp_path, 2, ports, [1, 2], [1]))
        second.options.engine = "rocks"
        await second.start()
        await until(lambda: 2 in first.member.links.connected)
        both = (first, second)
        for shard in range(4):

            def voters(shard=shard):
                replica = second.node.serving.get(shard) or first.node.serving.get(shard)
                return set(replica.core.members.voters) if replica else set()

            request = Request(kind="add-replica", shard=shard, node=2)
            await carry_out(both, request, lambda: voters() == {1, 2})
            request = Request(kind="leader", shard=shard, node=2)
            await carry_out(both, request, lambda shard=shard: shard in second.node.serving)
            request = Request(kind="remove-replica", shard=shard, node=1)
            await carry_out(both, request, lambda shard=shard: shard not in first.node.replicas)
        await until(lambda: set(first.node.replicas) == {META_SHARD})
        assert await client.insist("DBSIZE") == b":50\r\n"
        await first.stop(0)
        await second.stop(0)
        second = Driver(options(tmp_path, 2, ports, [2], [1]))
        second.options.engine = "rocks"
        await second.start()
        await until(lambda: len(second.node.serving) == 4)
        assert await Client(second).ask("DBSIZE") == b":50\r\n"
        await second.stop(0)

    asyncio.run(main())


def test_a_list_of_nodes_that_cannot_be_read_is_not_ignored(tmp_path):
    disk = RealDisk(str(tmp_path))
    assert read_view(disk) is None
    config = options(tmp_path, 1, [7401], [1], [1]).node
    known = view_of(config, config.nodes)
    write_view(disk, known)
    assert read_view(disk) == known
    path = tmp_path / "nodes.json"
    assert json.loads(path.read_text())["founders"] == [1]
    path.write_text("{")
    assert read_view(disk) == known
    (tmp_path / "nodes.json.copy").write_text("{")
    with pytest.raises(Corruption, match=r"nodes\.json"):
        read_view(disk)

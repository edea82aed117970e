"""How the connections to a removed node end."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from unittest.mock import Mock

import pytest

from quoit.cluster.changes import SetSettings, SetState
from quoit.cluster.record import WAS_REMOVED
from quoit.cluster.state import REMOVED, Settings
from quoit.runtime import connections
from quoit.runtime.acceptor import Acceptor
from quoit.runtime.driver import Driver
from tests.unit.runtime.test_driver import free_ports, run, until
from tests.unit.runtime.test_join import options


@asynccontextmanager
async def two_nodes(tmp_path: Path) -> AsyncIterator[tuple[Driver, Driver]]:
    """A node with all replicas, and one without any."""
    ports = free_ports(2)
    first = Driver(options(tmp_path, 1, ports, [1], [1]))
    second = Driver(options(tmp_path, 2, ports, [1, 2], [1]))
    await first.start()
    record = first.member.cluster
    await until(lambda: record.state.nodes)
    record.propose(SetSettings(Settings(rebalance=False, replication_factor=1)), Mock())
    await until(lambda: not record.state.settings.rebalance)
    await second.start()
    try:
        await until(lambda: second.member.cluster.state.node(2))
        yield first, second
    finally:
        await second.stop()
        await first.stop()


@pytest.mark.slow
def test_a_node_that_has_missed_its_removal_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise the leaders would go on running its clients' pops, and could send no reply."""
    monkeypatch.setattr(connections, "_PART_S", 0.05)

    async def main() -> None:
        async with two_nodes(tmp_path) as (first, second):
            monkeypatch.setattr(second.member.cluster, "received", Mock())
            incoming = [one for one in first.connections.accepted.live if one.peer == 2]
            first.member.cluster.propose(SetState(2, REMOVED), Mock())
            await until(lambda: 2 not in first.connections.dialers)
            assert all(one.transport is None or one.transport.is_closing() for one in incoming)
            await until(second.failed.done)
            assert WAS_REMOVED in second.failed.result()

    run(main)


@pytest.mark.slow
def test_a_refusal_does_not_cut_short_the_orderly_stop_of_a_removed_node(tmp_path: Path) -> None:
    async def main() -> None:
        async with two_nodes(tmp_path) as (first, second):
            first.member.cluster.propose(SetState(2, REMOVED), Mock())
            await until(second.removed.done)
            second.connections.peer_refuses(1, first.member.cluster.refuses(2))
            assert not second.failed.done()

    run(main)


@pytest.mark.slow
def test_a_node_that_is_removed_again_gets_the_full_time_to_finish(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def main() -> None:
        async with two_nodes(tmp_path) as (first, _):
            peers = first.member.peers
            address = peers.nodes[2]
            for part_s in (0, 3600):
                monkeypatch.setattr(connections, "_PART_S", part_s)
                peers.take_back(2)
                peers.learn(address)
                peers.remove(2)
                first.connections.follow()
            await asyncio.sleep(0.01)  # The time of the first removal is over.
            assert 2 in first.connections.dialers

    run(main)


@pytest.mark.slow
def test_the_old_connection_to_a_removed_node_does_not_leave_it_busy(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """If the cluster took the node back, it would get no replies to the commands that it forwards."""
    monkeypatch.setattr(connections, "_PART_S", 0)

    async def main() -> None:
        async with two_nodes(tmp_path) as (first, _):
            await until(lambda: 2 in first.member.links.connected)
            old = first.connections.dialers[2].current
            assert old is not None
            first.member.peers.remove(2)
            first.connections.follow()
            await until(lambda: 2 not in first.connections.dialers)
            old.pause_writing()  # Its queue still goes out, and fills the socket again.
            assert not first.member.links.busy

    run(main)


@pytest.mark.slow
def test_a_stranger_that_answers_just_when_it_is_forgotten_does_not_stop_the_node(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Unlike a removed node, a listed one that has never joined is not refused in the handshake."""
    monkeypatch.setattr(connections, "_PART_S", 0)
    ports = free_ports(2)
    node = Driver(options(tmp_path, 1, ports, [1, 2], [1]))
    stranger = Driver(options(tmp_path, 2, ports, [1, 2], [1]))
    shake = Acceptor._shake

    def welcome(acceptor: Acceptor, payload: bytes) -> None:
        shake(acceptor, payload)
        node.member.peers.remove(2)
        node.member.peers.take_back(2)
        node.connections.follow()

    async def main() -> None:
        monkeypatch.setattr(Acceptor, "_shake", welcome)
        await stranger.start()
        await stranger.connections.dialers[1].stop()
        await node.start()
        try:
            await until(lambda: 2 not in node.connections.dialers)
            await asyncio.sleep(0.05)
            assert not node.failed.done(), node.failed.result()
            assert not node.node.links.connected
        finally:
            await node.stop(0)
            await stranger.stop(0)

    run(main)

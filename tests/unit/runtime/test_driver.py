"""One process's node: starting, serving, stopping, failing; three of them on loopback."""

import asyncio
import contextlib
import os
import socket
import threading
import time
import types

import msgspec
import pytest
import uvloop

from quoit.base import limits
from quoit.base.errors import BadRequest, DiskFault, DiskFull, InvariantViolated, PeerFault
from quoit.cli.ports import choose
from quoit.cluster.record import RecordMessage, VersionMessage
from quoit.cluster.state import REMOVED, ClusterState, NodeRecord, encode_cluster
from quoit.data.table import COMMANDS
from quoit.gateways.resp.gateway import RespGateway, RespSettings
from quoit.node.config import NodeConfig, PeerAddress
from quoit.node.node import TurnEffects
from quoit.node.session import Session
from quoit.runtime import acceptor, connections, directory_watch, notes, opening, upkeep
from quoit.runtime import driver as driver_module
from quoit.runtime.directory import DirectoryLock
from quoit.runtime.disk import RealDisk
from quoit.runtime.driver import Driver
from quoit.runtime.nodes_file import read_view
from quoit.runtime.options import NodeOptions
from quoit.runtime.pulse import FROZEN_US
from quoit.runtime.record_file import write_record
from quoit.runtime.seams import RealClock
from quoit.runtime.upgraded_file import read_upgraded, write_upgraded
from quoit.storage.engine import RocksEngine
from quoit.storage.memory import MemoryEngine
from quoit.storage.peer_marks import read_peer_marks
from quoit.wire.handshake import PROTOCOL

OK = b"+OK\r\n"
TIMES = {
    "election_timeout_us": 150_000,
    "heartbeat_us": 30_000,
    "leader_wait_us": 50_000_000,
    "outcome_wait_us": 50_000_000,
    "disk_hang_us": 50_000_000,
}
"""Nodes elect a leader soon, and give up on nothing because the machine or its disk is busy."""


def free_ports(count):
    return [port for port, _, _ in choose(count, 0)]


def options(tmp_path, number=1, ports=(0,), engine="memory", cache_bytes=1_000_000, **settings):
    nodes = tuple(PeerAddress(n, f"n{n}", peer_port=port) for n, port in enumerate(ports, 1))
    fields = {**TIMES, **settings}
    return NodeOptions(
        node=NodeConfig(node_id=number, cluster_id="c", nodes=nodes, **fields), secret=b"s",
        data_dir=str(tmp_path / f"n{number}"), peer_port=ports[number - 1], engine=engine,
        cache_bytes=cache_bytes,
    )  # fmt: skip


class Client:
    """Asks a driver's node and waits for the reply."""

    def __init__(self, driver):
        self.driver = driver
        self.session = Session(self, 1)
        self.waiting = {}
        self.ticket = 0
        self.flushes = 0

    def fill(self, ticket, reply):
        self.waiting.pop(ticket).set_result(reply)

    def flush(self):
        self.flushes += 1

    def send(self, *words):
        self.ticket += 1
        args = [word.encode() for word in words]
        future = asyncio.get_running_loop().create_future()
        reply = self.driver.commands.submit(self.session, self.ticket, COMMANDS[args[0]], args)
        if reply is not None:
            future.set_result(reply)
        else:
            self.waiting[self.ticket] = future
            self.driver.kick()
        return future

    async def ask(self, *words):
        return await asyncio.wait_for(self.send(*words), 60)

    async def insist(self, *words):
        """For commands that may run twice. On a busy machine, a cluster can lose its leader at any time."""
        async with asyncio.timeout(120):
            while (reply := await self.send(*words)).startswith((b"-CLUSTERDOWN", b"-UNKNOWN")):
                await asyncio.sleep(0.01)
        return reply


async def until(condition):
    async with asyncio.timeout(120):
        while not condition():
            await asyncio.sleep(0.005)


def run(main, *args):
    uvloop.run(main(*args))


@pytest.mark.slow
@pytest.mark.parametrize("engine", ["memory", "rocks"])
def test_a_node_starts_serves_stops_and_remembers(tmp_path, engine):
    async def life(expected):
        driver = Driver(options(tmp_path, engine=engine))
        await driver.start()
        client = Client(driver)
        assert await client.ask("GET", "a") == expected
        assert await client.ask("SET", "a", "1") == OK
        replies = [client.send("INCR", "n") for _ in range(100)]
        assert (await asyncio.gather(*replies))[-1].startswith(b":")
        assert client.flushes < 20
        assert not driver.failed.done()
        await driver.stop()

    run(life, b"$-1\r\n")
    run(life, b"$1\r\n1\r\n")

    async def look():
        driver = Driver(options(tmp_path, engine=engine))
        await driver.start()
        assert await Client(driver).ask("GET", "n") == b"$3\r\n200\r\n"
        await driver.stop()

    run(look)


@pytest.mark.slow
def test_a_directory_serves_one_process_at_a_time(tmp_path):
    async def main():
        first = Driver(options(tmp_path))
        await first.start()
        with pytest.raises(BadRequest, match="another process uses"):
            await Driver(options(tmp_path)).start()
        await first.stop()
        second = Driver(options(tmp_path))
        await second.start()
        await second.stop()

    run(main)


@pytest.mark.parametrize("change", [{"cluster_id": "other"}, {"shards": 9}, {"node_id": 2}])
def test_a_directory_belongs_to_one_node_of_one_cluster(tmp_path, change):
    async def main():
        first = Driver(options(tmp_path))
        await first.start()
        await first.stop()
        changed = options(tmp_path, ports=(0, 0))
        changed.node = msgspec.structs.replace(changed.node, **change)
        with pytest.raises(BadRequest):
            await Driver(changed).start()

    run(main)


def test_a_lock_is_gone_with_its_holder(tmp_path):
    lock = DirectoryLock(tmp_path / "new" / "deep")
    with pytest.raises(BadRequest, match="--data-dir"):
        DirectoryLock(tmp_path / "new" / "deep")
    lock.release()
    DirectoryLock(tmp_path / "new" / "deep").release()


def test_a_failed_sync_stops_the_node_and_nothing_is_acknowledged(tmp_path):
    async def main():
        driver = Driver(options(tmp_path))
        await driver.start()
        client = Client(driver)
        assert await client.ask("SET", "a", "1") == OK

        def fail(write):
            raise DiskFault("no luck with the disk")

        # What the old thread still writes is written well.
        driver.log_writer.stop()
        log = type(
            "Broken", (), {"appends": lambda self, write: None, "commit": staticmethod(fail)}
        )()
        driver.log_writer = driver_module.LogWriter(log, driver.loop, driver._persisted)
        reply = client.send("SET", "a", "2")
        message = await asyncio.wait_for(driver.failed, 60)
        assert "no luck with the disk" in message
        await asyncio.sleep(0.05)
        assert not reply.done()
        await driver.stop()

    run(main)


@pytest.mark.parametrize("error", [InvariantViolated, ZeroDivisionError])
@pytest.mark.parametrize(
    "where",
    [
        "node.end_turn", "node.tick", "node.on_persisted", "node.on_engine_flushed",
        "log_writer.submit", "notes.tick",
    ],
)  # fmt: skip
def test_a_bug_stops_the_node(tmp_path, monkeypatch, where, error):
    """It must not go on with a state that it does not understand."""

    async def main():
        driver = Driver(options(tmp_path))
        await driver.start()
        driver.loop.set_exception_handler(lambda loop, context: None)
        client = Client(driver)
        assert await client.ask("SET", "a", "1") == OK

        def fail(*args):
            raise error(f"in {where}")

        part, _, method = where.partition(".")
        with monkeypatch.context() as patch:
            patch.setattr(getattr(driver, part), method, fail)
            driver.node.disk.compaction.want_flush()
            client.send("SET", "a", "2")
            assert f"in {where}" in await asyncio.wait_for(driver.failed, 60)
            message = driver.failed.result()
            driver.fail("a second reason is not heard")
            driver.kick()
            await asyncio.sleep(0.02)
            assert driver.failed.result() == message
        await driver.stop(grace_s=0.1)

    run(main)


@pytest.mark.slow
def test_a_reply_that_cannot_be_handed_over_stops_the_node(tmp_path):
    """Connections deal with their own bugs; what they let through concerns the node."""

    async def main():
        driver = Driver(options(tmp_path))
        await driver.start()
        driver.loop.set_exception_handler(lambda loop, context: None)
        client = Client(driver)
        client.fill = lambda ticket, reply: 1 // 0
        client.send("SET", "a", "1")
        assert "ZeroDivisionError" in await asyncio.wait_for(driver.failed, 60)
        await driver.stop(grace_s=0.1)

    run(main)


def test_a_write_to_the_engine_that_fails_during_a_stop_loses_no_keys(tmp_path):
    """The server of a `file:` store completes its stop even then."""
    keys = [f"k{number}" for number in range(3000)]

    async def main():
        driver = Driver(options(tmp_path, engine="rocks"))
        await driver.start()
        pairs = [word for key in keys for word in (key, "1")]
        assert await Client(driver).ask("MSET", *pairs) == OK
        inner = driver.directory.engine._engine

        def fail(groups):
            del inner.write
            raise DiskFault("no luck with the disk")

        inner.write = fail
        driver.node.disk.compaction.want_flush()
        await driver.stop()
        assert "no luck with the disk" in driver.failed.result()
        driver = Driver(options(tmp_path, engine="rocks"))
        await driver.start()
        found = await Client(driver).ask("EXISTS", *keys)
        await driver.stop()
        assert found == b":3000\r\n"

    run(main)


def test_a_node_that_has_failed_does_not_store_its_state_when_it_stops(tmp_path):
    async def main():
        driver = Driver(options(tmp_path, engine="rocks"))
        await driver.start()
        assert await Client(driver).ask("SET", "key", "value") == OK
        engine = driver.directory.engine
        (physical,) = [key for key, _ in engine.walk(b"m", b"n") if key.endswith(b"key")]
        engine.write([([], {physical: None})])
        driver.crash(ValueError("a bug has changed the data in memory"))
        await driver.stop()
        driver = Driver(options(tmp_path, engine="rocks"))
        await driver.start()
        found = await Client(driver).ask("GET", "key")
        await driver.stop()
        assert found == b"$5\r\nvalue\r\n"

    run(main)


def test_a_flush_that_fails_stops_the_node(tmp_path):
    async def main():
        driver = Driver(options(tmp_path))
        await driver.start()
        flush = driver.directory.engine.flush

        def fail():
            driver.directory.engine.flush = flush
            raise DiskFault("no room in the engine")

        driver.directory.engine.flush = fail
        driver.node.disk.compaction.want_flush()
        driver.kick()
        assert "no room in the engine" in await asyncio.wait_for(driver.failed, 60)
        await driver.stop()

    run(main)


def test_stopping_waits_for_what_is_in_flight(tmp_path):
    async def main():
        driver = Driver(options(tmp_path))
        await driver.start()
        client = Client(driver)
        await client.ask("SET", "a", "1")
        replies = [client.send("INCR", "n") for _ in range(500)]
        await driver.stop(grace_s=600)
        assert [await one for one in replies] == [b":%d\r\n" % n for n in range(1, 501)]

    run(main)


async def _serving(tmp_path):
    """A driver that serves Redis clients, and its port."""
    driver = Driver(options(tmp_path))
    await driver.start()
    (port,) = free_ports(1)
    await driver.serve_clients(RespGateway(RespSettings()), "127.0.0.1", port)
    return driver, port


async def _greeted(port):
    """A client whose connection was accepted."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(b"PING\r\n")
    assert await reader.readexactly(7) == b"+PONG\r\n"
    return reader, writer


@pytest.mark.slow
def test_clients_are_accepted_until_the_node_stops(tmp_path):
    async def main():
        driver, port = await _serving(tmp_path)
        reader, writer = await _greeted(port)
        # Nobody who is idle is waited for.
        await asyncio.wait_for(driver.stop(grace_s=600), 60)
        assert await reader.read() == b""
        writer.close()
        with pytest.raises(OSError):
            await asyncio.open_connection("127.0.0.1", port)

    run(main)


@pytest.mark.slow
def test_a_node_that_stops_answers_what_its_clients_have_sent(tmp_path):
    async def main():
        driver, port = await _serving(tmp_path)
        clients = [await _greeted(port) for _ in range(3)]
        count = 5_000
        for number, (_, writer) in enumerate(clients):
            # A megabyte: the node needs several reads for it.
            writer.write(b"INCR %s%d\r\n" % (b"n" * 200, number) * count)
        replies = asyncio.gather(*(reader.read() for reader, _ in clients))
        await driver.stop(grace_s=600)
        expected = b"".join(b":%d\r\n" % number for number in range(1, count + 1))
        assert await replies == [expected] * 3
        for _, writer in clients:
            writer.close()

    run(main)


@pytest.fixture
def accepted(monkeypatch):
    """PeerConnections -> the connections that it accepted."""
    found = {}

    class Acceptor(acceptor.Acceptor):
        def connection_made(self, made):
            super().connection_made(made)
            found.setdefault(self.events, []).append(made)

    monkeypatch.setattr(connections, "Acceptor", Acceptor)
    return found


@pytest.mark.slow
def test_three_nodes_forward_agree_and_survive_one(tmp_path):
    async def main():
        ports = free_ports(3)
        drivers = [Driver(options(tmp_path, number, ports, shards=3)) for number in (1, 2, 3)]
        for driver in drivers:
            await driver.start()
        clients = [Client(driver) for driver in drivers]
        for number, client in enumerate(clients):
            for key in range(10):
                assert await client.insist("SET", f"k{number}/{key}", "v" * 3_000) == OK
        for client in clients:
            assert await client.insist("DBSIZE") == b":30\r\n"
        await drivers[0].stop()
        assert await clients[1].insist("SET", "after", "1") == OK
        assert await clients[2].insist("GET", "after") == b"$1\r\n1\r\n"
        drivers[0] = Driver(options(tmp_path, 1, ports, shards=3))
        await drivers[0].start()
        assert await Client(drivers[0]).insist("DBSIZE") == b":31\r\n"
        assert not any(driver.failed.done() for driver in drivers)
        for driver in drivers:
            await driver.stop(grace_s=0.1)

    run(main)


@pytest.mark.slow
def test_a_stopped_node_keeps_no_connection_of_its_peers(tmp_path, accepted):
    async def main():
        ports = free_ports(2)
        drivers = [Driver(options(tmp_path, number, ports)) for number in (1, 2)]
        for driver in drivers:
            await driver.start()
        assert await Client(drivers[0]).insist("SET", "a", "1") == OK
        try:
            await drivers[0].stop()
            await until(lambda: all(one.is_closing() for one in accepted[drivers[0].connections]))
        finally:
            await drivers[1].stop(grace_s=0.1)

    run(main)


def test_a_peer_that_sends_rubbish_does_not_stop_the_node(tmp_path):
    async def main():
        ports = free_ports(2)
        driver = Driver(options(tmp_path, 1, ports))
        await driver.start()
        for data in (b"GET / HTTP/1.1\r\n\r\n", bytes(1_000), b"\xff" * 5_000):
            reader, writer = await asyncio.open_connection("127.0.0.1", ports[0])
            writer.write(data)
            assert await asyncio.wait_for(_rest(reader), 60) == b""
            writer.close()
        assert not driver.failed.done()
        await driver.stop(grace_s=0.1)

    run(main)


async def _rest(reader):
    try:
        return await reader.read()
    except ConnectionResetError:
        return b""


def test_a_removed_node_names_its_directory_apart_from_the_command_that_it_advises(tmp_path):
    async def main():
        made = options(tmp_path, ports=(0, 0, 0), meta_shard=True)
        nodes = (NodeRecord(id=1, name="n1", state=REMOVED), NodeRecord(id=2, name="n2"))
        write_record(RealDisk(made.data_dir), ClusterState(version=7, nodes=nodes))
        with pytest.raises(BadRequest, match=r"auto_join; .*quoit node recommission 1$") as refusal:
            await Driver(made).start()
        assert str(made.data_dir) in str(refusal.value)

    run(main)


def test_a_node_whose_record_may_be_old_stops_no_other_node_for_good(tmp_path, monkeypatch):
    """The cluster may have taken node 2 back while this node was away."""

    async def main():
        made = options(tmp_path, ports=(0, 0, 0), meta_shard=True)
        nodes = (NodeRecord(id=1, name="n1"), NodeRecord(id=2, name="n2", state=REMOVED))
        state = ClusterState(version=7, nodes=nodes)
        write_record(RealDisk(made.data_dir), state)
        driver = Driver(made)
        await driver.start()
        with pytest.raises(PeerFault, match="may be old"):
            driver.connections.peer_refusal(2, (1, 1, 1))
        record = driver.member.cluster
        with monkeypatch.context() as patched:
            patched.setattr(record.commands, "leader_of", lambda shard: 3)
            for message in RecordMessage(encode_cluster(state)), VersionMessage(7):
                record.received(3, msgspec.msgpack.encode(message), driver.clock.now_us())
        assert "was removed from the cluster" in driver.connections.peer_refusal(2, (1, 1, 1))
        await driver.stop(grace_s=0)

    run(main)


def test_a_full_disk_delays_the_seal_and_nothing_else(tmp_path, monkeypatch):
    asked = []

    def full(*args):
        asked.append(args)
        raise DiskFull("no room")

    async def main():
        driver = Driver(options(tmp_path))
        await driver.start()
        with monkeypatch.context() as patch:
            patch.setattr(connections, "_SEAL_AGAIN_S", 600)
            patch.setattr(connections, "seal", full)
            patch.setattr(opening, "write_upgraded", full)
            driver.member.levels.must_seal(PROTOCOL)
            for _ in range(10):
                driver._tick()
            assert len(asked) == 1, "it tries again at each tick"
            await driver.stop(grace_s=0)
        DirectoryLock(tmp_path / "n1").release()

    run(main)


def test_a_node_on_a_full_disk_does_not_forget_its_first_peer(tmp_path, monkeypatch):
    write = connections.write_view
    failed = []

    def full_at_first(disk, view):
        if not failed:
            failed.append(view)
            raise DiskFull("no room")
        write(disk, view)

    async def main():
        driver = Driver(options(tmp_path))
        monkeypatch.setattr(connections, "_SAVE_AGAIN_S", 0.001)
        await driver.start()
        monkeypatch.setattr(connections, "write_view", full_at_first)
        driver.learn_nodes([PeerAddress(2, "n2")])
        async with asyncio.timeout(60):
            while len(read_view(driver.directory.files).nodes) < 2:
                await asyncio.sleep(0.001)
        await driver.stop(grace_s=0)
        assert failed

    run(main)


@pytest.mark.slow
def test_the_disk_gets_its_room_back_after_a_flushall_without_further_writes(tmp_path):
    async def main():
        driver = Driver(options(tmp_path, engine="rocksdb"))
        await driver.start()
        client = Client(driver)
        for number in range(4):
            await client.ask("SET", f"k{number}", os.urandom(500_000).hex())
        flushed = asyncio.Event()
        driver.node.disk.when_flushed(lambda now_us: flushed.set())
        await flushed.wait()
        assert driver.directory.engine.bytes_used() > 1_000_000
        await client.ask("FLUSHALL")
        async with asyncio.timeout(60):
            while driver.directory.engine.bytes_used() > 100_000:
                await asyncio.sleep(0.01)
        await driver.stop(grace_s=0)

    run(main)


def test_what_was_deleted_during_a_compaction_gets_another_one(tmp_path, monkeypatch):
    begun, go_on = [], threading.Event()

    def compact(engine):
        begun.append(engine)
        assert go_on.wait(60)

    async def main():
        monkeypatch.setattr(MemoryEngine, "compact", compact)
        monkeypatch.setattr(MemoryEngine, "wants_compaction", True)
        driver = Driver(options(tmp_path))
        await driver.start()
        for _ in range(2):
            flushed = asyncio.Event()
            driver.node.disk.when_flushed(lambda now_us, flushed=flushed: flushed.set())
            await flushed.wait()
            while not begun:
                await asyncio.sleep(0.001)
        monkeypatch.setattr(MemoryEngine, "wants_compaction", False)
        go_on.set()
        async with asyncio.timeout(60):
            while len(begun) < 2:
                await asyncio.sleep(0.001)
        await driver.stop(grace_s=0)

    run(main)


@pytest.mark.slow
def test_a_node_on_a_full_disk_flushes_later_and_starts_again(tmp_path, monkeypatch):
    tried = []

    def full(*args):
        tried.append(args)
        raise DiskFull("no room")

    async def main():
        driver = Driver(options(tmp_path, flush_log_bytes=1))
        monkeypatch.setattr(upkeep, "_FLUSH_AGAIN_S", 0.001)
        await driver.start()
        with monkeypatch.context() as patch:
            patch.setattr(MemoryEngine, "flush", full)
            assert await Client(driver).ask("SET", "a", "1") == OK
            while len(tried) < 3:
                await asyncio.sleep(0.001)
            assert not driver.failed.done()
            await driver.stop(grace_s=0)
        with monkeypatch.context() as patch:
            for name in ("write_view", "write_upgraded"):
                patch.setattr(opening, name, full)
            again = Driver(options(tmp_path))
            await again.start()
            assert await Client(again).ask("GET", "a") == b"$1\r\n1\r\n"
            await again.stop(grace_s=0)

    run(main)


def test_many_small_records_wait_for_a_flush_unless_it_needs_them_to_make_room(
    tmp_path, monkeypatch
):
    begun, go_on = threading.Event(), threading.Event()

    def full():
        begun.set()
        assert go_on.wait(60)
        raise DiskFull("no room")

    async def main():
        driver = Driver(options(tmp_path, engine="rocksdb"))
        await driver.start()
        client = Client(driver)
        await client.ask("SET", "a", "1")
        with monkeypatch.context() as patch:
            patch.setattr(limits, "WRITTEN_IN_FLUSH_RECORDS_MAX", 50)
            patch.setattr(RocksEngine, "flush", lambda _: full())
            driver.node.disk.compaction.want_flush()
            await until(begun.is_set)
            await client.ask("MSET", *(word for n in range(60) for word in (f"{{a}}{n}", "v")))
            reply = client.send("DEL", "a")
            await until(lambda: driver.node.disk.is_withheld)
            assert not reply.done()
            go_on.set()
            assert await asyncio.wait_for(reply, 60) == b":1\r\n"
        await driver.stop(grace_s=0)

    run(main)


def test_a_long_flush_does_not_hide_that_the_directory_was_moved(tmp_path, monkeypatch):
    begun, go_on = threading.Event(), threading.Event()

    def flush(engine):
        begun.set()
        assert go_on.wait(60)

    async def main():
        monkeypatch.setattr(directory_watch, "_WATCH_S", 0.001)
        monkeypatch.setattr(MemoryEngine, "flush", flush)
        driver = Driver(options(tmp_path))
        await driver.start()
        await driver.serve_directory(RespGateway(RespSettings()))
        driver.node.disk.compaction.want_flush()
        await until(begun.is_set)
        (tmp_path / "n1").rename(tmp_path / "moved")
        try:
            assert "was deleted or moved" in await asyncio.wait_for(driver.failed, 30)
        finally:
            go_on.set()
            await driver.stop(grace_s=0)

    run(main)


def test_the_real_clock_runs_forwards():
    clock = RealClock()
    before_s = time.time()
    wall_ms = clock.wall_ms()
    assert before_s * 1000 - 1_000 < wall_ms < time.time() * 1000 + 1_000
    begun_ns = time.monotonic_ns()
    first = clock.now_us()
    time.sleep(0.002)
    passed_us = clock.now_us() - first
    assert 2_000 <= passed_us <= (time.monotonic_ns() - begun_ns) // 1000 + 1


@pytest.mark.slow
def test_an_election_timeout_never_gets_shorter_than_the_leases(tmp_path):
    async def main():
        created = Driver(options(tmp_path, election_timeout_us=300_000))
        await created.start()
        await created.stop(0)
        shorter = Driver(options(tmp_path, election_timeout_us=200_000))
        with pytest.raises(BadRequest, match="at least 300"):
            await shorter.start()
        shorter.directory.lock.release()
        longer = Driver(options(tmp_path, election_timeout_us=900_000))
        await longer.start()
        assert longer.node.config.lease_us == 300_000
        await longer.stop(0)

    uvloop.run(main())


async def old_commands(tmp_path, frozen):
    """Three clients send INCR while the loop stands still for seconds. One waits, one hangs up, and one is
    not accepted before the end. Returns the replies to the first and the third, and to a later INCR."""
    driver = Driver(options(tmp_path))
    await driver.start()
    await driver.serve_clients(RespGateway(RespSettings()), "127.0.0.1", 0)
    place = driver.client_servers[0].sockets[0].getsockname()
    loop = asyncio.get_running_loop()

    def connected():
        client = socket.create_connection(place)
        client.setblocking(False)
        return client

    async def reply(client):
        try:
            return await asyncio.wait_for(loop.sock_recv(client, 100), 60)
        except ConnectionResetError:
            return b""

    while not driver.node.serving:
        await asyncio.sleep(0.001)
    waits, left = connected(), connected()
    for client in (waits, left):
        client.send(b"PING\r\n")
        assert await reply(client) == b"+PONG\r\n"
    driver.pulse.was_frozen = lambda since_us: frozen
    # Nothing awaits between here and the end of the "pause", so the loop reads nothing.
    waits.send(b"INCR n\r\n")
    left.send(b"INCR n\r\n")
    left.close()
    fresh = connected()
    fresh.send(b"INCR n\r\n")
    driver.stalls.awake_us -= 2 * FROZEN_US
    driver.gateway.late_ns = 0
    replies = [await reply(waits), await reply(fresh)]
    while driver.gateway.refuses:
        await asyncio.sleep(0)
    last = connected()
    last.send(b"INCR n\r\n")
    replies.append(await reply(last))
    for client in (waits, fresh, last):
        client.close()
    await driver.stop()
    return replies


def test_a_node_that_was_frozen_runs_no_command_that_waited_for_it(tmp_path):
    assert uvloop.run(old_commands(tmp_path, frozen=True)) == [b"", b"", b":1\r\n"]


def test_a_node_that_was_frozen_serves_none_of_many_clients_that_connected_meanwhile(tmp_path):
    async def main():
        driver = Driver(options(tmp_path))
        await driver.start()
        await driver.serve_clients(RespGateway(RespSettings()), "127.0.0.1", 0)
        while not driver.node.serving:
            await asyncio.sleep(0.001)
        place = driver.client_servers[0].sockets[0].getsockname()
        clients = [socket.create_connection(place) for _ in range(40)]
        for client in clients:
            client.send(b"INCR n\r\n")
            client.setblocking(False)
        driver.pulse.was_frozen = lambda since_us: True
        driver.stalls.awake_us = 0
        assert driver.stalls.wake()
        replies = set()
        for client in clients:
            with client, contextlib.suppress(ConnectionResetError):
                replies.add(await asyncio.get_running_loop().sock_recv(client, 100))
        await driver.stop()
        return replies

    assert uvloop.run(main()) <= {b""}


async def after_freeze(tmp_path, act):
    """Freeze a node with one client for seconds. Then call `act(driver, connection)` before the event loop
    runs anything else."""
    driver = Driver(options(tmp_path))
    await driver.start()
    gateway = RespGateway(RespSettings())
    await driver.serve_clients(gateway, "127.0.0.1", 0)
    while not driver.node.serving:
        await asyncio.sleep(0.001)
    place = driver.client_servers[0].sockets[0].getsockname()
    with socket.create_connection(place):
        while not gateway.clients:
            await asyncio.sleep(0.001)
        (connection,) = gateway.clients.values()
        driver.pulse.was_frozen = lambda since_us: True
        driver.stalls.awake_us = gateway.late_ns = 0
        act(driver, connection)
    await driver.stop(0)


def test_a_connection_that_is_read_right_after_a_freeze_runs_no_old_command(tmp_path):
    def read(driver, connection):
        # The gateway runs this command by itself, so no turn of the node notices the freeze before.
        connection.data_received(b"CONFIG SET maxmemory-clients 8mb\r\n")
        assert connection.session.given_up
        assert driver.gateway.room.limit != 8 << 20

    uvloop.run(after_freeze(tmp_path, read))


def test_a_turn_right_after_a_freeze_begins_no_old_commands(tmp_path):
    def turn(driver, connection):
        given_up = []
        release = driver.node.end_turn
        driver.node.end_turn = lambda: given_up.append(connection.session.given_up) or release()
        driver.runner.run(driver._turn)
        assert given_up == [True]

    uvloop.run(after_freeze(tmp_path, turn))


def test_a_node_that_was_busy_answers_all_clients_that_still_wait(tmp_path):
    replies = uvloop.run(old_commands(tmp_path, frozen=False))
    assert sorted(replies) == [b":1\r\n", b":2\r\n", b":3\r\n"]


def test_a_node_on_a_full_disk_stops_in_order(tmp_path, monkeypatch):
    def full(*args):
        raise DiskFull("no room")

    async def main():
        driver = Driver(options(tmp_path))
        await driver.start()
        monkeypatch.setattr(notes, "write_peer_marks", full)
        monkeypatch.setattr(notes, "write_record", full)
        driver.member.cluster.changed = driver.member.links.guard.changed = True
        await driver.stop()
        assert driver.directory.log.dead
        DirectoryLock(tmp_path / "n1").release()

    run(main)


def test_a_refusal_is_not_forgotten_while_older_notes_still_wait(tmp_path):
    async def main():
        driver = Driver(options(tmp_path))
        await driver.start()
        driver.notes.executor.submit(time.sleep, 0.05)
        driver.notes.peers()
        driver.connections.peer_refuses(2, "it was put back")
        assert "it was put back" in await driver.failed
        driver.notes.executor.submit(int).result()
        assert read_peer_marks(driver.directory.files).refused == "it was put back"
        await driver.stop()

    run(main)


@pytest.mark.slow
def test_a_clock_that_is_set_while_the_node_runs_does_not_end_the_way_back(tmp_path):
    """The node is killed later, so it cannot correct `upgraded.json` at its end."""

    async def main():
        driver = Driver(options(tmp_path, hold_level=True))
        await driver.start()
        await driver.stop()
        (tmp_path / "n1" / "upgraded.json").unlink()  # As if an older release had been here.
        driver = Driver(options(tmp_path, hold_level=True))
        right_ms = driver.clock.wall_ms
        driver.clock.wall_ms = lambda: right_ms() - 7_200_000
        await driver.start()
        driver.clock.wall_ms = right_ms
        begun_ms = right_ms()
        files, lock = driver.directory.files, driver.directory.lock
        async with asyncio.timeout(60):
            while read_upgraded(files, lock.taken_ns, begun_ms) < begun_ms - 60_000:
                await asyncio.sleep(0.005)
        await driver.stop()

    run(main)


@pytest.mark.slow
@pytest.mark.parametrize("behind_ms", [1 << 62, 30 * 24 * 3_600_000], ids=["1970", "a month"])
def test_a_clock_that_falls_back_does_not_end_the_way_back(tmp_path, behind_ms):
    """An hour after its upgrade, the machine loses its time. The node starts again with the right one."""

    async def main():
        driver = Driver(options(tmp_path, hold_level=True))
        await driver.start()
        await driver.stop()
        since_ms, lock_ns = driver.clock.wall_ms() - 3_600_000, driver.directory.lock.taken_ns
        write_upgraded(RealDisk(str(tmp_path / "n1")), since_ms, lock_ns)
        driver = Driver(options(tmp_path, hold_level=True))
        await driver.start()
        driver.clock.wall_ms = lambda: max(10_000, since_ms - behind_ms)
        await driver.stop()
        driver = Driver(options(tmp_path, hold_level=True))
        await driver.start()
        config = driver.member.config
        await driver.stop()
        assert config.upgraded_us < config.way_back_us

    run(main)


@pytest.mark.slow
def test_a_start_that_is_refused_does_not_count_as_an_older_release(tmp_path):
    """Otherwise a new cluster would wait a day for its level after one wrong flag."""

    async def main():
        driver = Driver(options(tmp_path, hold_level=True))
        await driver.start()
        # The file system may have coarse times, so let this process have begun long ago.
        os.utime(tmp_path / "n1" / "lock", ns=(1, 1))
        driver.directory.lock.taken_ns = 1
        await driver.stop()
        wrong = Driver(options(tmp_path, shards=5))
        with pytest.raises(BadRequest, match="number of shards"):
            await wrong.start()
        wrong.directory.lock.release()
        driver = Driver(options(tmp_path, hold_level=True))
        await driver.start()
        await driver.stop()
        assert driver.directory.upgraded_ms == 0

    run(main)


@pytest.mark.slow
def test_a_node_leaves_a_trace_for_newer_releases_even_on_a_full_disk(tmp_path, monkeypatch):
    def full(*args):
        raise DiskFull("no room")

    async def main():
        driver = Driver(options(tmp_path))
        await driver.start()
        await driver.stop()
        os.utime(tmp_path / "n1" / "lock", ns=(1, 1))
        monkeypatch.setattr(opening, "write_upgraded", full)
        driver = Driver(options(tmp_path))
        await driver.start()
        await driver.stop()
        assert (tmp_path / "n1" / "lock").stat().st_mtime_ns != 1

    run(main)


async def _counting_turns(tmp_path):
    """An idle driver whose ticks have stopped, and a list that gets an item for each of its turns."""
    driver = Driver(options(tmp_path))
    await driver.start()
    await until(lambda: driver.node.serving and driver.node.disk.write is None)
    turns = []
    driver.node.end_turn = lambda: turns.append(1) or TurnEffects([], [], None, [], 0)
    driver._timer.cancel()
    await asyncio.sleep(0)
    turns.clear()
    return driver, turns


def test_after_a_long_read_the_next_turn_waits_for_what_others_have_sent(tmp_path):
    async def main():
        driver, turns = await _counting_turns(tmp_path)
        driver.commands.scripts.spent_us = 400_000
        driver.kick()
        assert not turns
        await asyncio.sleep(0)
        assert turns
        del driver.node.end_turn
        await driver.stop(0)

    run(main)


def test_finished_log_writes_do_not_multiply_the_turns_that_wait(tmp_path):
    async def main():
        driver, turns = await _counting_turns(tmp_path)
        driver.commands.scripts.spent_us = 400_000
        for _ in range(20):
            driver.kick()
            driver._turn()  # as after a log write
        turns.clear()
        await asyncio.sleep(0)
        assert len(turns) == 1
        del driver.node.end_turn
        await driver.stop(0)

    run(main)


@pytest.mark.parametrize(("clients", "each", "sent"), [(3, 1000, 3000), (3000, 1, 1000)])
def test_a_turn_sends_more_replies_than_it_can_make_but_not_to_all_clients(
    tmp_path, clients, each, sent
):
    filled = []
    sink = types.SimpleNamespace(fill=lambda ticket, _: filled.append(ticket), flush=lambda: None)
    sessions = [Session(sink, number) for number in range(clients)]
    driver = Driver(options(tmp_path))
    driver.kick = lambda: None
    driver._reply([(sessions[n // each], n, OK) for n in range(clients * each)])
    assert len(filled) == sent
    while driver._replies:
        driver._reply([])
    assert filled == list(range(clients * each))


def test_replies_do_not_pile_up_if_thousands_of_clients_take_turns(tmp_path):
    filled = []
    sink = types.SimpleNamespace(fill=lambda ticket, _: filled.append(ticket), flush=lambda: None)
    sessions = [Session(sink, number) for number in range(3000)]
    driver = Driver(options(tmp_path))
    driver.kick = lambda: None
    for first in range(0, 40_000, 2000):
        driver._reply([(sessions[n % 3000], n, OK) for n in range(first, first + 2000)])
    assert len(filled) > 40_000 - 2 * 3000
    for client in (0, 1500, 2999):
        own = [ticket for ticket in filled if ticket % 3000 == client]
        assert own == list(range(client, own[-1] + 1, 3000))


@pytest.mark.parametrize("passes", range(4))
def test_a_busy_node_runs_no_command_of_clients_that_came_and_went_meanwhile(
    tmp_path, monkeypatch, passes
):
    monkeypatch.setattr("quoit.runtime.ports._STARTING_MAX", 4)

    async def main():
        driver, port = await _serving(tmp_path)
        await until(lambda: driver.node.serving)
        for _ in range(40):
            with socket.create_connection(("127.0.0.1", port)) as client:
                client.send(b"INCR n\r\n")
        driver.pulse.was_frozen = lambda since_us: False
        # The event loop may accept some of them before anything notices how late it is.
        driver._timer.cancel()
        driver.stalls.awake_us -= 2 * FROZEN_US
        driver.gateway.late_ns = 0
        for _ in range(passes):
            await asyncio.sleep(0)
        driver._tick()
        await until(lambda: driver.gateway.connections_received == 40)
        await until(lambda: not driver.gateway.clients and not driver.gateway.doubts)
        # From now on, a client may again say at once that it sends nothing more.
        last = socket.create_connection(("127.0.0.1", port))
        last.send(b"INCR n\r\n")
        last.shutdown(socket.SHUT_WR)
        reader, writer = await asyncio.open_connection(sock=last)
        reply = await reader.read()
        writer.close()
        await driver.stop(0)
        assert reply == b":1\r\n"

    run(main)


@pytest.mark.slow
def test_a_compaction_frees_its_space_before_the_next_regular_spare_copy(tmp_path, monkeypatch):
    monkeypatch.setattr(notes, "_KEEP_S", 3600)

    async def main():
        driver = Driver(options(tmp_path, engine="rocks"))
        await driver.start()
        assert await Client(driver).ask("SET", "a", "1") == OK
        await driver.stop()
        driver = Driver(options(tmp_path, engine="rocks"))
        await driver.start()
        old = list(tmp_path.glob("n1/data/*.sst"))
        assert old
        assert await Client(driver).ask("FLUSHALL") == OK
        await until(lambda: not any(table.exists() for table in old))
        await driver.stop()

    run(main)

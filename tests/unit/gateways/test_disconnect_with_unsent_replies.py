"""A client that the node disconnects may send another command before it has read its last reply."""

import asyncio
import select
import socket

import pytest
import uvloop

from quoit.gateways.resp.gateway import RespGateway, RespSettings
from tests.unit.gateways.crowd import Host, Visitor
from tests.unit.gateways.harness import encode
from tests.unit.node.harness import Cluster


@pytest.mark.parametrize("protocol", ["2", "3"])
@pytest.mark.parametrize("kills", [0, 1, 2], ids=["missed messages", "CLIENT KILL", "two kills"])
def test_a_late_command_costs_a_disconnected_client_no_reply_that_the_kernel_holds(kills, protocol):
    """Input for a closed socket resets the connection, and the kernel drops what it has yet to send."""
    host, gateway = Host(Cluster()), RespGateway(RespSettings())
    host.cluster.leader()
    gateway.events.later = gateway.room.later = host.later
    host._adopt(gateway)
    job = "x" * 50_000
    operator = Visitor(host, gateway)
    operator.send(f"RPUSH jobs {job}")
    operator.arrive()

    async def run_until(is_done):
        while not is_done():
            host.step()
            await asyncio.sleep(0.001)

    async def work():
        loop = asyncio.get_running_loop()
        await run_until(lambda: operator.got.endswith(b":1\r\n"))
        connection = gateway.connect(host)
        async with await loop.create_server(lambda: connection, "127.0.0.1", 0) as server:
            with socket.socket() as worker:
                worker.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
                worker.connect(server.sockets[0].getsockname())
                worker.sendall(
                    encode("HELLO", protocol) + encode("LPOP", "jobs") + encode("SUBSCRIBE", "news")
                )
                await run_until(lambda: connection.subscriptions and not connection.is_waiting)
                for _ in range(kills):
                    operator.send(f"CLIENT KILL ID {connection.session.id}")
                    operator.arrive()
                if not kills:
                    connection.subscriptions.miss()
                await run_until(lambda: connection.is_ending)
                await asyncio.sleep(0.01)
                worker.sendall(encode("RPUSH", "jobs", "late"))
                worker.setblocking(False)
                got = b""
                while data := await loop.sock_recv(worker, 1 << 20):
                    got += data
                # The node does not wait for ever for the client to close its side.
                for _ in range(1010):
                    host.tick()
                await run_until(lambda: connection.session.closed)
                return got

    assert b"$50000\r\n%b\r\n" % job.encode() in asyncio.run(asyncio.wait_for(work(), 60))
    operator.send("LLEN jobs")
    operator.arrive()
    for _ in range(10):
        host.tick()
    assert operator.got.endswith(b":0\r\n")


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
def test_a_late_command_costs_a_killed_client_no_reply_that_only_the_transport_holds(run):
    """The client has just emptied the kernel's buffer, and the event loop has not filled it again yet."""
    host, gateway = Host(Cluster()), RespGateway(RespSettings())
    host.cluster.leader()
    gateway.events.later = gateway.room.later = host.later
    host._adopt(gateway)
    job = "x" * 60_000
    operator = Visitor(host, gateway)
    operator.send(f"RPUSH jobs {job}")
    operator.arrive()

    async def run_until(is_done):
        while not is_done():
            host.step()
            await asyncio.sleep(0.001)

    async def work():
        loop = asyncio.get_running_loop()
        await run_until(lambda: operator.got.endswith(b":1\r\n"))
        connection, got = gateway.connect(host), b""
        async with await loop.create_server(lambda: connection, "127.0.0.1", 0) as server:
            with socket.socket() as worker:
                worker.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
                worker.connect(server.sockets[0].getsockname())
                await run_until(lambda: connection.session.id in gateway.clients)
                connection.socket().setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)
                worker.sendall(encode("LPOP", "jobs"))
                await run_until(connection._transport.get_write_buffer_size)
                while connection._left_in_kernel():
                    if select.select([worker], [], [], 0.01)[0]:
                        got += worker.recv(1 << 20)
                connection.socket().setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1 << 17)
                operator.send(f"CLIENT KILL ID {connection.session.id}")
                operator.arrive()
                await asyncio.sleep(0.01)
                worker.sendall(encode("PING"))
                worker.setblocking(False)
                while data := await loop.sock_recv(worker, 1 << 20):
                    got += data
            await run_until(lambda: connection.session.closed)
        return got

    assert run(asyncio.wait_for(work(), 60)) == b"$60000\r\n%b\r\n" % job.encode()


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
def test_a_killed_client_gets_the_rest_of_a_large_reply_that_it_has_nearly_read(run):
    """The transport was above its high-water mark, and has not reported yet that it has drained."""
    host, gateway = Host(Cluster()), RespGateway(RespSettings())
    host.cluster.leader()
    gateway.events.later = gateway.room.later = host.later
    host._adopt(gateway)
    job = "x" * 200_000
    operator = Visitor(host, gateway)
    operator.send(f"RPUSH jobs {job}")
    operator.arrive()

    async def run_until(is_done):
        while not is_done():
            host.step()
            await asyncio.sleep(0.001)

    async def work():
        loop = asyncio.get_running_loop()
        await run_until(lambda: operator.got.endswith(b":1\r\n"))
        connection, got = gateway.connect(host), b""
        async with await loop.create_server(lambda: connection, "127.0.0.1", 0) as server:
            with socket.socket() as worker:
                worker.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
                worker.connect(server.sockets[0].getsockname())
                await run_until(lambda: connection.session.id in gateway.clients)
                connection.socket().setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)
                worker.sendall(encode("LPOP", "jobs"))
                await run_until(connection.unsent_bytes)
                worker.setblocking(False)
                while connection.unsent_bytes() > 64 * 1024:
                    got += await loop.sock_recv(worker, 1024)
                    await asyncio.sleep(0)
                assert connection._congested
                operator.send(f"CLIENT KILL ID {connection.session.id}")
                operator.arrive()
                assert connection.is_ending
                while data := await loop.sock_recv(worker, 1 << 20):
                    got += data
            await run_until(lambda: connection.session.closed)
        return got

    got = run(asyncio.wait_for(work(), 60))
    assert len(got) == len(b"$200000\r\n%b\r\n" % job.encode())

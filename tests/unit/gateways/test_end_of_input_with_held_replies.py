"""A blocked client that closes its sending side is disconnected, but it can still read."""

import asyncio
import socket

import pytest

from quoit.gateways.resp.gateway import RespGateway, RespSettings
from tests.unit.gateways.crowd import Host, Visitor
from tests.unit.gateways.harness import encode
from tests.unit.node.harness import Cluster


@pytest.mark.parametrize("was_busy", [False, True])
@pytest.mark.parametrize("steps", range(5, 10))
def test_the_end_of_its_input_costs_no_client_a_reply_that_waits_for_a_later_turn(
    steps, was_busy, monkeypatch
):
    monkeypatch.setattr("quoit.base.limits.REPLIES_TURN_CLIENTS_MAX", 1)
    cluster = Cluster()
    if cluster.leader() == 1:
        cluster.move_leader()
    host, gateway = Host(cluster), RespGateway(RespSettings())
    gateway.events.later = gateway.room.later = host.later
    host._adopt(gateway)
    idle, *workers = [Visitor(host, gateway, trusted=False) for _ in range(6)]
    idle.send("RPUSH urgent" + " job" * len(workers))
    idle.send("BLPOP jobs 0")
    idle.arrive()
    for _ in range(20):
        host.step()
    for worker in workers:
        worker.send("LPOP urgent")
        worker.send("BLPOP jobs 0")
        worker.arrive()
    for _ in range(steps):
        host.step()
    if was_busy:
        # After a stall, the node looks for the end of the input before it reads.
        monkeypatch.setattr(gateway, "gone", lambda clients: [one.connection for one in workers])
        gateway.drop_old(frozen=False)
    for worker in workers:
        worker.ends = True
        worker.arrive()
    for _ in range(20):
        host.tick()
    assert all(worker.lost and b"job" in worker.got for worker in workers)


def test_unread_commands_cost_a_client_whose_input_has_ended_no_earlier_reply():
    """Closing a socket with unread input resets it, and the kernel drops what it has yet to send."""
    host, gateway = Host(Cluster()), RespGateway(RespSettings())
    host.cluster.leader()
    gateway.events.later = gateway.room.later = host.later
    host._adopt(gateway)
    job = "x" * 500_000
    witness = Visitor(host, gateway)
    witness.send(f"RPUSH urgent {job}")
    witness.send("SUBSCRIBE news")
    witness.arrive(1_000_000)

    async def run_until(is_done):
        while not is_done():
            host.tick()
            await asyncio.sleep(0.001)

    async def work():
        loop = asyncio.get_running_loop()
        await run_until(lambda: b"subscribe" in witness.got)
        connection = gateway.connect(host)
        async with await loop.create_server(lambda: connection, "127.0.0.1", 0) as server:
            with socket.create_connection(server.sockets[0].getsockname()) as worker:
                later = encode("PUBLISH", "news", "late") + encode("GET", "a") * 2000
                worker.sendall(encode("LPOP", "urgent") + encode("BLPOP", "jobs", "0") + later)
                has_waited = host.member.waiting.has_waited
                await run_until(lambda: connection.is_unheard and has_waited(connection.session))
                worker.sendall(later)
                worker.shutdown(socket.SHUT_WR)
                await run_until(lambda: connection.session.closed or connection.is_ending)
                worker.setblocking(False)
                await asyncio.sleep(0.01)
                host.tick()
                got = b""
                while data := await loop.sock_recv(worker, 1 << 20):
                    got += data
                await run_until(lambda: connection.session.closed)
                return got

    assert asyncio.run(asyncio.wait_for(work(), 60)) == b"$500000\r\n%b\r\n" % job.encode()
    assert b"late" not in witness.got

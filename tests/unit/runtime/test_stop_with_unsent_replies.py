"""A node stops while the reply to a forwarded command does not fit into the socket to its peer."""

import asyncio
import socket

import pytest

from quoit.runtime.descriptors import unread_bytes, unsent_bytes
from quoit.runtime.driver import Driver
from tests.known_limits import beyond
from tests.unit.runtime.test_driver import Client, free_ports, options, run, until

JOB = "j" * 1_000_000
JOBS = 8


@pytest.mark.slow
@pytest.mark.parametrize("reads_again", [True, False])
def test_it_stays_until_the_peer_has_read_the_reply_or_the_time_is_over(tmp_path, reads_again):
    """The reply has the only copy of the jobs, and the end of the process would discard it."""

    async def main():
        ports = free_ports(2)
        drivers = [Driver(options(tmp_path, n, ports, replication_factor=1)) for n in (1, 2)]
        for driver in drivers:
            await driver.start()
        await until(lambda: any(0 in one.node.serving for one in drivers))
        other, leader = sorted(drivers, key=lambda one: 0 in one.node.serving)
        client = Client(other)
        for _ in range(JOBS):
            await client.ask("RPUSH", "q", JOB)
        [incoming] = other.connections.accepted.live
        [dialer] = leader.connections.dialers.values()
        incoming.transport.pause_reading()
        popped = client.send("LPOP", "q", str(JOBS))
        await until(lambda: dialer.paused)

        stopping = asyncio.create_task(leader.stop(grace_s=60 if reads_again else 0.5))
        if reads_again:
            await asyncio.wait([stopping], timeout=1.5)
            assert not leader.runner.ended
            incoming.transport.resume_reading()
            assert (await popped).count(JOB.encode()) == JOBS
        await stopping
        await other.stop(grace_s=0.1)

    run(main)


@pytest.mark.slow
@pytest.mark.parametrize(
    "size", [200_000, beyond("a node does not know what its peer has read", 2_000)]
)
def test_it_stays_for_a_reply_that_the_kernel_has_taken(tmp_path, size):
    """The peer gives up the command when its own connection ends, and a slow link lets that come first."""

    async def main():
        ports = free_ports(2)
        drivers = [Driver(options(tmp_path, n, ports, replication_factor=1)) for n in (1, 2)]
        for driver in drivers:
            await driver.start()
        await until(lambda: any(0 in one.node.serving for one in drivers))
        other, leader = sorted(drivers, key=lambda one: 0 in one.node.serving)
        client = Client(other)
        await client.ask("RPUSH", "q", "j" * size)
        [incoming] = other.connections.accepted.live
        [dialer] = leader.connections.dialers.values()
        receiving, sending = incoming.transport.get_extra_info("socket"), dialer.current.copy
        receiving.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 32 * 1024)
        sending.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1 << 20)
        incoming.transport.pause_reading()
        popped = client.send("LPOP", "q")
        await until(
            lambda: unread_bytes(receiving.fileno()) + unsent_bytes(sending.fileno()) > size // 2
        )

        stopping = asyncio.create_task(leader.stop(grace_s=60))
        await asyncio.wait([stopping], timeout=1.5)
        await asyncio.sleep(0.2)
        incoming.transport.resume_reading()
        reply = await popped
        await stopping
        await other.stop(grace_s=0.1)
        assert reply.count(b"j") == size

    run(main)

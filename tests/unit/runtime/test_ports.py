"""How a port accepts connections, on the event loop that nodes use."""

import asyncio
import contextlib
import errno
import socket
import struct

import pytest
import uvloop

from quoit.runtime import ports


@contextlib.contextmanager
def port_with(clients):
    """A port to which so many clients have connected, and the transports of those that it has accepted."""
    made = []

    class Noted(asyncio.Protocol):
        def connection_made(self, transport):
            made.append(transport)

    with contextlib.ExitStack() as stack:
        port = ports.Port(Noted, ports.bind("127.0.0.1", 0), 4096)
        stack.callback(port.close)
        stack.callback(lambda: [transport.abort() for transport in made])
        for _ in range(clients):
            stack.enter_context(socket.create_connection(port.sockets[0].getsockname()))
        yield port, made


async def passes(count):
    for _ in range(count):
        await asyncio.sleep(0)


@pytest.mark.parametrize("run", [uvloop.run, asyncio.run])
def test_clients_that_connect_together_do_not_wait_for_a_pass_of_the_loop_each(run):
    async def main():
        with port_with(100) as (_, made):
            await passes(5)
            assert len(made) == 100
            sock = made[0].get_extra_info("socket")
            assert sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)

    run(main())


def test_one_pass_sets_up_a_limited_number_of_connections(monkeypatch):
    monkeypatch.setattr(ports, "_STARTING_MAX", 10)

    async def main():
        with port_with(35) as (_, made):
            counts = [0]
            while len(made) < 35:
                await passes(1)
                counts.append(len(made))
            assert max(map(int.__sub__, counts[1:], counts)) == 10

    uvloop.run(main())


def test_refused_connections_never_reach_their_protocol():
    async def main():
        with port_with(30) as (port, made):
            port.refuse_waiting()
            await passes(10)
            assert not made

    uvloop.run(main())


def test_a_port_without_descriptors_pauses_and_then_accepts_again(monkeypatch):
    monkeypatch.setattr(ports, "_PAUSE_S", 0.001)
    accept, tries = socket.socket.accept, []

    def scarce(sock):
        tries.append(sock)
        if len(tries) <= 2:
            raise OSError(errno.EMFILE, "Too many open files")
        return accept(sock)

    monkeypatch.setattr(socket.socket, "accept", scarce)

    async def main():
        with port_with(3) as (_, made):
            async with asyncio.timeout(60):
                while len(made) < 3:
                    await asyncio.sleep(0.001)
            assert len(tries) > 2

    uvloop.run(main())


def test_a_closed_port_is_free_and_a_used_one_is_refused():
    async def main():
        with port_with(0) as (port, _):
            number = port.sockets[0].getsockname()[1]
            with pytest.raises(OSError, match="in use"):
                ports.bind("127.0.0.1", number)
            port.close()
            with pytest.raises(ConnectionRefusedError):
                socket.create_connection(("127.0.0.1", number))

    uvloop.run(main())


@pytest.mark.parametrize("code", [errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT, errno.EADDRINUSE])
def test_a_name_with_two_addresses_works_on_a_machine_without_ipv6(monkeypatch, code):
    """Containers often have `::1 localhost` in /etc/hosts although IPv6 is turned off."""
    six = (socket.AF_INET6, socket.SOCK_STREAM, 0, "", ("::1", 0, 0, 0))
    four = (socket.AF_INET, socket.SOCK_STREAM, 0, "", ("127.0.0.1", 0))
    addresses = {"localhost": [six, four], "::1": [six]}
    create = socket.create_server

    def create_server(address, family, backlog):
        if family == socket.AF_INET6:
            raise OSError(code, "no IPv6")
        return create(address, family=family)

    monkeypatch.setattr(socket, "getaddrinfo", lambda host, *_, **__: addresses[host])
    monkeypatch.setattr(socket, "create_server", create_server)
    with pytest.raises(OSError, match="no IPv6"):
        ports.bind("::1", 0)
    if code == errno.EADDRINUSE:
        # Clients of that name would reach another program.
        with pytest.raises(OSError, match="no IPv6"):
            ports.bind("localhost", 0)
        return
    (listening,) = ports.bind("localhost", 0)
    with listening:
        assert listening.family == socket.AF_INET


@pytest.mark.parametrize("run", [uvloop.run, asyncio.run])
def test_a_client_that_has_reset_its_connection_before_it_was_accepted_keeps_its_address(run):
    """Its commands still run, so the audit log has to name it."""

    async def main():
        received = asyncio.get_running_loop().create_future()

        class Reading(asyncio.Protocol):
            def connection_made(self, transport):
                self.transport = transport

            def data_received(self, data):
                self.transport.abort()
                received.set_result((data, self.transport.get_extra_info("peername")))

        with contextlib.closing(ports.Port(Reading, ports.bind("127.0.0.1", 0), 16)) as port:
            with socket.create_connection(port.sockets[0].getsockname()) as client:
                address = client.getsockname()
                client.sendall(b"FLUSHALL\r\n")
                client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            assert await asyncio.wait_for(received, 60) == (b"FLUSHALL\r\n", address)

    run(main())

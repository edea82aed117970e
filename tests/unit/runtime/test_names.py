"""Nodes find their peers although a name server is slow or an address is dead."""

import asyncio
import socket
import threading
from collections.abc import Callable, Coroutine
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
import pytest

from quoit.runtime import names
from quoit.runtime.acceptor import Accepted, Acceptor
from quoit.runtime.dialer import Dialer
from quoit.runtime.names import Names, look_up
from tests.unit.runtime.test_transport import Events, address, free_port, until


def run(test: Callable[[], Coroutine[Any, Any, None]]) -> None:
    asyncio.run(test())


class Server:
    """A name server that answers when a test says so."""

    def __init__(self) -> None:
        self.asked: list[str] = []
        self.addresses = ["192.0.2.1"]
        self.answers = threading.Event()

    def resolve(self, host: str) -> list[str]:
        self.asked.append(host)
        assert self.answers.wait(60)
        if not self.addresses:
            raise OSError("no such host")
        return self.addresses


def test_a_slow_name_server_is_asked_once_at_a_time(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(names, "_FIRST_S", 0.001)
    server = Server()
    found = Names(server.resolve)

    async def test() -> None:
        for _ in range(5):
            assert await found.find("a.test") == []
        server.answers.set()
        monkeypatch.setattr(names, "_FIRST_S", 60)
        assert await found.find("a.test") == ["192.0.2.1"]
        assert server.asked == ["a.test"]

    run(test)


def test_the_last_known_addresses_are_used_meanwhile(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(names, "_FIRST_S", 60)
    server = Server()
    server.answers.set()
    found = Names(server.resolve)

    async def test() -> None:
        assert await found.find("a.test") == ["192.0.2.1"]
        monkeypatch.setattr(names, "_AGAIN_S", 0.001)
        server.answers.clear()
        server.addresses = ["192.0.2.2", "192.0.2.3"]
        assert await found.find("a.test") == ["192.0.2.1"]
        server.answers.set()
        monkeypatch.setattr(names, "_AGAIN_S", 60)
        assert await found.find("a.test") == ["192.0.2.2", "192.0.2.3"]
        found.worked("192.0.2.3")
        assert await found.find("a.test") == ["192.0.2.3", "192.0.2.2"]
        server.addresses = []
        assert await found.find("a.test") == ["192.0.2.3", "192.0.2.2"], "an error changes nothing"
        assert await found.find("b.test") == [], "another name has other addresses"

    run(test)


def test_numeric_addresses_need_no_lookup() -> None:
    server = Server()

    async def test() -> None:
        for host in ("127.0.0.1", "::1"):
            assert await Names(server.resolve).find(host) == [host]

    run(test)
    assert not server.asked
    assert look_up("127.0.0.1") == ["127.0.0.1"]


def test_a_dead_first_address_keeps_nobody_apart(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quoit.runtime.dialer._ADDRESS_S", 0.05)
    port = free_port()
    # A socket whose queue is full drops further connections without an answer.
    with socket.socket() as dead, socket.socket() as first, socket.socket() as second:
        dead.bind(("127.0.0.9", port))
        dead.listen(0)
        for one in (first, second):
            one.setblocking(False)
            one.connect_ex(("127.0.0.9", port))

        async def test() -> None:
            sender, receiver = Events(2), Events(1)
            server = await asyncio.get_running_loop().create_server(
                lambda: Acceptor(receiver, Accepted()), "127.0.0.1", port
            )
            peer = msgspec.structs.replace(address(1, port), host="a.test")
            dialer = Dialer(sender, peer, lambda host: ["127.0.0.9", "127.0.0.1"])
            dialer.start()
            await until(lambda: sender.links == [(1, True)])
            await dialer.stop()
            server.close()

        run(test)


def test_addresses_at_which_another_node_answers_keep_nobody_apart(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A name may also have an old address, or one that every machine has, such as that of Docker's bridge."""
    monkeypatch.setattr("quoit.runtime.dialer.BACKOFF_MAX_S", 0.001)
    port = free_port()
    nodes = {"127.0.0.8": Events(2), "127.0.0.9": Events(3), "127.0.0.1": Events(1)}

    async def test() -> None:
        listen = asyncio.get_running_loop().create_server
        servers = [
            await listen(partial(Acceptor, events, Accepted()), host, port)
            for host, events in nodes.items()
        ]
        sender = Events(2)
        peer = msgspec.structs.replace(address(1, port), host="a.test")
        dialer = Dialer(sender, peer, lambda host: list(nodes))
        dialer.start()
        await until(lambda: sender.links or len(nodes["127.0.0.8"].rejected) > 50)
        await dialer.stop()
        for server in servers:
            server.close()
        assert sender.links == [(1, True)]

    run(test)


@pytest.mark.parametrize("name", [b"eth0", b"b\xfcro", "lan\u2028x".encode()])
def test_a_node_finds_its_addresses_whatever_their_interface_is_called(
    name: bytes, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    line = b"20010db8000000000000000000000001 02 40 00 80 %8b\n" % name
    (tmp_path / "if_inet6").write_bytes(line)
    monkeypatch.setattr(names, "Path", lambda path: tmp_path / Path(path).name)
    assert "2001:db8::1" in names.own_names()

"""A client cannot always tell a paused node that it has hung up and repeated its write elsewhere."""

import ctypes
import select
import socket
import struct

import pytest

from quoit.gateways.resp import pause
from quoit.shard.forgetting import FORGET_MS
from tests.unit.gateways.harness import Client, Place
from tests.unit.gateways.test_pause import Clock


@pytest.fixture
def admin():
    """A client that has paused the writes of its node."""
    place = Place()
    Clock(place)
    client = place.client()
    assert client.run("CLIENT", "PAUSE", 300_000, "WRITE") == b"+OK\r\n"
    return client


@pytest.fixture
def write(admin):
    """A function that lets a new client send INCR. It returns the client and its end of the connection."""
    opened = []

    def write(key, *, counts=True):
        far = socket.create_connection(port.getsockname())
        near = port.accept()[0]
        opened.extend((far, near))
        client = Client(admin.host, admin.connection.gateway, socket=near)
        if counts:
            assert client.run("CLIENT", "ONCE", key.ljust(8), 1) == b":1\r\n"
        assert client.run("INCR", key) == b""
        return client, far

    with socket.create_server(("127.0.0.1", 0)) as port:
        yield write
    for one in opened:
        one.close()


def silence_s(client):
    """After how long a silence the kernel ends the client's connection; 0 means never."""
    option = client.transport.socket.getsockopt
    names = (socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL, socket.TCP_KEEPCNT)
    idle_s, interval_s, count = (option(socket.IPPROTO_TCP, name) for name in names)
    return option(socket.SOL_SOCKET, socket.SO_KEEPALIVE) and idle_s + interval_s * count


def drop_all_packets(sock):
    # A program for SO_ATTACH_FILTER with the single instruction "return 0".
    code = ctypes.create_string_buffer(struct.pack("HBBI", 6, 0, 0, 0))
    sock.setsockopt(socket.SOL_SOCKET, 26, struct.pack("HP", 1, ctypes.addressof(code)))


def test_a_held_connection_cannot_be_silent_for_as_long_as_receipts_live(admin, write):
    client, _ = write("a")
    assert 0 < silence_s(client) * 1000 <= FORGET_MS // 2
    admin.run("CLIENT", "UNPAUSE")
    assert (client.taken(), silence_s(client)) == (b":1\r\n", 600)


def test_other_clients_keep_the_usual_probes(write):
    assert silence_s(write("a", counts=False)[0]) == 600


@pytest.mark.parametrize(("setting", "expected_s"), [(0, 0), (3, 6), (900, 60)])
def test_only_a_stricter_setting_or_none_applies_to_held_clients(admin, write, setting, expected_s):
    before, _ = write("a")
    assert admin.run("CONFIG", "SET", "tcp-keepalive", setting) == b"+OK\r\n"
    assert silence_s(before) == silence_s(write("b")[0]) == expected_s


@pytest.mark.slow
def test_a_held_write_runs_only_if_its_client_can_still_be_reached(admin, write, monkeypatch):
    monkeypatch.setattr(pause, "FORGET_MS", 12_000)
    healthy, _ = write("healthy")
    left, far = write("left")
    drop_all_packets(far)
    poll = select.poll()
    poll.register(left.transport.socket, select.POLLHUP)
    poll.poll(20_000)
    admin.run("CLIENT", "UNPAUSE")
    assert healthy.taken() == b":1\r\n"
    assert admin.run("EXISTS", "left") == b":0\r\n"

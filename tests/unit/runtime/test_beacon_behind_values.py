"""What the peers hear of a long command that begins just after a value was sent to them."""

import asyncio
from contextlib import suppress

import pytest

from quoit.runtime.acceptor import Accepted, Acceptor
from quoit.runtime.dialer import Dialer
from quoit.wire.frames import FrameReader
from tests.known_limits import beyond
from tests.unit.runtime.test_transport import Events, address, free_port, in_loop, until

UNSENT = "only the event loop can send the rest of a frame, and nothing may overtake that"


@pytest.mark.slow
@pytest.mark.parametrize("size", [1000, beyond(UNSENT, 16 * 1024 * 1024)])
@in_loop
async def test_a_peer_hears_of_a_long_command_that_follows_a_value(monkeypatch, size):
    monkeypatch.setattr("quoit.runtime.acceptor.HANDSHAKE_S", 60)
    monkeypatch.setattr("quoit.runtime.dialer.HANDSHAKE_S", 60)
    port, receiver, accepted = free_port(), Events(1), Accepted()
    server = await asyncio.get_running_loop().create_server(
        lambda: Acceptor(receiver, accepted), "127.0.0.1", port
    )
    dialer = Dialer(Events(2), address(1, port))
    dialer.start()
    await until(lambda: receiver.met)
    (acceptor,) = accepted.live

    # The event loop stands still from here on, while the peer reads all that it can get.
    dialer.send(bytes(size))
    reader, heard = FrameReader(), []
    with acceptor.transport.get_extra_info("socket").dup() as peer, suppress(TimeoutError):
        peer.settimeout(0.5)
        while b"working" not in heard:
            dialer.say(b"working")
            heard += reader.feed(peer.recv(1 << 20))

    dialer.current.transport.abort()
    acceptor.cut()
    await dialer.stop()
    server.close()
    assert b"working" in heard

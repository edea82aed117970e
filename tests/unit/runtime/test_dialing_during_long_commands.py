"""The time limits of a new connection between nodes go on while a long command stops the event loop."""

import asyncio
import multiprocessing.connection
import socket
import time

from quoit.runtime.dialer import Dialer, _Outgoing
from tests.unit.runtime.test_transport import Events, accepting, address, in_loop, introduce, until


@in_loop
async def test_a_connection_that_times_out_after_its_welcome_is_not_used(monkeypatch):
    """uvloop raises RuntimeError at a write to it, which would stop the node."""
    # The limit begins only with the long command, so that a busy machine cannot use it up earlier.
    timeout, limit = asyncio.timeout, asyncio.timeout(None)
    monkeypatch.setattr(asyncio, "timeout", lambda seconds: limit)
    events, sockets = Events(2), []
    connection_made = _Outgoing.connection_made

    def connect_and_compute(outgoing, transport):
        connection_made(outgoing, transport)
        monkeypatch.setattr(_Outgoing, "connection_made", connection_made)
        monkeypatch.setattr(asyncio, "timeout", timeout)
        sockets.append(listener.accept()[0])
        _, acceptor, pipe = accepting()
        acceptor.data_received(sockets[-1].recv(4096))
        sockets[-1].sendall(pipe.written)
        multiprocessing.connection.wait([outgoing.copy], 10)
        limit.reschedule(asyncio.get_running_loop().time() + 0.01)
        time.sleep(0.05)

    monkeypatch.setattr(_Outgoing, "connection_made", connect_and_compute)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        dialer = Dialer(events, address(1, listener.getsockname()[1]))
        dialer.start()
        try:
            await until(lambda: events.links)
            await asyncio.sleep(0.01)
            dialer.send(b"heartbeat")
            assert events.links == [(1, True), (1, False)]
        finally:
            await dialer.stop()
            for one in sockets:
                one.close()


@in_loop
async def test_a_long_command_uses_up_the_time_for_a_handshake(monkeypatch):
    """This pins a limit (docs/reference/limits.md)."""
    monkeypatch.setattr("quoit.runtime.acceptor.HANDSHAKE_S", 0.02)
    _, acceptor, pipe = accepting()
    introduce(acceptor, pipe)
    asyncio.get_running_loop().call_soon(time.sleep, 0.05)
    await asyncio.sleep(0.03)
    assert pipe.aborted

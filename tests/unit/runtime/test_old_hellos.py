"""Hellos wait at the peer port while a node starts for the first time or stands still. Their senders give up
after some seconds, and their logs go on."""

import asyncio
import socket

import pytest
import uvloop

from quoit.node.rollback_guard import RollbackGuard, Standing
from quoit.runtime.acceptor import Accepted, Acceptor
from quoit.runtime.descriptors import hung_up
from quoit.storage.peer_marks import PeerMark
from quoit.wire.frames import frame
from tests.known_limits import beyond
from tests.unit.runtime.test_driver import until
from tests.unit.runtime.test_transport import Events, encode, hello


@pytest.mark.parametrize("run", [uvloop.run, asyncio.run])
@pytest.mark.parametrize("life", [9, 10], ids=["same process", "restarted"])
@pytest.mark.parametrize(
    "hangs_up", ["never", "before", beyond("the node reports before it sees the hang-up", "after")]
)
def test_only_a_peer_that_still_waits_is_reported_to_have_lost_writes(run, life, hangs_up):
    """The report tells people to replace that peer."""
    guard = RollbackGuard(Standing(1, 1, 0), {2: PeerMark(8, life, 100)})
    events, accepted = Events(), Accepted()
    events.peer_refusal = lambda peer, said, synced: guard.refusal(peer, Standing(*said, synced))

    async def main():
        with (
            socket.create_server(("127.0.0.1", 0)) as port,
            socket.create_connection(port.getsockname()) as dialer,
        ):
            dialer.sendall(frame(encode(hello(standing=(8, 9, 10), synced=20))))
            waiting, acceptor = port.accept()[0], Acceptor(events, accepted)
            if hangs_up == "before":
                dialer.close()
                await until(lambda: hung_up([waiting.fileno()]))
            await asyncio.get_running_loop().connect_accepted_socket(lambda: acceptor, waiting)
            if hangs_up == "after":
                await until(lambda: acceptor.hello)
                dialer.close()
            await until(lambda: acceptor.hello and not accepted.live)

    run(main())
    assert not events.met
    assert bool(events.rejected) is (hangs_up == "never")

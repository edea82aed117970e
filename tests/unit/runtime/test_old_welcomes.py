"""After packet loss, a welcome can arrive when its sender has restarted and connected again."""

import socket
from unittest.mock import AsyncMock, Mock

import pytest

from quoit.node.rollback_guard import RollbackGuard, Standing
from quoit.node.runner import Runner
from quoit.runtime import dialer
from quoit.runtime.acceptor import Accepted
from quoit.runtime.connections import PeerConnections
from quoit.runtime.driver import Driver
from quoit.storage.peer_marks import PeerMark
from quoit.wire.frames import frame
from tests.known_limits import beyond
from tests.unit.runtime.test_driver import OK, Client, free_ports, options, until
from tests.unit.runtime.test_transport import Events, accept, dialed, in_loop, introduce


@pytest.mark.slow
@in_loop
async def test_a_late_welcome_of_an_earlier_process_does_not_get_a_sound_node_refused(
    tmp_path, monkeypatch
):
    ports = free_ports(3)
    one, earlier, later, third = (Driver(options(tmp_path, n, ports)) for n in (1, 2, 2, 3))
    held = []

    def hold(connection, data):
        connection.transport.pause_reading()
        held.append((connection, data))

    monkeypatch.setattr(dialer, "HANDSHAKE_S", 120)
    with monkeypatch.context() as loss:
        loss.setattr(dialer._Outgoing, "data_received", hold)
        await earlier.start()
        # A process that reaches no peer has the same `began` as the next one.
        earlier.connections.dialers[1]._connect = AsyncMock(return_value=None)
        await one.start()
        await until(lambda: held)
    await earlier.stop(0)
    await later.start()
    try:
        await until(lambda: any(found.peer for found in one.connections.accepted.live))
        ((connection, welcome),) = held
        connection.data_received(welcome)
        connection.transport.abort()
        # Node 1 learns of the later process's first write before it has dialed again.
        with monkeypatch.context() as loss:
            loss.setattr(one.connections.dialers[2], "_connect", AsyncMock(return_value=None))
            await third.start()
            began = later.member.links.guard.own.began
            await until(lambda: one.member.links.guard.known[2].synced > began)
            await until(lambda: not one.connections.dialers[2].current)
        await until(lambda: one.connections.dialers[2].current or later.failed.done())
        assert not later.failed.done(), later.failed.result()
        assert await Client(later).insist("SET", "k", "v") == OK
    finally:
        for driver in (one, later, third):
            await driver.stop(0)


@pytest.mark.parametrize(("dials", "began"), [(True, 10), (True, 11), (False, 11)])
@in_loop
async def test_a_later_process_counts_while_a_connection_of_the_earlier_one_is_open(dials, began):
    member, events = Mock(), Events()
    guard = member.links.guard = RollbackGuard(Standing(1, 1, 0), {})
    peers = PeerConnections(Mock(), member, Mock(), Mock(), Runner(Mock()), Mock(), Mock())
    events.peer_met = peers.peer_met

    def dial(standing):
        acceptor, pipe = accept(events, peers.accepted)
        acceptor.data_received(frame(introduce(acceptor, pipe, standing=standing)))

    dial((8, 1, 10))
    if dials:
        dial((8, 2, began))
    else:
        peers.peer_met(2, (8, 2, began))
    assert guard.known == {2: PeerMark(8, 2, began)}


@pytest.mark.parametrize(
    "hangs_up", ["never", "before", beyond("the node reports before it sees the hang-up", "after")]
)
@in_loop
async def test_only_a_process_that_still_waits_is_reported_to_have_lost_writes(hangs_up):
    """The report tells people to replace that peer."""
    events, earlier = Events(1), Events(2)
    directory, life, began = earlier.standing
    guard = RollbackGuard(Standing(1, 1, 0), {2: PeerMark(directory, life + 1, began + 1)})
    events.peer_refusal = lambda peer, said: guard.refusal(peer, Standing(*said))
    _, connection, pipe = await dialed(events)
    acceptor, answers = accept(earlier, Accepted())
    acceptor.data_received(frame(pipe.taken()[0]))
    near, far = socket.socketpair()
    with near, far:
        pipe.get_extra_info = {"socket": near}.get
        if hangs_up == "before":
            far.close()
        connection.data_received(frame(answers.taken()[0]))
        if hangs_up == "after":
            far.close()
            connection.connection_lost(None)
    assert pipe.closed and not events.met
    assert bool(events.rejected) is (hangs_up == "never")

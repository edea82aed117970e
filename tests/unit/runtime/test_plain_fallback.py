"""When a node with TLS dials without it, while the setting `plain` is on."""

import asyncio
import contextlib
from functools import partial

import msgspec
import pytest

from quoit.runtime import connections
from quoit.runtime.dialer import Dialer
from tests.unit.runtime.test_driver import free_ports
from tests.unit.runtime.test_tls import PATIENCE_S, running, secured, until
from tests.unit.runtime.test_transport import in_loop


@pytest.fixture(autouse=True)
def _dial_often_and_patiently(monkeypatch):
    monkeypatch.setattr("quoit.runtime.dialer.BACKOFF_MAX_S", 0.01)
    for name in ("dialer._ADDRESS_S", "dialer.HANDSHAKE_S", "tls._PATIENCE_S"):
        monkeypatch.setattr(f"quoit.runtime.{name}", PATIENCE_S)
    # A node that takes itself for frozen hangs up, too.
    monkeypatch.setattr("quoit.runtime.pulse.Pulse.was_frozen", lambda self, since_us: False)


class HangsUp(asyncio.Protocol):
    """Behaves like a port forwarder whose target is down."""

    def connection_made(self, transport):
        transport.close()


@pytest.mark.slow
@pytest.mark.parametrize("has_tls", [True, False])
@in_loop
async def test_an_address_that_hangs_up_says_nothing_about_tls_at_the_next_one(
    tmp_path, monkeypatch, has_tls
):
    addresses = ["127.0.0.8", "127.0.0.1"]
    monkeypatch.setattr(connections, "Dialer", partial(Dialer, resolve=lambda host: addresses))
    ports = free_ports(2)
    first, second = secured(tmp_path, 1, ports), secured(tmp_path, 2, ports)
    own, peer = first.node.nodes
    peer = msgspec.structs.replace(peer, host="a.test")
    first.node = msgspec.structs.replace(first.node, nodes=(own, peer))
    second.node = msgspec.structs.replace(second.node, nodes=(own, peer))
    if not has_tls:
        second.tls = None
    other = await asyncio.get_running_loop().create_server(HangsUp, addresses[0], peer.peer_port)
    with contextlib.closing(other):
        async with running(second, first) as (_, driver):
            dialer = driver.connections.dialers[2]
            await until(lambda: dialer.current)
            assert dialer.is_plain != has_tls


@pytest.mark.slow
@in_loop
async def test_one_hang_up_at_the_right_address_leads_to_a_plain_connection(tmp_path):
    """A known limit: nodes without TLS hang up in the same way."""
    ports = free_ports(2)
    async with running(secured(tmp_path, 2, ports)) as (second,):
        entrance = second.encryption._entrances["peers"]

        def hang_up_once(door):
            del entrance.arrived
            door.transport.close()

        entrance.arrived = hang_up_once
        async with running(secured(tmp_path, 1, ports)) as (first,):
            dialer = first.connections.dialers[2]
            await until(lambda: dialer.current and second.connections.dialers[1].current)
            await until(lambda: any(one.peer for one in first.connections.accepted.live))
            assert dialer.is_plain and not first.connections.plain_peers()

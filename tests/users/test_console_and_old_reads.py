"""An open console must not disturb the clients of its node that accept old data."""

import asyncio
from types import SimpleNamespace

import pytest
from aiohttp.test_utils import make_mocked_request

from quoit.gateways.admin import data, queues
from quoit.gateways.admin.data_client import DataClients

pytestmark = pytest.mark.slow


def view(cluster, node, route, headers):
    """The response of a data route at this node."""
    served = cluster.served[node]
    guard = SimpleNamespace(reader=lambda name: "default")
    connection = served.gateway.connect(served)
    clients = DataClients(guard, lambda: connection)

    async def ask():
        request = make_mocked_request("GET", "/", headers, match_info={"id": data.key_id(b"k")})
        task = asyncio.ensure_future(clients.handler(route)(request))
        while not task.done():
            cluster.step(cluster.end_us(0.001))
            connection.flush()
            await asyncio.sleep(0)
        return task.result()

    return asyncio.run(ask())


def read_after_view_and_cut(cluster, route, headers):
    """The reply to an old read at a node that was cut off just after it had answered this route."""
    node = cluster.follower("k")
    line = cluster.line(node)
    line("SET k v")
    line("READONLY 3600000")
    line("GET k")
    cluster.run(1)
    assert view(cluster, node, route, headers).status == 200
    cluster.partition(node)
    cluster.run(2)
    return line("GET k")


@pytest.mark.parametrize("route", [queues.queues, data.keys, data.value])
def test_reads_go_on_if_the_node_is_cut_off_just_after_the_console_has_read(cluster, route):
    assert read_after_view_and_cut(cluster, route, {"Quoit-Console": "1"}) == b"v"


def test_a_program_reads_nothing_older_than_the_admin_port_has_shown_it(cluster):
    assert "CLUSTERDOWN" in str(read_after_view_and_cut(cluster, data.value, {}))

"""A read of data at the admin port takes several steps, and its user loses the right to it between two."""

import asyncio
from types import SimpleNamespace

import aiohttp
import pytest

from quoit.cli.ports import choose
from quoit.gateways.admin.data import key_id
from quoit.gateways.admin.data_client import DataClient
from quoit.gateways.admin.server import serve_admin
from tests.unit.runtime.test_driver import options

OPS = {"Authorization": "Basic b3BzOm9sZA=="}


@pytest.mark.slow
@pytest.mark.parametrize("path", ["queues", "keys", f"keys/{key_id(b'rq:queues')}"])
@pytest.mark.parametrize(
    ("change", "status"),
    [("ops >second", 200), ("ops -quoit|read", 403), ("ops resetpass >new", 401)],
    ids=["further password", "right lost", "password removed"],
)
def test_a_running_read_shows_no_data_to_a_user_who_has_lost_the_right(
    cluster, tmp_path, monkeypatch, path, change, status
):
    admin, served = cluster.line(), cluster.served[1]
    assert admin("ACL SETUSER ops on >old ~* +@all") == admin("ACL SETUSER default >root") == b"OK"
    assert admin("SADD rq:queues rq:queue:early") == 1
    changes, exchange = [change], DataClient._exchange

    async def exchange_after_change(client, commands):
        if changes:
            assert admin(f"ACL SETUSER {changes.pop()}") == b"OK"
            assert admin("SADD rq:queues rq:queue:later") == admin("RPUSH rq:queue:later job") == 1
        replies = asyncio.ensure_future(exchange(client, commands))
        while not replies.done():
            cluster.step(cluster.end_us(0.001))
            client._connection.flush()
            await asyncio.sleep(0)
        return replies.result()

    monkeypatch.setattr(DataClient, "_exchange", exchange_after_change)
    host = SimpleNamespace(member=cluster.member(1), options=options(tmp_path))
    ((_, port, _),) = choose(1, 0)

    async def main():
        server = await serve_admin(
            host, "127.0.0.1", port, logins=served.gateway.access.logins,
            connect=lambda: served.gateway.connect(served),
        )  # fmt: skip
        try:
            async with aiohttp.ClientSession(headers=OPS) as ops:
                response = await ops.get(f"http://127.0.0.1:{port}/v1/{path}")
                return response.status, "later" in await response.text()
        finally:
            await server.cleanup()

    assert asyncio.run(main()) == (status, status == 200)

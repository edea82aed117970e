"""A read of data at the admin port takes several steps, and its user loses the right to it between two."""

import asyncio
from types import SimpleNamespace

import aiohttp
import pytest

from quoit.cli.ports import choose
from quoit.gateways.admin.data import key_id
from quoit.gateways.admin.data_client import DataClient
from quoit.gateways.admin.server import serve_admin
from quoit.gateways.logins import Logins
from quoit.gateways.passwords import at_once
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
    admin = cluster.line()
    assert admin("ACL SETUSER ops on >old ~* +@all") == admin("ACL SETUSER default >root") == b"OK"
    found = _read_across(cluster, tmp_path, monkeypatch, admin, path, change, in_browser=False)
    assert found == (status, status == 200)


@pytest.mark.slow
@pytest.mark.parametrize("path", ["queues", "keys", f"keys/{key_id(b'rq:queues')}"])
@pytest.mark.parametrize("default", ["", "resetkeys ~public:*"], ids=["open port", "guests"])
@pytest.mark.parametrize(
    ("change", "status"),
    [("other on", 200), ("ops resetpass >new", 401), ("ops off", 401)],
    ids=["unchanged", "password removed", "switched off"],
)
def test_a_read_whose_session_has_ended_does_not_pass_for_one_without_a_log_in(
    cluster, tmp_path, monkeypatch, path, default, change, status
):
    """The port serves callers who name no user, but these may not read the keys."""
    cluster.add("root", "~* +@all")
    admin = cluster.line(user="root")
    assert admin("ACL SETUSER ops on >old ~* +@all") == b"OK"
    if default:
        assert admin(f"ACL SETUSER default {default}") == b"OK"
    else:
        logins, started = cluster.served[1].gateway.access.logins, Logins(b"of settings", at_once)
        logins.password, logins.first = started.password, started.first
    found = _read_across(cluster, tmp_path, monkeypatch, admin, path, change, in_browser=True)
    assert found == (status, status == 200)


def _read_across(cluster, tmp_path, monkeypatch, admin, path, change, *, in_browser):
    """The status of a read by `ops`, and whether it shows data that `admin` has written after the change."""
    served = cluster.served[1]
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
            async with aiohttp.ClientSession(f"http://127.0.0.1:{port}") as ops:
                headers = OPS
                if in_browser:
                    session = await ops.post("/v1/session", json={"user": "ops", "password": "old"})
                    assert session.status == 200
                    headers = {"Cookie": session.headers["Set-Cookie"].partition(";")[0]}
                response = await ops.get(f"/v1/{path}", headers=headers)
                return response.status, "later" in await response.text()
        finally:
            await server.cleanup()

    return asyncio.run(main())

"""ACL SETUSER also waits for the changes that its user has under way at an admin port."""

import asyncio
from types import SimpleNamespace
from unittest.mock import Mock

import aiohttp
import pytest

from quoit.cli.ports import choose
from quoit.gateways.admin.server import serve_admin
from tests.unit.runtime.test_driver import options
from tests.unit.runtime.test_erasure import until


@pytest.mark.slow
@pytest.mark.parametrize(
    ("revocation", "waits"),
    [("ACL DELUSER ops", True), ("ACL SETUSER ops -quoit", True), ("ACL SETUSER other on", False)],
)
def test_a_change_of_users_waits_for_a_request_that_it_makes_start_again(
    cluster, tmp_path, monkeypatch, revocation, waits
):
    """The simulated nodes run only while the event loop stands still."""
    cluster.add("ops", "+@all")
    cluster.add("default", ">root")
    admin, record = cluster.line(), cluster.member(1).cluster
    assert admin("AUTH root") == b"OK"
    monkeypatch.setattr("quoit.gateways.admin.proposing._PATIENCE_S", 1000)
    monkeypatch.setattr(record, "propose", proposals := Mock(wraps=record.propose))
    host = SimpleNamespace(member=cluster.member(1), options=options(tmp_path))
    logins = cluster.served[1].gateway.access.logins
    ((_, port, _),) = choose(1, 0)

    async def main():
        server = await serve_admin(host, "127.0.0.1", port, audit=Mock(), logins=logins)
        async with aiohttp.ClientSession(headers={"Authorization": "Basic b3BzOg=="}) as ops:
            admin.send(revocation)
            while proposals.call_count < 3:  # The first two only bring the copy up to date.
                assert cluster.step(cluster.end_us(1))
            url = f"http://127.0.0.1:{port}/v1/settings"
            request = asyncio.ensure_future(ops.post(url, json={"dead_after_s": 123}))
            await until(lambda: proposals.call_count > 3)
            assert (admin.take(1) is ...) == waits
            assert record.state.settings.dead_after_s != 123
            while not (await asyncio.wait([request], timeout=0.02))[0]:
                cluster.run(0.05)
            assert (await request).status == 200
        await server.cleanup()

    asyncio.run(main())
    assert not waits or admin.take(1) in (1, b"OK")

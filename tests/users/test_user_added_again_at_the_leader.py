"""A node has passed on a request of its console. While that waits for the leader's audit log, its user is
deleted, and perhaps added again."""

import asyncio
import threading
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from aiohttp import web
from aiohttp.test_utils import make_mocked_request

from quoit.cli.ports import choose
from quoit.gateways.admin.audit import USER
from quoit.gateways.admin.relay import Relay
from quoit.gateways.admin.server import serve_admin
from tests.unit.runtime.test_driver import options
from tests.unit.runtime.test_erasure import until
from tests.unit.runtime.test_tls import SECRET


def passed_on(host, port, path, body):
    """Let another node send the request of `ops` to `host`, which listens at `port`."""
    request = make_mocked_request("POST", path)
    request[USER] = "ops"
    request.read = lambda: asyncio.sleep(0, body)
    leader = {"leader": host.options.node.node_id, "admin": f"127.0.0.1:{port}"}
    named = web.json_response({"error": leader}, status=421)
    return asyncio.ensure_future(Relay(host).follow(request, named))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("changes", "runs"),
    [
        (["ACL SETUSER other on"], True),
        (["ACL DELUSER ops"], False),
        (["ACL DELUSER ops", "ACL SETUSER ops on >new +@all"], False),
    ],
    ids=["unchanged", "deleted", "added again"],
)
def test_a_waiting_request_of_a_deleted_user_does_not_run(cluster, tmp_path, changes, runs):
    leader = cluster.leader("k")
    member, admin = cluster.member(leader), cluster.line(leader)
    assert admin("ACL SETUSER ops on >old +@all") == admin("ACL SETUSER default >root") == b"OK"
    host = SimpleNamespace(member=member, options=options(tmp_path))
    host.options.secret = SECRET
    logins = cluster.served[leader].gateway.access.logins
    shard = member.commands.router.shard(0, b"k")
    disk_answers = threading.Event()
    audit = Mock(record=Mock(side_effect=lambda *words, **facts: disk_answers.wait(60)))
    ((_, port, _),) = choose(1, 0)

    async def main():
        server = await serve_admin(host, "127.0.0.1", port, audit=audit, logins=logins)
        try:
            body = b'{"kind": "leader", "node": %d}' % cluster.follower("k")
            request = passed_on(host, port, f"/v1/shards/{shard}/operations", body)
            await until(lambda: audit.record.called)
            for change in changes:
                assert admin(change) in (1, b"OK")
            disk_answers.set()
            await request
        finally:
            disk_answers.set()
            await server.cleanup()

    asyncio.run(main())
    assert (shard in member.membership.operations) == runs

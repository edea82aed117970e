"""A read of the audit log waits for the disk, while its user loses the right to it."""

import asyncio
import threading
from types import SimpleNamespace

import aiohttp
import pytest

from quoit.cli.ports import choose
from quoit.gateways.admin.server import serve_admin
from quoit.runtime.audit import Audit
from tests.unit.runtime.test_driver import options
from tests.unit.runtime.test_erasure import until

OPS = {"Authorization": "Basic b3BzOm9sZA=="}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("changes", "status"),
    [
        (["ACL SETUSER other on"], 200),
        (["ACL SETUSER ops >second"], 200),
        (["ACL SETUSER ops -quoit|admin"], 403),
        (["ACL DELUSER ops"], 401),
        (["ACL DELUSER ops", "ACL SETUSER ops on >new +@all"], 401),
    ],
    ids=["unchanged", "further password", "right lost", "deleted", "added again"],
)
def test_a_waiting_read_shows_no_lines_to_a_user_who_has_lost_the_right(
    cluster, tmp_path, monkeypatch, changes, status
):
    admin = cluster.line()
    assert admin("ACL SETUSER ops on >old +@all") == admin("ACL SETUSER default >root") == b"OK"
    audit = Audit(tmp_path, "n1", lambda: 0)
    audit.record("acl.setuser", "default", user="ops")
    has_begun, disk_answers, read = threading.Event(), threading.Event(), audit.read

    def slow_read(name):
        has_begun.set()
        disk_answers.wait(60)
        return read(name)

    monkeypatch.setattr(audit, "read", slow_read)
    host = SimpleNamespace(member=cluster.member(1), options=options(tmp_path), audit=audit)
    logins = cluster.served[1].gateway.access.logins
    ((_, port, _),) = choose(1, 0)

    async def main():
        server = await serve_admin(host, "127.0.0.1", port, audit=audit, logins=logins)
        try:
            async with aiohttp.ClientSession(headers=OPS) as ops:
                url = f"http://127.0.0.1:{port}/v1/audit/{audit.files()[0]}"
                request = asyncio.ensure_future(ops.get(url))
                await until(has_begun.is_set)
                for change in changes:
                    assert admin(change) in (1, b"OK")
                audit.record("acl.setuser", "default", user="successor")
                disk_answers.set()
                response = await request
                return response.status, "successor" in await response.text()
        finally:
            disk_answers.set()
            await server.cleanup()

    assert asyncio.run(main()) == (status, status == 200)

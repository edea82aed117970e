"""What keeps a user who has logged in from using the console (docs/how-to/console.md)."""

import asyncio
import time
from types import SimpleNamespace

import pytest

from quoit.cli.ports import choose
from quoit.gateways.admin import relay
from quoit.gateways.admin.guard import Guard
from quoit.gateways.admin.relay import Relay
from quoit.gateways.admin.server import serve_admin
from quoit.gateways.admin.trust import Trust
from quoit.gateways.logins import Logins
from quoit.gateways.passwords import at_once
from tests.known_limits import beyond
from tests.unit.gateways.admin.test_sessions import status
from tests.unit.runtime.test_driver import options
from tests.unit.runtime.test_tls import SECRET
from tests.users.test_user_added_again_at_the_leader import passed_on

_COMES_FIRST = "the header Authorization overrules the cookie"


@pytest.mark.parametrize("password", [b"", b"pw"], ids=["open port", "protected port"])
@pytest.mark.parametrize("of_proxy", ["", beyond(_COMES_FIRST, "Basic YWRhOnByb3h5")])
def test_a_log_in_counts_behind_a_proxy_with_a_log_in_of_its_own(password, of_proxy):
    host = SimpleNamespace()
    guard = Guard(Logins(password, at_once), Trust(host), Relay(host), local=not password)
    headers = {"Host": "localhost", "Cookie": f"quoit={guard.sessions.begin('default')}"}
    assert status(guard, "GET", "/v1/session", Authorization=of_proxy, **headers) == 200


@pytest.mark.slow
@pytest.mark.parametrize(
    ("secret", "ahead_s"),
    [
        (SECRET, 0),
        (SECRET, -3600),
        beyond("a node vouches only with a strong secret", SECRET[:31], 0),
        beyond("a node vouches only for 30 seconds", SECRET, 31),
    ],
    ids=["usual", "leader's clock behind", "short secret", "leader's clock ahead"],
)
def test_an_action_reaches_a_leader_that_needs_a_log_in(
    cluster, tmp_path, monkeypatch, secret, ahead_s
):
    leader = cluster.leader("k")
    member, admin = cluster.member(leader), cluster.line(leader)
    assert admin("ACL SETUSER ops on >old +@all") == admin("ACL SETUSER default >root") == b"OK"
    host = SimpleNamespace(member=member, options=options(tmp_path))
    host.options.secret = secret
    logins = cluster.served[leader].gateway.access.logins
    shard = member.commands.router.shard(0, b"k")
    # The first reading of the clock is the sender's.
    now_s, offsets = time.time(), iter([0])
    monkeypatch.setattr(relay, "time", SimpleNamespace(time=lambda: now_s + next(offsets, ahead_s)))
    ((_, port, _),) = choose(1, 0)

    async def main():
        server = await serve_admin(host, "127.0.0.1", port, logins=logins)
        try:
            body = b'{"kind": "leader", "node": %d}' % cluster.follower("k")
            await passed_on(host, port, f"/v1/shards/{shard}/operations", body)
        finally:
            await server.cleanup()

    asyncio.run(main())
    assert shard in member.membership.operations

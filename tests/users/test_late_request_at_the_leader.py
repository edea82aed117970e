"""A node has passed on a request of its console. While the network holds that, its user is deleted, and
perhaps added again."""

import asyncio
from types import SimpleNamespace

import pytest

from quoit.cli.ports import choose
from quoit.gateways.admin.server import serve_admin
from tests.known_limits import beyond
from tests.unit.runtime.test_driver import options
from tests.unit.runtime.test_tls import SECRET
from tests.users.test_user_added_again_at_the_leader import passed_on

_BY_NAME = "a node vouches only for a name"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("changes", "runs"),
    [
        (["ACL SETUSER other on"], True),
        (["ACL DELUSER ops"], False),
        beyond(_BY_NAME, ["ACL DELUSER ops", "ACL SETUSER ops on >new +@all"], False),
    ],
    ids=["unchanged", "deleted", "added again"],
)
def test_a_late_request_of_a_deleted_user_does_not_run(cluster, tmp_path, changes, runs):
    leader, sender = cluster.leader("k"), cluster.follower("k")
    member, admin = cluster.member(leader), cluster.line(leader)
    cluster.line(sender)  # A simulated gateway follows the users from its first client on.
    assert admin("ACL SETUSER ops on >old +@all") == admin("ACL SETUSER default >root") == b"OK"
    host = SimpleNamespace(member=member, options=options(tmp_path))
    host.options.secret = SECRET
    logins, senders = (cluster.served[node].gateway.access.logins for node in (leader, sender))
    shard = member.commands.router.shard(0, b"k")
    ((slow_port, port, _),) = choose(1, 0)
    body = b'{"kind": "leader", "node": %d}' % sender
    replies = []

    async def hold(reader, writer):
        request = await reader.readuntil(body)
        with senders.acting("ops"):
            replies.extend(map(admin, changes))
        answers, onward = await asyncio.open_connection("127.0.0.1", port)
        onward.write(request)
        writer.write(await answers.readuntil(b"}"))
        onward.close()
        writer.close()

    async def main():
        server = await serve_admin(host, "127.0.0.1", port, logins=logins)
        try:
            async with await asyncio.start_server(hold, "127.0.0.1", slow_port):
                await passed_on(host, slow_port, f"/v1/shards/{shard}/operations", body)
        finally:
            await server.cleanup()

    began_s = cluster.now
    asyncio.run(main())
    # The leader refuses a request that is 30 seconds old.
    if not set(replies) <= {1, b"OK"} or len(replies) < len(changes) or cluster.now > began_s + 30:
        raise RuntimeError(replies)
    assert (shard in member.membership.operations) == runs

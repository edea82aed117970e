"""A command that has changed nothing does not run again after the first parts of a later removal."""

import pytest

from quoit.base import limits
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.receipts.test_receipts import count

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("line", ["ZADD z NX 5000 member00000", "ZRANGEBYSCORE z -inf (1200"])
@pytest.mark.parametrize(("in_parts", "is_counted"), [(False, False), (True, True), (True, False)])
def test_a_repetition_does_not_see_a_later_removal_of_its_pipeline(
    monkeypatch, line, in_parts, is_counted
):
    cluster = Cluster()
    leader, follower = cluster.leader(), cluster.follower()
    client = Client(cluster, follower)
    client.ask("ZADD", "z", *[word for at in range(3000) for word in (str(at), f"member{at:05}")])
    expected = client.transact(line)
    if is_counted:
        count(client, 1, depth=2)
    cluster.slow = {(leader, follower)}
    ticket = client.send_exec(line)
    cluster.run()
    if in_parts:
        monkeypatch.setattr(limits, "ENTRY_BYTES_MAX", 50_000)
        monkeypatch.setattr(limits, "BATCH_BYTES_MAX", 20_000)
    client.send("ZREMRANGEBYSCORE", "z", "-inf", "(1200")
    for _ in range(4):
        cluster.step()
    cluster.disconnect(leader, follower)
    cluster.release()
    cluster.run()
    cluster.connect(leader, follower)
    cluster.pass_ms(500)
    reply = client.replies[ticket]
    assert reply == expected or reply.startswith(b"-TRYAGAIN")
    assert client.ask("ZCARD", "z") == b":1800\r\n"

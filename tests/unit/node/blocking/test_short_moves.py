"""A blocking move whose time ends while its node cannot learn the outcome."""

import pytest

from tests.unit.node.harness import Client, Cluster


@pytest.mark.slow
@pytest.mark.parametrize(("timeout", "reply"), [("1", b"-UNKNOWN maybe"), ("0", b"$3\r\njob")])
def test_a_move_waits_for_its_outcome_only_until_its_own_time_is_over(timeout, reply):
    cluster = Cluster(sealed=9, meta_shard=True)
    cluster.pass_ms(1500)
    leader, client = cluster.leader(), Client(cluster, cluster.follower())
    client.ask("RPUSH", "jobs", "job")
    ticket = client.send("BLMOVE", "jobs", "taken", "LEFT", "LEFT", timeout)
    cluster.step()
    cluster.disconnect(leader, client.number)
    cluster.pass_ms(1200)
    cluster.connect(leader, client.number)
    cluster.pass_ms(500)
    assert client.replies[ticket].startswith(reply)
    assert {client.ask("LLEN", key) for key in ("jobs", "taken")} == {b":0\r\n", b":1\r\n"}

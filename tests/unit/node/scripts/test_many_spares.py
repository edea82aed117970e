"""Leaders send their peers the scripts that clients rely on, even if these are more than a peer keeps."""

import pytest

from quoit.node.services import spare_scripts
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.splits.test_merging import lead

KEPT_BYTES = 20_000


@pytest.fixture(autouse=True)
def few_spares(monkeypatch):
    monkeypatch.setattr(spare_scripts, "_BYTES_MAX", KEPT_BYTES)


def load_too_many(client):
    """Load somewhat more scripts than a peer keeps, and return their names."""
    sources = [f"return {number}" + " " * (KEPT_BYTES // 4) for number in range(5)]
    return [client.ask("SCRIPT", "LOAD", source).split()[1] for source in sources]


@pytest.mark.slow
@pytest.mark.parametrize(("shards", "times"), [(12, 1), (1, 12)])
def test_a_question_about_many_scripts_does_not_send_them_again_and_again(shards, times):
    cluster = Cluster(shards=shards)
    client, leader = Client(cluster, cluster.leader()), cluster.leader()
    names = load_too_many(client) * times
    cluster.pass_ms(20)
    link = leader, cluster.follower()
    cluster.slow = {link}
    ticket = client.send("SCRIPT", "EXISTS", *names)
    cluster.run()
    cluster.pass_ms(20)
    assert sum(len(payload) for _, _, payload in cluster.waiting) < 3 * KEPT_BYTES
    cluster.release()
    cluster.run()
    assert client.replies[ticket].count(b":1") == len(names)


@pytest.mark.parametrize(("flushes", "reply"), [(False, b":4\r\n"), (True, b"-NOSCRIPT")])
def test_the_next_leader_has_the_last_of_many_scripts_unless_they_were_flushed(flushes, reply):
    cluster = Cluster()
    client, successor = Client(cluster, cluster.leader()), cluster.follower()
    last = load_too_many(client)[-1]
    if flushes:
        client.ask("SCRIPT", "FLUSH")
    cluster.pass_ms(10)
    lead(cluster, 0, successor)
    assert Client(cluster, successor).ask("EVALSHA", last, "0").startswith(reply)

"""Commands of a pipeline that run out of order, late or never, as the manual says."""

import pytest

from tests.known_limits import beyond
from tests.unit.gateways.harness import encode
from tests.unit.gateways.test_cluster_port import ClusterClient
from tests.unit.gateways.test_gone_while_blocked import Host
from tests.unit.gateways.test_killed_pipeline import killed_during
from tests.unit.node.harness import Cluster


def pipeline(*lines):
    return b"".join(encode(*line.split()) for line in lines)


@pytest.mark.parametrize(
    "lines", [["DEL a"], beyond("a transaction never gets MOVED", ["MULTI", "DEL a", "EXEC"])]
)
def test_a_redirected_write_does_not_bring_back_a_key_that_its_pipeline_deletes(lines):
    cluster = Cluster()
    client, lines = ClusterClient(cluster), ["SET a old", *lines]
    client.connections[cluster.follower()].data_received(pipeline(*lines))
    for line, reply in zip(lines, client.replies(cluster.follower()).splitlines(), strict=False):
        if reply.startswith(b"-MOVED"):
            client.send(cluster.leader(), *line.split())
            client.replies(cluster.leader())
    assert client.ask(cluster.leader(), "EXISTS", "a") == 0


@pytest.mark.parametrize("is_killed", [False, beyond("CLIENT KILL drops a waiting PUBLISH", True)])
def test_a_message_is_published_if_the_writes_around_it_have_run(is_killed):
    host = Host(Cluster(1, shards=2))
    subscriber = host.client()
    subscriber.run("SUBSCRIBE", "news")
    commands = pipeline("SET a 1", "PUBLISH news done", "SET b 1", "KEYS *", "GET a")
    if is_killed:
        killed_during(commands, host)
    else:
        host.client().raw(commands)
    assert (host.client().run("EXISTS", "a", "b"), subscriber.taken().count(b"done")) == (
        b":2\r\n",
        1,
    )


@pytest.mark.parametrize(
    "later", [[], beyond("invalidations wait behind later commands", ["GET b"])]
)
def test_a_blocked_client_hears_that_a_cached_key_has_changed(later):
    host = Host()
    reader = host.client()
    reader.raw(pipeline("HELLO 3", "CLIENT TRACKING ON", "GET a"))
    reader.raw(pipeline("BLPOP jobs 0", *later))
    host.client().run("SET", "a", "1")
    assert b"invalidate" in reader.taken()

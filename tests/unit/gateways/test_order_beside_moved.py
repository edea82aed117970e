"""A cluster client repeats a command that got MOVED after the replies to its whole pipeline. So a later
command that gets no MOVED runs first. These limits are in docs/how-to/connect-redis-clients.md."""

import pytest

from tests.known_limits import beyond
from tests.unit.gateways.test_cluster_port import PORTS, ClusterClient
from tests.unit.node.harness import Cluster

NODES = {port: node for node, port in PORTS.items()}
NO_SLOT = "a command without keys or with keys of several slots never gets MOVED"
NEW_LEADER = "a node that has just become the leader runs the rest of the pipeline"
NO_LEADER = "a node that has lost touch with the leader passes the rest of the pipeline on"


def follow_redirections(
    client: ClusterClient, pipeline: list[tuple[str, ...]], replies: bytes
) -> None:
    """Repeat the commands that got MOVED, in their order. Each reply must have a single line."""
    for words, reply in zip(pipeline, replies.splitlines(), strict=True):
        while reply.startswith(b"-MOVED"):
            node = NODES[int(reply.rpartition(b":")[2])]
            client.send(node, *words)
            reply = client.replies(node)


@pytest.mark.parametrize(
    "deletion",
    [
        ("DEL", "a"),
        ("DEL", "a", "{a}b"),
        beyond(NO_SLOT, ("DEL", "a", "b")),
        beyond(NO_SLOT, ("FLUSHALL",)),
        beyond(NO_SLOT, ("EVAL", "return redis.call('DEL', 'a')", "0")),
    ],
    ids=["one key", "one slot", "two slots", "flush", "script without keys"],
)
def test_a_deletion_does_not_overtake_a_redirected_write(deletion: tuple[str, ...]) -> None:
    cluster = Cluster()
    client = ClusterClient(cluster)
    node = cluster.follower()
    pipeline = [("SET", "a", "1"), deletion]
    for words in pipeline:
        client.send(node, *words)
    follow_redirections(client, pipeline, client.replies(node))
    assert client.ask(cluster.leader(), "EXISTS", "a") == 0


@pytest.mark.parametrize("takes_over", [False, beyond(NEW_LEADER, True)])
def test_the_last_write_of_a_redirected_pipeline_wins(takes_over: bool) -> None:
    cluster = Cluster(size=2)
    client = ClusterClient(cluster)
    node = cluster.follower()
    pipeline = [("SET", "a", "old"), ("SET", "a", "new")]
    client.send(node, *pipeline[0])
    if takes_over:
        cluster.move_leader()
    client.send(node, *pipeline[1])
    follow_redirections(client, pipeline, client.replies(node))
    assert client.ask(cluster.leader(), "GET", "a") == "new"


@pytest.mark.parametrize("breaks", [False, beyond(NO_LEADER, True)])
def test_the_last_write_of_a_redirected_pipeline_wins_at_a_follower(breaks: bool) -> None:
    cluster = Cluster()
    client = ClusterClient(cluster)
    node, leader = cluster.follower(), cluster.leader()
    pipeline = [("SET", "a", "old"), ("SET", "a", "new")]
    client.send(node, *pipeline[0])
    if breaks:
        cluster.disconnect(node, leader)
    client.send(node, *pipeline[1])
    if breaks:
        cluster.connect(node, leader)
    cluster.pass_ms(200)
    follow_redirections(client, pipeline, client.replies(node))
    assert client.ask(leader, "GET", "a") == "new"

"""A pop whose time is over before a leader has looked at its keys."""

import pytest

from tests.unit.node.blocking.test_waiting import NIL
from tests.unit.node.harness import Client, Cluster


def cut_off(cluster):
    """A client of a node that reaches no other. The list `q` has a job."""
    client = Client(cluster, cluster.follower())
    client.ask("RPUSH", "q", "job")
    for other in cluster.nodes.keys() - {client.number}:
        cluster.disconnect(client.number, other)
    return client


def reconnect(client):
    for other in client.cluster.nodes.keys() - {client.number}:
        client.cluster.connect(client.number, other)
    client.cluster.pass_ms(500)


@pytest.mark.parametrize("time_out_ms", [100, 1000])
def test_a_pop_without_a_leader_gets_nil_in_time_and_takes_nothing(time_out_ms):
    """A later reply would come after the socket time-outs of some programs."""
    client = cut_off(Cluster())
    ticket = client.send("BLPOP", "q", str(time_out_ms / 1000))
    client.cluster.pass_ms(time_out_ms + 250)
    assert client.replies[ticket] == NIL
    assert client.ask("LPOP", "q") is None
    client.cluster.pass_s(2)
    assert client.replies[ticket + 1].startswith(b"-CLUSTERDOWN")
    reconnect(client)
    assert client.ask("LLEN", "q") == b":1\r\n"


def test_a_pop_takes_nothing_if_its_client_hangs_up_after_the_time_out():
    cluster = Cluster()
    client = cut_off(cluster)
    client.send("BLPOP", "q", "0.1")
    cluster.pass_ms(300)
    cluster.members[client.number].waiting.end_input(client.session)
    reconnect(client)
    assert Client(cluster, cluster.leader()).ask("LLEN", "q") == b":1\r\n"
    assert cluster.idle()


@pytest.mark.parametrize(
    "command", ["BLPOP a b 1", "BLMOVE a b LEFT LEFT 1", "XREAD BLOCK 1000 STREAMS {a}s {b}s 0 0"]
)
def test_a_wait_on_several_shards_can_get_nil_if_its_client_ends_its_input_at_once(command):
    """The client may have gone, and would then lose the job."""
    cluster = Cluster(size=1, shards=2)
    client = Client(cluster, 1)
    client.ask("RPUSH", "a", "job")
    client.ask("XADD", "{a}s", "1", "kind", "job")
    ticket = client.send(*command.split())
    cluster.members[1].waiting.end_input(client.session)
    cluster.pass_ms(50)
    assert client.replies[ticket] == NIL
    assert b"job" in Client(cluster, 1).ask(*command.split())


@pytest.mark.parametrize("line", ["BLPOP q 0.03", "XREAD BLOCK 30 STREAMS s $"])
def test_a_time_out_does_not_replace_the_error_of_an_earlier_unblock(line):
    cluster = Cluster()
    client = Client(cluster, cluster.follower())
    error = b"-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n"
    cluster.slow.add((cluster.leader(), client.number))
    client.ask(*line.split())
    cluster.members[client.number].waiting.unblock(client.session, error)
    cluster.pass_ms(220)
    cluster.release()
    cluster.run()
    assert client.replies == {1: error}
    assert cluster.idle()

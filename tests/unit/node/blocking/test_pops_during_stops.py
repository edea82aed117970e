"""What becomes of a job if nodes stop while a pop takes it."""

import pytest

from tests.unit.node.blocking.test_waiting import pair
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.receipts.test_receipts import count

pytestmark = pytest.mark.slow


@pytest.fixture
def cluster():
    """The list `q` has a job."""
    cluster = Cluster(sealed=9, meta_shard=True)
    cluster.pass_s(1)
    Client(cluster, 1).ask("RPUSH", "q", "job")
    return cluster


def test_a_repeated_pop_gets_its_job_after_all_nodes_have_lost_power(cluster):
    client = Client(cluster, cluster.follower())
    count(client, 1)
    client.send("BLPOP", "q", "0")
    cluster.step()
    cluster.step()
    assert not client.replies
    for number in (1, 2, 3):
        cluster.power_off(number)
    for number in (1, 2, 3):
        cluster.start(number)
    cluster.settle()
    cluster.pass_s(1)
    assert Client(cluster, 1).ask("LLEN", "q") == b":0\r\n"
    client = Client(cluster, cluster.follower())
    count(client, 1, again=1, age_ms=20_000)
    assert client.ask("BLPOP", "q", "0") == pair("q", "job")


@pytest.mark.parametrize(
    ("timeout", "reply", "left"),
    [("0.1", b"-UNKNOWN maybe", b":1\r\n"), ("0", pair("q", "job"), b":0\r\n")],
)
def test_a_job_goes_back_if_the_time_of_its_pop_ends_during_a_handover(
    cluster, timeout, reply, left
):
    leader, client = cluster.leader(), Client(cluster, cluster.follower())
    cluster.slow = {(leader, client.number)}
    ticket = client.send("BLPOP", "q", timeout)
    cluster.pass_ms(220)
    cluster.nodes[leader].begin_stop()
    cluster.pass_ms(30)
    cluster.release()
    cluster.pass_s(1)
    assert client.replies[ticket].startswith(reply)
    assert client.ask("LLEN", "q") == left

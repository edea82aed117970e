"""The receipt for the parts of a removal neither keeps nor replaces those of other commands."""

import pytest

from quoit.base import limits
from quoit.node.numbering import PLACES_MAX, Claim, Counted
from quoit.shard import forgetting, pinned
from quoit.shard.receipts import OVERTAKEN
from tests.unit.node.harness import Client, Cluster

pytestmark = pytest.mark.slow

REMOVAL = "ZREMRANGEBYSCORE", "z", "-inf", "(100"
REMOVED = b":100\r\n"


@pytest.fixture
def cluster(monkeypatch):
    cluster = Cluster(size=1)
    pairs = [word for at in range(300) for word in (str(at), f"member{at:05}")]
    Client(cluster, 1).ask("ZADD", "z", *pairs)
    monkeypatch.setattr(limits, "REMOVED_MEMBERS_MAX", 10)
    monkeypatch.setattr(limits, "BATCH_BYTES_MAX", 5_000)
    return cluster


def counting(cluster, number, name=b"a-client", place=0, **more):
    """A connection whose next command has this place in the pipeline that begins with `number`."""
    client = Client(cluster, 1)
    client.session.numbering = Counted(Claim(name, number, **more), 1 - place)
    return client


def test_a_removal_does_not_displace_the_pinned_receipt_of_another_client(cluster, monkeypatch):
    monkeypatch.setattr(forgetting, "FORGET_MS", 300)
    monkeypatch.setattr(pinned, "PINNED_MAX", 5)
    assert counting(cluster, 1, again=1).ask("INCR", "n") == b":1\r\n"
    other = counting(cluster, 1, b"b-client", depth=10)
    for _ in range(10):
        other.ask("INCR", "busy")
    assert other.ask(*REMOVAL) == REMOVED
    for _ in range(3):
        cluster.pass_s(1)
        Client(cluster, 1).ask("INCR", "busy")
    assert counting(cluster, 1).ask("INCR", "n") == OVERTAKEN


def test_a_restart_between_two_earlier_repetitions_does_not_revive_a_member(cluster):
    counting(cluster, 3, place=2, depth=3).send(*REMOVAL)
    cluster.step()
    cluster.nodes[1].replicas[0].refuse_queue()
    for place in range(2):
        again = counting(cluster, 3, place=place, depth=3, again=3)
        assert again.ask("ZADD", "z", "NX", "5000", "member00000").startswith(b"-TRYAGAIN")
        cluster.stop(1)
        cluster.start(1)
        cluster.settle()


@pytest.mark.parametrize("count", [1, 2])
def test_the_longest_pipeline_can_end_with_removals(cluster, count):
    client = counting(cluster, 1, place=PLACES_MAX - count, depth=PLACES_MAX)
    for _ in range(count):
        assert client.ask(*REMOVAL[:-1], f"({100 * (client.ticket + 1)}") == REMOVED


def test_a_late_removal_spares_the_last_receipt_of_the_longest_pipeline(cluster):
    last = {"place": PLACES_MAX - 1, "depth": PLACES_MAX}
    assert counting(cluster, 2, **last).ask("INCR", "n") == b":1\r\n"
    assert counting(cluster, 1).ask(*REMOVAL) == REMOVED
    assert counting(cluster, 2, again=PLACES_MAX, **last).ask("INCR", "n") == b":1\r\n"

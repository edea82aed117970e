"""A repetition looks for later commands of its session in the batches that are in flight."""

from quoit.base import limits
from quoit.node.numbering import Claim, Counted
from quoit.shard import receipts
from quoit.shard.receipt_format import number_of
from quoit.shard.receipts import UNCHANGED
from tests.unit.node.harness import Client, Cluster

OK = b"+OK\r\n"


def counting(cluster, name, place=0, **more):
    """A connection whose next command has this place in the pipeline that begins with the number 1."""
    client = Client(cluster, 1)
    client.session.numbering = Counted(Claim(name, 1, **more), 1 - place)
    return client


def test_a_repeated_pipeline_does_not_read_the_receipts_in_flight_for_each_command(monkeypatch):
    """With full batches, that would hold up the leader for a second at a time."""
    cluster, count, looks = Cluster(1), 300, []
    monkeypatch.setattr(limits, "BATCH_COMMANDS_MAX", 100)
    monkeypatch.setattr(receipts, "number_of", lambda one: looks.append(one) or number_of(one))
    client = counting(cluster, b"a-client", depth=count, again=count)
    for _ in range(count):
        client.send("INCR", "n")
    cluster.held = {1}
    cluster.run()
    assert len(cluster.nodes[1].replicas[0].inflight) > 1
    cluster.held = set()
    cluster.run()
    assert client.replies[count] == b":%d\r\n" % count
    assert len(looks) < 5 * count


def test_a_repetition_does_not_undo_a_later_write_in_a_newer_batch_in_flight():
    cluster = Cluster(1)
    cluster.held = {1}
    for name in (b"b-client", b"c-client"):
        counting(cluster, name, again=1).send("SET", name, "v")
    cluster.run()
    counting(cluster, b"d-client", again=1).send("SET", "d", "v")
    later = counting(cluster, b"a-client", place=1, depth=2)
    later.send("SET", "k", "later")
    cluster.run()
    again = counting(cluster, b"a-client", depth=2, again=2)
    again.send("SET", "k", "earlier")
    others = [counting(cluster, b"client-%d" % number, again=1) for number in range(4)]
    for other in others:
        other.send("INCR", "n")
    cluster.run()
    assert not cluster.nodes[1].replicas[0].queue
    cluster.held = set()
    cluster.run()
    assert (later.replies[1], again.replies[1]) == (OK, UNCHANGED)
    assert [other.replies[1] for other in others] == [b":%d\r\n" % at for at in range(1, 5)]
    assert Client(cluster, 1).ask("GET", "k") == b"$5\r\nlater\r\n"

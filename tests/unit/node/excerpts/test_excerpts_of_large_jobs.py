"""Commands on several shards whose lists have large elements."""

import pytest

from quoit.base import limits
from quoit.data.layers import Layers
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import another_leaders_shard, key_in
from tests.unit.node.transactions.test_spanning import settled


@pytest.mark.parametrize("line", ["BLMPOP 0 2 {} {} LEFT COUNT 10", "LMPOP 2 {} {} RIGHT COUNT 10"])
def test_a_pop_does_not_wait_behind_a_push_that_waits_for_its_lock(line):
    """The pages exceed the limit for replies, so the request for the size comes again and joins a batch."""
    cluster = Cluster(shards=3)
    shard = another_leaders_shard(cluster)
    worker, producer = Client(cluster, cluster.leader()), Client(cluster, cluster.leader(shard))
    queue, job = key_in(cluster, shard), b"x" * 150_000
    producer.ask("RPUSH", queue, *[job] * 12)
    cluster.slow = {(producer.number, worker.number)}
    assert worker.ask(*line.format(key_in(cluster, 0), queue).split()) is None
    assert producer.ask("RPUSH", queue, "new") is None
    cluster.release()
    cluster.pass_ms(100)
    assert producer.replies.get(producer.ticket) == b":3\r\n"
    assert worker.replies[worker.ticket].count(job) == 10
    assert settled(cluster)


JOB = b"x" * 20_000


def full_queues(monkeypatch, length):
    """A client, six lists of one shard that can lend four of their jobs, and a key of another shard."""
    monkeypatch.setattr(limits, "LENT_BYTES_MAX", 5 * len(JOB))
    cluster = Cluster(shards=2)
    client = Client(cluster, cluster.leader(1))
    queues = [f"{{{key_in(cluster, 0)}}}{number}" for number in range(6)]
    for queue in queues:
        client.ask("RPUSH", queue, *[JOB] * length)
    return client, [*queues, key_in(cluster, 1)]


def test_queues_can_be_drained_although_their_ends_do_not_fit_into_one_reply(monkeypatch):
    client, keys = full_queues(monkeypatch, 3)
    assert client.transact(*[f"LLEN {key}" for key in keys]).count(b":3\r\n") == 6
    for _ in range(18):
        assert JOB in client.ask("BRPOP", *keys, "0")
    assert client.ask("DBSIZE") == b":0\r\n"
    assert settled(client.cluster)


def test_the_only_element_of_a_list_is_always_lent(monkeypatch):
    client, keys = full_queues(monkeypatch, 1)
    assert client.ask("BRPOP", *keys, "0").startswith(b"-ERR too much is needed from one shard")


@pytest.mark.parametrize("length", [3, 40])
def test_the_estimate_of_a_size_reads_few_large_elements(monkeypatch, length):
    cluster = Cluster(size=1)
    client = Client(cluster, 1)
    client.ask("RPUSH", "queue", *[b"x" * 100_000] * length)
    page, reads = Layers.page, []

    def counted(view, address):
        reads.append(page(view, address))
        return reads[-1]

    monkeypatch.setattr(Layers, "page", counted)
    sizes = []
    client.node.commands.moments.ask([(0, 0, [b"ABOUT_BYTES", b"queue"])], sizes.extend)
    cluster.run()
    assert int(sizes[0]) == pytest.approx(length * 100_000, rel=0.01)
    assert len(reads) == 2 * min(length, 4)  # Each page passes through two views.


@pytest.mark.parametrize(("add", "count"), [("ZADD {} 1", "ZCARD"), ("XADD {} * job", "XLEN")])
def test_the_only_element_of_a_sorted_set_or_stream_is_lent(monkeypatch, add, count):
    """This is a documented limit."""
    client, keys = full_queues(monkeypatch, 1)
    client.ask("DEL", *keys)
    for key in keys:
        client.ask(*add.format(key).split(), JOB)
    for reply in client.ask("MGET", *keys), client.transact(*[f"{count} {key}" for key in keys]):
        assert reply.startswith(b"-ERR too much is needed from one shard")


def test_mget_copies_the_ends_of_a_list():
    """This is a documented limit."""
    cluster = Cluster(shards=2)
    client, queue = Client(cluster, cluster.follower()), key_in(cluster, 0)
    client.ask("RPUSH", queue, *[JOB] * 5)
    replies = []
    cluster.edit = lambda source, target, frame: replies.extend(frame.replies) or frame
    assert client.ask("MGET", queue, key_in(cluster, 1)) == b"*2\r\n$-1\r\n$-1\r\n"
    assert sum(reply.count(JOB) for _, reply in replies) == 2

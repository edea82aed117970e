"""A transaction that needs too large a message gets an error, and breaks no connection between nodes."""

import pytest

from quoit.base import limits
from quoit.node.dispatcher import UNKNOWN
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import key_in
from tests.unit.node.receipts.test_receipts import count

OK = b"+OK\r\n"


class Strict(Cluster):
    """Checks the size of each frame. Node 1 leads the shard of the key `near`, but not that of `far`."""

    def __init__(self):
        super().__init__(shards=3)
        keys = {self.leader(shard) == 1: key_in(self, shard) for shard in range(3)}
        self.near, self.far = keys[True], keys[False]

    def deliver(self, source, target, payload):
        assert len(payload) <= limits.FRAME_BYTES_MAX
        super().deliver(source, target, payload)


@pytest.fixture
def cluster(monkeypatch):
    monkeypatch.setattr(limits, "FRAME_BYTES_MAX", 20_200)
    monkeypatch.setattr(limits, "FRAME_BYTES_SOFT", 2000)
    return Strict()


def names(tag, number):
    """Keys of 1,000 bytes each."""
    return [f"{{{tag}}}{at}".ljust(1000, "k").encode() for at in range(number)]


def watching(cluster, keys):
    client = Client(cluster, 1)
    for at in range(0, len(keys), 10):
        assert client.watch(*keys[at : at + 10]) == OK
    return client


def assert_refused(client, reply):
    cluster = client.cluster
    assert reply.startswith(b"-ERR too much would be sent")
    assert client.ask("DEL", cluster.near, cluster.far) == b":0\r\n"
    assert cluster.idle()


@pytest.mark.parametrize("line", ["SET {far} 1", "SET {near} 1", "GET {near}"])
def test_too_many_watched_names_are_refused(cluster, line):
    line = line.format(near=cluster.near, far=cluster.far)
    client = watching(cluster, names(cluster.far, 21))
    assert_refused(client, client.transact(line))
    assert watching(cluster, names(cluster.far, 19)).transact(line).startswith(b"*1\r\n")


def test_names_and_changes_count_together(cluster):
    client = watching(cluster, names(cluster.far, 15))
    reply = client.transact(f"SET {cluster.near} 1", f"SET {cluster.far} {'v' * 6000}")
    assert_refused(client, reply)


def test_the_answer_to_a_request_for_locks_has_to_fit_too(cluster):
    keys = names(cluster.far, 20)
    for key in keys:
        Client(cluster, 1).ask("SET", key, "v")
    client = watching(cluster, keys)
    assert_refused(client, client.transact(f"DEL {cluster.near}"))


def test_names_that_stay_on_their_node_have_no_limit(cluster):
    client = watching(cluster, names(cluster.near, 30))
    assert client.transact(f"SET {cluster.near} 1") == b"*1\r\n" + OK


def test_a_repetition_that_cannot_be_forwarded_may_have_run_before(cluster):
    client = watching(cluster, names(cluster.far, 21))
    count(client, 8, again=1)
    assert client.transact(f"SET {cluster.far} 1") == UNKNOWN

"""A consumer that has read everything asks again and again. That must be cheap, because the node's other
clients wait meanwhile."""

from quoit.storage.entry_reader import ShardReader
from tests.unit.node.backups.test_feed import Consumer
from tests.unit.node.harness import Client, Cluster


def test_empty_reads_do_not_fetch_the_last_entry_from_the_disk_each_time(monkeypatch):
    cluster = Cluster(1)
    consumer = Consumer(cluster, after="+")
    consumer.read()
    assert Client(cluster, 1).ask("SET", "large", "x" * 300_000) == b"+OK\r\n"
    assert len(consumer.read_all()) == 1
    cluster.pass_s(5)
    assert cluster.nodes[1].replicas[0].core.cached_bytes() == 0
    fetched, entries = [], ShardReader.entries

    def counted(reader, low, high, bytes_max):
        fetched.append(low)
        return entries(reader, low, high, bytes_max)

    monkeypatch.setattr(ShardReader, "entries", counted)
    for _ in range(10):
        assert consumer.read() is None
    assert len(fetched) <= 1

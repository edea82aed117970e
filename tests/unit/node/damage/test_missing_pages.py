"""After an accepted loss, a collection can lack pages. No command may then run for ever."""

import pytest

from quoit.data.collections.tree import Tree
from tests.unit.node.harness import Client, Cluster

FILL = {
    "stream": lambda n: ("XADD", "key", f"{n + 1}-0", "field", "v" * 90),
    "list": lambda n: ("RPUSH", "key", f"{n:0100}"),
    "zset": lambda n: ("ZADD", "key", str(n), f"{n:0100}"),
}


@pytest.mark.parametrize(
    ("kind", "command"),
    [
        ("stream", "XTRIM key MAXLEN 0"),
        ("stream", "XTRIM key MAXLEN 3"),
        ("list", "LTRIM key 99 99"),
        ("list", "LTRIM key 0 0"),
        ("list", "RPOP key 99"),
        ("zset", "ZREMRANGEBYRANK key 1 -1"),
    ],
)
@pytest.mark.parametrize("missing", [0, 1, -1])
def test_a_removal_ends_and_the_key_can_be_deleted(monkeypatch, kind, command, missing):
    cluster = Cluster(size=1, shards=1)
    client = Client(cluster, 1)
    for number in range(100):
        client.ask(*FILL[kind](number))
    engine = cluster.nodes[1].disk.engine
    engine.write([([], {[key for key, _ in engine.scan(b"s", b"t")][missing]: None})])
    seek, seeks = Tree._seek, []

    def counted(*args, **options):
        seeks.append(None)
        assert len(seeks) < 1000
        return seek(*args, **options)

    monkeypatch.setattr(Tree, "_seek", counted)
    assert client.ask(*command.split())
    assert len(seeks) < 1000
    assert client.ask("DEL", "key") in (b":0\r\n", b":1\r\n")

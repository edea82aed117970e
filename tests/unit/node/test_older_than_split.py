"""A single node whose engine is older than a split, because its directory was copied while it ran, or because
somebody has deleted the engine's files."""

from functools import partial

import pytest

from quoit.cluster.changes import BeginSplit
from quoit.storage.memory import MemoryEngine
from tests.unit.node import harness
from tests.unit.node.harness import Client, Cluster

KEYS = [f"k{number}" for number in range(20)]


def write(cluster, keys, value):
    for key in keys:
        assert Client(cluster, 1).ask("SET", key, value) == b"+OK\r\n"


@pytest.mark.parametrize("is_deleted", [False, True])
def test_the_log_brings_both_halves_back(monkeypatch, is_deleted):
    cluster = Cluster(1, meta_shard=True)
    cluster.pass_ms(1500, 50)
    write(cluster, KEYS, "0")
    cluster.engines[1].flush()
    older = cluster.engines[1].crash(0)
    write(cluster, KEYS, "1")
    cluster.members[1].cluster.propose(BeginSplit(0), lambda outcome: None)
    cluster.pass_s(6)
    write(cluster, KEYS[:10], "2")
    record = cluster.members[1].cluster.state
    assert len(record.shards) == 2
    cluster.stop(1)
    cluster.disks[1].kill()
    cluster.engines[1] = MemoryEngine(crashable=True) if is_deleted else older
    monkeypatch.setattr(harness, "Member", partial(harness.Member, record=record))
    cluster.start(1)
    cluster.pass_s(5)
    values = [Client(cluster, 1).ask("GET", key) for key in KEYS]
    assert values == [b"$1\r\n2\r\n"] * 10 + [b"$1\r\n1\r\n"] * 10

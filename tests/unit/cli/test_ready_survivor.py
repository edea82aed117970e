"""With write-all, a voter that starts alone answers reads. So its start ends, although it names no leader."""

from unittest.mock import MagicMock

import msgspec
import pytest

from quoit.cli.cluster import LocalCluster
from quoit.cli.process import _Process
from tests.unit.node.harness import Client, Cluster

pytestmark = pytest.mark.slow


def _tells_systemd(member):
    return _Process._serves_data(MagicMock(driver=MagicMock(member=member)))


def _ends_local_restart(member, *, with_record=False):
    local = MagicMock(status=lambda node: msgspec.to_builtins(member.status()))
    return LocalCluster._is_ready(local, {}, with_record=with_record)


def _survives_local_start(member):
    return _ends_local_restart(member, with_record=True)


def _becomes_ready(cluster, is_ready):
    for _ in range(60):
        cluster.pass_ms(50)
        if is_ready(cluster.members[1]):
            return True
    return False


@pytest.mark.parametrize("is_ready", [_tells_systemd, _ends_local_restart, _survives_local_start])
@pytest.mark.parametrize("quorum", ["all", "majority"])
def test_a_voter_that_starts_alone_becomes_ready_only_with_write_all(quorum, is_ready):
    cluster = Cluster(consensus="paxos", quorum=quorum)
    Client(cluster, 1).ask("SET", "k", "v")
    cluster.pass_s(1)
    for node in (1, 2, 3):
        cluster.stop(node)
    cluster.start(1)
    assert _becomes_ready(cluster, is_ready) == (quorum == "all")


@pytest.mark.parametrize("is_ready", [_tells_systemd, _ends_local_restart])
def test_a_voter_becomes_ready_if_another_survivor_leads_some_shards(is_ready):
    cluster = Cluster(5, consensus="paxos", quorum="all", replication_factor=5, shards=4)
    cluster.pass_s(1)
    for node in (1, 3, 4, 5):
        cluster.stop(node)
    cluster.pass_s(3)
    cluster.start(1)
    assert _becomes_ready(cluster, is_ready)
    assert any(shard.role == "follower" for shard in cluster.members[1].status().shards)

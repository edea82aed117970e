"""Shards fall silent only when all their nodes understand shared beats."""

import pytest

from tests.upgrade.releases import RELEASED, cluster_of, next_release, released

SHARDS = 12


def cores(cluster):
    return [replica.core for node in cluster.nodes.values() for replica in node.replicas.values()]


@pytest.mark.slow
@pytest.mark.parametrize(("commit", "consensus"), [(RELEASED[0], "raft"), ("a827ee8f", "paxos")])
def test_many_shards_keep_their_leaders_during_an_upgrade_and_on_the_way_back(commit, consensus):
    old = released(commit)
    new = next_release(old.protocol)
    cluster = cluster_of(
        dict.fromkeys((1, 2, 3), old), way_back_us=1 << 50, shards=SHARDS, consensus=consensus,
        shared_beat_shards_min=2,
    )  # fmt: skip
    steps = [(1, new, False), (2, new, False), (3, new, True), (2, old, False)]
    for count, (number, release, may_be_silent) in enumerate(steps, 1):
        cluster.replace(number, release)
        for shard in range(number - 1, 9, 3):
            cluster.lead(number, shard)
        cluster.pass_ms(300)
        terms = [core.term for core in cores(cluster)]
        cluster.pass_ms(900)
        assert [core.term for core in cores(cluster)] == terms
        assert any(getattr(core, "silent", None) for core in cores(cluster)) == may_be_silent
        for key in range(SHARDS):
            assert cluster.client(1 + key % 3).ask("INCR", f"k{key}") == b":%d\r\n" % count
    cluster.check_replicas()

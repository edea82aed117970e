"""Commands on large collections of several shards while nodes of two releases lead them."""

import pytest

from tests.upgrade.releases import RELEASED, cluster_of

pytestmark = pytest.mark.slow

KEYS = ["b", "c", "a"]
"""One in each of three shards."""
JOBS = [b"job%03d" % number + b"x" * 400 for number in range(100)]


@pytest.mark.parametrize("older", [1, 3])
def test_long_lists_work_in_a_mixed_cluster(old, new, older):
    releases = {number: old if number == older else new for number in (1, 2, 3)}
    cluster = cluster_of(releases, way_back_us=1 << 50, shards=3)
    for shard, key in enumerate(KEYS):
        cluster.lead(shard + 1, shard)
        cluster.client(2).ask("RPUSH", key, *JOBS)
    for popped, number in enumerate((1, 2, 3)):
        client = cluster.client(number)
        assert (
            client.transact(*(f"LINDEX {key} 50" for key in KEYS)).count(JOBS[50 + 3 * popped]) == 3
        )
        assert client.transact(*(f"LPOP {key} 3" for key in KEYS)).count(JOBS[2 + 3 * popped]) == 3
    cluster.check_replicas()


def test_a_crowd_copies_from_an_older_leader(old, new):
    cluster = cluster_of({1: old, 2: new, 3: new}, way_back_us=1 << 50, shards=3)
    for shard, key in enumerate(KEYS):
        cluster.lead(shard + 1, shard)
        cluster.client(2).ask("RPUSH", key, *JOBS, "last")
    readers = [cluster.client(2) for _ in range(10)]
    for reader in readers:
        reader.send_exec(*(f"LPOS {key} last" for key in KEYS))
    cluster.pass_ms(200)
    assert [reader.replies[1] for reader in readers] == [b"*3\r\n" + b":100\r\n" * 3] * 10


def test_mget_reads_again_if_a_leader_refuses_excerpts(old_commit, old, new, monkeypatch):
    cluster = cluster_of({1: old, 2: new, 3: new}, way_back_us=1 << 50, shards=3)
    client = cluster.client(2)
    for shard, key in enumerate(KEYS):
        cluster.lead(shard + 1, shard)
        client.ask("SET", key, "v")
    client.ask("RPUSH", "{b}queue", *JOBS)
    moments = new.part("node.moment").Moments
    ask, rounds = moments.ask, []

    def noted(self, requests, then):
        rounds.append([args[0] for _, _, args in requests])
        ask(self, requests, then)

    monkeypatch.setattr(moments, "ask", noted)
    assert client.ask("MGET", "{b}queue", *KEYS) == b"*4\r\n$-1\r\n" + b"$1\r\nv\r\n" * 3
    again = [b"SHOW"] if RELEASED.index(old_commit) <= RELEASED.index("52d8a66b") else []
    assert rounds == [[name] * 3 for name in (b"EXCERPTS", *again, b"RECHECK")]

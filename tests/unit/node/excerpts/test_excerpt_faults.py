"""Excerpts of large collections while fields expire, clocks are wrong, and shards split or merge."""

import pytest

from quoit.base import limits
from quoit.data.view import View
from tests.unit.node.expiry.test_clock_errors import Cluster
from tests.unit.node.harness import Client
from tests.unit.node.held_letters import HeldReads, another_leaders_shard, key_in
from tests.unit.node.splits.test_merging import lead
from tests.unit.node.splits.test_splitting import merge, split

FIELDS = [f"f{number}" for number in range(600)]
VALUE = b"v" * 200


@pytest.fixture(autouse=True)
def small_limits(monkeypatch):
    monkeypatch.setattr(limits, "WHOLE_BYTES_MAX", 10_000)
    monkeypatch.setattr(limits, "LENT_BYTES_MAX", 50_000)


def fill(client, key, count=600, expiring=0, life_ms=0):
    client.ask("HSET", key, *[word for name in FIELDS[:count] for word in (name, VALUE)])
    if expiring:
        client.ask("HPEXPIRE", key, str(life_ms), "FIELDS", str(expiring), *FIELDS[:expiring])


@pytest.mark.parametrize("writes", [False, True])
def test_a_large_hash_can_be_used_just_after_many_fields_have_expired(writes):
    cluster = Cluster(shards=2)
    client, large, other = Client(cluster, 1), key_in(cluster, 0), key_in(cluster, 1)
    fill(client, large, expiring=60, life_ms=5)
    cluster.clock.us += 10_000
    last = f"HSETNX {large} f1 new" if writes else f"HEXISTS {large} f60"
    reply = client.transact(f"HLEN {large}", f"HGET {large} f0", f"HLEN {other}", last)
    assert reply == b"*4\r\n:540\r\n$-1\r\n:0\r\n:1\r\n"
    cluster.pass_ms(500)
    assert sum(page.count(VALUE) for page in cluster.engines[1].data.values()) == 540
    assert client.ask("HLEN", large) == b":%d\r\n" % (540 + writes)


@pytest.mark.parametrize("first", ["HLEN", "INCR"])
def test_a_shard_does_not_read_the_beginnings_of_any_number_of_collections(first, monkeypatch):
    cluster = Cluster(size=1, shards=2)
    client = Client(cluster, 1)
    keys = [f"{{{key_in(cluster, 0)}}}{number}" for number in range(40)]
    for key in keys:
        fill(client, key, 60)
    lend, sizes = View.lend, []

    def measured(view, db, key):
        for physical, raw in lend(view, db, key):
            sizes.append(len(raw))
            yield physical, raw

    monkeypatch.setattr(View, "lend", measured)
    reply = client.transact(f"{first} {key_in(cluster, 1)}", *[f"HLEN {key}" for key in keys])
    assert reply.endswith(b":60\r\n" * 40)
    assert sum(sizes) < 2 * limits.LENT_BYTES_MAX


@pytest.mark.parametrize("first", ["HLEN", "INCR"])
def test_the_lengths_of_many_collections_of_medium_size_can_be_read(first):
    cluster = Cluster(size=1, shards=2)
    client = Client(cluster, 1)
    keys = [f"{{{key_in(cluster, 0)}}}{number}" for number in range(10)]
    for key in keys:
        fill(client, key, 30)
    reply = client.transact(f"{first} {key_in(cluster, 1)}", *[f"HLEN {key}" for key in keys])
    assert reply.endswith(b":30\r\n" * 10)


@pytest.mark.parametrize("count", [2, 600])
def test_a_field_that_a_read_has_missed_does_not_return_under_a_slower_clock(count):
    cluster = Cluster(shards=3)
    key, other = key_in(cluster, 0), key_in(cluster, another_leaders_shard(cluster))
    leader = cluster.leader()
    cluster.clocks[leader].ahead_ms = 900
    client = Client(cluster, cluster.follower())
    fill(client, key, count, expiring=1, life_ms=60_000)
    cluster.clocks[leader].ahead_ms += 61_000
    assert client.transact(f"HGET {key} f0", f"HLEN {other}") == b"*2\r\n$-1\r\n:0\r\n"
    cluster.stop(leader)
    cluster.settle()
    cluster.pass_ms(50)
    assert client.ask("HGET", key, "f0") == b"$-1\r\n"


def test_a_full_log_need_not_record_that_a_lent_field_has_expired(monkeypatch):
    cluster = Cluster(size=1, shards=2)
    client, key, other = Client(cluster, 1), key_in(cluster, 0), key_in(cluster, 1)
    fill(client, key, 2, expiring=1, life_ms=5)
    cluster.clock.us += 10_000
    monkeypatch.setattr(client.node.disk.space, "is_ample", False)
    monkeypatch.setattr(type(client.node.disk.space), "_left", 0)
    state = client.node.replicas[0].state
    before = state.applied_index
    assert client.transact(f"HLEN {key}", f"HLEN {other}") == b"*2\r\n:1\r\n:0\r\n"
    assert state.applied_index == before


@pytest.mark.parametrize("held", [b"EXCERPTS", b"RECHECK", b"PAGES"])
def test_a_read_of_a_large_collection_outlasts_a_split(held):
    cluster = Cluster()
    split(cluster, at=12_000)
    client = Client(cluster, cluster.follower())
    fill(client, "c")  # The slots of a, b and c are 15495, 3300 and 7365.
    reads = HeldReads(cluster, held)
    assert client.transact("HLEN a", "HLEN b", "HEXISTS c f1") is None
    split(cluster, at=5_000, child=2)
    reads.release()
    cluster.pass_ms(200)
    assert client.replies[client.ticket] == b"*3\r\n:0\r\n:0\r\n:1\r\n"


@pytest.mark.slow
def test_a_read_uses_no_pages_whose_times_a_merge_has_moved():
    cluster = Cluster()
    split(cluster)
    lead(cluster, 0, 1)
    lead(cluster, 1, 2)
    cluster.err(1)
    client, other, key = Client(cluster, 3), key_in(cluster, 0), key_in(cluster, 1)
    fill(client, key, 100, expiring=1, life_ms=600_000)
    reads = HeldReads(cluster, b"PAGES")
    assert client.transact(f"HLEN {other}", f"HEXISTS {key} f0") is None
    merge(cluster, 1, 0)
    reads.release()
    cluster.pass_ms(200)
    assert client.replies[client.ticket] == b"*2\r\n:0\r\n:1\r\n"

"""Expiry times change when keys move between shards whose times differ."""

import pytest

from quoit.data.view import View
from quoit.shard.forgetting import FORGET_MS
from quoit.shard.merging import Take
from quoit.shard.receipts import Once, Receipts
from quoit.shard.retiming import SKEW_MS, common_time, retimed, shifted
from quoit.storage.memory import MemoryEngine
from tests.known_limits import beyond
from tests.unit.data.conftest import Shard
from tests.unit.node.harness import Client, Cluster

HOUR_MS = 3_600_000
NOW_MS = 1_700_000_000_000


def integers(reply):
    return [int(line[1:]) for line in reply.split(b"\r\n") if line[:1] == b":"]


@pytest.mark.parametrize("count", [5, 700])
@pytest.mark.parametrize("by_ms", [HOUR_MS, -HOUR_MS + 1, 1 << 34])
def test_all_expiry_times_of_a_hash_are_shifted(count, by_ms):
    cluster = Cluster(size=1)
    client = Client(cluster, 1)
    names = [f"f{number:04}" for number in range(count)]
    client.ask("HSET", "h", *[word for name in names for word in (name, "v")])
    start = cluster.clock.wall_ms() + 2 * HOUR_MS
    for number, name in enumerate(names[1:]):
        # The order of the times is not that of the names, and some are equal.
        time = start + number * 7919 % 503
        client.send("HPEXPIREAT", "h", str(time), "FIELDS", "1", name)
    client.send("PEXPIREAT", "h", str(start + 5_000))
    cluster.run()
    question = ("HPEXPIRETIME", "h", "FIELDS", str(count), *names)
    before = integers(client.ask(*question))
    engine = cluster.engines[1]
    pairs = {one: raw for one, raw in engine.data.items() if one[:1] in (b"m", b"s")}
    moved = shifted(pairs, by_ms)
    assert shifted(moved, -by_ms).keys() == pairs.keys()
    engine.write([([], moved)])
    assert integers(client.ask(*question)) == [-1, *(time + by_ms for time in before[1:])]
    assert client.ask("PEXPIRETIME", "h") == b":%d\r\n" % (start + 5_000 + by_ms)
    # The tree that orders the fields by time still finds each of them.
    for name in names[1:]:
        client.send("HPERSIST", "h", "FIELDS", "1", name)
    cluster.run()
    assert integers(client.ask(*question)) == [-1] * count
    assert client.ask("HLEN", "h") == b":%d\r\n" % count


@pytest.mark.parametrize(
    "now_ms", [HOUR_MS, beyond("times before 1970 become equal, which breaks their order", 60_000)]
)
def test_expired_fields_of_a_large_hash_can_be_set_again_in_a_shard_in_1970(now_ms):
    """The hash has more expired fields than one batch removes. They expired ten minutes ago."""
    shard = Shard()
    names = [b"f%04d" % number for number in range(2000)]
    shard.run("HSET", "h", "stays", "v")
    # The order of the times is the opposite of that of the names.
    for at in range(0, len(names), 100):
        pairs = [word for name in names[at : at + 100] for word in (name, b"v")]
        shard.run("HSETEX", "h", "PX", len(names) - at, "FIELDS", 100, *pairs)
    items = {one: raw for one, raw in shard.engine.items() if one[:1] in (b"m", b"s")}
    shard.engine.update(shifted(items, now_ms - (shard.now_ms + 600_000)))
    shard.now_ms = now_ms
    assert shard.run("HSET", "h", names[0], "new") == b":1\r\n"


@pytest.mark.parametrize("count", [1, 400])
def test_entries_of_a_stream_stay_pending_for_as_long_in_another_shard(count):
    idle_ms = 60_000
    shard = Shard()
    add = [b"XADD", b"s", b"*", b"f", b"v"]
    shard.batch(*[add] * count, [b"XGROUP", b"CREATE", b"s", b"g", b"0"])
    shard.run("XREADGROUP", "GROUP", "g", "gone", "STREAMS", "s", ">")
    # A time that stands for none stays as it is.
    shard.run("XGROUP", "CREATECONSUMER", "s", "g", "new")
    shard.now_ms += idle_ms
    before = shard.run("XINFO", "CONSUMERS", "s", "g")
    for by_ms in (-2 * HOUR_MS, HOUR_MS):
        shard.engine = {one: raw for one, raw in shifted(shard.engine, by_ms).items() if raw}
        shard.view = View(shard.engine.get, shard.scan, 0, 16383)
        shard.now_ms += by_ms
        assert shard.run("XINFO", "CONSUMERS", "s", "g") == before
        pending = ("XPENDING", "s", "g", "IDLE", idle_ms, "-", "+", count)
        assert shard.run(*pending).count(b":60000\r\n") == count
    claim = ("XAUTOCLAIM", "s", "g", "new", idle_ms, "0", "COUNT", count, "JUSTID")
    assert shard.run(*claim).startswith(b"*3\r\n$3\r\n0-0\r\n*%d\r\n" % count)


def test_the_common_time_is_the_earliest_plausible_one():
    assert common_time([NOW_MS + 5, NOW_MS - 3, NOW_MS + HOUR_MS], NOW_MS) == NOW_MS - 3
    assert common_time([NOW_MS + HOUR_MS], NOW_MS) == NOW_MS


def test_normal_differences_change_no_expiry_time():
    take = Take(1, 8192, 16383, 1, NOW_MS + SKEW_MS, 7, {0: 1}, [(b"m", b"record")])
    assert retimed(take, NOW_MS, NOW_MS) == take


@pytest.mark.parametrize("ahead_ms", [HOUR_MS, -HOUR_MS])
def test_receipts_are_forgotten_in_time_after_a_merge(ahead_ms):
    """Forgotten too early, a repeated write would run again. Forgotten too late, others would wait for it."""
    giver, taker = Receipts(MemoryEngine(), 1), Receipts(MemoryEngine(), 2)
    write = Once(b"the name\0\0", 7, is_again=True)
    given = giver.note([(write, b"+OK\r\n", None)], NOW_MS + ahead_ms)
    taker.forgetting.outdated(NOW_MS - FORGET_MS, 0, [])  # This node has led the taker for as long.
    take = Take(1, 8192, 16383, 1, NOW_MS + ahead_ms, 7, {}, [], list(given.items()))
    wall_ms = min(NOW_MS, NOW_MS + ahead_ms)
    taker.apply(taker.merge(retimed(take, NOW_MS, wall_ms).receipts))
    assert not taker.forgetting.outdated(NOW_MS, FORGET_MS * 1000, [])
    assert taker.answer(write, [], None) == (b"+OK\r\n", -1)
    later = [3 * FORGET_MS, 6 * FORGET_MS]
    assert any(taker.forgetting.outdated(NOW_MS + ms, (FORGET_MS + ms) * 1000, []) for ms in later)

"""What follows from the compact encodings of Redis does not hold here (docs/reference/commands.md)."""

import pytest

from quoit.wire import resp

NAMES = [b"%030d" % number for number in range(60)]


def test_a_set_of_integers_is_not_sorted(shard):
    shard.run("SADD", "set", 3, 1, 2)
    assert shard.run("SMEMBERS", "set") == resp.bulk_array([b"3", b"1", b"2"])


@pytest.mark.parametrize(("count", "is_ordered"), [(20, True), (60, False)])
def test_a_hash_keeps_the_order_of_insertion_up_to_one_kibibyte(shard, count, is_ordered):
    for name in NAMES[:count]:
        shard.run("HSET", "hash", name, 1)
    assert (shard.run("HKEYS", "hash") == resp.bulk_array(NAMES[:count])) == is_ordered


@pytest.mark.parametrize(
    ("add", "scan"),
    [(b"HSET k %b 1", "HSCAN"), (b"SADD k %b", "SSCAN"), (b"ZADD k 1 %b", "ZSCAN")],
)
def test_the_scan_of_a_listpack_can_need_several_calls(shard, add, scan):
    for name in NAMES:
        shard.run(*(add % name).split())
    assert shard.run("OBJECT", "ENCODING", "k") == resp.bulk(b"listpack")
    cursor = shard.run(scan, "k", 0).split(b"\r\n")[2]
    assert int(cursor)


def test_approximate_trimming_counts_from_the_oldest_entry(shard):
    for number in range(1, 351):
        shard.run("XADD", "stream", number, "a", 1)
    shard.run("XTRIM", "stream", "MAXLEN", 320)
    # Redis removes the 70 entries that are left in its first node.
    assert shard.run("XTRIM", "stream", "MAXLEN", "~", 240) == resp.ZERO

"""Limits of large collections (docs/reference/limits.md, docs/how-to/audit-and-erase.md).
The sizes of values and batches are far below the real ones."""

import pytest
from tests.known_limits import beyond

from quoit.base import limits

BATCH_BYTES = 55_000
NAMES = [f"customer-{number:04}" for number in range(600)]


@pytest.mark.parametrize("size", [3000, beyond("a write stores neighbouring fields again", 12_000)])
def test_a_hash_takes_many_large_values(shard, size):
    shard.view.bytes_max = BATCH_BYTES
    assert {shard.run("HSET", "h", name, bytes(size)) for name in NAMES[:60]} == {b":1\r\n"}


@pytest.mark.parametrize(
    "is_sorted", [True, beyond("names that follow one another in a scan share a page", False)]
)
@pytest.mark.parametrize(("count", "size"), [(500, 4096), (6000, 1024)])
def test_a_hash_takes_large_values_for_the_members_of_a_set(shard, count, size, is_sorted):
    shard.run("SADD", "ids", *(f"id:{number}" for number in range(count)))
    names = shard.run("SSCAN", "ids", 0, "COUNT", count).split(b"\r\n")[5::2]
    if is_sorted:
        names.sort()
    shard.view.bytes_max = BATCH_BYTES
    assert {shard.run("HSET", "h", name, bytes(size)) for name in names[:80]} == {b":1\r\n"}


@pytest.mark.slow
@pytest.mark.parametrize("kept", [350, beyond("the deletions must fit into one batch", 1)])
def test_xtrim_removes_most_entries_of_a_long_stream(shard, kept):
    for _ in range(8):
        shard.batch(*[[b"XADD", b"s", b"*", b"f", bytes(1000)]] * 50)
    shard.view.bytes_max = BATCH_BYTES // 10
    assert shard.run("XTRIM", "s", "MAXLEN", kept) == b":%d\r\n" % (400 - kept)


@pytest.mark.parametrize(
    "line",
    [
        "SORT list ALPHA",
        *(beyond("only time limits this reply", one) for one in ("LRANGE list 0 -1", "SUNION set")),
    ],
)
def test_the_reply_with_a_whole_collection_has_a_limit(shard, monkeypatch, line):
    shard.run("RPUSH", "list", *NAMES)
    shard.run("SADD", "set", *NAMES)
    monkeypatch.setattr(limits, "TRANSACTION_REPLIES_BYTES_MAX", 1000)
    assert shard.run(*line.split()).startswith(b"-ERR")


def stored(shard, names):
    """Those of the names that are in any record."""
    records = b"".join(key + value for key, value in shard.engine.items())
    return [name for name in names if name.encode() in records]


@pytest.mark.parametrize(
    "is_rebuilt", [True, beyond("the index keeps some removed members", False)]
)
def test_a_sorted_set_keeps_no_removed_member(shard, is_rebuilt):
    shard.run("ZADD", "z", *(word for name in NAMES for word in (0, name)))
    shard.run("ZREM", "z", *NAMES[::3])
    if is_rebuilt:
        shard.run("ZUNIONSTORE", "z", 1, "z")
    assert not stored(shard, NAMES[::3])


@pytest.mark.parametrize("expire", [False, beyond("the index of times keeps some names", True)])
def test_a_hash_keeps_no_name_of_a_removed_field(shard, expire):
    shard.run("HSET", "h", *(word for name in NAMES for word in (name, 1)))
    if expire:
        shard.run("HEXPIRE", "h", 100, "FIELDS", len(NAMES), *NAMES)
    shard.run("HDEL", "h", *NAMES[::3])
    assert not stored(shard, NAMES[::3])

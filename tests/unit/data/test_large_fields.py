"""Expired fields disappear from a hash whose other fields are large."""

import tracemalloc

import pytest
from tests.unit.data.conftest import NOW_MS, Shard

from quoit.data.record import field_expiry_of

ROOM = 2 << 20


@pytest.mark.slow
def test_removing_expired_fields_needs_little_room_in_a_batch(shard: Shard) -> None:
    """A removal writes the other fields of the same page again. With all removals at once, the batch had no
    room for them, so no command could use the hash any more."""
    large, small = 1500, 500
    expires = shard.now_ms + 1000
    for first in range(0, large, 500):
        names = [b"large%d" % number for number in range(first, first + 500)]
        shard.run("HSET", "h", *[word for name in names for word in (name, bytes(20_000))])
    names = [b"small%d" % number for number in range(small)]
    pairs = [word for name in names for word in (name, b"v")]
    shard.run("HSETEX", "h", "PXAT", expires, "FIELDS", small, *pairs)
    shard.now_ms = expires + 1
    shard.view.bytes_max = ROOM
    assert shard.run("HLEN", "h") == b":%d\r\n" % large
    assert shard.run("HGET", "h", "small1") == b"$-1\r\n"
    while field_expiry_of(next(iter(shard.live().values()))):
        before = shard.batches
        assert shard.run("HLEN", "h") == b":%d\r\n" % large
        assert shard.batches == before + 1


@pytest.mark.parametrize("kind", ["hash", "set"])
def test_a_table_that_shrinks_moves_only_what_fits_into_the_batch(shard: Shard, kind: str) -> None:
    """The removals change about half of the pages, but merging pages would move nearly all of the rest."""
    large = [b"%d" % number + bytes(20_000) for number in range(40)]
    small = [b"small%d" % number for number in range(1000)]
    for name in large + small:
        shard.run(*(("HSET", "k", name, "") if kind == "hash" else ("SADD", "k", name)))
    shard.view.bytes_max = 600_000
    assert shard.run("HDEL" if kind == "hash" else "SREM", "k", *small) == b":1000\r\n"
    assert shard.run("HDEL" if kind == "hash" else "SREM", "k", *large) == b":40\r\n"


def test_a_hash_with_long_values_always_takes_another_short_field(shard: Shard) -> None:
    """The pages that were next to be split did not fit into a batch together, so every new field was refused.
    All sizes are a thousandth of the real ones."""
    shard.view.bytes_max = 55_000
    for number in range(57):
        shard.run("HSET", "h", f"file16:{number * 7919}", bytes(8_000))
    assert shard.run("HSET", "h", "short", "v") == b":1\r\n"


@pytest.mark.parametrize("kind", ["HSET", "HSETEX", "SADD"])
def test_a_table_that_grows_moves_only_what_fits_into_the_batch(shard: Shard, kind: str) -> None:
    """The new names fit with the pages that get them, but not with all pages that would be split."""

    def add(name: str, names: list[bytes]) -> bytes:
        words = names if name == "SADD" else [word for one in names for word in (one, b"")]
        return shard.run(name, "k", *(("FIELDS", len(names)) if name == "HSETEX" else ()), *words)

    add(kind.removesuffix("EX"), [b"%d" % number + bytes(20_000) for number in range(200)])
    shard.view.bytes_max = 1_350_000
    assert add(kind, [b"small%d" % number for number in range(80)])[:1] == b":"
    assert shard.run("SCARD" if kind == "SADD" else "HLEN", "k") == b":280\r\n"


@pytest.mark.slow
def test_a_command_reads_only_a_few_expired_fields_with_long_names(shard: Shard) -> None:
    shard.run("HSET", "h", "stays", "v")
    for number in range(100):
        shard.run("HSETEX", "h", "PX", 5, "FIELDS", 1, b"%d" % number + bytes(200_000), "v")
    shard.now_ms += 6
    tracemalloc.start()
    try:
        assert shard.run("HGET", "h", "stays") == b"$1\r\nv\r\n"
        assert tracemalloc.get_traced_memory()[1] < 10_000_000
    finally:
        tracemalloc.stop()
    for _ in range(100):
        assert shard.run("HLEN", "h") == b":1\r\n"
    assert not field_expiry_of(next(iter(shard.live().values())))


def test_the_commands_of_a_script_do_not_each_remove_expired_fields(shard: Shard) -> None:
    """Together they removed more than fits into a batch or into the time of a script."""
    shard.run("HSET", "h", *[word for number in range(4000) for word in (number, bytes(200))])
    pairs = [word for number in range(8000) for word in (b"old%d" % number, b"v")]
    shard.run("HSETEX", "h", "PX", 5, "FIELDS", 8000, *pairs)
    shard.now_ms += 6
    shard.view.bytes_max = 650_000
    source = "for i = 1, 9 do redis.call('HGET', 'h', i) end return redis.call('HLEN', 'h')"
    assert shard.run("EVAL", source, 0) == b":4000\r\n"


def test_expired_fields_do_not_pile_up_in_a_hash_that_each_batch_writes_first(shard: Shard) -> None:
    for batch in range(20):
        writes = [
            [b"HSETEX", b"h", b"PX", b"25", b"FIELDS", b"1", b"%d.%d" % (batch, number), bytes(200)]
            for number in range(20)
        ]
        shard.batch([b"EXPIRE", b"h", b"1000"], *writes)
        shard.now_ms += 10
    shard.now_ms = NOW_MS  # Now HLEN also counts the expired fields that are still stored.
    assert shard.run("HLEN", "h") == b":60\r\n"


@pytest.mark.parametrize(("count", "size"), [(2500, 1), (400, 20_000)])
def test_expired_fields_do_not_pile_up_under_large_commands(
    shard: Shard, count: int, size: int
) -> None:
    shard.run("HSET", "h", "stays", "v")
    for turn in range(4):
        pairs = [word for one in range(count) for word in (b"%d.%d" % (turn, one), bytes(size))]
        shard.run("HSETEX", "h", "PX", 5, "FIELDS", count, *pairs)
        shard.now_ms += 10
    shard.now_ms = NOW_MS  # Now HLEN also counts the expired fields that are still stored.
    assert shard.run("HLEN", "h") == b":%d\r\n" % (count + 1)


@pytest.mark.slow
def test_making_up_for_new_fields_leaves_room_for_the_command(shard: Shard) -> None:
    """Each removal writes the other fields of its page again."""
    shard.run("HSET", "h", *[word for number in range(4000) for word in (number, bytes(200))])
    old = [word for number in range(8000) for word in (b"old%d" % number, b"v")]
    shard.run("HSETEX", "h", "PX", 5, "FIELDS", 8000, *old)
    shard.now_ms += 6
    shard.view.bytes_max = 800_000
    expire = [b"HEXPIRE", b"h", b"9", b"FIELDS", b"1000", *[b"%d" % one for one in range(1000)]]
    assert shard.batch([b"EXPIRE", b"h", b"1000"], expire)[1] == b"*1000\r\n" + b":1\r\n" * 1000

"""Removing expired fields leaves room for the commands that meet them."""

import pytest
from tests.known_limits import beyond
from tests.unit.data.conftest import Shard

NAMES = [f"field{number}" for number in range(40)]


def hashes_with_expired_fields(shard: Shard, count: int) -> list[bytes]:
    """Create hashes with 20 living and 20 expired fields each, and return their keys."""
    keys = [b"hash%d" % number for number in range(count)]
    for key in keys:
        shard.run("HSET", key, *[word for name in NAMES for word in (name, "v" * 100)])
        shard.run("HPEXPIRE", key, 10, "FIELDS", 20, *NAMES[::2])
    shard.now_ms += 11
    return keys


def test_a_transaction_on_many_hashes_has_room_for_its_own_write(shard: Shard) -> None:
    keys = hashes_with_expired_fields(shard, 30)
    shard.view.bytes_max = 40_000
    replies = shard.batch(*[[b"HLEN", key] for key in keys], [b"SET", b"sum", bytes(10_000)])
    assert replies == [b":20\r\n"] * 30 + [b"+OK\r\n"]


def test_fields_that_had_no_room_are_invisible_and_go_later(shard: Shard) -> None:
    keys = hashes_with_expired_fields(shard, 30)
    shard.view.bytes_max = 40_000
    for _ in range(6):
        assert shard.batch(*[[b"HGET", key, b"field0"] for key in keys]) == [b"$-1\r\n"] * 30
    assert not any(b"field0" in page for page in shard.engine.values())


def test_a_log_without_any_room_gets_no_entry_for_an_expired_field(shard: Shard) -> None:
    (key,) = hashes_with_expired_fields(shard, 1)
    shard.view.bytes_max = 0
    assert shard.run("HLEN", key).startswith(b"-ERR too much")


@pytest.mark.parametrize("room", [10_000, beyond("up to 1,000 expired fields go at once", 3_500)])
def test_a_hash_can_be_read_while_the_log_has_room_to_delete_one_field(
    shard: Shard, room: int
) -> None:
    (key,) = hashes_with_expired_fields(shard, 1)
    shard.view.bytes_max = room
    assert shard.run("HLEN", key) == b":20\r\n"

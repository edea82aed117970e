"""Numbers beyond every range get an ordinary reply."""

import pytest
from tests.unit.data.conftest import Shard


def test_an_id_with_thousands_of_digits_is_invalid(shard: Shard) -> None:
    reply = shard.run("XADD", "stream", "1" * 5000 + "-*", "field", "value")
    assert reply.startswith(b"-ERR Invalid stream ID")


@pytest.mark.parametrize("rank", [50, 51, 63])
def test_a_saturated_counter_counts_the_greatest_integer(shard: Shard, rank: int) -> None:
    four_registers = (rank * 0x41041).to_bytes(3, "little")
    shard.run("SET", "counter", b"HYLL" + bytes(11) + b"\x80" + four_registers * 4096)
    assert shard.run("PFCOUNT", "counter") == b":9223372036854775807\r\n"


def test_a_bound_of_scores_may_begin_with_spaces(shard):
    shard.run("ZADD", "z", 1, "a", 2, "b")
    assert shard.run("ZCOUNT", "z", "( 1", "  2") == b":1\r\n"
    assert shard.run("ZCOUNT", "z", " ", 2) == b"-ERR min or max is not a float\r\n"


@pytest.mark.parametrize("operation", ["SET", "INCRBY"])
def test_a_field_cannot_end_beyond_the_longest_string(shard: Shard, operation: str) -> None:
    last = shard.view.value_bytes_max * 8 - 64
    reply = shard.run("BITFIELD", "key", "SET", "u8", 0, 1, operation, "i64", last + 1, 1)
    assert reply.startswith(b"-ERR bit offset")
    assert not shard.engine
    shard.run("BITFIELD", "key", operation, "i64", last, 1)
    assert shard.run("STRLEN", "key") == b":%d\r\n" % shard.view.value_bytes_max

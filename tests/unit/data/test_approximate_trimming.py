"""With `~`, streams stay as short as in Redis, whose nodes hold fewer entries the larger these are."""

import pytest
from tests.unit.data.conftest import Shard

KEPT = 10


@pytest.mark.parametrize("is_separate", [False, True], ids=["XADD", "XTRIM"])
@pytest.mark.parametrize(
    ("value_bytes", "limit", "node_entries"),
    [(5, 100, 100), (25, 0, 100), (60, 90, 58), (200, 50, 19), (1000, 10, 4), (5000, 0, 1)],
)
def test_a_stream_exceeds_its_limit_by_less_than_a_node(
    shard: Shard, value_bytes: int, limit: int, node_entries: int, is_separate: bool
) -> None:
    options = ("MAXLEN", "~", KEPT, "LIMIT", limit)
    lengths = []
    for _ in range(120):
        shard.run("XADD", "s", *(() if is_separate else options), "*", "f", bytes(value_bytes))
        if is_separate:
            shard.run("XTRIM", "s", *options)
        lengths.append(int(shard.run("XLEN", "s")[1:]))
    assert (min(lengths[KEPT:]), max(lengths)) == (KEPT, KEPT + node_entries - 1)


def test_a_large_entry_does_not_remove_small_ones_early(shard: Shard) -> None:
    shard.batch(*[[b"XADD", b"s", b"*", b"f", b"v"]] * 50)
    shard.run("XADD", "s", "MAXLEN", "~", KEPT, "*", "f", bytes(5000))
    assert int(shard.run("XLEN", "s")[1:]) > KEPT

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


@pytest.mark.parametrize(
    ("fields", "are_shared", "node_entries"),
    [(40, True, 10), (3, False, 35)],
    ids=["same", "other"],
)
def test_a_limit_that_allows_a_node_of_entries_with_long_names_keeps_the_stream_short(
    shard: Shard, fields: int, are_shared: bool, node_entries: int
) -> None:
    options = ("MAXLEN", "~", KEPT, "LIMIT", node_entries)
    lengths = []
    for number in range(120):
        names = [b"%015d%015d" % (0 if are_shared else number, at) for at in range(fields)]
        shard.run("XADD", "s", *options, "*", *(part for name in names for part in (name, "ab")))
        lengths.append(int(shard.run("XLEN", "s")[1:]))
    assert KEPT <= min(lengths[KEPT:]) <= max(lengths) <= KEPT + node_entries

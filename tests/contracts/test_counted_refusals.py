"""The search for a write's keys runs its contracts as if the keys of other shards did not exist."""

import pytest

from tests.contracts.shop import library

WRITES = 20
CLOSED = "REFUSED closed"
ALL_OPEN = library(
    "order:*",
    f"for n = 1, 8 do if not redis.call('GET', 'open:' .. n) then return {{err='{CLOSED}'}} end end",
)


@pytest.mark.slow
@pytest.mark.parametrize(("last", "reply", "refusals"), [(8, b"OK", 0), (7, CLOSED, WRITES)])
def test_the_search_for_keys_counts_no_refusal(cluster, last, reply, refusals):
    line = cluster.line()
    line("FUNCTION", "LOAD", ALL_OPEN)
    for number in range(1, last + 1):
        line(f"SET open:{number} yes")
    for number in range(WRITES):
        assert line(f"SET order:{number} tea") == reply
    rows = line("CONTRACTS")
    assert sum(row[3] for row in rows) > WRITES  # The runs of the search count as calls.
    assert sum(row[4] for row in rows) == refusals

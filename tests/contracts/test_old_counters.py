"""A node counts the calls of each contract by its name, and a program may generate these names."""

import pytest

from quoit.data.scripts.contracts import CONTRACTS_MAX
from tests.contracts.shop import STOCK

VERSION = """#!lua name=generated
for n = 1, %d do redis.register_contract{name='v%d_' .. n, keys='k', callback=function() end} end"""


@pytest.mark.slow
def test_the_counters_of_deleted_contracts_do_not_pile_up(cluster):
    line = cluster.line()
    line("FUNCTION", "LOAD", STOCK)
    line("SET stock:tea 1")
    for version in range(12):
        line("FUNCTION", "LOAD", "REPLACE", VERSION % (CONTRACTS_MAX - 1, version))
        assert line("SET k value") == b"OK"
    for one in cluster.served.values():
        assert len(one.member.node.commands.scripts.usage) <= 4 * CONTRACTS_MAX
    # Each existing contract has kept its one call.
    assert sum(row[3] for row in line("CONTRACTS")) == CONTRACTS_MAX

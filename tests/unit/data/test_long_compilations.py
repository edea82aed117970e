"""A script can take seconds to compile (docs/reference/limits.md)."""

from tests.known_limits import limit
from tests.unit.data.conftest import Shard


@limit("nothing stops a compilation")
def test_the_node_looks_at_the_clock_while_it_compiles_a_long_script():
    def looks_for(strings):
        shard, looks = Shard(), []
        shard.scripts.now_us = lambda: looks.append(1) or 0
        table = ",".join(f"'{number:030}'" for number in range(strings))
        assert shard.run("EVAL", f"if ARGV[1] then return {{{table}}} end return 1", 0) == b":1\r\n"
        return len(looks)

    assert looks_for(10_000) > looks_for(1) + 10

"""GET copies its string. The size of the replies does not stop a pipeline if CLIENT REPLY suppresses them, so
the time must count."""

import pytest

from quoit.data.scripts.cache import TURN_US
from quoit.data.table import COMMANDS
from quoit.shard.batch import Runner

LARGE_BYTES = 100_000


def is_timed(shard):
    """Whether the node would pause after some GETs of `k` that are slow."""
    runner = Runner(shard.view, print)
    scripts = runner.context.scripts
    moments = iter(range(0, 100 * TURN_US, TURN_US))
    scripts.now_us = lambda: next(moments)
    shard.view.wary = 0
    for _ in range(3):
        runner.read(COMMANDS[b"GET"], [b"GET", b"k"], 0, 2, lambda: shard.now_ms, shard.counts)
    return scripts.must_pause()


@pytest.mark.parametrize(
    "command",
    [
        pytest.param(("SET", "k", bytes(LARGE_BYTES)), id="in one piece"),
        pytest.param(("SET", "k", bytes(LARGE_BYTES), "EX", 100), id="with an expiry time"),
        pytest.param(("SETBIT", "k", 8 * LARGE_BYTES, 1), id="in chunks"),
    ],
)
def test_gets_of_a_large_string_let_the_node_pause(shard, command):
    shard.run(*command)
    assert is_timed(shard)


def test_gets_of_a_short_string_are_not_timed(shard):
    shard.run("SET", "k", "v")
    assert not is_timed(shard)

"""INCRBYFLOAT computes with fractions, which takes 1 to 3 ms if an exponent is near 5,000."""

import pytest

from quoit.data import longdouble
from quoit.data.table import COMMANDS
from quoit.shard.batch import Runner
from quoit.shard.items import Item

LONG_BITS = 10_000


@pytest.mark.parametrize(
    "command",
    [
        "EVAL return(redis.call('INCRBYFLOAT','k','1e-4900')) 0",
        "INCRBYFLOAT k 1e-4900",
        "HINCRBYFLOAT k f 1e-4900",
        pytest.param(f"INCRBYFLOAT k 0.{1:04900}", id="without an exponent"),
    ],
)
def test_a_batch_of_slow_increments_lets_the_node_pause(shard, monkeypatch, command):
    clock_us = [0]
    rounded = longdouble._rounded

    def slowly(value):
        clock_us[0] += 1_000 if value.denominator.bit_length() > LONG_BITS else 0
        return rounded(value)

    monkeypatch.setattr(longdouble, "_rounded", slowly)
    runner = Runner(shard.view, print)
    runner.context.scripts.now_us = lambda: clock_us[0]
    args = command.encode().split()
    items = [Item(None, 0, COMMANDS[args[0]], args, 0, 2) for _ in range(40)]
    _, replies = runner.batch(items, shard.now_ms, shard.seq, shard.counts)
    assert replies[0] == b"$1\r\n0\r\n"
    assert len(replies) < len(items)

"""Pins a limit in limits.md: WATCH and EXEC read the watched strings, and no deadline stops them."""

import pytest
from tests.known_limits import limit

from quoit.shard.batch import EXEC, VERSIONS, Runner, Transaction
from quoit.shard.items import Item

KEYS = [b"%d" % number for number in range(100)]
VALUE_BYTES = 1 << 20
READ_US = 1_000_000


@limit("the version of a key is part of its record, and reading it does not count as work")
@pytest.mark.parametrize("command", ["WATCH", "EXEC"])
def test_a_command_stops_reading_watched_strings_when_its_time_is_over(shard, monkeypatch, command):
    shard.run("SET", KEYS[0], bytes(VALUE_BYTES))
    (record,) = shard.live().values()
    version = shard.seq
    reads = []

    def get(physical):
        reads.append(physical)
        return record

    monkeypatch.setattr(shard.view, "_engine_get", get)
    runner = Runner(shard.view, print)
    runner.context.scripts.now_us = lambda: len(reads) * READ_US
    if command == "WATCH":
        runner.read(VERSIONS, [b"WATCH", *KEYS], 0, 2, lambda: shard.now_ms, shard.counts)
    else:
        transaction = Transaction({(0, key): version for key in KEYS}, [])
        item = Item(None, 0, EXEC, transaction, 0, 2)
        runner.batch([item], shard.now_ms, shard.seq, shard.counts)
    assert len(reads) < len(KEYS)

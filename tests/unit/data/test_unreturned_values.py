"""Some commands hold values of a hash in memory that they do not return. This is a documented limit."""

import tracemalloc

import pytest

from quoit.data.table import COMMANDS
from quoit.data.view import View
from quoit.shard.batch import Runner
from quoit.shard.items import Item
from quoit.storage.memory import MemoryEngine

FIELDS = [b"f%d" % number for number in range(128)]
VALUE = bytes(100_000)


@pytest.mark.parametrize(
    ("args", "holds_all"),
    [
        ([b"HDEL", b"h", *FIELDS], True),
        ([b"HDEL", b"h", *FIELDS[:3]], False),
        ([b"HSCAN", b"h", b"0", b"COUNT", b"128", b"NOVALUES"], True),
        ([b"HSCAN", b"h", b"0", b"COUNT", b"3", b"NOVALUES"], False),
        ([b"HRANDFIELD", b"h", b"4"], True),
        ([b"HRANDFIELD", b"h", b"3"], False),
    ],
)
def test_only_commands_on_many_fields_hold_the_whole_hash(args, holds_all):
    engine = MemoryEngine()
    runner = Runner(View(engine.read, engine.walk, 0, 16383), print)
    runner.context.scripts.now_us = lambda: 0

    def run(args):
        return runner.batch([Item(None, 0, COMMANDS[args[0]], args, 0, 2)], 1, 0, {})

    effects, _ = run([b"HSET", b"h", *(word for name in FIELDS for word in (name, VALUE))])
    engine.write(effects.groups())
    tracemalloc.start()
    try:
        _, (reply,) = run(args)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert not reply.startswith(b"-")
    assert (peak >= len(FIELDS) * len(VALUE)) == holds_all

"""A short command can delete or replace more data than fit into the memory."""

import tracemalloc

import pytest

from quoit.data.keys import index_key, physical_key
from quoit.data.table import COMMANDS
from quoit.data.view import View
from quoit.shard.batch import Runner
from quoit.shard.items import Item
from quoit.storage.memory import MemoryEngine

KEYS = [b"k%d" % number for number in range(100)]
VALUE = bytes(200_000)
MSET = [b"MSET", *(word for key in KEYS for word in (key, b"v"))]


class Shard:
    """A shard with large strings that expire. Each read takes 0.1 s and returns a copy, as from a disk."""

    def __init__(self):
        self.engine = MemoryEngine()
        self.now_us = 0
        self.runner = Runner(View(self.read, self.engine.walk, 0, 16383), print)
        self.runner.context.scripts.now_us = lambda: self.now_us
        effects, _ = self.run([[b"SET", key, VALUE, b"PXAT", b"9000"] for key in KEYS])
        self.engine.write(effects.groups())

    def read(self, physical):
        raw = self.engine.get(physical)
        if raw is None:
            return None
        self.now_us += 100_000
        return bytes(memoryview(raw))

    def run(self, commands):
        items = [Item(None, 0, COMMANDS[args[0]], args, 0, 2) for args in commands]
        return self.runner.batch(items, 1, 0, {})


@pytest.mark.parametrize("args", [[b"UNLINK", *KEYS], MSET], ids=["UNLINK", "MSET"])
def test_the_old_values_are_not_in_memory_together(args):
    shard = Shard()
    tracemalloc.start()
    try:
        effects, _ = shard.run([args])
        outdated = effects.outdated_index(shard.read)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert outdated == {index_key(9000, physical_key(0, key)): None for key in KEYS}
    assert peak < len(KEYS) * len(VALUE) // 2


@pytest.mark.parametrize(
    "commands",
    [
        [[b"UNLINK", *KEYS]],
        [MSET],
        [[b"SET", key, b"v"] for key in KEYS],
        [[b"DELEX", key] for key in KEYS],
    ],
    ids=["UNLINK", "MSET", "SET", "DELEX"],
)
def test_the_old_values_are_read_without_a_pause_or_time_limit(commands):
    """This is a documented limit. A time limit would refuse deletions that work now."""
    shard = Shard()
    effects, replies = shard.run(commands)
    assert (len(effects.items), len(replies)) == (len(KEYS), len(commands))
    assert shard.now_us > shard.runner.transaction_us

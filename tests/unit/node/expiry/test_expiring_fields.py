"""Many fields of many hashes can expire at once, as at midnight or after a restart."""

import pytest

from quoit.data.collections.buckets import LinearHash
from quoit.data.collections.map import Map
from quoit.data.keys import physical_key
from quoit.data.table import COMMANDS
from quoit.data.view import View
from quoit.shard.batch import Runner
from quoit.shard.items import Item
from quoit.storage.memory import MemoryEngine
from tests.unit.node.harness import Client, Cluster

HASHES = 30
FIELDS = 500


def pairs(first, end):
    return [word for number in range(first, end) for word in (b"field%d" % number, b"v")]


def commands(due):
    for number in range(HASHES):
        key = b"h%d" % number
        yield [b"HSETEX", key, b"PX", b"1000", b"FIELDS", b"%d" % due, *pairs(0, due)]
        yield [b"HSET", key, *pairs(due, FIELDS + 1)]


@pytest.fixture
def removed(monkeypatch):
    """The names of all fields that are removed."""
    names, erase = [], Map._erase
    monkeypatch.setattr(
        Map, "_erase", lambda self, some, *rest: names.extend(some) or erase(self, some, *rest)
    )
    return names


def removed_in_ticks(due, removed):
    client = Client(Cluster(size=1), 1)
    for args in commands(due):
        client.send(*args)
    client.cluster.run()
    counts = []
    for _ in range(130):
        removed.clear()
        client.cluster.pass_ms(10)
        counts.append(len(removed))
    assert sum(counts) == HASHES * due
    return counts


@pytest.mark.slow
def test_a_step_of_expiry_removes_few_fields(removed):
    assert max(removed_in_ticks(FIELDS, removed)) <= 3000


def test_large_hashes_with_few_expired_fields_share_a_step(removed):
    assert max(removed_in_ticks(2, removed)) == 2 * HASHES


def test_a_hash_that_fits_as_a_whole_does_not_measure_a_page_for_each_field(removed, monkeypatch):
    measured = []
    monkeypatch.setattr(LinearHash, "page_bytes", lambda _, name: measured.append(name) or 0)
    removed_in_ticks(10, removed)
    assert not measured


def test_a_batch_of_short_commands_pauses_if_they_remove_many_fields(removed):
    engine = MemoryEngine()
    runner = Runner(View(engine.read, engine.walk, 0, 16383), print)
    runner.context.scripts.now_us = lambda: 20 * len(removed)

    def items(commands):
        return [Item(None, 0, COMMANDS[args[0]], args, 0, 2) for args in commands]

    effects, _ = runner.batch(items(commands(FIELDS)), 1, 0, {})
    engine.write(effects.groups())
    reads = items([b"HLEN", b"h%d" % number] for number in range(HASHES))
    _, replies = runner.batch(reads, 2000, effects.seq, effects.counts)
    assert set(replies) == {b":1\r\n"}
    assert len(replies) < 10


def test_a_hash_whose_pages_are_newer_than_its_record_does_not_stop_expiry():
    """A repair of the log after a crash in a flush can leave such a hash."""
    client = Client(Cluster(size=1), 1)
    engine, physical = client.cluster.engines[1], physical_key(0, b"h")
    client.ask("HSETEX", "h", "PX", "100", "FIELDS", "200", *pairs(0, 200))
    record = engine.get(physical)
    client.ask("HSETEX", "h", "PX", "100", "FIELDS", "200", *pairs(200, 400))
    engine.write([([], {physical: record})])
    client.ask("SET", "k", "v", "PX", "200")
    client.cluster.pass_ms(500)
    assert engine.get(physical_key(0, b"k")) is None

"""Large batches: a command must not look through everything that the batch, or one before it, has written."""

from typing import Any

import pytest

from quoit.data.effects import Effects
from quoit.data.keys import generation_prefix, physical_key
from quoit.data.record import PAGED, SET, encode_record
from quoit.data.scripts.cache import ScriptCache
from quoit.shard.borrowed import Borrowed
from quoit.shard.intents import Lent

NOW_MS = 1_700_000_000_000
KEYS = [b"key%d" % number for number in range(100)]


class Watched(dict[bytes, Any]):
    """Counts how often somebody iterates over it."""

    passes = 0

    def __iter__(self):
        self.passes += 1
        return super().__iter__()

    def items(self):
        self.passes += 1
        return super().items()

    def values(self):
        self.passes += 1
        return super().values()


def test_a_command_on_many_keys_looks_through_each_batch_in_flight_only_once(shard):
    written = Watched({physical_key(0, b"gone"): None, generation_prefix(bytes(4), 1) + b"p": b"1"})
    earlier = Effects(NOW_MS, 7, {}, [], written, False)
    view = shard.view
    view.begin_batch(NOW_MS, 7, {}, [earlier])
    versions = {key: view.version(0, key) & 0xFF for key in [*KEYS, b"gone"]}
    assert versions == {**dict.fromkeys(KEYS, 0), b"gone": 7}
    for generation in range(1, 100):
        found = list(view.pages(generation_prefix(bytes(4), generation)))
        assert len(found) == (generation == 1)
    assert written.passes <= 3


def test_a_command_that_copies_collections_does_not_look_through_all_earlier_ones(shard):
    shard.run("SADD", "set", *range(1000))
    shard.view.begin_batch(shard.now_ms, shard.seq, shard.counts)
    shard.view._overlay = overlay = Watched()
    for key in KEYS:
        assert shard.handle([b"COPY", b"set", key]) == b":1\r\n"
        assert shard.handle([b"RENAME", key, key + b"x"]) == b"+OK\r\n"
    assert overlay.passes == 0
    assert shard.handle([b"SCARD", KEYS[-1] + b"x"]) == b":1000\r\n"


def test_a_transaction_over_shards_finds_the_pages_of_each_key_without_the_others():
    borrowed = Borrowed(ScriptCache())
    pages = {}
    for number, key in enumerate(KEYS, start=1):
        physical = physical_key(0, key)
        pages[generation_prefix(physical, number) + b"p"] = b"page"
        record = encode_record(SET | PAGED, 1, 0, number.to_bytes(8, "big"))
        borrowed.add([(0, key)], Lent([1], [(physical, record)], {}, NOW_MS))
    borrowed.records = records = Watched(pages)
    view = borrowed.runner.view
    view.begin_batch(NOW_MS, 1, {})
    for number, key in enumerate(KEYS, start=1):
        assert len(list(view.pages(generation_prefix(physical_key(0, key), number)))) == 1
    assert records.passes <= 1


def test_a_scan_in_a_transaction_does_not_look_through_all_earlier_writes(shard):
    view = shard.view
    view.begin_batch(shard.now_ms, shard.seq, shard.counts)
    view._overlay = overlay = Watched()
    for number in range(200):
        view.put(0, b"first%d" % number, 0, b"v")
    for number in range(100):
        view.put(0, b"next%d" % number, 0, b"v")
        assert next(view.scan(0))
    assert overlay.passes <= 1
    view.command_start()
    view.put(0, b"undone", 0, b"v")
    assert len(list(view.keys(0))) == 301
    view.command_undo()
    view.put(0, b"last", 0, b"v")
    keys = list(view.keys(0))
    assert len(keys) == 301
    assert b"last" in keys
    assert keys == [physical[8:] for physical in sorted(overlay)]


@pytest.mark.parametrize("in_flight", [False, True])
def test_a_scan_does_not_pass_over_the_keys_of_a_flush_that_is_not_applied_yet(shard, in_flight):
    """There may be millions of them, and no deadline would end that."""
    shard.run("MSET", *[word for key in KEYS for word in (key, "old")])
    view, passed = shard.view, []

    def scan(low, high):
        for physical, raw in shard.scan(low, high):
            passed.append(physical)
            yield physical, raw

    view._engine_scan = scan
    view.begin_batch(shard.now_ms, shard.seq, shard.counts)
    shard.handle([b"FLUSHDB"])
    shard.handle([b"SET", b"new", b"1"])
    if in_flight:
        effects = view.finish()
        effects.count_into(shard.counts)
        view.begin_batch(shard.now_ms, effects.seq, shard.counts, [effects])
    assert shard.handle([b"KEYS", b"*"]) == b"*1\r\n$3\r\nnew\r\n"
    assert shard.handle([b"SCAN", b"1"]).endswith(b"*1\r\n$3\r\nnew\r\n")
    assert shard.handle([b"RANDOMKEY"]) == b"$3\r\nnew\r\n"
    assert not passed

"""Fresh writes and hot records in front of an engine."""

import itertools
import random

import pytest

from quoit.base.errors import DiskFault
from quoit.storage.buffered import BufferedEngine
from quoit.storage.memory import MemoryEngine
from tests.known_limits import beyond

STATE = b"!\0\0\0\1"
ROOMY = 1 << 30


def made(cache_bytes=ROOMY, buffer_bytes=ROOMY):
    inner = MemoryEngine(crashable=True)
    return inner, BufferedEngine(inner, cache_bytes, buffer_bytes)


def settle(engine, records=1000):
    while not engine.settle(records):
        pass


def test_writes_are_seen_at_once_and_reach_the_engine_when_settled():
    inner, engine = made()
    engine.write([([], {b"ma": b"1"}), ([], {b"x1": b""}), ([], {STATE: b"s"})])
    assert [engine.get(key) for key in (b"ma", b"x1", STATE)] == [b"1", b"", b"s"]
    assert not inner.data
    settle(engine)
    assert inner.data == {b"ma": b"1", b"x1": b"", STATE: b"s"}


def test_deletions_hide_what_the_engine_still_has():
    inner, engine = made(cache_bytes=0)
    engine.write([([], {b"ma": b"1"})])
    settle(engine)
    engine.write([([], {b"ma": None})])
    assert engine.get(b"ma") is None
    assert inner.data == {b"ma": b"1"}
    settle(engine)
    assert not inner.data


def test_the_state_record_is_settled_last():
    inner, engine = made()
    engine.write([([], {STATE: b"1"})])
    for number in range(10):
        engine.write([([], {b"m%d" % number: b"v"}), ([], {STATE: b"%d" % number})])
    while not engine.settle(3):
        assert STATE not in inner.data
    assert inner.data[STATE] == b"9"
    assert len(inner.data) == 11


def test_a_crash_while_settling_leaves_newer_records_never_a_newer_state():
    inner, engine = made()
    engine.write([([], {b"ma": b"1", b"mb": b"1"}), ([], {STATE: b"1"})])
    settle(engine)
    inner.flush()
    engine.write([([], {b"ma": b"2", b"mb": b"2"}), ([], {STATE: b"2"})])
    engine.settle(1)
    found = inner.crash(kept=1).data
    assert found == {b"ma": b"2", b"mb": b"1", STATE: b"1"}


def test_settling_covers_what_was_there_when_it_began_and_newer_writes_win():
    inner, engine = made(cache_bytes=0)
    engine.write([([], {b"ma": b"old", b"mb": b"old", b"mc": b"old"})])
    assert not engine.settle(1)
    engine.write([([], {b"ma": b"new", b"mc": b"new"})])
    assert engine.get(b"ma") == b"new"
    assert engine.get(b"mb") == b"old"
    settle(engine, 1)
    assert inner.data == {b"ma": b"old", b"mb": b"old", b"mc": b"old"}
    assert engine.get(b"mc") == b"new"
    settle(engine)
    assert inner.data[b"mc"] == b"new"


def test_a_scan_sees_everything_also_in_the_middle_of_settling():
    inner, engine = made()
    engine.write([([], {b"ma": b"1", b"mb": b"1"})])
    engine.settle(1)
    engine.write([([], {b"mb": b"2", b"mc": b"2"})])
    assert list(engine.scan(b"m", b"n")) == [(b"ma", b"1"), (b"mb", b"2"), (b"mc", b"2")]
    assert engine.settle(1)
    engine.write([([], {b"md": b"3"})])
    assert b"md" not in inner.data


@pytest.mark.parametrize(("count", "size"), [(10_000, 1), (300, 20_000)])
@pytest.mark.parametrize("is_settling", [False, True])
@pytest.mark.parametrize("cause", ["scan", "range"])
def test_the_whole_buffer_moves_in_pieces_with_the_state_last(
    monkeypatch, cause, is_settling, count, size
):
    """A write holds the GIL, so the node cannot tell its peers meanwhile that it is still working."""
    inner, engine = made()
    records = {b"m%d" % number: b"v" * size for number in range(count)}
    own = {STATE: b"1", b"!\0\0\0\2": b"1"}
    engine.write([([], records), ([], own)])
    if is_settling:
        engine.settle(1)
    pieces = []
    write = inner.write
    monkeypatch.setattr(inner, "write", lambda groups: pieces.append(groups[0][1]) or write(groups))
    if cause == "scan":
        engine.scan(b"m", b"n")
    else:
        engine.write([([(b"s", b"t")], {})])
    assert inner.data == records | own
    assert max(map(len, pieces)) < count // 4
    assert own.keys() <= [piece for piece in pieces if piece][-1].keys()


@pytest.mark.parametrize(
    "read", ["walk", beyond("a scan waits until the whole buffer is in the engine", "scan")]
)
def test_reading_a_range_does_not_wait_for_other_records(read):
    inner, engine = made()
    engine.write([([], {b"ma": b"1", b"mz": b"1"})])
    assert list(getattr(engine, read)(b"m", b"mb")) == [(b"ma", b"1")]
    assert b"mz" not in inner.data


@pytest.mark.parametrize("failing", range(4))
@pytest.mark.parametrize("cause", ["settle", "scan"])
def test_the_records_of_a_failed_write_stay_in_the_buffer(monkeypatch, cause, failing):
    """The four writes are the expiry index and three pieces, the last of them with the state record."""
    inner, engine = made()
    records = {b"m%d" % number: b"v" for number in range(5000)}
    engine.write([([], records), ([], {b"x1": b""}), ([], {STATE: b"1"})])
    write, calls = inner.write, itertools.count()

    def fail_once(groups):
        if next(calls) == failing:
            raise DiskFault("no luck with the disk")
        write(groups)
        assert STATE not in inner.data or inner.data.keys() >= records.keys()

    monkeypatch.setattr(inner, "write", fail_once)
    with pytest.raises(DiskFault):
        settle(engine, 2000) if cause == "settle" else engine.scan(b"m", b"n")
    settle(engine, 1)
    assert inner.data == records | {b"x1": b"", STATE: b"1"}


def test_a_scan_of_the_expiry_index_leaves_records_where_they_are():
    inner, engine = made()
    engine.write([([], {b"ma": b"1"}), ([], {b"x1": b""})])
    assert list(engine.scan(b"x", b"x2")) == [(b"x1", b"")]
    assert list(engine.scan(b"x", b"y")) == [(b"x1", b"")]
    assert inner.data == {b"x1": b""}


def test_scans_pass_the_deleted_entries_at_the_start_of_the_expiry_index_only_once(monkeypatch):
    inner, engine = made()
    begun = []
    scan = inner.scan
    monkeypatch.setattr(inner, "scan", lambda low, high: begun.append(low) or scan(low, high))
    engine.write([([], {b"x%d" % number: b"" for number in range(9)})])
    assert len(list(engine.scan(b"x", b"y"))) == 9
    engine.write([([], {b"x%d" % number: None for number in range(7)})])
    for _ in range(2):
        assert list(engine.scan(b"x", b"y")) == [(b"x7", b""), (b"x8", b"")]
        assert list(engine.scan(b"x", b"x6")) == []
    assert begun == [b"x", b"x0", b"x7"]


@pytest.mark.parametrize("how", ["buffered", "snapshot", "with a range"])
def test_an_early_entry_is_found_after_the_start_of_the_expiry_index_was_empty(how):
    _, engine = made()
    engine.write([([], {b"x8": b""})])
    assert list(engine.scan(b"x", b"x7")) == []
    assert list(engine.scan(b"x", b"y")) == [(b"x8", b"")]
    if how == "buffered":
        engine.write([([], {b"x3": b""})])
    elif how == "snapshot":
        engine.fill({b"ma": b"1", b"x3": b""})
    else:
        engine.write([([(b"m", b"n")], {b"x3": b""})])
    assert list(engine.scan(b"x", b"x7")) == [(b"x3", b"")]
    assert list(engine.scan(b"x", b"y")) == [(b"x3", b""), (b"x8", b"")]


def test_deleting_a_range_is_atomic_and_behind_all_that_came_before():
    inner, engine = made()
    engine.write([([], {b"ma": b"1", b"mb": b"1"})])
    engine.write([([(b"m", b"n")], {b"mc": b"2"}), ([], {STATE: b"2"})])
    assert inner.data == {b"mc": b"2", STATE: b"2"}
    assert engine.get(b"ma") is None


def test_it_is_full_by_bytes_and_empty_again_when_settled():
    _, engine = made(buffer_bytes=1000)
    assert not engine.full
    engine.write([([], {b"ma": b"v" * 2000})])
    assert engine.full
    settle(engine)
    assert not engine.full


@pytest.mark.slow
def test_it_agrees_with_a_dict_whatever_the_order_of_steps():
    rng = random.Random(3)
    for _ in range(30):
        inner, engine = made(cache_bytes=rng.choice([0, 2000, ROOMY]))
        model: dict[bytes, bytes] = {}
        for step in range(200):
            key = b"m%02d" % rng.randrange(40)
            kind = rng.randrange(8)
            if kind < 4:
                value = b"%d" % step if rng.random() < 0.8 else None
                engine.write([([], {key: value})])
                model.pop(key, None)
                if value is not None:
                    model[key] = value
            elif kind == 4:
                engine.settle(rng.randrange(1, 8))
            elif kind == 5:
                assert list(engine.scan(b"m", b"n")) == sorted(model.items())
            elif kind == 6 and rng.random() < 0.2:
                engine.write([([(b"m0", b"m2")], {})])
                model = {k: v for k, v in model.items() if not b"m0" <= k < b"m2"}
            assert engine.get(key) == model.get(key)
        settle(engine)
        settle(engine)
        assert inner.data == model


def test_pages_that_were_fetched_together_and_not_taken_count_as_unused():
    inner, engine = made()
    keys = [b"s%d" % number for number in range(8)]
    inner.write([([], dict.fromkeys(keys, b"page"))])
    engine.get(keys[0])
    found = iter(engine.get_many(keys))
    assert [next(found) for _ in range(3)] == [b"page"] * 3
    counts = engine.counts()
    assert (counts["pages_ahead"], counts["pages_unused"]) == (7, 5)
    # They are in the cache now, so nothing is fetched again.
    assert list(engine.get_many(keys)) == [b"page"] * 8
    assert engine.counts() == counts | {"cache_hits": counts["cache_hits"] + 8}


def test_the_cache_keeps_nothing_of_pages_that_a_fetch_of_their_neighbours_has_evicted():
    """Nothing counts or removes such keys, so those of deleted collections would add up."""
    _, engine = made(cache_bytes=3000)
    for collection in range(20):
        keys = [b"s%d.%d" % (collection, number) for number in range(8)]
        engine.write([([], dict.fromkeys(keys, bytes(300)))])
        assert list(engine.get_many(keys)) == [bytes(300)] * 8
    assert engine.cache.used <= engine.cache.values.keys()


def test_a_snapshot_keeps_index_entries_whose_deletion_was_buffered():
    inner, engine = made()
    engine.write([([], {b"x1": None, b"x2": None})])
    engine.fill({b"ma": b"1", b"x1": b""})
    settle(engine)
    assert inner.data == {b"ma": b"1", b"x1": b""}


def test_many_buffered_deletions_want_a_flush():
    _, engine = made()
    engine.write([([], {b"m%d" % number: b"v" for number in range(11_000)})])
    assert not engine.wants_compaction
    engine.write([([], {b"m%d" % number: None for number in range(11_000)})])
    assert engine.wants_compaction
    settle(engine, 100_000)
    assert not engine.wants_compaction


def test_deleted_records_leave_the_cache():
    """Otherwise a store of sessions and other keys that expire needs more memory every hour."""
    _, engine = made()
    engine.write([([], {b"mkept": b"v"})])
    used = engine.counts()["cache_bytes"]
    for number in range(100):
        engine.write([([], {b"m%d" % number: b"v"})])
        engine.write([([], {b"m%d" % number: None, b"mkept": b"v"})])
    assert engine.counts()["cache_bytes"] == used
    assert engine.get(b"m5") is None and engine.get(b"mkept") == b"v"


def pages(first, count):
    return [([], {b"s%08d" % number: bytes(4096) for number in range(first, first + count)})]


def test_large_records_are_settled_in_small_pieces():
    inner, engine = made()
    engine.write([*pages(0, 1000), ([], {STATE: b"1"})])
    assert not engine.settle(2000)
    assert 0 < sum(map(len, inner.data.values())) <= 1024 * 1024
    while not engine.settle(2000):
        assert STATE not in inner.data
    assert len(inner.data) == 1001


def test_settling_keeps_up_with_large_writes():
    _, engine = made()
    engine.write(pages(0, 4000))
    written = 0
    while not engine.settle(2000):
        engine.write(pages(4000 + written, 1000))
        written += 1000
    assert written <= 4000


def test_the_buffer_does_not_grow_from_flush_to_flush_if_each_turn_writes_many_records():
    _, engine = made()
    numbers = itertools.count()

    def write():
        engine.write([([], {b"m%d" % next(numbers): b"v" for _ in range(100)})])

    turns = []
    for _ in range(8):
        write()
    for _ in range(3):
        turns.append(0)
        while not engine.settle(20):
            write()
            turns[-1] += 1
    assert max(turns) <= 8


def test_receipts_fill_the_buffer_because_they_all_move_at_once():
    """Short connections that count in one key leave a receipt with each write."""
    _, engine = made()
    engine.write([([], {b"ma": b"1"}), ([], {b"r%d" % number: b"v" for number in range(50_001)})])
    assert engine.full
    settle(engine)
    assert not engine.full


def test_the_buffer_does_not_grow_from_flush_to_flush_if_each_turn_writes_large_values():
    """At 256 MiB, the log would wait for each flush although the disk keeps up."""
    _, engine = made()
    numbers = itertools.count()
    value = bytes(64 * 1024)

    def write():
        engine.write([([], {b"m%d" % next(numbers): value for _ in range(128)})])

    turns = []
    for _ in range(6):
        for _ in range(2):  # These come while the engine flushes.
            write()
        turns.append(0)
        while not engine.settle(2000):
            write()
            turns[-1] += 1
    assert max(turns) <= 3

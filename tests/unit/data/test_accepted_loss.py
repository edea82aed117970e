"""After an accepted loss, a collection lacks a page. That must not cost the elements of its other pages."""

from collections.abc import Iterator

import pytest
from tests.known_limits import limit
from tests.unit.data.conftest import NOW_MS, Shard

from quoit.data.effects import encode_effects
from quoit.data.table import COMMANDS
from quoit.shard.batch import Runner
from quoit.shard.items import Item
from quoit.shard.retiming import shifted

NAMES = [b"<%03d>" % number + b"." * 100 for number in range(400)]


def without_each_page(shard: Shard, part: int) -> Iterator[None]:
    """Set the shard back again and again, each time without another page of this part."""
    whole, counts = dict(shard.engine), dict(shard.counts)
    for address in [one for one in whole if one[:1] == b"s" and one[12] == part]:
        shard.engine.clear()
        shard.engine.update(whole)
        del shard.engine[address]
        shard.now_ms, shard.counts = NOW_MS, dict(counts)
        yield


def names_in(reply: bytes) -> list[bytes]:
    return [line for line in reply.split(b"\r\n") if line.startswith(b"<")]


def test_no_field_expires_in_place_of_one_whose_time_was_lost(shard: Shard) -> None:
    for number, name in enumerate(NAMES[:40]):
        shard.run("HSETEX", "h", "EX", 1 if number < 20 else 1000, "FIELDS", 1, name, "v")
    for _ in without_each_page(shard, 1):
        shard.now_ms += 2000
        for _ in range(3):
            assert sorted(names_in(shard.run("HKEYS", "h"))) == NAMES[20:40]
        assert not shard.view.saw_expired


def test_later_fields_keep_their_place_in_the_order_of_expiry(shard: Shard) -> None:
    for number, name in enumerate(NAMES[:40]):
        shard.run("HSETEX", "h", "EX", 1 + number, "FIELDS", 1, name, "v")
    (leaf,) = [k for k, v in shard.engine.items() if k[12:13] == b"\1" and NAMES[10] in v]
    del shard.engine[leaf]
    for seconds in (20, 100):
        shard.now_ms += seconds * 1000
        shard.run("HLEN", "h")
    assert not any(name in page for name in NAMES[20:40] for page in shard.engine.values())


@pytest.mark.parametrize("size", [1, 120_000], ids=["together", "one by one"])
def test_a_lost_field_that_is_written_again_outlives_its_old_time(shard: Shard, size: int) -> None:
    for name in NAMES[:12]:
        shard.run("HSETEX", "h", "EX", 1, "FIELDS", 1, name, bytes(size))
    for _ in without_each_page(shard, 0):
        lost = sorted(set(NAMES[:12]) - set(names_in(shard.run("HKEYS", "h"))))
        for name in lost:
            assert shard.run("HSET", "h", name, "new") == b":1\r\n"
        shard.now_ms += 2000
        for _ in range(3):
            assert sorted(names_in(shard.run("HKEYS", "h"))) == lost


@pytest.mark.slow
@pytest.mark.parametrize(
    ("add", "read", "remove", "first"),
    [
        ("XADD k {}-1 f", "XRANGE k - +", "XTRIM k MINID 150", 0),
        ("RPUSH k", "LRANGE k 0 -1", "LTRIM k 150 -1", 0),
        ("RPUSH k", "LRANGE k 0 -1", "LPOP k 150", 0),
        ("ZADD k {}", "ZRANGE k 0 -1", "ZREMRANGEBYRANK k 51 149", 51),
    ],
)
def test_the_removal_of_a_range_takes_no_elements_in_place_of_lost_ones(
    shard: Shard, add: str, read: str, remove: str, first: int
) -> None:
    for number, name in enumerate(NAMES):
        shard.run(*add.format(number).split(), name)
    unwanted = set(NAMES[first:150])
    for _ in without_each_page(shard, 1 if add.startswith("Z") else 0):
        kept = [name for name in names_in(shard.run(*read.split())) if name not in unwanted]
        shard.run(*remove.split())
        assert names_in(shard.run(*read.split())) == kept


@pytest.mark.parametrize("change", ["ZREM k", "ZADD k 99", "ZINCRBY k 99"])
@pytest.mark.parametrize("earlier", ["ZPOPMIN k 2", "ZADD k 1 {}longer", "ZCARD k"])
def test_a_member_whose_rank_was_lost_takes_no_other_one_with_it(
    shard: Shard, earlier: str, change: str
) -> None:
    for number, name in enumerate(NAMES[:40]):
        shard.run("ZADD", "k", number, name)
    (leaf,) = [k for k, v in shard.engine.items() if k[12:13] == b"\1" and NAMES[1] in v]
    del shard.engine[leaf]
    shard.run(*earlier.format(NAMES[1].decode()).split())
    before = shard.run("ZRANGE", "k", 0, -1)
    reply = shard.run(*change.split(), NAMES[1])
    assert shard.run("ZRANGE", "k", 0, -1) == before
    assert reply.startswith(b"-LOST")


def test_a_field_whose_time_was_lost_takes_no_other_time_with_it(shard: Shard) -> None:
    for number, name in enumerate(NAMES[:40]):
        shard.run("HSETEX", "h", "EX", 1 + number, "FIELDS", 1, name, "v")
    (leaf,) = [k for k, v in shard.engine.items() if k[12:13] == b"\1" and NAMES[10] in v]
    del shard.engine[leaf]
    shard.now_ms += 20_000
    for _ in range(3):
        shard.run("HLEN", "h")
    shard.run("HDEL", "h", NAMES[10])
    shard.run("HSET", "h", "stays", "v")
    shard.now_ms += 100_000
    assert shard.run("HGET", "h", "stays") == b"$1\r\nv\r\n"
    assert not any(name in page for name in NAMES[19:40] for page in shard.engine.values())


def test_a_refused_command_leaves_nothing_in_a_set_that_its_batch_keeps_open(shard: Shard) -> None:
    for number, name in enumerate(NAMES[:40]):
        shard.run("ZADD", "k", number, name)
    (leaf,) = [k for k, v in shard.engine.items() if k[12:13] == b"\1" and NAMES[1] in v]
    del shard.engine[leaf]
    pairs = [b"50", b"before"], [b"51", b"half", b"52", NAMES[1]], [b"53", b"after"]
    items = [Item(None, 0, COMMANDS[b"ZADD"], [b"ZADD", b"k", *some], 0, 2) for some in pairs]
    runner = Runner(shard.view, lambda *event, **facts: None)
    effects, replies = runner.batch(items, shard.now_ms, shard.seq, shard.counts)
    assert effects is not None
    shard.apply(encode_effects(effects))
    assert [reply.split()[0] for reply in replies] == [b":1", b"-LOST", b":1"]
    scores = shard.run("ZMSCORE", "k", "before", "half", NAMES[1], "after")
    assert scores == b"*4\r\n$2\r\n50\r\n$-1\r\n$1\r\n1\r\n$2\r\n53\r\n"


def test_a_hash_with_partly_shifted_times_answers_lost_until_it_is_restored(shard: Shard) -> None:
    """This is a documented limit: builds up to 286bd47a could shift only the pages that a script changed."""
    for number, name in enumerate(NAMES[:41]):
        shard.run("HSETEX", "h", "EX", 100 + number, "FIELDS", 1, name, "v")
    before = dict(shard.engine)
    shard.run("HDEL", "h", NAMES[40])
    changed = {key: raw for key, raw in shard.engine.items() if before.get(key) != raw}
    shard.engine.update({key: raw for key, raw in shifted(changed, -1600).items() if raw})
    assert shard.run("HDEL", "h", *NAMES).startswith(b"-LOST")
    payload = shard.run("DUMP", "h").split(b"\r\n", 1)[1][:-2]
    assert shard.run("RESTORE", "h", 0, payload, "REPLACE") == b"+OK\r\n"
    assert shard.run("HDEL", "h", *NAMES) == b":40\r\n"


def test_lrem_behind_a_missing_page_removes_another_element(shard: Shard) -> None:
    """This is a documented limit: the search counts only the elements that it can read."""
    shard.run("RPUSH", "k", *NAMES)
    (leaf,) = [address for address, page in shard.engine.items() if NAMES[10] in page]
    del shard.engine[leaf]
    before = set(names_in(shard.run("LRANGE", "k", 0, -1)))
    assert shard.run("LREM", "k", 1, NAMES[100]) == b":1\r\n"
    (removed,) = before - set(names_in(shard.run("LRANGE", "k", 0, -1)))
    assert removed != NAMES[100]


@pytest.mark.parametrize("count", [21, 61])
@pytest.mark.parametrize("pop", ["LPOP", "RPOP", "ZPOPMIN", "ZPOPMAX"])
def test_a_pop_returns_all_elements_that_it_removes(shard: Shard, pop: str, count: int) -> None:
    """If it takes most of them from the end, it can keep some of these. That is a documented limit."""
    has_doubled = False
    is_sorted = pop.startswith("Z")
    read = ("ZRANGE" if is_sorted else "LRANGE", "k", 0, -1)
    for name in NAMES[:65]:
        shard.run(*(("ZADD", "k", 0) if is_sorted else ("RPUSH", "k")), name)
    for _ in without_each_page(shard, int(is_sorted)):
        before = names_in(shard.run(*read))
        taken = names_in(shard.run(pop, "k", count))
        after = taken + names_in(shard.run(*read))
        assert set(after) == set(before)
        has_doubled |= len(after) > len(before)
    assert has_doubled == (count == 61 and pop in ("RPOP", "ZPOPMAX"))


@limit("a sorted set that lacks a page has a wrong count", raises=IndexError)
def test_a_pop_from_a_sorted_set_that_lacks_a_page_is_no_internal_error(shard: Shard) -> None:
    for number, name in enumerate(NAMES[:12]):
        shard.run("ZADD", "k", number, name)
    for _ in without_each_page(shard, 1):
        assert shard.run("ZPOPMAX", "k")

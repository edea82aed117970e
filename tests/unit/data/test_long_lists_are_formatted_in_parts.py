"""A page of a list can have over a hundred short values. Formatting them takes ten times as long as reading
them, and joining them at once takes 160 bytes for each."""

import tracemalloc

import pytest
from tests.unit.data.test_late_deadlines import OVERDUE, pass_deadline_in

from quoit.wire import resp

pytestmark = pytest.mark.slow

LENGTH = 50_000


@pytest.mark.parametrize(
    ("command", "name"),
    [
        ("LRANGE k 0 -1", "bulk_array"),
        (f"LPOP k {LENGTH - 1}", "bulk_array"),
        (f"LMPOP 1 k RIGHT COUNT {LENGTH}", "bulk_array"),
        ("LPOS k v COUNT 0", "integer"),
    ],
)
def test_the_deadline_ends_a_reply_of_many_values(shard, monkeypatch, command, name):
    shard.run("RPUSH", "k", *["v"] * LENGTH)
    shard.view.begin_batch(shard.now_ms, shard.seq, shard.counts)
    shard.view.may_hold = True
    pass_deadline_in(shard, monkeypatch, resp, name)
    assert shard.handle(command.encode().split()).startswith(OVERDUE)
    assert not shard.view.held
    assert shard.view.finish() is None


def test_a_range_of_short_values_takes_little_memory_for_each(shard):
    values = [b"%d" % (number % 7) for number in range(LENGTH)]
    shard.run("RPUSH", "k", *values)
    tracemalloc.start()
    try:
        reply = shard.run("LRANGE", "k", 0, -1)
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert reply == resp.bulk_array(values)
    assert peak < 60 * LENGTH


@pytest.mark.parametrize(
    ("encode", "head", "each"),
    [
        (resp.array, b"*", b"v"),
        (resp.bulk_array, b"*", b"$1\r\nv\r\n"),
        (lambda parts: resp.set_(parts, 3), b"~", b"v"),
    ],
)
def test_other_long_replies_take_little_memory_for_each_part(encode, head, each):
    parts = [b"v"] * LENGTH
    tracemalloc.start()
    try:
        reply = encode(parts)
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert reply == b"%b%d\r\n" % (head, LENGTH) + each * LENGTH
    assert peak < 70 * LENGTH

"""Removing a range whose pages have more other members than an average page does."""

from zlib import crc32

import pytest
from tests.unit.data.conftest import Shard
from tests.unit.data.test_large_sorted_sets import run_in_parts

from quoit.data.deadline import Deadline
from quoit.data.errors import BatchFull
from quoit.data.table import COMMANDS, Context
from quoit.wire import resp

PAIRS = 40


def fill(shard: Shard) -> list[bytes]:
    """Let each member with the score 0 share its page with one that has the score 1, and return the latter.
    Members that differ only in a counter can be spread like this."""
    pages: dict[int, list[bytes]] = {}
    for number in range(500):
        member = b"%04d" % number + bytes(1_000)
        pages.setdefault(crc32(member) >> 24, []).append(member)
    pairs = [members[:2] for members in pages.values() if len(members) > 1][:PAIRS]
    shard.run("ZADD", "z", *[word for gone, kept in pairs for word in (0, gone, 1, kept)])
    shard.view.bytes_max = 30_000
    return sorted(kept for _, kept in pairs)


@pytest.mark.parametrize("command", ["ZREMRANGEBYSCORE z 0 0", f"ZREMRANGEBYRANK z 0 -{PAIRS + 1}"])
def test_a_removal_works_in_parts_if_it_changes_more_than_was_estimated(
    shard: Shard, command: str
) -> None:
    kept = fill(shard)
    run_in_parts(shard, command)
    assert shard.run("ZRANGE", "z", 0, -1) == resp.bulk_array(kept)
    assert shard.run("ZCARD", "z") == resp.integer(PAIRS)
    assert shard.run("ZMSCORE", "z", *kept) == resp.bulk_array([b"1"] * PAIRS)


@pytest.mark.parametrize("reason", ["fixed ranks", "transaction", "earlier write"])
def test_a_removal_stays_whole_if_it_must_or_may_fit_into_the_next_batch(
    shard: Shard, reason: str
) -> None:
    fill(shard)
    shard.view.begin_batch(shard.now_ms, shard.seq, shard.counts)
    if reason == "transaction":
        shard.view.deadline = Deadline()
    if reason == "earlier write":
        shard.handle([b"SET", b"k", b"v"])
    last = PAIRS - 1 if reason == "fixed ranks" else -PAIRS - 1
    handler = COMMANDS[b"ZREMRANGEBYRANK"].handler
    assert handler is not None
    with pytest.raises(BatchFull) as raised:
        handler(shard.view, [b"ZREMRANGEBYRANK", b"z", b"0", b"%d" % last], Context())
    assert raised.type is BatchFull

"""Removing many members from a sorted set that is larger than a batch."""

from contextlib import suppress

import pytest
from tests.unit.data.conftest import Shard

from quoit.base import limits
from quoit.data.collections.buckets import LinearHash
from quoit.data.deadline import Deadline
from quoit.data.effects import encode_effects
from quoit.data.errors import Unfinished
from quoit.data.table import COMMANDS, Context
from quoit.wire import resp


def fill(shard: Shard, short: int, long: int, length: int) -> list[bytes]:
    """Add short members with the score 0 and long ones with the score 1, and return the long ones."""
    members = [b"%04d" % number + bytes(length) for number in range(long)]
    shard.run("ZADD", "z", *[word for number in range(short) for word in (0, number)])
    shard.run("ZADD", "z", *[word for member in members for word in (1, member)])
    return members


def run_in_parts(shard: Shard, command: str) -> None:
    """Run a command until it has finished, as a node does."""
    args = command.encode().split()
    handler = COMMANDS[args[0]].handler
    assert handler is not None
    is_finished = False
    while not is_finished:
        shard.view.begin_batch(shard.now_ms, shard.seq, shard.counts)
        with suppress(Unfinished):
            handler(shard.view, args, Context())
            is_finished = True
        effects = shard.view.finish()
        assert effects is not None
        shard.apply(encode_effects(effects))


@pytest.mark.parametrize(
    "command", ["ZPOPMIN z 40", "ZMPOP 1 z MIN COUNT 40", "ZREMRANGEBYRANK z 0 39"]
)
def test_most_members_can_go_although_the_rest_fits_into_no_batch(
    shard: Shard, command: str
) -> None:
    members = fill(shard, 40, 30, 5_000)
    shard.view.bytes_max = 150_000
    assert shard.run(*command.split())[:1] != b"-"
    assert shard.run("ZRANGE", "z", 0, -1) == resp.bulk_array(members)


@pytest.mark.parametrize(("short", "long", "room"), [(3000, 300, 150_000), (500, 500, 230_000)])
def test_short_members_are_removed_in_parts_if_long_ones_stay(
    shard: Shard, short: int, long: int, room: int
) -> None:
    members = fill(shard, short, long, 1_000)
    shard.view.bytes_max = room
    run_in_parts(shard, "ZREMRANGEBYSCORE z 0 0")
    assert shard.run("ZRANGE", "z", 0, -1) == resp.bulk_array(members)


@pytest.mark.parametrize(
    "command",
    ["ZREMRANGEBYSCORE z 0 0", "ZREMRANGEBYRANK z 0 -601"],
)
def test_many_members_are_removed_in_parts_although_the_changes_fit_into_a_batch(
    shard: Shard, monkeypatch: pytest.MonkeyPatch, command: str
) -> None:
    """These commands have no deadline, and a million removals would hold up the node for many seconds."""
    members = fill(shard, 500, 600, 1)
    monkeypatch.setattr(limits, "REMOVED_MEMBERS_MAX", 100)
    monkeypatch.setattr(limits, "BATCH_BYTES_MAX", 20_000)
    batches = []
    monkeypatch.setattr(shard, "apply", lambda data: batches.append(Shard.apply(shard, data)))
    run_in_parts(shard, command)
    assert shard.run("ZRANGE", "z", 0, -1) == resp.bulk_array(members)
    assert len(batches) >= 5


@pytest.mark.parametrize("command", ["ZREMRANGEBYSCORE z 0 0", "ZREMRANGEBYRANK z 0 -4"])
def test_removing_nearly_all_members_does_not_read_them(
    shard: Shard, monkeypatch: pytest.MonkeyPatch, command: str
) -> None:
    """These commands have no deadline, and the members may not fit into the memory."""
    members = fill(shard, 5_000, 3, 10)
    read = []
    monkeypatch.setattr(
        shard.view, "_engine_get", lambda key: read.append(key) or shard.engine.get(key)
    )
    monkeypatch.setattr(
        shard.view, "_engine_get_many", lambda keys: map(shard.view._engine_get, keys)
    )
    assert shard.run(*command.split()) == b":5000\r\n"
    assert len(read) < 30
    assert shard.run("ZRANGE", "z", 0, -1) == resp.bulk_array(members)


@pytest.mark.parametrize("last", [1_999, 3_999])
def test_ranks_that_fit_into_no_batch_are_refused_before_the_work(
    shard: Shard, monkeypatch: pytest.MonkeyPatch, last: int
) -> None:
    """The command cannot work in parts, and has no deadline."""
    fill(shard, 6_000, 1, 10)
    shard.view.bytes_max = 30_000
    monkeypatch.delattr(LinearHash, "discard")
    monkeypatch.delattr(LinearHash, "update")
    assert shard.run("ZREMRANGEBYRANK", "z", 0, last).startswith(b"-ERR too much would change")


@pytest.mark.parametrize(("short", "long", "room"), [(3000, 300, 700_000), (500, 500, 390_000)])
def test_a_transaction_removes_a_range_that_only_just_fits(
    shard: Shard, short: int, long: int, room: int
) -> None:
    """It cannot work in parts. Unlike a single command, it has a deadline."""
    fill(shard, short, long, 1_000)
    shard.view.bytes_max = room
    shard.view.begin_batch(shard.now_ms, shard.seq, shard.counts)
    shard.view.deadline = Deadline()
    assert shard.handle([b"ZREMRANGEBYSCORE", b"z", b"0", b"0"]) == resp.integer(short)


@pytest.mark.parametrize(
    "command", ["ZPOPMIN z 40", "ZREMRANGEBYSCORE z 0 0", "ZREMRANGEBYRANK z 0 39"]
)
def test_long_members_stay_in_their_pages_if_many_short_ones_go(shard: Shard, command: str) -> None:
    """The long ones would fit into a batch twice, but not with the separators between them."""
    members = [bytes(5_000) + b"%02d" % number for number in range(30)]
    shard.run("ZADD", "z", *[word for number in range(40) for word in (0, number)])
    shard.run("ZADD", "z", *[word for member in members for word in (1, member)])
    shard.view.bytes_max = 400_000
    assert shard.run(*command.split())[:1] != b"-"
    assert shard.run("ZRANGE", "z", 0, -1) == resp.bulk_array(members)

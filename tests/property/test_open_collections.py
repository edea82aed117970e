"""Commands of one batch share collections that stay open. They must do the same as one by one."""

import os
import random

import msgspec
import pytest

from quoit.data import commands
from quoit.data.collections import Hash
from quoit.data.deletions import Deletions
from quoit.data.view import View
from quoit.shard.batch import EXEC, Runner, Transaction, find
from quoit.shard.items import Item
from quoit.shard.state import ShardState
from quoit.storage.memory import MemoryEngine
from tests.seeds import seeds

_ = commands  # importing the package fills the table

SEEDS = (
    seeds(8, 25)
    if not os.environ.get("EXPLORE")
    else [random.randrange(1 << 32) for _ in range(500)]
)
NOW_MS = 1_700_000_000_000
NAMES = ["list", "hash", "set", "sorted", "other"]
OFTEN = {
    "list": [
        "LPUSH list {value}",
        "RPUSH list {value} {value}",
        "LPOP list",
        "RPOP list 2",
        "LPUSHX list x",
    ],
    "hash": [
        "HSET hash {name} {value}",
        "HSET hash {name} a {name} b",
        "HMSET hash {name} {value}",
    ],
    "set": ["SADD set {name}", "SADD set {name} {name} {name}"],
    "sorted": [
        "ZADD sorted {score} {name}",
        "ZINCRBY sorted {score} {name}",
        "ZADD sorted GT 5 {name}",
    ],
}
SELDOM = """
    LLEN list
    LRANGE list 0 -1
    LTRIM list 3 -4
    HDEL hash {name}
    HGETALL hash
    HEXPIRE hash 100 FIELDS 1 {name}
    HINCRBY hash {name} 1
    SREM set {name} {name}
    SMEMBERS set
    ZREM sorted {name}
    ZRANGE sorted 0 -1 WITHSCORES
    ZADD sorted INCR +inf {name}
    ZADD sorted INCR -inf {name}
    LPUSH hash wrong
    HSET list wrong type
    SADD sorted wrong
    ZADD set 1 wrong
    HSET hash odd
    DEL {key}
    RENAME {key} other
    COPY {key} other REPLACE
    EXPIRE {key} 100
    SET {key} string
    APPEND {key} string
    DUMP {key}
    DBSIZE
    EVAL return(redis.call('LPUSH','list','s')) 1 list
"""


class Shard:
    def __init__(self, room):
        self.engine = MemoryEngine()
        self.state = ShardState(slot_low=0, slot_high=16383)
        self.deletions = Deletions(0)
        engine = self.engine
        view = View(
            engine.get, engine.walk, 0, 16383, self.deletions, 1 << 20, engine.get_many, room
        )
        self.runner = Runner(view, lambda event, /, **facts: None)

    def run(self, items):
        """The replies. Batches end where the runner says so."""
        replies = []
        while len(replies) < len(items):
            state = self.state
            effects, some = self.runner.batch(
                items[len(replies) :], NOW_MS, state.seq, dict(state.counts)
            )
            replies += some
            if effects is not None:
                state.seq = effects.seq
                effects.count_into(state.counts)
                self.deletions.note(effects)
                self.engine.write(effects.groups())
        return replies


def item(rng, line):
    words = [
        word.format(
            value="v" * rng.choice((1, 40, 300)),
            name=f"name{rng.randrange(80)}",
            score=rng.randrange(-9, 10),
            key=rng.choice(NAMES),
        ).encode()
        for word in line.split()
    ]
    if rng.random() < 0.03:
        queued = Transaction({}, [(0, find(words[0]), words)] * 2)
        return Item(None, 0, EXEC, queued, 0, 2)
    return Item(None, 0, find(words[0]), words, 0, 2)


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
def test_commands_do_the_same_together_as_one_by_one(seed):
    rng = random.Random(seed)
    together, alone = Shard(rng.choice((0, 0, 20_000))), Shard(0)
    seldom = SELDOM.strip().split("\n")
    for _ in range(25):
        often = rng.choice(list(OFTEN.values()))
        lines = [
            rng.choice(seldom) if rng.random() < 0.05 else rng.choice(often) for _ in range(60)
        ]
        items = [item(rng, line) for line in lines]
        wanted = [alone.run([one])[0] for one in items]
        for line, got, reply in zip(items, together.run(items), wanted, strict=True):
            assert got == reply, line.args
        dumps = [Item(None, 0, find(b"DUMP"), [b"DUMP", key.encode()], 0, 2) for key in NAMES]
        assert together.run(dumps) == alone.run(dumps)
    assert together.state.counts == alone.state.counts


def test_a_command_that_fails_after_a_change_has_changed_nothing():
    def fail(view, args, context):
        fields = Hash.reopen(view, context.db, args[1], 0)
        fields.update({b"half": b"done"})
        raise ValueError("a bug")

    broken = Item(
        None, 0, msgspec.structs.replace(find(b"HSET"), handler=fail), [b"", b"hash"], 0, 2
    )
    rng = random.Random(1)
    filled = [item(rng, "HSET hash {name} {value}") for _ in range(200)]
    shard = Shard(0)
    *_, error, reply = shard.run([*filled, broken, item(rng, "HGET hash half")])
    assert error.startswith(b"-ERR internal error")
    assert reply == b"$-1\r\n"


@pytest.mark.parametrize(("command", "form"), [("ZADD", "1 {:0100}"), ("SADD", "{:0100}")])
def test_a_command_that_fits_alone_also_fits_before_another_one(command, form):
    """Its arguments are larger than a batch, but only one of its members is new."""

    def parsed(*parts):
        words = " ".join(parts).encode().split()
        return Item(None, 0, find(words[0]), words, 0, 2)

    shard, members = Shard(20_000), [form.format(number) for number in range(300)]
    for one in members[:-1]:
        shard.run([parsed(command, "key", one)])
    replies = shard.run([parsed(command, "key", *members), parsed("EXISTS", "key")])
    assert replies == [b":1\r\n", b":1\r\n"]


@pytest.mark.parametrize(
    ("lines", "change"),
    [
        (["HSET {key} data {large} user 1"], "HSET {key} seen 1"),
        (["RPUSH {key} first {large}"], "RPUSH {key} last"),
        # This leaves the large value in the record.
        (["RPUSH {key} first {large} last", "LPOP {key}", "RPOP {key}"], "RPUSH {key} last"),
    ],
)
def test_a_batch_does_not_collect_more_large_values_than_it_can_write(lines, change, monkeypatch):
    """Each small change writes its large neighbour again. A thousand of them could take a gigabyte."""

    def parsed(line, number):
        words = line.format(key=number, large="x" * 70_000).encode().split()
        return Item(None, 0, find(words[0]), words, 0, 2)

    shard, keys = Shard(250_000), range(20)
    for number in keys:
        for line in lines:
            shard.run([parsed(line, number)])
    held, write_held = [], View.write_held
    monkeypatch.setattr(
        View, "write_held", lambda view: held.append(len(view.held)) or write_held(view)
    )
    replies = shard.run([parsed(change, number) for number in keys])
    assert all(reply.startswith(b":") for reply in replies)
    assert max(held, default=0) <= 3


@pytest.mark.parametrize("value_bytes", [300, 10_000])
def test_a_batch_does_not_collect_more_ordinary_pages_than_it_can_write(value_bytes, monkeypatch):
    """No page is large, but each command changes many of them with short arguments."""

    def hset(key, names, value):
        words = [b"HSET", b"%d" % key, *[word for name in names for word in (b"%d" % name, value)]]
        return Item(None, 0, find(b"HSET"), words, 0, 2)

    shard, keys, names = Shard(500_000), range(20), range(200_000 // value_bytes)
    for key in keys:
        shard.run([hset(key, names, bytes(value_bytes))])
    held, write_held = [], View.write_held
    monkeypatch.setattr(
        View, "write_held", lambda view: held.append(len(view.held)) or write_held(view)
    )
    added = range(1_000, 1_000 + 2 * len(names))
    replies = shard.run([hset(key, added, b"") for key in keys])
    assert replies == [b":%d\r\n" % len(added)] * len(keys)
    assert max(held, default=0) <= 5

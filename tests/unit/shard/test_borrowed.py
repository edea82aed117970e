"""Transactions over shards whose clocks differ a little."""

import pytest

from quoit.data.keys import physical_key
from quoit.data.record import STRING, encode_record
from quoit.data.scripts.cache import ScriptCache
from quoit.data.table import COMMANDS
from quoit.shard.batch import EXEC, Transaction
from quoit.shard.borrowed import Borrowed
from quoit.shard.intents import Lent
from quoit.shard.items import Item, Origin

BEHIND_MS, AHEAD_MS = 4_900, 5_100


def run(*commands, expire_ms=0):
    """The reply to a transaction. The keys `behind` and `ahead` are in shards with those times."""
    borrowed = Borrowed(ScriptCache())
    for key, now_ms, until_ms in ((b"behind", BEHIND_MS, expire_ms), (b"ahead", AHEAD_MS, 0)):
        record = encode_record(STRING, 1, until_ms, b"v")
        borrowed.add([(0, key)], Lent([1], [(physical_key(0, key), record)], {}, now_ms))
    words = [[word.encode() for word in command] for command in commands]
    transaction = Transaction({}, [(0, COMMANDS[one[0]], one) for one in words])
    return borrowed.run(Item(Origin(), 0, EXEC, transaction, 0, 2), BEHIND_MS)[1]


@pytest.mark.parametrize(("key", "exists"), [("behind", 1), ("ahead", 0)])
def test_each_key_expires_by_the_time_of_its_own_shard(key, exists):
    assert run(("PEXPIREAT", key, "5000"), ("EXISTS", key)) == b"*2\r\n:1\r\n:%d\r\n" % exists


def test_the_commands_of_a_script_go_by_the_times_of_their_keys():
    script = """
        for _, key in ipairs(KEYS) do redis.call('PEXPIRE', key, 50) end
        return {redis.call('PEXPIRETIME', KEYS[1]), redis.call('PEXPIRETIME', KEYS[2])}"""
    assert run(("EVAL", script, "2", "ahead", "behind")) == b"*1\r\n*2\r\n:5150\r\n:4950\r\n"


def test_a_command_on_both_shards_finds_a_key_that_is_alive_in_its_own():
    replies = run(("GET", "ahead"), ("EXISTS", "ahead", "behind"), expire_ms=5_000)
    assert replies == b"*2\r\n$1\r\nv\r\n:2\r\n"

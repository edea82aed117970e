"""A short command can name one large value thousands of times. Its reply must not exhaust the memory."""

import pytest
from tests.unit.data.conftest import Shard

from quoit.base import limits

VALUE = "x" * 1000


def commands(count: int) -> list[list[str]]:
    return [
        ["MGET", *["string"] * count],
        ["HMGET", "hash", *["field"] * count],
        ["HGETEX", "hash", "EX", "100", "FIELDS", str(count), *["field"] * count],
        ["SORT", "list", "ALPHA", *["GET", "str*"] * count],
    ]


@pytest.fixture
def shard(monkeypatch: pytest.MonkeyPatch) -> Shard:
    monkeypatch.setattr(limits, "TRANSACTION_REPLIES_BYTES_MAX", 10 * len(VALUE))
    one = Shard()
    one.run("SET", "string", VALUE)
    one.run("HSET", "hash", "field", VALUE)
    one.run("RPUSH", "list", "ing")
    return one


@pytest.mark.parametrize("command", commands(10), ids=lambda command: command[0])
def test_values_up_to_the_limit_are_returned(shard: Shard, command: list[str]) -> None:
    assert shard.run(*command).count(VALUE.encode()) == 10


@pytest.mark.parametrize("command", commands(11), ids=lambda command: command[0])
def test_more_are_refused_and_nothing_is_changed(shard: Shard, command: list[str]) -> None:
    before = dict(shard.engine)
    assert shard.run(*command).startswith(b"-ERR the values are too large")
    assert shard.engine == before


@pytest.mark.parametrize(
    "command",
    [
        ["XREAD", "STREAMS", *["stream"] * 11, *["0"] * 11],
        ["XREADGROUP", "GROUP", "group", "one", "STREAMS", *["stream"] * 11, *["0"] * 11],
        ["XCLAIM", "stream", "group", "other", "0", *["1-1"] * 11],
    ],
    ids=lambda command: command[0],
)
def test_an_entry_that_is_named_too_often_is_refused(shard: Shard, command: list[str]) -> None:
    shard.run("XADD", "stream", "1-1", "field", VALUE)
    shard.run("XGROUP", "CREATE", "stream", "group", "0")
    shard.run("XREADGROUP", "GROUP", "group", "one", "STREAMS", "stream", ">")
    before = dict(shard.engine)
    assert shard.run(*command).startswith(b"-ERR the values are too large")
    assert shard.engine == before

"""A script that exceeds its memory changes nothing, even if it tries to catch the error."""

import pytest
from tests.unit.data.conftest import Shard

from quoit.base import limits
from quoit.data.scripts import interpreter

TOO_LARGE = b"-ERR the script needed too much memory"
GROW = "local function grow() local text = 'x' while true do text = text .. text end end "


@pytest.fixture
def shard(monkeypatch: pytest.MonkeyPatch) -> Shard:
    monkeypatch.setattr(limits, "SCRIPT_MEMORY_BYTES_MAX", 4 << 20)
    monkeypatch.setattr(interpreter, "_TIDY_BYTES", 1 << 20)
    return Shard()


@pytest.mark.parametrize(
    "attempt",
    [
        "pcall(grow)",
        "pcall(pcall, grow)",
        "pcall(string.rep, 'x', 1e9)",
        "pcall(function() while true do ARGV = {ARGV} end end)",
        "xpcall(grow, tostring)",
        "xpcall(error, grow)",
        "coroutine.resume(coroutine.create(grow))",
        "pcall(coroutine.wrap(grow))",
        "load(grow)",
    ],
)
def test_a_script_cannot_catch_the_memory_limit(shard: Shard, attempt: str) -> None:
    assert shard.run("EVAL", GROW + "redis.call('SET', 'k', 1) " + attempt, 0).startswith(TOO_LARGE)
    assert shard.run("EVAL", "return redis.call('EXISTS', 'k')", 0) == b":0\r\n"


def test_loadstring_does_not_hide_the_memory_limit(shard: Shard) -> None:
    source = "local kept = {} repeat kept = {kept, (loadstring(ARGV[1]))} until not kept[2]"
    assert shard.run("EVAL", source, 0, "f()" * 150_000).startswith(TOO_LARGE)


def test_a_pop_whose_reply_does_not_fit_loses_nothing(shard: Shard) -> None:
    shard.run("RPUSH", "jobs", *["x" * (10_000 + number) for number in range(300)])
    assert shard.run("EVAL", "pcall(redis.call, 'LPOP', 'jobs', 300)", 0).startswith(TOO_LARGE)
    assert shard.run("LLEN", "jobs") == b":300\r\n"


@pytest.mark.slow
def test_a_function_does_not_take_large_json_for_invalid(shard: Shard) -> None:
    shard.run("SET", "job", "[" + "1," * 140_000 + "1]")
    library = """#!lua name=jobs
    redis.register_function('clean', function(keys)
      if not pcall(cjson.decode, redis.call('GET', keys[1])) then redis.call('DEL', keys[1]) end
    end)"""
    shard.run("FUNCTION", "LOAD", library)
    assert shard.run("FCALL", "clean", 1, "job").startswith(TOO_LARGE)
    assert shard.run("EXISTS", "job") == b":1\r\n"


def test_a_script_still_catches_its_own_error_about_memory(shard: Shard) -> None:
    source = "return pcall(function() error('not enough memory') end) or 7"
    assert shard.run("EVAL", source, 0) == b":7\r\n"


def test_an_error_whose_text_does_not_fit_names_the_memory_limit(shard: Shard) -> None:
    for size in range(500_000, 2_000_000, 100_000):
        reply = shard.run("EVAL", "error({err = ARGV[1]})", 0, "x" * size)
        assert reply.startswith((b"-xxx", TOO_LARGE))

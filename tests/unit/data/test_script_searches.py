"""Lua patterns in long strings. The clock stands still, so the time limit counts instructions."""

import itertools

import pytest
from tests.unit.data.conftest import Shard

from quoit.base import limits

TEXT = """local s = ('{"name":"needs"},'):rep(1e5) .. '"id":7,a.needle' """


@pytest.fixture
def shard() -> Shard:
    shard = Shard()
    shard.scripts.run_us_max = 1000
    return shard


@pytest.mark.parametrize(
    ("search", "result"),
    [
        ("#s - #s:gsub('needle', 'x')", 5),
        ("#s - #s:gsub('haystack', 'x')", 0),
        ("""s:match('"id":(%d+),')""", 7),
        ("""s:gmatch('"id":(%d+),a')()""", 7),
        ("#s - s:find('(a%.need)x?le')", 7),
        ("#s - s:match('()needles*')", 5),
    ],
)
def test_a_pattern_that_begins_with_plain_text_is_quick_in_a_long_string(shard, search, result):
    assert shard.run("EVAL", f"{TEXT} return 0 + {search}", 0) == b":%d\r\n" % result


@pytest.mark.parametrize(
    ("pattern", "length"),
    [("^%d+|(.*)$", 2_000_001), ("^.-|(.+)", 2_000_001), ("^(.*)}$", 2_000_003)],
)
def test_a_pattern_takes_the_rest_of_a_long_string_at_once(shard, pattern, length):
    value = b"12|" + b"x" * 2_000_000 + b"}"
    source = "return #ARGV[1]:match(ARGV[2])"
    assert shard.run("EVAL", source, 0, value, pattern) == b":%d\r\n" % length


def test_a_pattern_that_begins_with_a_class_can_exceed_the_time_limit(shard):
    """This is a documented limit."""
    assert b"ran for too long" in shard.run("EVAL", TEXT + "return s:match('%d+,')", 0)


def test_each_long_search_for_plain_text_looks_at_the_clock(shard):
    shard.scripts.now_us = itertools.count(step=1000).__next__
    shard.scripts.run_us_max = 100_000
    source = "return #(('a'):rep(2e4) .. 'needle'):rep(100):gsub('needle', {})"
    assert b"ran for too long" in shard.run("EVAL", source, 0)


def test_only_a_plain_find_takes_a_pattern_above_the_limit(shard):
    text = "a" * (limits.PATTERN_BYTES_MAX + 1)
    assert b"pattern is too long" in shard.run("EVAL", "return ARGV[1]:gsub(ARGV[1], '')", 0, text)
    assert shard.run("EVAL", "return ARGV[1]:find(ARGV[1], 1, true)", 0, text) == b":1\r\n"


def test_each_search_for_a_long_text_looks_at_the_clock(shard):
    """However short the subject is, `find` reads the whole text to learn whether it is a pattern."""
    shard.scripts.now_us = itertools.count(step=1000).__next__
    shard.scripts.run_us_max = 100_000
    source = "for i = 1, 200 do ('x'):find(ARGV[1]) end"
    assert shard.run("EVAL", source, 0, "a") == b"$-1\r\n"
    assert b"ran for too long" in shard.run("EVAL", source, 0, "a" * 20_000)


def test_a_zero_byte_ends_a_pattern_in_a_long_string(shard):
    source = r"return (('a'):rep(9000):match('^a-a-a-$\0b'))"
    assert shard.run("EVAL", source, 0).startswith(b"$9000\r\n")


def test_removing_zero_bytes_removes_no_letters(shard):
    source = r"return #('a'):rep(6e6):gsub('\0', '', 10)"
    assert shard.run("EVAL", source, 0) == b":6000000\r\n"


@pytest.mark.parametrize("length", [10, 3_000_000])
def test_find_takes_special_characters_after_a_zero_byte_for_plain_text(shard, length):
    source = rf"return (('a'):rep({length}) .. '\0.b'):find('a\0.b')"
    assert shard.run("EVAL", source, 0) == b":%d\r\n" % length


_LENIENT = pytest.mark.xfail(strict=True, reason="The slower search allows more than Lua's own.")


@pytest.mark.parametrize("length", [10, pytest.param(9000, marks=_LENIENT)])
@pytest.mark.parametrize("call", ["match('a+b' .. ('()'):rep(33))", "gsub('a+b', coroutine.yield)"])
def test_a_search_refuses_too_many_captures_and_a_yield(shard, call, length):
    source = f"return coroutine.wrap(function() return ('ab'):rep({length}):{call} end)()"
    assert shard.run("EVAL", source, 0).startswith(b"-ERR")

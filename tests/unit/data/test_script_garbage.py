"""What the garbage of one script costs the next ones."""

import itertools
import tracemalloc

import pytest
from tests.known_limits import beyond
from tests.unit.data.conftest import Shard


def looks_at_the_clock(shard: Shard) -> int:
    """How often a short loop is interrupted. With much memory, that takes most of its time."""
    clock = itertools.count()
    shard.scripts.now_us = clock.__next__
    assert shard.run("EVAL", "for i = 1, 2e5 do end return 1", 0) == b":1\r\n"
    return next(clock)


@pytest.mark.parametrize("is_argument", [False, True])
def test_a_script_that_has_read_a_large_value_does_not_slow_down_the_next_one(is_argument):
    shard = Shard()
    before = looks_at_the_clock(shard)
    shard.run("SET", "large", b"x" * 4_000_000)
    script = "return #(ARGV[1] or redis.call('GET', KEYS[1]))"
    args = [b"x" * 4_000_000] if is_argument else []
    assert shard.run("EVAL", script, 1, "large", *args) == b":4000000\r\n"
    assert looks_at_the_clock(shard) < 2 * before


def replace_a_large_library(shard: Shard) -> None:
    for size in (4_000_000, 1):
        body = f"local s = ('x'):rep({size}) redis.register_function('f', function() return #s end)"
        shard.run("FUNCTION", "LOAD", "REPLACE", f"#!lua name=large\n{body}")
        assert shard.run("FCALL", "f", 0) == b":%d\r\n" % size


def test_a_large_library_that_is_gone_leaves_no_room_for_garbage():
    shard = Shard()
    before = looks_at_the_clock(shard)
    replace_a_large_library(shard)
    until_collected = "local s = ('x'):rep(1e4) for i = 1, 2000 do local garbage = s .. i end"
    assert shard.run("EVAL", until_collected, 0) == b"$-1\r\n"
    shard.run("EVAL", "return #ARGV[1]", 0, b"y" * 3_000_000)
    assert looks_at_the_clock(shard) < 2 * before


@pytest.mark.xfail(strict=True, reason="A replaced library counts until the next collection.")
def test_a_large_library_is_collected_as_soon_as_it_is_replaced():
    shard = Shard()
    before = looks_at_the_clock(shard)
    replace_a_large_library(shard)
    assert looks_at_the_clock(shard) < 10 * before


@pytest.mark.parametrize("size", [1, beyond("A refused library counts, too.", 4_000_000)])
def test_a_refused_library_does_not_slow_down_scripts(size):
    shard = Shard()
    body = "local s = ('x'):rep({}) redis.register_function('f', function() return #s end)"
    shard.run("FUNCTION", "LOAD", "#!lua name=first\n" + body.format(1))
    before = looks_at_the_clock(shard)
    reply = shard.run("FUNCTION", "LOAD", "#!lua name=second\n" + body.format(size))
    assert reply == b"-ERR Function f already exists\r\n"
    assert looks_at_the_clock(shard) < 10 * before


@pytest.mark.slow
def test_the_long_names_of_deleted_libraries_are_freed():
    shard = Shard()
    shard.run("EVAL", "return 1", 0)
    tracemalloc.start()
    try:
        for number in range(20):
            name = f"{'a' * 100_000}{number}"
            shard.run("FUNCTION", "LOAD", f"#!lua name={name}\nredis.register_function('f', type)")
            assert shard.run("FUNCTION", "DELETE", name) == b"+OK\r\n"
        kept, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert kept < 1_000_000


@pytest.mark.parametrize("body", ["redis.call('PING')", "loadstring('', {})"])
def test_a_failed_coroutine_that_a_library_keeps_does_not_delay_later_collections(body):
    shard = Shard()
    library = (
        "#!lua name=shop\nlocal thread redis.register_function('f', function() "
        f"thread = coroutine.create(function() {body} end) coroutine.resume(thread) end)"
    )
    assert shard.run("FUNCTION", "LOAD", library) == b"$4\r\nshop\r\n"
    usual_us, shard.scripts.run_us_max = shard.scripts.run_us_max, 1  # A command takes longer.
    shard.run("FCALL", "f", 0)
    shard.scripts.run_us_max = usual_us
    script = (
        "local text, kept = 'x', {} for i = 1, 20 do text = text .. text end "
        "for i = 1, 34 do kept[i] = text .. i end "
        "for i = 1, 60 do local garbage = text .. 'y' .. i end return 1"
    )
    assert shard.run("EVAL", script, 0) == b":1\r\n"


@pytest.mark.parametrize(
    "before",
    [
        "redis.call('PING')",
        "local thread = coroutine.create(loadstring('loadstring([[]], {})')) coroutine.resume(thread)",
    ],
)
def test_a_call_does_not_delay_the_later_collections_of_its_own_script(before):
    """The long table gives the script a large stack frame, which keeps what a call has left there."""
    script = (
        f"local text, kept = 'x', {{}} for i = 1, 20 do text = text .. text end {before} "
        "for i = 1, 40 do kept[i] = text .. i end "
        "for i = 1, 60 do local garbage = text .. 'y' .. i end "
        f"return #{{{'1, ' * 20}}}"
    )
    assert Shard().run("EVAL", script, 0) == b":20\r\n"


def test_a_collection_while_a_library_is_compiled_does_not_delay_the_later_ones():
    names = ", ".join(f"'name number {number}'" for number in range(3000))
    library = (
        f"#!lua name=shop\nredis.register_function('names', function() return {{{names}}} end) "
        "local text, kept = 'x', {} for i = 1, 20 do text = text .. text end "
        "for i = 1, 40 do kept[i] = text .. i end "
        "for i = 1, 60 do local garbage = text .. 'y' .. i end"
    )
    assert Shard().run("FUNCTION", "LOAD", library) == b"$4\r\nshop\r\n"


def test_a_collection_just_after_a_library_is_compiled_does_not_delay_the_later_ones():
    """The compiler collects garbage only at new words, so the numbers leave a collection due."""
    numbers = ", ".join(map(str, range(5000)))
    library = (
        "#!lua name=shop\nlocal ids redis.register_function('ids', function() return ids end) "
        "local text, kept = 'x', {} for i = 1, 20 do text = text .. text end "
        "for i = 1, 40 do kept[i] = text .. i end "
        "for i = 1, 60 do local garbage = text .. 'y' .. i end "
        f"ids = {{{numbers}}}"
    )
    assert Shard().run("FUNCTION", "LOAD", library) == b"$4\r\nshop\r\n"


@pytest.mark.parametrize("failures", [1, 4, 8])
def test_a_collection_while_a_coroutine_fails_does_not_delay_the_later_ones(failures):
    """`error` collects the garbage that is due, and no further instruction of the coroutine runs."""
    script = (
        "local problem = 'x' for i = 1, 16 do problem = problem .. problem end "
        f"for i = 1, {failures} do "
        "coroutine.resume(coroutine.create(function() error(problem:sub(i)) end)) end "
        "local text, kept = 'x', {} for i = 1, 20 do text = text .. text end "
        "for i = 1, 40 do kept[i] = text .. i end "
        "for i = 1, 60 do local garbage = text .. 'y' .. i end return 1"
    )
    assert Shard().run("EVAL", script, 0) == b":1\r\n"

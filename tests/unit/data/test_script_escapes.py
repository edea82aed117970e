"""Scripts that would crash the process, or escape the limits of time and memory in C or Python."""

import itertools
import subprocess
import sys
import time
import tracemalloc
from pathlib import Path

import msgspec
import pytest
from tests.known_limits import beyond
from tests.unit.data.conftest import Shard

from quoit.base import limits
from quoit.data.commands import functions
from quoit.data.commands.dump import LIBRARIES, seal
from quoit.data.scripts.cache import ScriptCache
from quoit.data.scripts.interpreter import is_tangled
from quoit.data.scripts.varargs import rewritten


def with_holes(doublings: int) -> str:
    """Lua finds the length of a table by doubling an index, so a few elements can make it very long."""
    elements = ", ".join(f"[{5 << shift}] = 1" for shift in range(doublings))
    return f"local t = {{1, 1, 1, 1, {elements}}} "


ENDLESS = [
    "return ('a'):rep(100):gsub('(b?)%1' .. ('a*'):rep(50) .. 'b', 0)",
    "return string.find(11111111111111, '(b?)%1' .. ('1*'):rep(50) .. 'b')",
    "return string.match(11111111111111, '(b?)%1' .. ('1*'):rep(50) .. 'b')",
    "return string.gmatch(11111111111111, '(b?)%1' .. ('1*'):rep(50) .. 'b')()",
    "return string.gsub(11111111111111, '(b?)%1' .. ('1*'):rep(50) .. 'b', '')",
    "return ('a'):rep(1e5):gsub('()', ('%0'):rep(1e5))",
    with_holes(28) + "table.remove(t, 1)",
    with_holes(28) + "table.insert(t, 1, 1)",
    with_holes(28) + "table.foreachi(t, getmetatable)",
    with_holes(28) + "table.sort(t, rawequal)",
    with_holes(19) + "while true do table.foreachi(t, getmetatable) end",
    "for _ in ('^'):rep(1e6):gmatch('^.*x') do end",
    "local following = ('a'):rep(1500):gmatch('.*x') while true do following() end",
    "return ('a'):rep(2e7):find('^[' .. ('b'):rep(4000) .. 'a]*')",
    "local t, u, each = {}, {}, table.foreach "
    "for _ = 1, 60 do t, u = {[t] = each, [u] = each}, {[t] = each, [u] = each} end each(t, each)",
]
RUN = """
import resource, sys, time
from tests.unit.data.conftest import Shard
resource.setrlimit(resource.RLIMIT_CPU, (20, 20))
shard = Shard()
shard.scripts.now_us = lambda: time.process_time_ns() // 1000
shard.scripts.run_us_max = 20_000
for source in sys.argv[1:]:
    print(shard.run("EVAL", source, 0).decode().strip(), flush=True)
"""


def run_apart(sources: list[str]) -> list[str]:
    """The replies to scripts. They run in another process, because they might hang or crash this one."""
    done = subprocess.run(
        [sys.executable, "-c", RUN, *sources],
        capture_output=True, text=True, cwd=Path(__file__).parents[3],
    )  # fmt: skip
    replies = done.stdout.splitlines()
    assert not sources[len(replies) :], done.stderr
    return replies


@pytest.mark.slow
def test_the_time_limit_ends_them() -> None:
    replies = run_apart(ENDLESS)
    assert all("nothing was changed" in reply for reply in replies), replies


def test_a_position_that_overflows_in_c_is_refused() -> None:
    assert b"out of bounds" in Shard().run("EVAL", "table.insert({}, 2^32 - 5, 1)", 0)


@pytest.mark.parametrize(
    ("source", "text"),
    [
        ("return (('a'):rep(30):gsub('a*a*a*a*a', 7))", b"7"),
        ("return string.match(1234567890, '%d*%d*%d*%d*%d*%d*(%d%d)')", b"90"),
        ("return (string.gsub(1234567890, '%d*%d*%d*%d*%d*%d*5', 0.5))", b"0.567890"),
        ("local t = {'a', 'b'} return table.remove(t, 1) .. table.remove(t) .. #t", b"ab0"),
        ("return tostring(select('#', table.remove({})))", b"0"),
        ("return table.foreachi({'a', 'b'}, function(n, v) return n == 2 and v or nil end)", b"b"),
        ("return table.foreach({a = 'b'}, function(k, v) return k .. v end)", b"ab"),
        ("return tostring(select('#', table.foreach({1}, function() end)))", b"0"),
        (
            "return (('a=1 b=2'):gsub('(%a)=(%d)', setmetatable({}, {__index = {a = 'x'}})))",
            b"x b=2",
        ),
        ("return ('a^b'):gmatch('^.')()", b"^b"),
        (
            "local n = 0 for _ in ('ab '):rep(2e4):gmatch('%a%a+ ?') do n = n + 1 end return n .. ''",
            b"20000",
        ),
    ],
)
def test_these_functions_still_work(source: str, text: bytes) -> None:
    assert Shard().run("EVAL", source, 0) == b"$%d\r\n%b\r\n" % (len(text), text)


@pytest.mark.parametrize("command", [("EVAL",), ("EVAL_RO",), ("SCRIPT", "LOAD")])
def test_bytecode_is_not_accepted_as_a_script(command: tuple[str, ...]) -> None:
    from lupa import lua51

    code = lua51.LuaRuntime(encoding=None).eval(b"string.dump(loadstring('return 42'))")
    reply = Shard().run(*command, code, *([] if "LOAD" in command else [0]))
    assert reply.startswith(b"-ERR Error compiling script")


@pytest.mark.slow
def test_unpack_refuses_positions_that_overflow_in_c() -> None:
    ranges = [
        "2^32, 2^31 - 1",
        "0/0, 2^31 - 1",
        "2^31, 2^31 - 1",
        "2^31 - 1, 2^31 - 1",
        "0, -2^31 - 1",
    ]
    replies = run_apart([f"return unpack({{}}, {one})" for one in ranges])
    assert all("out of bounds" in reply for reply in replies), replies


def test_the_arguments_of_acl_check_cmd_count_as_memory() -> None:
    source = """local text, args = ('x'):rep(1e6), {}
        for i = 1, 70 do args[i] = text end
        return redis.acl_check_cmd('del', unpack(args))"""
    assert b"too much memory" in Shard().run("EVAL", source, 0)


@pytest.mark.parametrize(
    "call",
    [
        "register_function{function_name='f' .. i, callback=type, description=text}",
        "register_contract{name='c' .. i, callback=type, keys=text}",
    ],
)
def test_what_a_library_registers_counts_as_memory(
    call: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "SCRIPT_MEMORY_BYTES_MAX", 4 << 20)
    source = f"#!lua name=a\nlocal text = ('x'):rep(4000) for i = 1, 1100 do redis.{call} end"
    assert b"too much memory" in Shard().run("FUNCTION", "LOAD", source)


def test_a_script_may_change_the_settings_of_cjson_often() -> None:
    source = "for _ = 1, 200 do cjson.encode_number_precision(2) end return cjson.encode({1 / 3})"
    assert Shard().run("EVAL", source, 0) == b"$6\r\n[0.33]\r\n"


@pytest.mark.slow
def test_a_function_with_varargs_may_get_fewer_arguments_than_it_names() -> None:
    """Lua overruns its stack only if the function's frame is at the end, so each script tries many depths."""
    sources = []
    for count in (5, 40):
        names = ", ".join(f"p{number}" for number in range(count))
        function = f"local function f({names}, ...) local m = math return select('#', ...) end "
        for depth in range(1, 60):
            others = ", ".join(f"v{number}" for number in range(depth))
            source = (
                f"{function} return coroutine.wrap(function() local {others} return (f()) end)()"
            )
            sources += [source, f"return loadstring([[{source}]])()"]
    assert set(run_apart(sources)) == {":0"}


VARARGS = [
    "local function f(a, b, c, d, ...) return a, d, select('#', ...), ... end "
    "return show(f()) .. show(f(1, 2, 3, 4)) .. show(f(1, nil, 3, 4, nil, 6, nil))",
    "local t = {n = 7} function t:f(a, b, c, ...) return self.n, c, (...), #{...} end "
    "return show(t:f(1, 2, 3, 4, 5))",
    "local function f(a, b, c, d, ...) return d, arg.n, arg[1] end return show(f(1, 2, 3, 4, 5))",
    "local function f(a, b, c, d, ...) if a then for _ = 1, 2 do end elseif b then end "
    "local function g(x, ...) return ... end return g(...) end return show(f(1, 2, 3, 4, 5, 6)) .. show(...)",
    "local function f(a, --[=[ ) ]] end ]=] b, -- (, end\r c, d --[[,]], ... --[[)]]) "
    "return 'end\\'...', \"\\\\\", [[end ...]], ... end return show(f(1, 2, 3, 4, 5))",
    "local function f(a, b, c, select, ...) local x = ... (show)() return x, ... .. 'y' end "
    "return show(f(1, 2, 3, 4, 5))",
    "local function f(a,\nb,\nc,\nd,\n...)\nerror(...) end "
    "return select(2, pcall(f, 1, 2, 3, 4, 'x')):match(':%d+: x')",
]  # fmt: skip
SHOW = """local function show(...)
    local parts = {...}
    for i = 1, select('#', ...) do parts[i] = tostring(parts[i]) end
    return '(' .. table.concat(parts, ' ') .. ')'
end """


@pytest.mark.parametrize("source", VARARGS)
def test_functions_with_varargs_mean_the_same_as_in_plain_lua(source: str) -> None:
    from lupa import lua51

    text = lua51.LuaRuntime(encoding=None).execute(f"\n{SHOW}{source}".encode())
    reply = b"$%d\r\n%b\r\n" % (len(text), text)
    shard = Shard()
    assert shard.run("EVAL", f"\n{SHOW}{source}", 0) == reply
    library = f"#!lua name=a\n{SHOW} redis.register_function('f', function(_, _, ...) {source} end)"
    shard.run("FUNCTION", "LOAD", library)
    assert shard.run("FCALL", "f", 0) == reply


def test_gfind_has_the_same_limits_as_gmatch() -> None:
    shard = Shard()
    shard.scripts.run_us_max = 100
    reply = shard.run("EVAL", "return ('a'):rep(20):gfind('(b?)%1' .. ('a*'):rep(6) .. 'b')()", 0)
    assert b"ran for too long" in reply


@pytest.mark.parametrize(
    ("count", "value"), [(4000, "rank"), (1000, "prefix .. ('%05d'):format(rank)")]
)
def test_the_time_limit_ends_a_sort_that_needs_quadratic_time(count: int, value: str) -> None:
    """In this order, Lua's quicksort always chooses a bad pivot."""
    shard = Shard()
    shard.scripts.run_us_max = 300
    source = f"""local t, n, prefix = {{}}, {count}, ('x'):rep(900)
        for i = 1, n do
          local rank = i >= n / 2 and 2 * i - n + 1 or i % 2 == 1 and i - 1 or n + i
          t[i] = {value}
        end """
    assert shard.run("EVAL", source + "return #t", 0) == b":%d\r\n" % count
    assert b"ran for too long" in shard.run("EVAL", source + "table.sort(t)", 0)


@pytest.mark.parametrize("command", [("EVAL", "return #KEYS + #ARGV"), ("FCALL", "f")])
@pytest.mark.parametrize("keys", [0, 5000])
def test_the_time_limit_includes_passing_many_arguments(
    command: tuple[str, str], keys: int
) -> None:
    """Lua hashes only some bytes of a long string, so similar arguments can take quadratic time."""
    shard = Shard()
    body = "redis.register_function('f', function(keys, args) return #keys + #args end)"
    shard.run("FUNCTION", "LOAD", f"#!lua name=a\n{body}")
    words = [*command, keys, *range(5000)]
    assert shard.run(*words) == b":5000\r\n"
    # Each look at the clock lets a millisecond pass.
    shard.scripts.now_us = itertools.count(step=1000).__next__
    shard.scripts.run_us_max = 20_000
    assert shard.run(*command, 0, "few") == b":1\r\n"
    assert b"ran for too long" in shard.run(*words)


def test_the_time_limit_ends_slow_searches_in_a_single_character() -> None:
    shard = Shard()
    shard.scripts.run_us_max = 200
    reply = shard.run("EVAL", "return ('a'):find('(b?)%1' .. ('a*'):rep(300) .. 'b')", 0)
    assert b"ran for too long" in reply


@pytest.mark.parametrize(
    ("call", "result"),
    [
        ("math.max(unpack(t))", 100),
        ("math.min(unpack(t))", 100),
        ("#string.char(unpack(t))", 60),
        ("#('%d'):rep(#t):format(unpack(t))", 180),
    ],
)
def test_functions_in_c_get_only_a_limited_amount_of_text(call: str, result: int) -> None:
    """They convert each argument to a number anew, even if all are the same long string."""
    source = (
        "local t, text = {}, (' '):rep(ARGV[1]) .. 100 for i = 1, 60 do t[i] = text end return "
    )
    shard = Shard()
    assert shard.run("EVAL", source + call, 0, 1000) == b":%d\r\n" % result
    assert b"nothing was changed" in shard.run("EVAL", source + call, 0, 1_200_000)


@pytest.mark.parametrize(
    "loop",
    [
        "table.foreachi({('d'):rep(7000):byte(1, -1)}, string.byte)",
        "('x'):rep(1e5):gsub('.', setmetatable({}, {__index = {}}))",
    ],
)
def test_the_time_limit_ends_loops_in_c_whose_steps_can_be_slow(loop: str) -> None:
    """A step can convert a long string to a number, or go through a hundred metatables."""
    shard = Shard()
    assert shard.run("EVAL", f"local _ = {loop}", 0) == b"$-1\r\n"
    shard.scripts.run_us_max = 10
    assert b"ran for too long" in shard.run("EVAL", f"local _ = {loop}", 0)


def test_a_script_looks_at_the_clock_before_each_gsub_with_a_long_replacement() -> None:
    """Empty captures take time, but no memory, so nothing else would make the hook run sooner."""

    def looks(copies: int) -> int:
        shard, clock = Shard(), itertools.count()
        shard.scripts.now_us = lambda: next(clock)
        source = """local text, replacement = ('x'):rep(1000), ('%0'):rep(ARGV[1])
            for _ = 1, 20 do text = text:gsub('', replacement) end return #text"""
        assert shard.run("EVAL", source, 0, copies) == b":1000\r\n"
        return next(clock)

    assert looks(100) >= looks(1) + 20


def test_a_restore_does_not_compare_each_name_with_each_library(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    comparisons = itertools.count()

    class Name(bytes):
        __hash__ = bytes.__hash__

        def __eq__(self, other: object) -> bool:
            next(comparisons)
            return bytes(self) == other

    shard = Shard()
    for number in range(50):
        source = f"#!lua name=l{number}\nredis.register_function('f{number}', type)"
        shard.run("FUNCTION", "LOAD", source)
    monkeypatch.setattr(functions, "_library_name", Name)
    payload = seal(LIBRARIES, msgspec.msgpack.encode([b"#!%d" % one for one in range(100)]))
    assert b"No functions registered" in shard.run("FUNCTION", "RESTORE", payload)
    assert next(comparisons) < 100


def test_a_scripts_own_error_about_memory_keeps_its_text():
    assert b"on host 3" in Shard().run("EVAL", "error('not enough memory on host 3')", "0")


@pytest.mark.parametrize(
    "loop",
    [
        "('x'):rep(1e4):gsub('.', ('a'):gmatch('.*x'))",
        "table.sort(t)",
    ],
)
def test_the_time_limit_ends_loops_in_c_that_call_a_slow_function_in_c(loop: str) -> None:
    """The iterator of gmatch can search again in each call, and `next` can pass a million empty places."""
    source = f"""local one, t = setmetatable({{}}, {{__lt = coroutine.running}}), {{}}
        for i = 1, 1000 do t[i] = one end
        local _ = {loop}"""
    shard = Shard()
    assert shard.run("EVAL", source, 0) == b"$-1\r\n"
    shard.scripts.run_us_max = 20
    assert b"ran for too long" in shard.run("EVAL", source, 0)


def test_garbage_does_not_fill_the_memory_of_a_script_that_keeps_more_than_half() -> None:
    source = """local text, kept = ('x'):rep(1e6), {}
        for i = 1, 45 do kept[i] = text .. i end
        for i = 1, 60 do local _ = text .. 'y' .. i end
        return #kept"""
    assert Shard().run("EVAL", source, 0) == b":45\r\n"


def test_the_arguments_of_an_earlier_script_take_no_memory_from_the_next() -> None:
    source = """local text, kept = ('x'):rep(1e6), {}
        for i = 1, 55 do kept[i] = text .. i end
        return #kept"""
    shard = Shard()
    assert shard.run("EVAL", "return #ARGV", 0, b"a" * 15_000_000) == b":1\r\n"
    assert shard.run("EVAL", source, 0) == b":55\r\n"


@pytest.mark.parametrize(
    ("source", "number"),
    [
        ("return (select(2, cmsgpack.unpack_one(cmsgpack.pack(5, 6), '1')))", 6),
        ("return (select(3, cmsgpack.unpack_limit(cmsgpack.pack(5, 6, 7), '2', '1')))", 7),
        ("return (cmsgpack.unpack_limit(cmsgpack.pack(5, 6, 7), 1.5, 0.5))", 1),
        ("local t = {5} table.insert(t, 0, 7) return t[0] + t[2]", 12),
        ("return select('#', xpcall(error, function() return 1, 2 end))", 2),
    ],
)
def test_unusual_arguments_mean_the_same_as_in_redis(source: str, number: int) -> None:
    assert Shard().run("EVAL", source, 0) == b":%d\r\n" % number


@pytest.mark.parametrize(
    "source",
    [
        "work(ARGV[1])",
        "work(redis.pcall('GET', 'long'))",
        "coroutine.wrap(work)(('x'):rep(1e7))",
        "work(coroutine.wrap(string_of)(1e7))",
        "local go = coroutine.wrap(function() work(coroutine.yield()) end) go() go(string_of(1e7))",
    ],
)
def test_a_script_with_a_long_string_soon_looks_at_the_clock(source: str) -> None:
    """A comparison of such strings can take a tenth of a second, and allocates nothing."""

    def looks(comparisons: int) -> int:
        prelude = f"""
            local function string_of(size) return ('x'):rep(size) end
            local function work(text) for _ = 1, {comparisons} do local _ = text == text end end
            """
        shard, long, calls = Shard(), b"x" * 10_000_000, itertools.count()
        shard.run("SET", "long", long)
        shard.scripts.now_us = lambda: next(calls) * 0
        assert shard.run("EVAL", prelude + source, 0, long * ("ARGV" in source)) == b"$-1\r\n"
        return next(calls)

    assert looks(300) - looks(0) > 2


@pytest.mark.slow
@pytest.mark.parametrize("call", ["call", "pcall"])
@pytest.mark.parametrize(("count", "size"), [(3, 12_000_000), (7, 6_000_000), (11, 3_000_000)])
def test_garbage_does_not_fill_the_memory_of_a_script_that_keeps_long_replies(
    call: str, count: int, size: int
) -> None:
    source = f"""local kept = {{}}
        for i = 1, {count} do kept[i] = redis.{call}('GETRANGE', 'text', i, -1) end
        for i = 1, 60 do redis.{call}('GETRANGE', 'text', 1, 1e6 + i) end
        return #kept"""
    shard = Shard()
    shard.run("SET", "text", bytes(size))
    assert shard.run("EVAL", source, 0) == b":%d\r\n" % count


def test_a_switch_of_coroutines_does_not_look_at_the_clock_while_the_memory_stays_the_same() -> (
    None
):
    """Any node with a few hundred scripts has this much memory, and the looks made generators slow."""
    source = """local kept, sum = ('x'):rep(1e6), 0
        for number in coroutine.wrap(function() for i = 1, 2000 do coroutine.yield(i) end end) do
          sum = sum + number
        end
        return sum"""
    shard, calls = Shard(), itertools.count()
    shard.scripts.now_us = lambda: next(calls) * 0
    assert shard.run("EVAL", source, 0) == b":2001000\r\n"
    assert next(calls) < 500


@pytest.mark.slow
@pytest.mark.parametrize("ending", ["while true do end", "redis.call('GET', 'elsewhere')"])
def test_the_arguments_of_a_stopped_script_take_no_memory_from_the_next(ending: str) -> None:
    shard = Shard(0, 0)
    shard.scripts = ScriptCache(run_us_max=1000)
    assert shard.run("EVAL", ending, 0, b"a" * 30_000_000).startswith(b"-")
    assert shard.run("EVAL", "return #(ARGV[1] .. 'x')", 0, b"b" * 18_000_000) == b":18000001\r\n"


def test_the_long_arguments_of_a_script_leave_the_variables_of_libraries_alone() -> None:
    code = "local n = 0 redis.register_function('next', function() n = n + 1 return n end)"
    shard = Shard()
    shard.run("FUNCTION", "LOAD", "#!lua name=lib\n" + code)
    assert shard.run("FCALL", "next", 0) == b":1\r\n"
    assert shard.run("EVAL", "return #ARGV", 0, b"a" * 20_000_000) == b":1\r\n"
    assert shard.run("FCALL", "next", 0) == b":2\r\n"


def test_the_time_limit_ends_an_insert_at_a_negative_position() -> None:
    """Lua can rebuild a nearly full table for each empty position that it passes."""
    shard = Shard()
    shard.scripts.run_us_max = 10
    assert shard.run("EVAL", "table.insert({}, -10, 1)", 0) == b"$-1\r\n"
    assert b"ran for too long" in shard.run("EVAL", "table.insert({}, -1e4, 1)", 0)


@pytest.mark.parametrize("position", ["-0.5", "-1", "-1.5", "'-2'", "-3", "-5"])
def test_an_insert_at_a_negative_position_moves_the_same_as_in_plain_lua(position: str) -> None:
    from lupa import lua51

    source = f"""{SHOW} local t = {{1, 2, [0] = 'a', [-1] = 'b', [-3] = 'c', [-6] = 'd'}}
        return show(table.insert(t, {position}, 'new')) .. show(unpack(t, -7, 4))"""
    text = lua51.LuaRuntime(encoding=None).execute(source.encode())
    assert Shard().run("EVAL", source, 0) == b"$%d\r\n%b\r\n" % (len(text), text)


@pytest.mark.parametrize(
    "call", ["table.remove(t, 1)", "table.insert(t, '1', 1)", "table.insert(t, 0.5, 1)"]
)
def test_the_time_limit_ends_a_shift_over_holes(call: str) -> None:
    """Lua can rebuild a nearly full table for each hole, so that one call took minutes."""
    shard = Shard()
    shard.scripts.run_us_max = 50
    assert shard.run("EVAL", "local t = {} for i = 1, 1e4 do t[i] = i end " + call, 0) == b"$-1\r\n"
    assert b"ran for too long" in shard.run("EVAL", with_holes(15) + call, 0)


@pytest.mark.parametrize("position", ["1", "2.5", "'3'", "40", "#t", "#t + 1", "0", "-3"])
@pytest.mark.parametrize("call", ["table.remove(t, {})", "table.insert(t, {}, 'new')"])
def test_a_shift_over_holes_moves_the_same_as_in_plain_lua(call: str, position: str) -> None:
    from lupa import lua51

    source = f"""{SHOW} {with_holes(13)} for key in pairs(t) do t[key] = key end
        setmetatable(t, {{__index = error, __newindex = error}})
        local result, left = show({call.format(position)}), {{}}
        for key, value in pairs(t) do left[#left + 1] = key .. '=' .. value end
        table.sort(left)
        return result .. show(unpack(left))"""
    text = lua51.LuaRuntime(encoding=None).execute(source.encode())
    assert Shard().run("EVAL", source, 0) == b"$%d\r\n%b\r\n" % (len(text), text)


def test_a_script_with_much_memory_does_not_ask_the_clock_all_through_a_shift() -> None:
    """A table that served as a queue became 35 times slower."""
    shard = Shard()
    asked = []
    shard.scripts.now_us = lambda: asked.append(None) or 0
    source = """local t = {} for i = 1, 5000 do t[i] = i end
        for i = 1, 100 do table.insert(t, 1, table.remove(t, 2)) end return t[1]"""
    assert shard.run("EVAL", source, 0, bytes(30 << 20)) == b":1\r\n"
    assert 200 < len(asked) < 5000


COROUTINES = "local all = {} for i = 1, 10000 do all[i] = coroutine.wrap(function() end) end"


def test_the_coroutines_of_an_earlier_script_take_no_memory() -> None:
    shard, used = Shard(), []
    for source in ("return 1", COROUTINES):
        shard.run("EVAL", source, 0)
        shard.run("EVAL", "return 1", 0)
        shard.scripts.interpreter._clear(False)
        used.append(shard.scripts.interpreter._memory())
    assert used[1] - used[0] < 100_000


def test_the_time_limit_ends_a_coroutine_that_a_library_has_kept() -> None:
    source = """#!lua name=kept
        local step
        redis.register_function('step', function()
          step = step or coroutine.wrap(function() coroutine.yield(1) for i = 1, 1e7 do end end)
          return step()
        end)"""
    shard = Shard()
    shard.run("FUNCTION", "LOAD", source)
    assert shard.run("FCALL", "step", 0) == b":1\r\n"
    shard.run("EVAL", COROUTINES, 0)
    shard.run("EVAL", "return 1", 0)
    shard.scripts.interpreter._clear(False)
    shard.scripts.run_us_max = 1000
    assert b"ran for too long" in shard.run("FCALL", "step", 0)


def test_looking_for_varargs_takes_little_memory() -> None:
    source = b"local function f(a, b, c, d, ...) return ... end return {" + b"1," * 2000 + b"}"
    tracemalloc.start()
    try:
        assert rewritten(source) != source
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < 64 * len(source)


@pytest.mark.parametrize("source", ["(' or'):rep(3e4)", "'return 1'"])
def test_a_script_whose_time_is_over_loads_no_further_source(
    source: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Python reads each source, which takes far longer than the hook expects of an instruction."""
    read: list[int] = []

    def slow(text: bytes) -> bool:
        read.append(len(text))
        return is_tangled(text)

    monkeypatch.setattr("quoit.data.scripts.interpreter.is_tangled", slow)
    shard = Shard()
    shard.scripts.now_us = lambda: len(read) * shard.scripts.run_us_max
    script = f"local source = {source} while true do loadstring(source) end"
    assert b"ran for too long" in shard.run("EVAL", script, 0)
    assert len(read) == 3  # The first one is the script itself.


@pytest.mark.slow
def test_nothing_stops_a_script_while_lua_enlarges_a_table_with_colliding_keys() -> None:
    """A documented limit. These keys collide only in the larger table, so they are quick to insert."""

    def longest_step_ns(distance: int) -> int:
        shard, looks = Shard(), []
        shard.scripts.now_us = lambda: looks.append(time.thread_time_ns()) or 0
        source = "local t, d = {}, ARGV[1] + 0 for i = 1, 2^13 + 1 do t[2^52 + i * d] = true end"
        assert shard.run("EVAL", source, 0, distance) == b"$-1\r\n"
        return max(later - earlier for earlier, later in itertools.pairwise(looks))

    assert longest_step_ns(2**14 - 1) > 5 * min(longest_step_ns(1) for _ in range(3))


@pytest.mark.parametrize(
    "replacement", ["{}", "tonumber", beyond("nothing stops a gsub that copies captures", "'%1'")]
)
def test_the_time_limit_ends_a_gsub_that_looks_up_many_words(replacement: str) -> None:
    """Lua compares each word with all strings that have the same hash, which can be all earlier words."""
    source = f"return #ARGV[1]:gsub('%S+', {replacement})"
    shard, text = Shard(), "word " * 50_000
    assert shard.run("EVAL", source, 0, text) == b":250000\r\n"
    shard.scripts.run_us_max = 20
    assert b"ran for too long" in shard.run("EVAL", source, 0, text)


@pytest.mark.parametrize("command", ["SCRIPT", "FUNCTION"])
def test_a_first_line_with_many_quoted_options_takes_little_memory(command: str) -> None:
    source = b"#!lua" + b" flags=''" * 50_000 + b"\nreturn 1"
    shard = Shard()
    tracemalloc.start()
    try:
        reply = shard.run(command, "LOAD", source)
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert reply.startswith(b"$40" if command == "SCRIPT" else b"-ERR Invalid metadata")
    assert peak < 12 * len(source)


def test_a_gsub_of_single_letters_looks_them_up_without_the_hook() -> None:
    """The hook makes it up to ten times slower, and single letters cannot collide."""
    shard = Shard()
    shard.scripts.run_us_max = 20
    assert (
        shard.run("EVAL", "return #ARGV[1]:gsub('[a-z]', {})", 0, "a" * 110_000) == b":110000\r\n"
    )

"""Scripts that mean harm or go wrong: each ends soon with an error, changes nothing, and leaves an
interpreter that works. What scripts can do is compared with a real server (tests/compare/test_scripts.py)."""

import gc
import random
import sys
import time
import tracemalloc
from weakref import ref

import msgspec
import pytest
from tests.unit.data.conftest import Shard

from quoit.base import limits
from quoit.data.commands import scripting
from quoit.data.errors import BatchFull, CommandError
from quoit.data.scripts import interpreter
from quoit.data.table import COMMANDS, Context

WRITE = "redis.call('set', KEYS[1], 'changed') "


@pytest.fixture
def shard() -> Shard:
    return Shard()


@pytest.fixture
def clock(shard: Shard) -> None:
    """Time passes. Only for scripts that have to fail: any other can be late on a busy machine."""
    shard.scripts.now_us = lambda: time.monotonic_ns() // 1000


def evaluate(shard: Shard, source: str, *args: str) -> bytes:
    return shard.run("EVAL", source, 1, "k", *args)


def fails(shard: Shard, source: str, text: bytes = b"") -> None:
    """The script ends with an error that has `text` in it, changes nothing, and the next one works."""
    reply = evaluate(shard, WRITE + source)
    assert reply.startswith(b"-") and text in reply, reply[:300]
    assert shard.run("GET", "k") == b"$-1\r\n"
    assert evaluate(shard, "return #('abc'):rep(10) + #KEYS") == b":31\r\n"


def test_a_script_that_fails_changes_nothing_and_a_caught_call_only_its_own(shard):
    fails(shard, "error('no')", b"no")
    fails(shard, "redis.call('incr', KEYS[1])", b"not an integer")
    assert evaluate(
        shard, WRITE + "redis.pcall('incr', KEYS[1]) return redis.call('get', KEYS[1])"
    ) == (b"$7\r\nchanged\r\n")
    assert shard.run("GET", "k") == b"$7\r\nchanged\r\n"
    reply = evaluate(shard, "redis.call('del', KEYS[1]) return redis.error_reply('MY own')")
    assert reply == b"-MY own\r\n" and shard.run("EXISTS", "k") == b":0\r\n"


@pytest.mark.parametrize(
    "condition",
    [
        "math.random(nil) < 1",
        "math.random(false, 10) < 1",
        "math.random(1, nil) == 1",
        "math.random(2, 2, 3) == 2",
        "unpack({7}, false, 'x') == 7",
        "xpcall(function() end)",
        "collectgarbage('generational', {}) == 0",
        "loadstring('return true', false)()",
        "load(function() end, false)",
        "load(setmetatable({}, {__call = function() end}))",
        "coroutine.wrap(load)(function() coroutine.yield(7) end) == 7",
        "cjson.encode_max_depth(5, 6) == 5",
        "cjson.encode_keep_buffer(true, 1)",
        "cjson.encode_sparse_array(true, 1, 2, 3)",
        "cmsgpack.unpack_one('a', false) == -1",
        "cmsgpack.unpack_limit('a', 1, false) == -1",
        "bit.tobit('1_0') == 10",
        "struct.pack('b', '9_7') == 'a'",
        "string.rep(1, 2^32 + 2) == '11'",
        "string.rep(1, 1/0) == ''",
        "('a'):rep(1e4):find(('a'):rep(2000), false, true) == 1",
        "('a'):rep(30):find(('a*'):rep(9) .. '$', false) == 1",
        "('a'):rep(30):match(('a*'):rep(9) .. '$', false)",
        "('a'):rep(30):gsub(('a*'):rep(9) .. '$', '', false) == ''",
        "redis.set_repl(0/0) == nil",
    ],
)
def test_odd_arguments_that_earlier_releases_accepted_still_work(shard, condition):
    assert evaluate(shard, f"return ({condition}) and 1") == b":1\r\n"


ENDLESS = [
    "while true do end",
    "while true do pcall(function() while true do end end) end",
    "while true do pcall(redis.call, 'get', 'k') end",
    "while true do xpcall(function() while true do end end, function() while true do end end) end",
    "xpcall(function() error('x') end, function() while true do end end)",
    "coroutine.wrap(function() while true do end end)()",
    "while true do coroutine.resume(coroutine.create(function() while true do end end)) end",
    "local function f() return f() end f()",
    "local function f() pcall(f) return f() end f()",
    "local function f() xpcall(f, f) return f() end f()",
    "local function f() pcall(f) redis.pcall('echo', ('x'):rep(1e5)) return 1 + f() end f()",
    "local function f() pcall(string.gsub, 'aaa', 'a', f) return f() end f()",
    "local function f() coroutine.resume(coroutine.create(f)) return f() end f()",
    "local function f(n) if n > 0 then for i = 1, 20 do coroutine.wrap(f)(n - 1) end end end f(40)",
    "return setmetatable({}, {__index = function() while true do end end}).x",
    "error(setmetatable({}, {__tostring = function() while true do end end}))",
    "local f = function() while true do end end error(setmetatable({}, {__index = f, __newindex = f}))",
    "table.sort({3, 2, 1}, function() while true do end end)",
    "('x'):gsub('x', function() while true do end end)",
    "load(function() return ' ' end)",
    "for i = 1, 1e9 do loadstring('return 1') end",
    "(('a'):rep(30)):find(('a?'):rep(30) .. ('a'):rep(30))",
    "(('a'):rep(5000)):find('(b?)%1.-.-.-.-b')",
    "(('a'):rep(5000)):match('^(a*)*(a*)(a*)(a*)b')",
    "(('a'):rep(5000)):gsub('a*a*a*a*b', '')",
    "for _ in (('a'):rep(5000)):gmatch('a*a*a*a*b') do end",
]


@pytest.mark.parametrize("source", ENDLESS)
def test_an_endless_script_is_stopped(shard, clock, source):
    shard.scripts.run_us_max = 10_000
    reply = evaluate(shard, WRITE + source)
    assert reply.startswith(b"-"), reply[:300]
    shard.scripts.run_us_max = 1 << 40
    assert shard.run("GET", "k") == b"$-1\r\n"
    assert evaluate(shard, "return #KEYS") == b":1\r\n"


HEAVY = [
    "local t = s .. i",
    "s:upper()",
    "s:lower()",
    "s:reverse()",
    "s:rep(2)",
    "s:gsub('x', 'y')",
    "s:find('y')",
    "s:find('xxy', 1, true)",
    "for _ in s:gmatch('y') do end",
    "('%q'):format(s)",
    "table.concat(t)",
    "table.maxn(t)",
    "table.sort(t)",
    "loadstring('--' .. i .. s)",
    "cjson.encode(s)",
    "cjson.encode({s, i})",
    "cjson.decode('\"' .. s .. '\"')",
    "cmsgpack.pack(s, i)",
    "struct.pack('s', s)",
    "struct.size(('b'):rep(1e4))",
    "redis.sha1hex(s)",
    "redis.log(1, s)",
    "redis.call('exists', 'k')",  # stands for a command that takes long
    "pcall(error)",
]
"""Single instructions of Lua that take long."""


@pytest.mark.parametrize("step", HEAVY)
def test_a_script_looks_at_the_clock_whenever_it_may_have_run_for_long(shard, step):
    """A hundred steps have fewer instructions than the script runs until the hook's first call."""
    shard.scripts.now_us = iter(range(0, 1 << 40, 1000)).__next__
    shard.scripts.run_us_max = 10_000
    source = f"""
        local s, t = ('x'):rep(2e5), {{}}
        for i = 1, 10 do t[i] = s end
        for i = 1, 100 do {step} end
        return 'done'"""
    assert b"ran for too long" in evaluate(shard, source)


GREEDY = [
    "local t = {} for i = 1, 1e9 do t[i] = i end",
    "local s = 'x' while true do s = s .. s end",
    "return string.rep('x', 1e9)",
    "return ('x'):rep(2^31 - 1)",
    "local s = ('x'):rep(1e6) local t = {} for i = 1, 1e6 do t[i] = s .. i end",
    "local t = {} for i = 1, 1e4 do t[i] = ('x'):rep(1e5) end return table.concat(t)",
    "local t = {} while true do pcall(function() while true do t[#t + 1] = ('x'):rep(1e6) .. #t end end) end",
    "local s = ('x'):rep(3e7) return {s, s, s, s}",
    "local s = ('x'):rep(1e7) local t = {} for i = 1, 20 do t[i] = redis.call('echo', s .. i) end",
    "local t = {} for i = 1, 1e7 do t[i] = coroutine.create(print or type) end",
    "return redis.sha1hex(('x'):rep(4e7) .. ('y'):rep(4e7))",
    "local function f(...) return f(1, ...) end f()",
    "local function f() return 1 + f() end f()",
]


@pytest.mark.parametrize("source", GREEDY)
def test_a_script_that_takes_too_much_memory_is_stopped(shard, clock, source):
    fails(shard, source)


COPIES = [
    "redis.call('echo', unpack(t))",
    "redis.pcall('sadd', 'k', unpack(t))",
    "bit.bor(unpack(t))",
    "struct.pack(('s'):rep(70), unpack(t))",
]


@pytest.mark.parametrize("step", COPIES)
def test_arguments_count_although_they_are_all_the_same_string(shard, step):
    """Python gets a copy of each. 7,999 times 16 MB would end the process."""
    source = f"local s, t = ('x'):rep(1e6), {{}} for i = 1, 70 do t[i] = s end return {step}"
    fails(shard, source, b"needed too much memory")


def test_a_script_keeps_no_values_that_it_has_replaced(shard):
    """Only the first value of a key is needed to undo the script."""
    step = "redis.call('set', KEYS[1], ('x'):rep(1e5) .. i)"
    tracemalloc.start()
    try:
        assert evaluate(shard, f"for i = 1, 100 do {step} end return 1") == b":1\r\n"
        assert tracemalloc.get_traced_memory()[1] < 3_000_000
    finally:
        tracemalloc.stop()


@pytest.mark.xfail(strict=True, reason="the pages of a deleted collection still count")
def test_a_script_gets_back_the_room_of_a_temporary_collection(shard):
    shard.view.bytes_max = 200_000
    step = "redis.call('rpush', KEYS[1], text, text) redis.call('del', KEYS[1])"
    source = f"local text = ('x'):rep(2e4) for i = 1, 10 do {step} end return 1"
    assert evaluate(shard, source) == b":1\r\n"


def test_scripts_that_were_sent_once_do_not_pile_up_in_the_interpreter(shard, monkeypatch):
    """Their memory would count for each later script, whose clock is then checked far more often."""
    monkeypatch.setattr(interpreter, "_DEFINED_MAX", 10)
    name = shard.run("SCRIPT", "LOAD", "return 7").split()[1]
    for number in range(200):
        assert evaluate(shard, f"return #'{number:020000}'") == b":20000\r\n"
    assert int(evaluate(shard, "return gcinfo()")[1:]) < 2000
    assert shard.run("EVALSHA", name, 0) == b":7\r\n"


@pytest.mark.parametrize("is_replaced", [True, False])
def test_old_copies_of_a_library_do_not_pile_up_in_the_interpreter(shard, is_replaced):
    source = """#!lua name=cache
        local kept = {}
        redis.register_function('fill', function() for n = 1, 20000 do kept[n] = n end return %d end)"""
    shard.run("FUNCTION", "LOAD", source % 0)
    for number in range(20):
        if is_replaced:
            shard.run("FUNCTION", "LOAD", "REPLACE", source % number)
        else:
            shard.scripts.renew_libraries()
        assert shard.run("FCALL", "fill", 0) == b":%d\r\n" % (number * is_replaced)
    assert int(evaluate(shard, "return gcinfo()")[1:]) < 2000


def test_loading_many_libraries_again_does_not_collect_garbage_for_each_of_them(shard):
    """That would take seconds with some hundred libraries. A weak table shows each collection."""
    source = "#!lua name=l%d\nredis.register_function('f%d', function() end)"
    for number in range(20):
        shard.run("FUNCTION", "LOAD", source % (number, number))
    shard.scripts.renew_libraries()
    watcher = """#!lua name=watcher
        local weak = setmetatable({{}}, {__mode = 'v'})
        redis.register_function('collected', function()
          local is_gone = weak[1] == nil
          weak[1] = {}
          return is_gone and 1 or 0
        end)"""
    shard.run("FUNCTION", "LOAD", watcher)
    collections = 0
    for number in range(20):
        shard.run("FCALL", f"f{number}", 0)
        collections += int(shard.run("FCALL", "collected", 0)[1:])
    assert collections < 5


def test_a_library_still_runs_after_its_replacement_was_refused(shard):
    source = "#!lua name=one\nredis.register_function('seven', function() return 7 end)"
    shard.run("FUNCTION", "LOAD", source)
    assert shard.run("FUNCTION", "LOAD", "REPLACE", "#!lua name=one\n").startswith(b"-ERR")
    assert shard.run("FCALL", "seven", 0) == b":7\r\n"


def test_a_garbage_collection_does_not_hide_why_a_script_was_stopped(make_shard):
    """The hook may stop the script again in its last instructions. lupa then builds an error message, and a
    collection at that moment lets the hook run a third time."""
    shard = make_shard(0, 100)
    source = "for n = 1, ARGV[1] do end return redis.call('get', 'elsewhere')"
    expected = shard.run("EVAL", source, 0, 0)
    lua = shard.scripts.interpreter
    unhook, collections = lua._unhook, []

    def after_a_collection():
        collections.append(lua._clear(False))
        unhook()

    lua._unhook = after_a_collection
    for instructions in range(0, interpreter._FIRST_LOOK, 5):
        assert shard.run("EVAL", source, 0, instructions) == expected
    assert collections


def test_a_long_message_is_cut_before_it_waits_for_the_log(shard):
    logged = []
    context = Context(
        scripts=shard.scripts, trace=lambda event, **facts: logged.append(facts["message"])
    )
    source = b"redis.log(redis.LOG_NOTICE, 'begins' .. ('x'):rep(1e6))"
    scripting.eval_(shard.view, [b"EVAL", source, b"0"], context)
    assert logged[0].startswith("begins") and len(logged[0]) == limits.SCRIPT_LOG_BYTES_MAX


def test_all_changes_of_a_script_are_undone(shard):
    shard.run("MSET", "k", 1, "old", 1)
    shard.run("RPUSH", "list", *range(2000))
    engine, counts = dict(shard.engine), dict(shard.counts)
    source = """
        for i = 1, 3 do
          redis.call('set', 'k', i) redis.call('del', 'k', 'old') redis.call('set', 'new', i)
          redis.pcall('lpush', 'new', 1) redis.call('lset', 'list', 5, i) redis.call('set', 'k', i)
          redis.call('del', 'new') redis.call('rpop', 'list') redis.call('sadd', 'old', i)
          if ARGV[1] == '1' then redis.call('flushdb') redis.call('rpush', 'list', i) end
          redis.call('copy', 'old', 'copy')
        end
        local sizes = {redis.call('dbsize'), redis.call('llen', 'list')}
        if ARGV[2] then error('no') end
        return sizes"""
    for flushes in (0, 1):
        failing = [b"EVAL", source.encode(), b"0", b"%d" % flushes, b"fails"]
        replies = shard.batch(failing, [b"DBSIZE"], failing, [b"LLEN", b"list"])
        assert replies[0].startswith(b"-") and replies[1::2] == [b":3\r\n", b":2000\r\n"]
        assert (shard.engine, shard.counts) == (engine, counts)
    assert shard.run("EVAL", source, 0, 0) == b"*2\r\n:4\r\n:1997\r\n"
    assert shard.run("DBSIZE") == b":4\r\n"


ESCAPES = [
    "return python",
    "return python.eval('1')",
    "return redis.call.__globals__",
    "return getmetatable(redis.call).x",
    "return debug.getregistry()",
    "return io.open('/etc/passwd')",
    "return os.execute('true')",
    "return os.getenv('HOME')",
    "return require('os')",
    "return package.loaded",
    "return dofile('/etc/passwd')",
    "return loadfile('/etc/passwd')",
    "return getfenv(0)",
    "return setfenv(1, {})",
    "return newproxy()",
    "return string.dump(function() end)",
    "assert(loadstring('\\27Lua'))()",
    "assert(load(function() return '\\27Lua' end))()",
    "getmetatable('').__index = nil",
    "setmetatable('', {})",
    "string.format = nil",
    "redis.call = nil",
    "_G.x = 1",
    "KEYS.x.y = 1",
    "return unpack({}, 0, 2^31 - 1)",
    "return {unpack({}, 1, 1e8)}",
    "return (('a'):rep(1e6)):find(('a?'):rep(1e6))",
    "local function f() coroutine.wrap(f)() end f()",
    "local function f() return (('x'):gsub('x', f)) end f()",
    "local t = {} t[1] = t return t",
    "local t = {} t.map = t return t",
    "table.insert({}, -2^31, 1)",
    "return struct.pack('i99999999999', 1)",
    "return struct.pack('!3i', 1)",
    "return struct.unpack('c99999999999', 'x')",
    "return cmsgpack.unpack(('\\221\\255\\255\\255\\255'):rep(1000))",
    "return cmsgpack.unpack(('\\145'):rep(1e6))",
    "return cjson.decode(('['):rep(1e6))",
    "local t = {} t[1] = t return cjson.encode(t)",
    "redis.log(1e300, 'x')",
    "redis.setresp(0/0)",
    "redis.log(0/0, 'x')",
    "return struct.unpack('b', 'x', 1/0)",
    "return struct.unpack(('b'):rep(1e5), ('x'):rep(1e5))",
    "local s, p = ('x'):rep(1e5), ('x'):rep(1e3) return s:find(p, 0/0, true) + s:find(p, 2.5, true) + nil",
    "return ('x'):rep(1e5):find(('x'):rep(1e3), 1/0, true).x",
    "redis.call('eval', 'return 1', 0)",
    "redis.call('script', 'flush')",
]


@pytest.mark.parametrize("source", ESCAPES)
def test_a_script_cannot_leave_its_world(shard, clock, source):
    fails(shard, source)


def test_nothing_of_a_script_reaches_the_next(shard):
    changes = (
        "rawset(_G, 'x', 1) rawset(string, 'upper', type) rawset(redis, 'call', type) rawset(table, 'x', 1) "
        "table.insert(math, 5) cjson.encode_max_depth(1) math.randomseed(7) KEYS[9] = 9 return 1"
    )
    assert evaluate(shard, changes) == b":1\r\n"
    source = (
        "return {('a'):upper(), string.upper('a'), redis.call('echo', 'x'), #math, cjson.encode({{}}), "
        "rawget(_G, 'x') == nil, KEYS[9] == nil}"
    )
    assert evaluate(shard, source) == (
        b"*7\r\n$1\r\nA\r\n$1\r\nA\r\n$1\r\nx\r\n:0\r\n$4\r\n[{}]\r\n:1\r\n:1\r\n"
    )


@pytest.mark.slow
def test_many_scripts_and_much_garbage_leave_memory_for_the_next(shard):
    for number in range(40):
        source = f"local s = ('x'):rep(3e6) for i = 1, 5 do local t = s .. i end return {number}"
        assert evaluate(shard, source) == b":%d\r\n" % number
    assert shard.scripts.size <= limits.SCRIPTS_BYTES_MAX


def test_the_cache_forgets_what_was_not_used_for_longest(shard, monkeypatch):
    monkeypatch.setattr(limits, "SCRIPTS_BYTES_MAX", 3 * 280)
    first, second, *_ = (
        shard.run("SCRIPT", "LOAD", f"return {number}00000")[5:45] for number in (1, 2)
    )
    assert shard.run("EVALSHA", first, 0) == b":100000\r\n"
    shard.run("EVAL", "return 300000", 0)
    shard.run("EVAL", "return 400000", 0)
    assert shard.run("EVALSHA", second, 0).startswith(b"-NOSCRIPT")
    assert shard.run("EVALSHA", first, 0) == b":100000\r\n"


def test_many_short_scripts_take_no_more_memory_than_long_ones(shard, monkeypatch):
    """Some programs write the arguments into the source, so that each one is new."""
    monkeypatch.setattr(limits, "SCRIPTS_BYTES_MAX", 100_000)
    for number in range(1000):
        shard.scripts.add(b"%040d" % number, b"return %d" % number)
    held = sum(sys.getsizeof(one) for pair in shard.scripts.sources.items() for one in pair)
    assert held < 100_000
    shard.scripts.clear()
    assert not shard.scripts.size


def test_a_script_is_stopped_when_its_time_is_over(shard):
    shard.scripts.run_us_max = 90_000
    times = iter(range(0, 1 << 40, 30_000))
    shard.scripts.now_us = lambda: next(times)
    fails(shard, "while true do end", b"90 ms")
    assert next(times) < 10 * 30_000, "it was not stopped for its instructions"


LIMITER = """
local now = redis.call('TIME')
redis.call('ZREMRANGEBYSCORE', KEYS[1], 0, now[1] - 60)
if redis.call('ZCARD', KEYS[1]) >= 10 then return 0 end
redis.call('ZADD', KEYS[1], now[1], now[1] .. now[2])
return 1"""


def test_a_rate_limiter_counts_all_requests_of_a_batch(shard):
    replies = shard.batch(*[[b"EVAL", LIMITER.encode(), b"1", b"limit"]] * 60)
    assert replies.count(b":1\r\n") == 10


def moment(shard: Shard) -> int:
    seconds, part = shard.run("EVAL", "return redis.call('time')", 0).split(b"\r\n")[2:5:2]
    return int(seconds) * 1_000_000 + int(part)


def test_each_script_has_a_time_of_its_own_that_stands_still_while_it_runs(shard):
    same = (
        "local a, b = redis.call('time'), redis.call('time') return a[1] == b[1] and a[2] == b[2]"
    )
    assert evaluate(shard, same) == b":1\r\n"
    part = Shard(100, 200)
    part.scripts = shard.scripts
    times = [moment(one) for one in (shard, part) * 5]
    shard.now_ms -= 5
    times.append(moment(shard))
    assert times == sorted(set(times)) and times[-1] < shard.now_ms * 1000 + 10_000
    shard.now_ms += 100
    assert moment(shard) == shard.now_ms * 1000


def test_a_script_can_measure_how_long_it_takes(shard):
    shard.scripts.now_us = iter(range(0, 1 << 40, 1000)).__next__
    source = "local start = os.clock() while os.clock() - start < 0.02 do end return 'done'"
    assert evaluate(shard, source) == b"$4\r\ndone\r\n"


def test_a_shard_with_a_wrong_time_does_not_change_that_of_others(shard):
    wrong = Shard(100, 200)
    wrong.scripts = shard.scripts
    wrong.now_ms += 3_600_000
    for one in (shard, wrong) * 2:
        assert one.now_ms * 1000 <= moment(one) <= one.now_ms * 1000 + 1


def test_a_script_runs_only_on_keys_of_its_shard():
    # The slot of "foo" is 12182.
    part = Shard(12000, 12999)
    assert part.run("EVAL", "return redis.call('set', KEYS[1], 1)", 1, "foo") == b"+OK\r\n"
    reply = part.run("EVAL", WRITE + "return redis.call('get', 'bar')", 1, "foo")
    assert reply.startswith(b"-CROSSSLOT")
    assert part.run("GET", "foo") == b"$1\r\n1\r\n"
    for call in ("'keys', '*'", "'dbsize'", "'scan', 0", "'flushall'"):
        assert part.run("EVAL", f"redis.call({call})", 1, "foo").startswith(b"-CROSSSLOT")


def test_a_read_that_meets_an_expired_key_is_run_as_a_batch(shard):
    shard.run("SET", "k", "v", "PX", 10)
    shard.now_ms += 100
    assert shard.run("EVAL_RO", "return redis.call('exists', KEYS[1])", 1, "k") == b":0\r\n"
    assert shard.batches == 2


@pytest.mark.slow
def test_a_script_that_does_not_fit_into_the_batch_runs_in_the_next(shard):
    source = b"for i = 1, 4 do pcall(redis.call, 'set', KEYS[1] .. i, ARGV[1]) end return 1"
    value = b"x" * (15 << 20)
    shard.view.begin_batch(shard.now_ms, 0, {})
    shard.view.command_start()
    args = [b"EVAL", source, b"1", b"k", value]
    context = scripting.Context(scripts=shard.scripts)
    with pytest.raises(BatchFull):
        scripting.eval_(shard.view, args, context)
    shard.view.command_undo()
    assert shard.view.finish() is None


def test_an_error_of_ours_ends_the_script_and_is_raised(shard, monkeypatch):
    def broken(*_: object) -> bytes:
        raise ZeroDivisionError

    spec = msgspec.structs.replace(COMMANDS[b"GET"], handler=broken)
    monkeypatch.setitem(COMMANDS, b"GET", spec)
    shard.view.begin_batch(shard.now_ms, 0, {})
    args = [b"EVAL", b"while true do pcall(redis.call, 'get', 'k') end", b"0"]
    with pytest.raises(ZeroDivisionError):
        scripting.eval_(shard.view, args, scripting.Context(scripts=shard.scripts))
    monkeypatch.undo()
    shard.view.finish()
    assert evaluate(shard, "return 1") == b":1\r\n"


def test_scripts_of_two_stores_can_run_at_the_same_time(shard):
    # Stores in memory run in the threads of their users. This one runs a script while another is in a call.
    other, get = Shard(), shard.engine.get

    def interrupted(key: bytes) -> bytes | None:
        assert evaluate(other, "return redis.call('SET', 'name', 'other')") == b"+OK\r\n"
        return get(key)

    shard.view._engine_get = interrupted
    source = "redis.call('GET', 'name') redis.call('SET', 'name', 'one') return redis.call('GET', 'name')"
    assert evaluate(shard, source) == b"$3\r\none\r\n"
    assert other.run("GET", "name") == b"$5\r\nother\r\n"
    assert shard.run("GET", "name") == b"$3\r\none\r\n"


def test_an_interpreter_ends_with_its_node():
    shard = Shard()
    evaluate(shard, "return struct.pack('b', redis.call('INCR', 'x'))")
    one = ref(shard.scripts.interpreter)
    del shard
    gc.collect()
    assert one() is None


def test_too_long_a_script_is_refused(shard):
    source = "return 1 --" + "x" * limits.SCRIPT_BYTES_MAX
    assert b"too long" in evaluate(shard, source)
    with pytest.raises(CommandError):
        interpreter.interpreter(shard.scripts).define(b"x", source.encode())


@pytest.mark.parametrize("part", [" or a", " and a", " == 1 then elseif a"])
def test_a_script_that_takes_long_to_compile_is_refused(shard, monkeypatch, part):
    monkeypatch.setattr(limits, "SCRIPT_BRANCHES_MAX", 500)
    source = "local a " + ("if a" if "then" in part else "local b = a")
    end = " then end" if "then" in part else ""
    assert shard.run("EVAL", source + part * 500 + end, 0) == b"$-1\r\n"
    tangled = source + part * 501 + end
    for command in (["EVAL", tangled, 0], ["SCRIPT", "LOAD", tangled]):
        assert b"too many branches" in shard.run(*command)
    assert b"too many branches" in shard.run("FUNCTION", "LOAD", "#!lua name=l\n" + tangled)
    reply = shard.run(
        "EVAL", "return {loadstring(ARGV[1]) == nil, select(2, loadstring(ARGV[1]))}", 0, tangled
    )
    assert b"too many branches" in reply


@pytest.mark.slow
def test_our_pattern_matching_is_that_of_lua():
    """The functions that take over when a search could last, with everything sent to them."""
    from lupa import lua51

    runtime = lua51.LuaRuntime(encoding=None)
    chunk = runtime.eval(b"loadstring")(interpreter.get_data("quoit.data.scripts", "patterns.lua"))
    ours = chunk(interpreter.locate, 4096, -1, lambda: None, lambda callback: callback)
    differ = runtime.execute(
        b"""
        local ours = ...
        local function all(f, ...)
          local found = {pcall(f, ...)}
          if not found[1] then return 'error' end
          for i = 1, 9 do found[i] = tostring(found[i]) end
          return table.concat(found, '|')
        end
        local function words(gmatch)
          return function(s, p)
            local found = {}
            for a, b in gmatch(s, p) do found[#found + 1] = tostring(a) .. ',' .. tostring(b) end
            return table.concat(found, ';')
          end
        end
        return function(s, p, r)
          for _, name in ipairs{'find', 'match'} do
            for _, from in ipairs{1, 3, -2} do
              if all(string[name], s, p, from) ~= all(ours[name], s, p, from) then return name end
            end
          end
          if all(words(string.gmatch), s, p) ~= all(words(ours.gmatch), s, p) then return 'gmatch' end
          for _, r in ipairs{r, function(a) return a == 'a' and 'x' end, {a = 'y'}} do
            if all(string.gsub, s, p, r, 3) ~= all(ours.gsub, s, p, r, 3) then return 'gsub' end
          end
        end
        """,
        ours,
    )
    rng = random.Random(1)
    words = "a b c . %a %A %w [ab] [^a] [%a-] * + - ? * + - ? ( ) () (a (.- %1 %b() %baa %f[%a] ^ $ %% %"
    pieces = [*words.split(" "), "\0", "%z"]
    for _ in range(4000):
        subject = "".join(rng.choice("aabbc() \0") for _ in range(rng.randrange(9))).encode()
        if rng.random() < 0.1:
            subject = b"%^" * 100 + subject  # Only long subjects are searched for plain text first.
        pattern = "".join(rng.choice(pieces) for _ in range(rng.randrange(1, 7))).encode()
        replacement = rng.choice(["", "x", "%0%0", "%1", "[%%]"]).encode()
        assert differ(subject, pattern, replacement) is None, (subject, pattern, replacement)


@pytest.mark.parametrize(
    ("position", "found"), [("0", 1), ("0.5", 1), ("-0.5", 1), ("2.5", 2), ("-2e6", 1)]
)
@pytest.mark.parametrize("length", [100, 1_000_000])
def test_a_plain_search_begins_at_the_same_place_in_long_and_short_strings(
    shard, length, position, found
):
    source = f"return (('x'):rep({length}):find(('x'):rep(20), {position}, true))"
    assert evaluate(shard, source) == b":%d\r\n" % found


def test_a_library_that_means_harm_is_stopped(shard):
    shard.scripts.run_us_max = 1000
    head = "#!lua name=bad\n"
    assert b"too long" in shard.run("FUNCTION", "LOAD", head + "while true do end")
    greedy = "local t = {} while true do t[#t + 1] = ('x'):rep(1e6) .. #t end"
    assert b"too much memory" in shard.run("FUNCTION", "LOAD", head + greedy)
    functions = (
        "redis.register_function('spin', function(keys) redis.call('set', keys[1], 1) while true do end end) "
        "redis.register_function('late', function() redis.register_function('more', function() end) end) "
        "redis.register_function('leak', function() leaked = 1 end)"
    )
    assert shard.run("FUNCTION", "LOAD", head + functions) == b"$3\r\nbad\r\n"
    assert b"too long" in shard.run("FCALL", "spin", 1, "k")
    assert shard.run("EXISTS", "k") == b":0\r\n"
    assert b"can only be called on FUNCTION LOAD" in shard.run("FCALL", "late", 0)
    assert b"readonly table" in shard.run("FCALL", "leak", 0)
    assert evaluate(shard, "return 1") == b":1\r\n"


@pytest.mark.slow
def test_a_library_is_loaded_again_when_its_memory_was_needed(shard):
    code = (
        "#!lua name=lib\nlocal n, kept = 0, {} redis.register_function('next', function(keys, args) "
        "n = n + 1 kept[n] = ('x'):rep(args[1]) .. n return n end)"
    )
    shard.run("FUNCTION", "LOAD", code)
    assert shard.run("FCALL", "next", 0, 1) == b":1\r\n"
    assert shard.run("FCALL", "next", 0, 1) == b":2\r\n"
    assert b":1\r\n" in [shard.run("FCALL", "next", 0, 9_000_000) for _ in range(4)]
    # A library that is so large from the start is loaded for every call.
    large = "#!lua name=large\nlocal s = ('x'):rep(17e6) "
    large += "redis.register_function('size', function() return #s end)"
    shard.run("FUNCTION", "LOAD", large)
    assert [shard.run("FCALL", "size", 0) for _ in range(2)] == [b":17000000\r\n"] * 2


def test_messages_of_earlier_reads_take_no_room(shard):
    """A shard may have readers that publish, and no writes."""
    publish = "for _ = 1, {} do redis.call('PUBLISH', 'c', string.rep('x', 1000)) end return 1"
    shard.run("SET", "k", "v")
    shard.view.bytes_max = 10_000
    for _ in range(20):
        assert shard.run("EVAL_RO", publish.format(1), 0) == b":1\r\n"
    too_much = [b"EVAL_RO", publish.format(20).encode(), b"0"]
    assert shard.run(*too_much).startswith(b"-CROSSSLOT")  # A node runs it again in a batch.
    assert shard.batch(too_much)[0].startswith(b"-ERR too much")

"""Lua scripts: what they may call, how values become replies, and the libraries."""

import re

import hiredis
import pytest

import quoit.gateways.resp.commands  # noqa: F401
from tests.compare.real import Connection, compare

CALLS = r"""
return redis.call('set', KEYS[1], ARGV[1])
return redis.call('get', KEYS[1])
return {redis.call('get', KEYS[1]), redis.call('get', 'none'), redis.call('incr', KEYS[2])}
return redis.call('nope')
local x = redis.call('nope') return x
return redis.call('get')
return redis.call('eval', 'return 1', 0)
return redis.call('multi')
return redis.call('config', 'get', 'x')
return redis.call()
return redis.call('get', {})
return redis.call('get', true)
return redis.call('get', nil)
return redis.pcall('incr', KEYS[1])
redis.call('incr', KEYS[1])
local e = redis.pcall('incr', KEYS[1]) return {type(e), type(e.err), e.err}
local ok, e = pcall(redis.call, 'incr', KEYS[1]) return {ok, type(e), e}
local ok, e = pcall(redis.pcall, 'incr', KEYS[1]) return {ok, type(e), e.err}
return redis.call('ping')
return redis.call('ping', 'x')
return redis.call('echo', 'x')
return {redis.call('echo', 2^52), redis.call('echo', 2^53 + 2), redis.call('echo', -1e18)}
return {redis.call('echo', 2^63), redis.call('echo', -2^63), redis.call('echo', 1e19)}
return {double = 1e17}
return redis.call('incrby', KEYS[2], 1e18)
return redis.call('publish', 'channel', 'text')
return redis.call('spublish', 'channel', 'text')
return redis.call('lastsave') > 1e9
return (redis.call('info', 'server'):match('redis_version:[%d.]+')) ~= nil
local t = {} for i = 1, 7999 do t[i] = i end return redis.call('rpush', KEYS[2] .. 'x', unpack(t))
local t = {} for i = 1, 7900 do t[i] = i end return {redis.call('rpush', KEYS[2] .. 'x', 'a', 'b', unpack(t))}
return {redis.call('lindex', KEYS[2] .. 'x', 4321), redis.call('lindex', KEYS[2] .. 'x', -3579)}
local t = {} for i = 1, 8000 do t[i] = i end return redis.call('rpush', KEYS[2] .. 'x', unpack(t))
return type(gcinfo())
local c = cjson.new() c.encode_number_precision(3) return {c.encode(1.23456), cjson.encode(1.23456)}
return cjson.new().null == cjson.null
local names = {} for name in pairs(redis) do names[name] = true end return names.call and names.sha1hex
for name in pairs(string) do if name == 'rep' then return name end end
return redis.call('type', KEYS[1])
return redis.call('time')[1] + 0 > 1e9
return {redis.call('select', 2), redis.call('set', 'other', 1), redis.call('dbsize')}
return redis.call('dbsize')
return redis.call('mget', KEYS[1], 'none', KEYS[2])
redis.setresp(3) return redis.call('mget', KEYS[1], 'none', KEYS[2])
redis.setresp(3) return redis.call('get', 'none') == nil
return redis.call('get', 'none') == false
return redis.call('object', 'encoding', KEYS[1])
redis.call('select', 99)
redis.call('set', KEYS[1], 1e8) return redis.call('get', KEYS[1])
redis.call('set', KEYS[1], 0.1) return redis.call('get', KEYS[1])
redis.call('set', KEYS[1], 1e20) return redis.call('get', KEYS[1])
redis.call('set', KEYS[1], 1.5e-7) return redis.call('get', KEYS[1])
redis.call('set', KEYS[1], 0.00015) return redis.call('get', KEYS[1])
redis.call('set', KEYS[1], 0.0000015) return redis.call('get', KEYS[1])
redis.call('set', KEYS[1], -123.456) return redis.call('get', KEYS[1])
redis.call('set', KEYS[1], 1/0) return redis.call('get', KEYS[1])
redis.call('set', KEYS[1], -1/0) return redis.call('get', KEYS[1])
redis.call('set', KEYS[1], 0/0) return redis.call('get', KEYS[1])
redis.call('set', KEYS[1], 1e300) return redis.call('get', KEYS[1])
redis.call('set', KEYS[1], 4503599627370497) return redis.call('get', KEYS[1])
redis.call('set', KEYS[1], -9007199254740993) return redis.call('get', KEYS[1])
redis.call('set', KEYS[1], 12345678901234567890123) return redis.call('get', KEYS[1])
"""

VALUES = r"""
return 1
return 3.99
return -3.99
return 1e300
return 'text'
return ''
return 'two\r\nlines'
return true
return false
return nil
return
return {}
return {1, 2, 'three', {4, {5}}}
return {1, nil, 3}
return {true, false, 1.9}
return {ok = 'fine'}
return {ok = 'two\r\nlines'}
return {err = 'MY error'}
return {ok = 1}
return {err = 1, ok = 'yes'}
return {double = 3.5}
return {double = 0.1}
return {double = 1e20}
return {double = 1/0}
return {double = 'x'}
return {map = {a = 1}}
return {map = {}}
return {set = {a = true}}
return {big_number = '123456789012345678901234567890'}
return {verbatim_string = {format = 'txt', string = 'abc'}}
return {verbatim_string = {format = 'txt'}}
return {verbatim_string = {format = 1, string = 'abc'}}
redis.setresp(3) return {true, false}
redis.setresp(3) return true
redis.setresp(2) return true
redis.setresp(4)
redis.setresp()
return redis.error_reply('MY error')
return redis.error_reply('-MY error')
return redis.error_reply('error')
return redis.error_reply(1)
return redis.error_reply()
return redis.status_reply('fine')
return redis.status_reply({})
return {1, redis.error_reply('ERR inside')}
return {KEYS, ARGV, #KEYS, #ARGV}
return function() end
return {1, function() end, 2}
return setmetatable({}, {__index = function() return 1 end})
return redis.sha1hex('a')
return redis.sha1hex(12)
return redis.sha1hex()
return redis.log(redis.LOG_DEBUG, 'x', 1, {})
return redis.replicate_commands()
return redis.set_repl(redis.REPL_ALL)
return redis.set_repl(99)
return redis.acl_check_cmd('get', 'x')
return redis.acl_check_cmd('nope')
return redis.breakpoint()
"""

LANGUAGE = r"""
x = 1
return x
return nosuch.field
redis.x = 1
string.x = 1
local a = nil; a.b = 1
error('boom')
error('boom', 0)
error({err = 'MY own'})
error({err = 'plain'})
error({1, 2})
error()
error(nil)
error(12)
syntax error here
return 'unfinished
return {pcall(error, 'x')}
return {pcall(error, {err = 'x'})}
return {pcall(error)}
return {pcall(error, {1, 2})}
return {pcall(function(...) return ... end, 1, 2)}
return {xpcall(function() error('x', 0) end, function(e) return e .. '!' end)}
return {xpcall(function() return 1, 2 end, type)}
return {select(2, 'a', 'b', 'c')}
return {unpack({1, 2, 3}, 2)}
return {unpack({1, 2, 3}, 2, 3)}
return _VERSION
return type(_G)
return _G.KEYS[1]
return {type(print), 1}
return {type(os), type(os.clock), type(os.clock())}
return type(require)
return #KEYS + #ARGV
local f = loadstring('return 1 + 1') return f()
local f, e = loadstring('return +') return e
local parts = {'return ', '7'} local f = load(function() return table.remove(parts, 1) end) return f()
local c = coroutine.wrap(function(a) local b = coroutine.yield(a + 1) return b * 2 end) return {c(1), c(10)}
local c = coroutine.create(function() error('x', 0) end) return {coroutine.resume(c)}
return {coroutine.status(coroutine.create(function() end))}
return ('%d items'):format(3)
return {('x'):rep('3'), ('abc'):sub('2'), ('abc'):find('c', '2'), unpack({1, 2, 3}, '2', '3')}
local t = {1} table.insert(t, '1', 5) return {t, math.floor('1.5'), math.random('1')}
return {('abc'):upper(), #'abc', ('abc'):sub(2), ('x'):rep(3), ('x'):rep(-1)}
return {('a,b,c'):find(',', 1, true), ('a,b'):match('(%a),(%a)'), ('abc'):gsub('%w', '%0%0')}
local t = {} for w in ('one two'):gmatch('%a+') do t[#t + 1] = w end return t
return {tostring(nil), tostring(1.5), tostring(1e15), tonumber('0x10'), tonumber('z', 36)}
return {math.floor(1.5), math.max(1, 2), math.huge, -math.huge}
math.randomseed(5) return {math.random(100), math.random(1, 1000), tostring(math.random())}
math.randomseed(-5) return {math.random(100), math.random(1, 1000), tostring(math.random())}
local t = {3, 1, 2} table.sort(t) return t
local t = {1, 2} table.insert(t, 1, 0) table.insert(t, 3) return {t, table.remove(t), table.concat(t, '-')}
"""

LIBRARIES = r"""
return cjson.encode({1, 2, {a = 1}, 'x/y"\n\1\127\\é', 1.5, 1e20, cjson.null, true, {}})
return cjson.encode({[1] = 1, [5] = 2})
return cjson.encode({[1] = 1, [100] = 2})
return cjson.encode({[1.5] = 1})
return cjson.encode({[true] = 1})
return cjson.encode('x')
return cjson.encode(0.1)
return cjson.encode(1/3)
return cjson.encode(123456789012345)
return cjson.encode(1e15)
return cjson.encode(0/0)
return cjson.encode(pairs)
return cjson.encode({a = pairs})
return cjson.encode(nil)
return cjson.encode()
local t = {} for i = 1, 1001 do t = {t} end return cjson.encode(t)
local t = {} for i = 1, 999 do t = {t} end return #cjson.encode(t)
local t = cjson.decode('{"a": [1, 2.5, "x"], "b": {"c": null}}') return {t.a, t.b.c == cjson.null}
return cjson.decode('["\\u00e9\\ud83d\\ude00\\n\\/\\"", "é", ""]')
return cjson.decode(' [ ] ')
return cjson.decode(' 12 ')
return cjson.decode('"x"')
return cjson.decode('')
return cjson.decode('[1,')
return cjson.decode('[1 2]')
return cjson.decode('[1,]')
return cjson.decode('{"a" 1}')
return cjson.decode('{"a": 1,}')
return cjson.decode('{a: 1}')
return cjson.decode('{"a": }')
return cjson.decode('{"a": 1 "b"}')
return cjson.decode('[1] 2')
return cjson.decode('tru')
return cjson.decode('nul')
return cjson.decode('x')
return cjson.decode('["x')
return cjson.decode('["\\x"]')
return cjson.decode('["\\u12"]')
return cjson.decode('["\\ud800"]')
return cjson.decode('012')
return cjson.decode('0x1F')
return cjson.decode('1e')
return cjson.decode('-')
return cjson.decode(('['):rep(1001))
return cjson.decode(('['):rep(1000) .. (']'):rep(1000)) ~= nil
return cjson.decode()
return cjson.decode({})
return {cjson.encode_max_depth(), cjson.decode_max_depth(), cjson.encode_number_precision()}
return {cjson.encode_max_depth(1), pcall(cjson.encode, {{}}), cjson.encode_max_depth(1000)}
return {cjson.decode_max_depth(1), pcall(cjson.decode, '[[]]'), cjson.decode_max_depth(1000)}
return {cjson.encode_number_precision(3), cjson.encode(1/3), cjson.encode_number_precision(14)}
return {cjson.encode_sparse_array(true), cjson.encode({[100] = 1}), cjson.encode_sparse_array(false)}
return {cjson.encode_invalid_numbers('null'), cjson.encode({0/0, 1/0}), cjson.encode_invalid_numbers(false)}
return {cjson.encode_invalid_numbers(true), cjson.encode({0/0, 1/0}), cjson.encode_invalid_numbers(false)}
return cmsgpack.pack(1, -1, 127, 128, 255, 256, 65535, 65536, 4294967295, 4294967296, 2^53)
return cmsgpack.pack(-32, -33, -128, -129, -32768, -32769, -2147483648, -2147483649, -2^53)
return cmsgpack.pack(0.5, 0.1, 1/0, -1.5, 1e300)
return cmsgpack.pack('', 'x', ('x'):rep(31), ('x'):rep(32), ('x'):rep(255), ('x'):rep(256))
return cmsgpack.pack(('x'):rep(65536))
return cmsgpack.pack(true, false, nil, {}, {1, 2, 3}, {a = 1}, {[2] = 1}, {{}, {{}}})
local t = {} for i = 1, 16 do t[i] = i end return cmsgpack.pack(t)
local t = {} for i = 1, 20 do t = {t} end return cmsgpack.pack(t)
return cmsgpack.pack()
return {cmsgpack.unpack(cmsgpack.pack(1, -1, 300, -300, 70000, 2^40, -2^40, 'x', true, {1, {3}}))}
return {tostring(cmsgpack.unpack(cmsgpack.pack(0.1))), tostring(cmsgpack.unpack(cmsgpack.pack(0.5)))}
return cmsgpack.unpack(cmsgpack.pack({a = {b = 'c'}})).a.b
return {cmsgpack.unpack_one(cmsgpack.pack(1, 2, 3))}
return {cmsgpack.unpack_one(cmsgpack.pack(1, 2, 3), 2)}
return {cmsgpack.unpack_limit(cmsgpack.pack(1, 2, 3), 2)}
return {cmsgpack.unpack_limit(cmsgpack.pack(1, 2, 3), 0)}
return {cmsgpack.unpack_limit(cmsgpack.pack(1, 2, 3), 0, 1)}
return {cmsgpack.unpack_limit(cmsgpack.pack(1, 2, 3), 2, 1)}
return cmsgpack.unpack('\193')
return cmsgpack.unpack('\217')
return cmsgpack.unpack('\217\5ab')
return cmsgpack.unpack('\221\255\255\255\255')
return cmsgpack.unpack('')
return cmsgpack.unpack({})
return struct.pack('>I2Hbd', '1', 2, 3, 4)
return struct.pack('<bBhHlLTfdi3', -1, 255, -2, 65535, -3, 4, 5, 1.5, 2.5, -6)
return struct.pack('=I4', 7)
return struct.pack('!4 bi4', 1, 2)
return struct.pack('bxxb', 1, 2)
return struct.pack('sc3c0', 'abc', 'defgh', 'ijk')
return struct.pack('c5', 'abc')
return struct.pack('b')
return struct.pack('y', 1)
return struct.pack('i33', 1)
return struct.pack('i', 'x')
return {struct.unpack('>I2Hbd', struct.pack('>I2Hbd', 1, 2, 3, 4))}
return {struct.unpack('<bBhHlLi3', struct.pack('<bBhHlLi3', -1, 255, -2, 65535, -3, 4, -6))}
return {struct.unpack('c2c0', '03abcd')}
return {struct.unpack('c2c0', 'xxabcd')}
return {struct.unpack('bc0s', '\3abcxy\0z')}
return {struct.unpack('b', 'abc', 2)}
return {struct.unpack('i', 'abc')}
return {struct.unpack('s', 'abc')}
return {struct.size('>I2Hbd'), struct.size('!8bd'), struct.size('i')}
return struct.size('s')
return {bit.tobit(0xffffffff), bit.bnot(0), bit.band(12, 10, 8), bit.bor(12, 10), bit.bxor(12, 10)}
return {bit.lshift(1, 31), bit.rshift(-1, 1), bit.arshift(-8, 1), bit.rol(0x12345678, 12)}
return {bit.ror(0x12345678, 12), bit.bswap(1)}
return {bit.tohex(255), bit.tohex(-1, 4), bit.tohex(255, -4), bit.lshift(1, 33), bit.tobit(2.5)}
return bit.band()
return bit.band('x')
return bit.band({})
"""

COMMANDS = [
    ["EVAL", "return 1"],
    ["EVAL", "return 1", "x"],
    ["EVAL", "return 1", "1"],
    ["EVAL", "return 1", "-1"],
    ["EVAL", "return KEYS", "0", "a"],
    ["EVAL_RO", "return redis.call('get', KEYS[1])", "1", "k"],
    ["EVAL_RO", "return redis.call('set', KEYS[1], 1)", "1", "k"],
    ["EVAL_RO", "return {redis.pcall('set', KEYS[1], 1), 2}", "1", "k"],
    ["EVAL", "#!lua\nreturn redis.call('set', KEYS[1], 1)", "1", "k"],
    ["EVAL", "#!lua flags=no-writes\nreturn redis.call('set', KEYS[1], 1)", "1", "k"],
    ["EVAL_RO", "#!lua\nreturn 1", "0"],
    ["EVAL", "#!lua flags=x\nreturn 1", "0"],
    ["EVAL", "#!lua flags=\nreturn 1", "0"],
    ["EVAL", "#!lua flags=no-writes,\nreturn 1", "0"],
    ["EVAL", "#!lua x=x\nreturn 1", "0"],
    ["EVALSHA", "x", "0"],
    ["EVALSHA", "e" * 40, "0"],
    ["EVALSHA", "e0e1f9fabfc9d4800c877a703b823ac0578ff8db", "0"],
    ["EVALSHA", "E0E1F9FABFC9D4800C877A703B823AC0578FF8DB", "0"],
    ["EVALSHA_RO", "e0e1f9fabfc9d4800c877a703b823ac0578ff8db", "0"],
    ["SCRIPT", "LOAD", "return 5"],
    ["SCRIPT", "LOAD", "return +"],
    ["SCRIPT", "LOAD"],
    ["EVALSHA", "4ca238f611c9d0ae4e9a75a5dbac22aedc1e35a3", "0"],
    ["SCRIPT", "EXISTS", "4ca238f611c9d0ae4e9a75a5dbac22aedc1e35a3", "x"],
    ["SCRIPT", "EXISTS"],
    ["SCRIPT", "KILL"],
    ["SCRIPT", "FLUSH", "x"],
    ["SCRIPT", "FLUSH", "SYNC"],
    ["SCRIPT", "EXISTS", "4ca238f611c9d0ae4e9a75a5dbac22aedc1e35a3"],
    ["SCRIPT", "NOPE"],
    ["SCRIPT"],
]

_WHERE = re.compile(
    rb" script: [0-9a-f]{0,40}(, )?(on @user_\w+:\d+\.)?|user_(script|function):\d+: "
)
_NAMES = [
    (b"Valkey command", b"Redis command"),
    (b"Unknown command", b"Unknown Redis command"),
    (b"calling command", b"calling Redis command"),
    (b"for this call", b"for this redis lib call"),
    (b"Command arguments", b"Lua redis lib command arguments"),
    (b"server.", b"redis."),
    (b"No matching script.", b"No matching script. Please use EVAL."),
]
"""Valkey 9 does not name Redis any more."""


def judge(args: list[bytes], ours: bytes, theirs: bytes) -> bool:
    """The same but for where an error was: Valkey does not tell the script's SHA1, and we do not know the
    line of a call whose result is returned at once."""
    if re.search(rb"struct|bit\.|cmsgpack", b" ".join(args)) and theirs[:1] == b"-":
        # Whoever calls these wrongly is told so in other words.
        return ours[:1] == b"-"
    for new, old in _NAMES:
        theirs = theirs.replace(new, old)
    ours, theirs = (_WHERE.sub(b"", reply) for reply in (ours, theirs))
    ours, theirs = (
        reply.replace(b"Error registering functions: ERR ", b"") for reply in (ours, theirs)
    )
    # The lengths of strings that contain such a text.
    ours, theirs = (re.sub(rb"\$\d\d\r\n", b"$\r\n", reply) for reply in (ours, theirs))
    return ours == theirs


@pytest.mark.parametrize("proto", [2, 3])
@pytest.mark.parametrize("text", [CALLS, VALUES, LANGUAGE, LIBRARIES])
def test_scripts(shard, real_port, proto, text):
    real = Connection(real_port, proto)
    shard.proto = proto
    different = []
    for source in text.encode().strip().split(b"\n"):
        try:
            compare(shard, real, [b"EVAL", source, b"2", b"one", b"two", b"a", b"b"], judge)
        except AssertionError as error:
            different.append(str(error).split("\n")[0])
    assert not different, "\n".join(different)


@pytest.mark.parametrize("proto", [2, 3])
def test_commands(shard, real_port, proto):
    real = Connection(real_port, proto)
    real.run([b"SCRIPT", b"FLUSH"])
    shard.proto = proto
    for args in COMMANDS:
        compare(shard, real, [arg.encode() for arg in args], judge)


FUNCTIONS = [
    ["FUNCTION", "LOAD", "x"],
    ["FUNCTION", "LOAD", "#!lua\nreturn 1"],
    ["FUNCTION", "LOAD", "#!lua name=a-b\nreturn 1"],
    ["FUNCTION", "LOAD", "#!lua name=a x=y\nreturn 1"],
    ["FUNCTION", "LOAD", "#!lua name=a name=b\nreturn 1"],
    ["FUNCTION", "LOAD", "#!js name=a\nreturn 1"],
    ["FUNCTION", "LOAD", "#!lua name=a\nreturn 1"],
    ["FUNCTION", "LOAD", "#!lua name=a\nreturn +"],
    ["FUNCTION", "LOAD", "#!lua name=a\nredis.call('get', 'x')"],
    ["FUNCTION", "LOAD", "#!lua name=a\nredis.register_function()"],
    ["FUNCTION", "LOAD", "#!lua name=a\nredis.register_function('f')"],
    ["FUNCTION", "LOAD", "#!lua name=a\nredis.register_function('f', 1)"],
    ["FUNCTION", "LOAD", "#!lua name=a\nredis.register_function('f-g', function() end)"],
    ["FUNCTION", "LOAD", "#!lua name=a\nredis.register_function{x = 1}"],
    ["FUNCTION", "LOAD", "#!lua name=a\nredis.register_function{function_name = 'f'}"],
    ["FUNCTION", "LOAD", "#!lua name=a\nredis.register_function{callback = function() end}"],
    [
        "FUNCTION",
        "LOAD",
        "#!lua name=a\nfor _ = 1, 2 do redis.register_function('f', function() end) end",
    ],
    [
        "FUNCTION",
        "LOAD",
        "#!lua name=lib\nredis.register_function('get1', function(k) return redis.call('get', k[1]) end)",
    ],
    ["FUNCTION", "LOAD", "#!lua name=lib\nredis.register_function('get1', function() end)"],
    ["FUNCTION", "LOAD", "#!lua name=other\nredis.register_function('get1', function() end)"],
    ["FUNCTION", "LOAD", "NOPE", "#!lua name=other\nreturn 1"],
    ["SET", "k", "v"],
    ["FCALL", "get1", "1", "k"],
    ["FCALL", "GET1", "1", "k"],
    ["FCALL", "none", "0"],
    ["FCALL", "get1", "x"],
    ["FCALL", "get1", "2", "k"],
    ["FCALL", "get1", "-1", "k"],
    ["FCALL_RO", "get1", "1", "k"],
    ["FUNCTION", "LIST"],
    ["FUNCTION", "LIST", "WITHCODE"],
    [
        "FUNCTION",
        "LOAD",
        "REPLACE",
        "#!lua name=lib\nlocal n = 0\nredis.register_function{function_name = 'count', "
        "callback = function(keys, args) n = n + 1 return {n, keys, args} end, flags = {'no-writes'}, "
        "description = 'counts'}",
    ],
    ["FCALL", "get1", "1", "k"],
    ["FCALL", "count", "1", "k", "a"],
    ["FCALL_RO", "count", "0", "a"],
    ["FUNCTION", "LIST", "LIBRARYNAME", "l*"],
    ["FUNCTION", "LIST", "LIBRARYNAME", "L*"],
    ["FUNCTION", "LIST", "LIBRARYNAME", "x*"],
    ["FUNCTION", "LIST", "LIBRARYNAME"],
    ["FUNCTION", "LIST", "NOPE"],
    [
        "FUNCTION",
        "LOAD",
        "#!lua name=more\nredis.register_function{function_name = 'bad', callback = function(keys) "
        "return redis.call('set', keys[1], 1) end, flags = {'no-writes'}}",
    ],
    ["FCALL", "bad", "1", "k"],
    ["FUNCTION", "STATS"],
    ["FUNCTION", "DELETE", "more"],
    ["FUNCTION", "DELETE", "more"],
    ["FLUSHALL"],
    ["FCALL", "count", "0"],
    ["FUNCTION", "KILL"],
    ["FUNCTION", "FLUSH", "NOPE"],
    ["FUNCTION", "FLUSH"],
    ["FCALL", "count", "0"],
    ["FUNCTION", "LIST"],
    ["FUNCTION", "NOPE"],
]


@pytest.mark.parametrize("proto", [2, 3])
def test_functions(shard, real_port, proto):
    real = Connection(real_port, proto)
    real.run([b"FUNCTION", b"FLUSH"])
    shard.proto = proto
    different = []
    for args in FUNCTIONS:
        try:
            compare(shard, real, [arg.encode() for arg in args], judge)
        except AssertionError as error:
            different.append(str(error).split("\n")[0])
    assert not different, "\n".join(different)


ONE = "#!lua name=one\nredis.register_function('f', function() return %d end)"
TWO = "#!lua name=two\nredis.register_function('%s', function() return 7 end)"
RESTORED = [
    ["LOAD", ONE % 1],
    ["LOAD", TWO % "g"],
    ["DUMP"],
    ["RESTORE", "dump"],
    ["RESTORE", "dump", "APPEND"],
    ["RESTORE", "dump", "NOPE"],
    ["RESTORE", "dump", "FLUSH", "x"],
    ["RESTORE", "dump", "replace"],
    ["LOAD", "REPLACE", ONE % 2],
    ["DELETE", "two"],
    ["RESTORE", "dump"],
    ["LIST", "WITHCODE"],
    ["RESTORE", "dump", "REPLACE"],
    ["LIST", "WITHCODE"],
    ["FLUSH"],
    ["LOAD", TWO.replace("two", "three") % "G"],
    ["RESTORE", "dump"],
    ["RESTORE", "dump", "REPLACE"],
    ["LIST"],
    ["RESTORE", "dump", "FLUSH"],
    ["LIST"],
    ["FLUSH"],
    ["DUMP"],
    ["RESTORE", "dump"],
    ["RESTORE", "dump", "FLUSH"],
    ["LIST"],
    ["RESTORE"],
    ["DUMP", "x"],
]
"""Subcommands of FUNCTION; `dump` stands for what the last DUMP gave."""


def _text(reply: bytes) -> object:
    reader = hiredis.Reader()
    reader.feed(reply)
    return reader.gets()


def _sorted(reply: bytes) -> object:
    """A reply. Libraries are in no order, so any of them may be the first that exists."""
    found = _text(reply)
    if isinstance(found, list):
        return sorted(found, key=repr)
    return re.sub("Library (one|two)", "Library", repr(found))


@pytest.mark.parametrize("proto", [2, 3])
def test_libraries_are_dumped_and_restored(shard, real_port, proto):
    real = Connection(real_port, proto)
    real.run([b"FUNCTION", b"FLUSH"])
    shard.proto = proto
    dumps = {}
    for args in RESTORED:
        replies = []
        for name, run in (("ours", lambda parts: shard.run(*parts)), ("theirs", real.run)):
            parts = [dumps[name] if arg == "dump" else arg.encode() for arg in args]
            reply = run([b"FUNCTION", *parts])
            if args == ["DUMP"]:
                dumps[name] = _text(reply)
            replies.append(_sorted(reply))
        assert replies[0] == replies[1] or args == ["DUMP"], args
    real.run([b"FUNCTION", b"FLUSH"])


def test_a_dump_that_is_damaged_or_of_a_key_is_refused(shard):
    shard.run(b"FUNCTION", b"LOAD", (ONE % 1).encode())
    shard.run(b"SET", b"k", b"v")
    whole = _text(shard.run(b"FUNCTION", b"DUMP"))
    of_key = _text(shard.run(b"DUMP", b"k"))
    assert b"checksum are wrong" in shard.run(b"FUNCTION", b"RESTORE", whole[:-1], b"FLUSH")
    assert b"not from FUNCTION DUMP" in shard.run(b"FUNCTION", b"RESTORE", of_key, b"FLUSH")
    assert b"Bad data format" in shard.run(b"RESTORE", b"new", b"0", whole)
    assert b"$3\r\none" in shard.run(b"FUNCTION", b"LIST"), "nothing was changed"

"""Small differences of Lua that docs/reference/commands.md states."""

import pytest


@pytest.mark.parametrize(
    "source",
    [
        "return type(getmetatable('')) ~= 'table' and type(getmetatable(math)) ~= 'table'",
        "KEYS, ARGV = 1, 2 return KEYS + ARGV == 3",
        "return redis ~= server",
        "return table.foreach(math, function() return 1 end) == nil",
        "return loadstring('return [[ [[ ]]') == nil and [=[[[]=] == '[['",
        "return struct.pack('d', tonumber('-0')) == struct.pack('d', 0)",
        "return not pcall(bit.tobit, 'nan(1)') and not pcall(struct.pack, 'd', '0x1p9999')",
        "return not pcall(cjson.decode, 'nan(1)')",
        "return bit.tobit(2^52 + 6) == 6",
        "return struct.pack('i9', -1) == string.rep('\\255', 9)",
        "return #struct.pack('!4 b i3', 1, 1) == 4",
        "return not pcall(struct.unpack, string.rep('b', 7001), string.rep('x', 7001))",
        "return not pcall(struct.size, 'y')",
        "return cmsgpack.unpack('\\207\\128' .. string.rep('\\0', 7)) == 2^63",
        "return (function(a, b, c, arg, ...) return arg + ... end)(1, 2, 3, 4, 5) == 9",
        "return (function(a, b, c, d, ...) return ...[1] end)(1, 2, 3, 4, {1})",
        "return #cmsgpack.pack(unpack({}, 1, 7000)) == 7000",
        "return cjson.encode(math) == '{}'",
        "return math.random(2^40, 2^40) == 2^40",
        "return table.remove({1}, 2^32 + 1) == nil",
        "return math.random(nil) < 1",
        "return xpcall(function() end)",
        "return collectgarbage('setpause', 100) == 0 and string.dump == nil",
        "return not pcall(pcall) and getmetatable(cjson.null) == false",
        "return next(redis) == nil",
        "for name in pairs(_G) do if name == 'cjson' then return end end return true",
        "return not pcall(table.insert, {}, -10001, 1)",
        "return not coroutine.resume(coroutine.create(function() load(error) end))",
        "return not pcall(cjson.decode, '123\\0')",
    ],
)
def test_lua_differs_from_that_of_redis_as_documented(shard, source):
    assert shard.run("EVAL", source, 0) == b":1\r\n"


@pytest.mark.parametrize(
    ("arguments", "is_accepted"),
    [
        ("function_name='g', description=type(error)", True),
        ("function_name='g', flags={'NO-WRITES'}", False),
        ("FUNCTION_NAME='g'", False),
        ("function_name=1", False),
        ("function_name='g', description=1", False),
        ("function_name='F'", False),
    ],
)
def test_a_library_registers_its_functions_as_documented(shard, arguments, is_accepted):
    source = (
        "#!lua name=shop\nlocal function f() end redis.register_function('f', f)\n"
        f"redis.register_function{{callback=f, {arguments}}}"
    )
    assert shard.run("FUNCTION", "LOAD", source).startswith(b"$4" if is_accepted else b"-ERR")

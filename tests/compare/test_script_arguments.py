"""Every function that a script can reach, with all combinations of up to two odd arguments.

Both servers must fail, or return the same values and leave the first argument the same. The texts of errors
are not compared. docs/reference/commands.md lists the differences that are allowed here.
"""

import re
from itertools import product

import hiredis
import pytest

import quoit.gateways.resp.commands  # noqa: F401
from tests.compare.real import Connection

HUGE = ["1/0", "0/0", "2^32+2"]
"""What C makes of these as integers depends on the processor."""
VALUES = [
    "nil", "false", "0", "2", "-1", "2.5", "-0.5", "''", "'b'", "' 0x1 '", "'1_0'", r"'A \nb\r\n'", "{}",
    "{3,1,2}", "echo", "fail", "thread()", "cjson.null", *HUGE,
]  # fmt: skip

LONG = "('a'):rep(30), ('a*'):rep(9)"
"""A subject and a pattern for the slower search."""
BEGINNINGS = {
    "bit.band": ["7"],
    "bit.lshift": ["7"],
    "bit.tohex": ["7"],
    "cjson.encode_sparse_array": ["true", "true, 2"],
    "cmsgpack.unpack_limit": ["'abc'"],
    "math.random": ["1"],
    "rawset": ["{}"],
    "redis.acl_check_cmd": ["'ping'"],
    "string.byte": ["'abc'"],
    "string.find": ["'215 2.5'", "'215 2.5', 2.5", f"{LONG} .. '$'"],
    "string.format": ["'%s %5.1f'", "'%q %c'"],
    "string.gsub": ["'215 b'", "'abb', 'b'", f"{LONG} .. '$'"],
    "string.match": ["'215 b'", f"{LONG} .. '$'"],
    "string.sub": ["'abc'"],
    "struct.pack": ["'b'", "'c0s'", "'>fd'"],
    "struct.unpack": ["'c1'", "'b', 'abc'"],
    "table.concat": ["{3,1,2}", "{3,1,2}, ','"],
    "table.insert": ["{3,1,2}", "{3,1,2}, 1"],
    "unpack": ["{3,1,2}"],
}
"""Valid first arguments, after which the odd ones reach the later places."""

NOT_COMPARED = {"__redis__err__handler", "__server__err__handler", "string.dump"}
"""We do not have these."""
VARYING = {"gcinfo", "os.clock", "redis.pcall"}
"""Only success counts, because they return a measurement or the text of an error."""
KEEPS_ALL_BITS = re.compile(
    r"unpack|math.random$|string.(rep|gsub|find|match)|table.(insert|remove)|cjson.*(depth|precision|array)"
    r"|redis.(log|set_repl)|struct.pack"
)
"""Functions that may differ for HUGE numbers."""
DIFFERENT = re.compile(
    r"pcall\(\)|xpcall\((?!echo).+, (?!echo)|getmetatable\(('|cjson.null)|struct.size\((\d|' 0x)"
)
"""Calls that may differ. With a handler that fails, xpcall only returns another text."""
LENIENT = re.compile(
    r"(unpack|xpcall|collectgarbage|load|loadstring|math.random|cjson.(en|de)code_\w+)\("
    r"|cmsgpack.unpack_.*false|(bit|struct)\..*'1_0'|string.(find|match|gsub)\(\('a'\)"
)
"""Calls that may succeed although the real server refuses them, because programs may rely on that."""

NAMES = """
local names = {}
for name, value in pairs(_G) do
  if type(value) == 'function' then
    names[#names + 1] = name
  elseif type(value) == 'table' and name ~= '_G' and name ~= 'server' then
    for field, inner in pairs(value) do
      names[#names + 1] = type(inner) == 'function' and name .. '.' .. field or nil
    end
  end
end
return names
"""

TRY = """
local function echo(...) return ... end
local function fail() error('failed', 0) end
local function thread() return coroutine.create(echo) end
local function shown(value)
  local kind = type(value)
  if kind == 'table' then
    local parts = {}
    for key, item in next, value do
      parts[#parts + 1] = shown(key) .. '=' .. shown(item)
    end
    table.sort(parts)
    return '{' .. table.concat(parts, ',') .. '}'
  elseif kind == 'string' then
    return '"' .. value .. '"'
  end
  return value ~= value and 'nan' or (kind == 'number' or kind == 'boolean') and tostring(value) or kind
end
local function outcome(first, ok, ...)
  return ok and 'gives ' .. select('#', ...) .. shown({...}) .. shown(first) or 'fails'
end
local outcomes = {}
local function try(body, ...)
  math.randomseed(1)
  outcomes[#outcomes + 1] = outcome((...), pcall(body, ...))
end
"""


def _strings(reply: bytes) -> list[str]:
    """The strings of a reply, without the addresses of tables and functions."""
    reader = hiredis.Reader(encoding="latin-1")
    reader.feed(reply)
    found = reader.gets()
    assert isinstance(found, list), found
    return [re.sub(r": 0x[0-9a-f]+", "", one) for one in found]


def _differences(shard, real: Connection, name: str) -> list[str]:
    odd = [args for count in range(3) for args in product(VALUES, repeat=count)]
    calls = odd + [(first, *args) for first in BEGINNINGS.get(name, []) for args in odd]
    if name == "string.rep":
        # A huge count exceeds the memory limit, which ends the whole script.
        calls = [args for args in calls if not {*args[1:]} & {*HUGE}]
    # The real server would keep the settings of its own cjson for later tests.
    body = name.replace("cjson.", "cjson.new().")
    found = []
    for start in range(0, len(calls), 1000):
        some = calls[start : start + 1000]
        lines = "".join(f"try({', '.join((body, *args))})\n" for args in some)
        command = [b"EVAL", f"{TRY}{lines}return outcomes".encode(), b"0"]
        replies = _strings(shard.run(*command)), _strings(real.run(command))
        for args, ours, theirs in zip(some, *replies, strict=True):
            call = f"{name}({', '.join(args)})"
            if ours == theirs or (name in VARYING and "fails" not in (ours, theirs)):
                continue
            if theirs == "fails" and LENIENT.match(call):
                continue
            if not (DIFFERENT.match(call) or (KEEPS_ALL_BITS.search(name) and {*args} & {*HUGE})):
                found.append(f"{call} {ours!r}, but on the real server {theirs!r}")
    return found


@pytest.mark.slow
def test_functions_take_their_arguments_as_on_a_real_server(shard, real_port):
    real = Connection(real_port)
    names = set(_strings(real.run([b"EVAL", NAMES.encode(), b"0"]))) - NOT_COMPARED
    assert names > BEGINNINGS.keys()
    found = [line for name in sorted(names) for line in _differences(shard, real, name)[:5]]
    assert not found, "\n".join(found)


@pytest.mark.parametrize(
    ("script", "reply"),
    [
        ("return string.rep('', 1/0)", b"$0\r\n\r\n"),
        ("return string.rep('x', 2 - 2^32)", b"$0\r\n\r\n"),
        ("math.randomseed(1/0) return math.random(1)", b":1\r\n"),
        ("math.randomseed(0/0) return math.random(1)", b":1\r\n"),
        ("return math.random(2^32, 2^32)", b":4294967296\r\n"),
        ("return struct.unpack('', '', 1e19) > 0", b":1\r\n"),
    ],
)
def test_integers_are_not_cut_to_32_bits(shard, script, reply):
    assert shard.run(b"EVAL", script.encode(), b"0") == reply

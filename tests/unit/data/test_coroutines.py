"""Lua ends the whole process if it has no memory for a coroutine that is not running."""

import subprocess
import sys
from pathlib import Path

import pytest
from lupa import lua51
from tests.unit.data.conftest import Shard

from quoit.wire import resp

# Here `os.clock()` leaves the script no memory, as if it had just reached its limit.
PROGRAM = """
import sys
from tests.unit.data.conftest import Shard
from quoit.data.scripts.interpreter import Interpreter
Interpreter._clock = lambda self: self._limit(self._memory())
shard = Shard()
for number in range(45):
    reply = shard.run("EVAL", sys.argv[1], 0, *range(number))
    assert reply.startswith((b"$-1", b"-ERR the script needed too much memory")), reply
"""
RESUME = """
local function deep(n) return n > 0 and not deep(n - 1) end
local create, switch, clock, unpack = coroutine.create, coroutine.resume, os.clock, unpack
local function resume(thread)
  deep(100) -- The caller's own stack must not have to grow.
  clock()
  switch(thread, unpack(ARGV))
end
local function begun(body)
  local thread = create(body)
  switch(thread)
  return thread
end
"""
CASES = {
    "new": "resume(create(function() end))",
    "suspended": "resume(begun(function() coroutine.yield() end))",
    "ended": "resume(begun(function() end))",
    "failed": "resume(begun(function() local " + "a," * 32 + "b; b() end))",
    "nested too deeply": """
      local function nest(n)
        if n == 0 then resume(create(function() end)) else begun(function() nest(n - 1) end) end
      end
      local depth = 165 + #ARGV
      ARGV = {}
      nest(depth)""",
}


@pytest.mark.slow
@pytest.mark.parametrize("case", CASES)
def test_resuming_a_coroutine_without_memory_does_not_end_the_process(case: str) -> None:
    command = [sys.executable, "-c", PROGRAM, RESUME + CASES[case]]
    subprocess.run(command, cwd=Path(__file__).parents[3], check=True, timeout=120)


@pytest.mark.parametrize("count", [0, 1, 15, 16, 17, 100, 3000])
def test_coroutines_get_the_same_values_as_in_plain_lua(count: int) -> None:
    source = f"""
    local seen, outer = {{}}
    local function note(...)
      local first, second, third = ...
      seen[#seen + 1] = select('#', ...) .. tostring(first) .. tostring(second) .. tostring(third)
    end
    local function resume() note(coroutine.resume(outer, unpack({{1, nil, false}}, 1, {count}))) end
    outer = coroutine.create(function(...)
      note(...)
      resume()
      coroutine.wrap(resume)()
      note(coroutine.yield(...))
      return coroutine.yield()
    end)
    for _ = 1, 4 do resume() end
    note((pcall(coroutine.create, type)), (pcall(coroutine.create, 1)), (pcall(coroutine.resume, 1)))
    return table.concat(seen, ' ')"""
    plain = lua51.LuaRuntime(encoding=None).execute(source.encode())
    assert Shard().run("EVAL", source, 0) == resp.bulk(plain)


def test_a_coroutine_takes_as_many_values_as_unpack_returns() -> None:
    source = "return coroutine.wrap(function(...) return select('#', ...) end)(unpack(ARGV))"
    assert Shard().run("EVAL", source, 0, *range(7999)) == b":7999\r\n"


def test_yield_can_be_the_body_of_a_coroutine_unlike_in_redis() -> None:
    assert Shard().run("EVAL", "return coroutine.wrap(coroutine.yield)(7)", 0) == b":7\r\n"

"""Scripts at the limits of their stacks, and Python exceptions that pass through scripts."""

import gc
import signal
import subprocess
import sys
from itertools import count
from pathlib import Path

import pytest
from tests.known_limits import limit
from tests.unit.data.conftest import Shard

PRELUDE = """
import itertools, signal, sys, threading
from tests.unit.data.conftest import Shard
from quoit.data.scripts.interpreter import Interpreter
shard = Shard()
"""
# After a first overflow, Lua allows exactly 20,000 nested calls.
OVERFLOW = "local function overflow() overflow() end pcall(overflow) "
COUNTER = """#!lua name=counter
local calls = 0
redis.register_function('count', function() calls = calls + 1 return calls end)"""


def status_of(program: str, *args: str) -> int:
    """Run a program that may hang or crash in a process of its own."""
    command = [sys.executable, "-c", PRELUDE + program, *args]
    return subprocess.run(
        command, cwd=Path(__file__).parents[3], check=False, timeout=120
    ).returncode


def interrupt_soon(shard: Shard) -> None:
    looks = count()

    def now_us() -> int:
        if next(looks) == 20:
            raise KeyboardInterrupt
        return 0

    shard.scripts.now_us = now_us


@pytest.mark.slow
@pytest.mark.parametrize(("call", "most"), [("pcall(nest, n - 1)", 200), ("nest(n - 1)", 20_000)])
def test_xpcall_does_not_escape_the_time_limit_where_the_hook_has_no_stack(
    call: str, most: int
) -> None:
    source = f"""{OVERFLOW}
    local function spin() while true do end end
    local function nest(n)
      if n > 0 then {call} else while true do xpcall(spin, type) end end
    end
    nest(tonumber(ARGV[1]))"""
    program = f"""
shard.scripts.now_us = itertools.count(step=300).__next__
for depth in range({most} - 15, {most}):
    shard.run("EVAL", sys.argv[1], 0, depth)
"""
    assert status_of(program, source) == 0


@pytest.mark.slow
def test_many_results_from_python_that_enlarge_a_large_stack_do_not_hang_the_process() -> None:
    source = f"""
    local format, kept = ('b'):rep(6000), {{}}
    local function measure(n, before)
      local {"a," * 140} b
      local now = collectgarbage('count')
      return now - before > 20000 and n or (measure(n + 1, now))
    end
    local function nest(n, _)
      local {"a," * 140} b, c
      if n > 0 then return (nest(n - 1)) end
      while collectgarbage('count') < 62000 do kept[#kept + 1] = #kept .. format end
      struct.unpack(format, format)
    end
    if ARGV[1] then coroutine.wrap(nest)(tonumber(ARGV[1])) end
    return ARGV[1] or coroutine.wrap(measure)(0, math.huge)"""
    program = """
depth = int(Shard().run("EVAL", sys.argv[1], 0)[1:])
replies = [shard.run("EVAL", sys.argv[1], 0, depth + more) for more in range(-20, 80, 30)]
assert any(reply.startswith(b"-ERR the script needed too much memory") for reply in replies), replies
"""
    assert status_of(program, source) == 0


@pytest.mark.slow
def test_a_caught_stack_overflow_leaves_the_next_script_its_memory(shard: Shard) -> None:
    source = f"""{OVERFLOW}
    local function nest(n)
      local {"a," * 119} b
      if n > 0 then nest(n - 1) else pcall(overflow) end
    end
    nest(tonumber(ARGV[1]))"""
    for depth in range(19_990, 19_997):
        shard.run("EVAL", source, 0, depth)
        assert shard.run("EVAL", "for i = 1, 1.1e6 do ARGV[i] = i end return 1", 0) == b":1\r\n"


@pytest.mark.slow
def test_the_arguments_of_an_interrupted_script_do_not_crowd_out_libraries(shard: Shard) -> None:
    interrupt_soon(shard)
    with pytest.raises(KeyboardInterrupt):
        shard.run("EVAL", "while true do end", 0, "x" * 20_000_000)
    gc.collect()
    shard.run("FUNCTION", "LOAD", COUNTER)
    assert [shard.run("FCALL", "count", 0) for _ in range(2)] == [b":1\r\n", b":2\r\n"]


def test_loading_a_library_does_not_swallow_an_interruption(shard: Shard) -> None:
    interrupt_soon(shard)
    with pytest.raises(KeyboardInterrupt):
        shard.run("FUNCTION", "LOAD", "#!lua name=endless\nwhile true do end")
    assert shard.run("EVAL", "return redis.call('PING')", 0) == b"+PONG\r\n"


@pytest.mark.slow
def test_the_deepest_script_fits_into_the_documented_stack_of_a_thread() -> None:
    program = """
from concurrent.futures import ThreadPoolExecutor
threading.stack_size(4 << 20)
assert b"stack overflow" in ThreadPoolExecutor().submit(shard.run, "EVAL", sys.argv[1], 0).result()
"""
    assert status_of(program, "local function f() return (('a'):gsub('a', f)) end f()") == 0


@pytest.mark.slow
def test_an_interruption_without_any_free_memory_hangs_as_documented() -> None:
    """lupa needs Lua's memory for the exception. Remove the limit from limits.md if this test fails."""
    program = """
def clock(self):
    self._limit(self._memory())
    signal.alarm(1)
    raise KeyboardInterrupt
Interpreter._clock = clock
shard.run("EVAL", "os.clock()", 0)
"""
    assert status_of(program) in (-signal.SIGALRM, -signal.SIGABRT, -signal.SIGSEGV)


def test_a_caught_stack_overflow_cannot_hide_a_pop(shard: Shard) -> None:
    source = f"""{OVERFLOW}
    local function nest(n)
      if n > 0 then nest(n - 1) else redis.call('LPOP', KEYS[1], 2) end
    end
    return pcall(nest, tonumber(KEYS[1]))"""
    outcomes = []
    for depth in range(19_980, 20_000):
        shard.run("RPUSH", depth, "a", "b")
        outcomes.append((shard.run("EVAL", source, 1, depth), shard.run("LLEN", depth)))
    kinds = {(reply[:1], length) for reply, length in outcomes}
    assert kinds == {(b":", b":0\r\n"), (b"-", b":2\r\n"), (b"$", b":2\r\n")}


@pytest.mark.slow
@limit("nested calls of gsub need more than 1 MiB of stack")
def test_the_deepest_script_does_not_crash_a_thread_with_a_small_stack() -> None:
    program = """
import resource
resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
threading.stack_size(1 << 20)
threading.Thread(target=shard.run, args=("EVAL", sys.argv[1], 0)).start()
"""
    assert status_of(program, "local function f() return (('a'):gsub('a', f)) end f()") == 0

"""A running node collects its garbage from time to time, and gives free memory back."""

import gc
import os
import platform
import subprocess
import sys
import weakref

import pytest

from quoit.runtime import memory
from quoit.runtime.machine import resident_bytes


class Loop:
    def __init__(self):
        self.timers = {}

    def call_later(self, delay_s, call, *args):
        self.timers[call] = (delay_s, args)

    def run(self, call):
        """Let this timer fire. Returns the time until it fires again."""
        call(*self.timers.pop(call)[1])
        return self.timers[call][0]


class Cycle:
    def __init__(self):
        self.me = self


@pytest.fixture
def loop(monkeypatch):
    """The event loop of a node that has started."""
    loop, threshold = Loop(), gc.get_threshold()
    monkeypatch.setattr(memory.asyncio, "get_running_loop", lambda: loop)
    gc.freeze()  # This spares the test a collection over all of pytest's objects.
    memory.started()
    yield loop
    gc.unfreeze()
    gc.set_threshold(*threshold)


def test_an_old_cycle_is_freed_although_the_node_allocates_nothing(loop):
    for _ in range(2):
        cycle = Cycle()
        gc.collect()
        left = weakref.ref(cycle)
        del cycle
        loop.run(memory._collect)
        assert left() is None


@pytest.mark.parametrize(("resident", "trims"), [(100 << 20, 1), (1 << 30, 0), (None, 0)])
def test_only_a_small_process_pauses_to_give_memory_back(loop, monkeypatch, resident, trims):
    calls = []
    monkeypatch.setattr(memory, "_malloc_trim", calls.append)
    monkeypatch.setattr(memory, "resident_bytes", lambda: resident)
    loop.run(memory._trim)
    assert len(calls) == trims


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="other allocators need no help")
def test_free_memory_between_living_values_goes_back_to_the_system(loop, monkeypatch):
    monkeypatch.setattr(memory, "_TRIMMED_BYTES_MAX", 1 << 40)  # pytest itself may be large.
    values = [bytes([number % 256]) * 50_000 for number in range(800)]
    before = resident_bytes()
    values[:] = values[9::10]
    loop.run(memory._trim)
    assert resident_bytes() < before - 20_000_000


THREADS = """
import threading
from quoit.runtime import memory

def hold():
    value = b"x" * 6_000_000
    together.wait()

memory.share_one_heap()
bytearray(8_000_000)  # From now on, glibc takes smaller values from its heaps.
before, together = memory.resident_bytes(), threading.Barrier(4)
threads = [threading.Thread(target=hold) for _ in range(4)]
for act in (threading.Thread.start, threading.Thread.join):
    for thread in threads:
        act(thread)
memory._malloc_trim(0)
print(memory.resident_bytes() - before)
"""


@pytest.mark.slow
@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="other allocators need no help")
@pytest.mark.parametrize(
    "chosen", ["", "MALLOC_ARENA_MAX=8", "GLIBC_TUNABLES=glibc.malloc.arena_max=8"]
)
def test_what_threads_have_freed_goes_back_unless_the_operator_wants_several_heaps(chosen):
    inherited = {"PYTHONPATH": os.getenv("PYTHONPATH", "")}
    environment = inherited | dict([chosen.split("=", 1)] if chosen else [])
    kept = int(subprocess.check_output([sys.executable, "-c", THREADS], env=environment))
    assert (kept > 10_000_000) == bool(chosen)


@pytest.mark.parametrize(("took_s", "delay_s"), [(0.001, 60), (0.25, 500)])
def test_long_collections_are_rarer(loop, monkeypatch, took_s, delay_s):
    monkeypatch.setattr(memory, "thread_time", iter((0, took_s)).__next__)
    assert loop.run(memory._collect) == delay_s


@pytest.mark.parametrize(("took_s", "delay_s"), [(0.001, 5), (0.01, 20), (0.1, 60)])
def test_memory_goes_back_often_while_that_is_quick(loop, monkeypatch, took_s, delay_s):
    monkeypatch.setattr(memory, "thread_time", iter((0, took_s)).__next__)
    assert loop.run(memory._trim) == delay_s

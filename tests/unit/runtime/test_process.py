"""A running node collects its garbage from time to time."""

import gc
import platform
import weakref

import pytest

from quoit.runtime import process
from quoit.runtime.machine import resident_bytes


class Loop:
    def __init__(self):
        self.timers = []

    def call_later(self, delay_s, call, *args):
        self.timers.append((delay_s, lambda: call(*args)))


class Cycle:
    def __init__(self):
        self.me = self


@pytest.fixture
def loop(monkeypatch):
    """The event loop of a node that has started."""
    loop, threshold = Loop(), gc.get_threshold()
    monkeypatch.setattr(process.asyncio, "get_running_loop", lambda: loop)
    gc.freeze()  # This spares the test a collection over all of pytest's objects.
    process.started()
    yield loop
    gc.unfreeze()
    gc.set_threshold(*threshold)


def test_an_old_cycle_is_freed_although_the_node_allocates_nothing(loop):
    for _ in range(2):
        cycle = Cycle()
        gc.collect()
        left = weakref.ref(cycle)
        del cycle
        loop.timers.pop()[1]()
        assert left() is None


@pytest.mark.parametrize(("resident", "trims"), [(100 << 20, 1), (1 << 30, 0), (None, 0)])
def test_only_a_small_process_pauses_to_give_memory_back(loop, monkeypatch, resident, trims):
    calls = []
    monkeypatch.setattr(process, "_malloc_trim", calls.append)
    monkeypatch.setattr(process, "resident_bytes", lambda: resident)
    loop.timers.pop()[1]()
    assert len(calls) == trims


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="other allocators need no help")
def test_free_memory_between_living_values_goes_back_to_the_system(loop, monkeypatch):
    monkeypatch.setattr(process, "_TRIMMED_BYTES_MAX", 1 << 40)  # pytest itself may be large.
    values = [bytes([number % 256]) * 50_000 for number in range(800)]
    before = resident_bytes()
    values[:] = values[9::10]
    loop.timers.pop()[1]()
    assert resident_bytes() < before - 20_000_000


@pytest.mark.parametrize(("took_s", "delay_s"), [(0.001, 60), (0.25, 500)])
def test_long_collections_are_rarer(loop, monkeypatch, took_s, delay_s):
    monkeypatch.setattr(process, "thread_time", iter((0, took_s)).__next__)
    loop.timers.pop()[1]()
    assert [timer[0] for timer in loop.timers] == [delay_s]


def test_giving_memory_back_does_not_postpone_the_next_collection(loop, monkeypatch):
    spent_s = []
    monkeypatch.setattr(process, "thread_time", lambda: sum(spent_s))
    monkeypatch.setattr(process, "resident_bytes", lambda: 100 << 20)
    monkeypatch.setattr(process, "_malloc_trim", lambda _: spent_s.append(0.1))
    loop.timers.pop()[1]()
    assert spent_s
    assert [timer[0] for timer in loop.timers] == [60]

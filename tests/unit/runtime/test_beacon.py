"""The thread beside the event loop speaks only while that computes, and not for ever."""

import threading

from quoit.runtime.beacon import Beacon, own_processor_time

MS = 1_000


class Process:
    """A process whose event loop is moved by hand, with one peer."""

    def __init__(self):
        self.now_us = self.used = 0
        self.said = []
        self.beacon = Beacon(b"working", lambda: [self], lambda: self.now_us, lambda: self.used)

    def say(self, payload):
        self.said.append(self.now_us)

    def computes(self, us):
        for _ in range(us // (50 * MS)):
            self.now_us += 50 * MS
            self.used += 1
            self.beacon.look()


def test_a_long_command_is_reported_in_time():
    process = Process()
    process.computes(1000 * MS)
    assert process.said[0] <= 150 * MS, "an election can begin after 300 ms"
    assert len(process.said) == 18


def test_the_thread_sleeps_longer_beside_an_idle_event_loop_but_is_not_late():
    process = Process()
    process.now_us = 10 * MS
    assert process.beacon.pause_s() > 0.1
    while process.now_us < 300 * MS:
        process.now_us += round(process.beacon.pause_s() * 1e6)
        process.used += 1
        process.beacon.look()
    assert process.said == [140 * MS, 190 * MS, 240 * MS, 290 * MS, 340 * MS]


def test_an_event_loop_that_runs_needs_no_report():
    process = Process()
    for _ in range(100):
        process.computes(50 * MS)
        process.beacon.loop_runs(process.now_us)
    assert process.said == []


def test_an_event_loop_that_waits_for_a_disk_is_not_reported():
    process = Process()
    process.computes(150 * MS)
    told = len(process.said)
    for _ in range(20):
        process.now_us += 50 * MS
        process.beacon.look()
    assert len(process.said) == told


def test_a_command_without_end_loses_its_node_the_leadership():
    process = Process()
    process.computes(60_000 * MS)
    assert process.said[-1] <= 10_000 * MS


def test_another_thread_can_read_the_processor_time_of_this_one():
    used = own_processor_time()
    before = used()
    while used() == before:
        sum(range(1000))
    seen = []
    thread = threading.Thread(target=lambda: seen.append(used()))
    thread.start()
    thread.join()
    assert seen[0] > before

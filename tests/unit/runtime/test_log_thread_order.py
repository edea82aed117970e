"""The log thread and the event loop in many orders, on a simulated disk. A seed is one order.

Both run in one thread here. Whenever the log thread is about to change the disk, the loop may run first,
as it may in reality: it then hears of finished writes and prepares the next one.
"""

import random

import pytest

from quoit.base.errors import DiskFault
from quoit.runtime import log_thread
from quoit.storage.log import Log
from tests.unit.storage.helpers import entries, new_disk, open_log, update

WRITES = 30


class PowerCut(BaseException):
    """Not an Exception, which the log thread would take for a bug."""


class Idle:
    """A thread that never begins: the test runs what it should do."""

    def __init__(self, **_):
        pass

    def start(self):
        pass


class Run:
    """told     newest entry that the log thread called durable
    errors   failures that it told of; late: successes behind one
    stopped  the node takes no part any more, as after Driver.fail
    left     steps of the disk until the power fails
    """

    def __init__(self, seed):
        self.rng = random.Random(seed)
        self.disk = new_disk(seed)
        self.log, _ = open_log(self.disk)
        self.calls = []
        self.looping = False
        self.next_index = 1
        self.told = 0
        self.errors = self.late = 0
        self.stopped = False
        self.left = self.rng.randrange(1, 300)
        self.thread = log_thread.LogThread(self.log, self, self.done)
        self.thread._queue = self
        self.writes = []
        self.disk.on_step = self.step

    def call_soon_threadsafe(self, call, *args):
        self.calls.append((call, args))

    def submit(self):
        size = self.rng.choice((10, 10, 300, 3_000))
        high = self.next_index + self.rng.randrange(1, 4)
        self.writes.append(self.log.prepare([update(0, entries(self.next_index, high, size=size))]))
        self.next_index = high

    def done(self, write, error):
        if error is not None:
            self.errors += 1
            self.stopped = True
            return
        self.late += self.errors
        if self.stopped:
            return
        self.log.publish(write)
        self.told = write.updates[0].entries[-1].index
        self.log.release()
        try:
            self.submit()
        except DiskFault:
            # The thread has failed, and the loop will be told next.
            self.stopped = True

    def loop(self):
        """The event loop has its turn."""
        self.looping = True
        while self.calls:
            call, args = self.calls.pop(0)
            call(*args)
        self.looping = False

    def step(self, operation, name):
        if self.looping:
            return
        self.left -= 1
        if not self.left:
            raise PowerCut
        if self.rng.random() < 0.005:
            self.rng.choice((self.disk.sync_error, self.disk.full, self.disk.readonly))()
        if self.rng.random() < 0.5:
            self.loop()

    def get(self):
        """What the log thread waits for."""
        self.loop()
        return self.writes.pop(0) if self.writes and self.next_index < 3 * WRITES else None


@pytest.mark.parametrize("first", range(0, 300, 50))
def test_what_was_called_durable_survives_and_nothing_follows_a_failure(first, monkeypatch):
    monkeypatch.setattr(log_thread.threading, "Thread", Idle)
    ends = set()
    for seed in range(first, first + 50):
        run = Run(seed)
        run.submit()
        try:
            run.thread._run()
            run.loop()
            ends.add("failed" if run.errors else "finished")
        except PowerCut:
            ends.add("power cut")
        run.disk.on_step = lambda operation, name: None
        run.loop()
        assert run.errors <= 1
        assert not run.late
        assert not run.stopped or run.errors or run.left <= 0
        run.disk.clear_faults()
        run.disk.crash(torn=True)
        _, recovery = Log.open(run.disk, 8192)
        found = recovery.shards.get(0)
        assert (found.entries[-1].index if found is not None and found.entries else 0) >= run.told
    assert ends == {"failed", "finished", "power cut"}

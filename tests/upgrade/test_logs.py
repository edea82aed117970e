"""All releases use one log in turn, and are killed at any moment, also on small disks."""

import importlib
import random

import pytest

from quoit.sim import disk as simulated
from tests.unit.storage.helpers import SEGMENT_BYTES
from tests.upgrade.releases import RELEASED, next_release, released

MARK_BYTES = 2 << 20
"""What `synced.mark` takes."""


class Killed(Exception):
    """The process ends here."""


class _File(simulated.SimFile):
    def allocate(self, size):
        grows = size - self._inode.room
        if grows > 0 and grows > self._disk.free_bytes():
            raise simulated.DiskFull(f"reserving {size} bytes for {self.name}")
        super().allocate(size)


class SmallDisk(simulated.SimDisk):
    """A disk with `room` bytes. The process is killed when it has made `steps` more changes."""

    def __init__(self, rng, room):
        super().__init__(rng)
        self.room = room
        self.steps = 0
        self.on_step = self.step

    def step(self, operation, name):
        self.steps -= 1
        if self.steps == 0:
            raise Killed

    def open(self, name, *, create=False):
        return _File(self, super().open(name, create=create)._inode, name)

    def free_bytes(self):
        return max(0, self.room - sum(inode.room for inode in self._names.values()))


@pytest.fixture(scope="module")
def releases():
    """The released commits and this code."""
    older = [released(commit) for commit in RELEASED]
    new = next_release(older[-1].protocol)
    with new.active():
        importlib.import_module("quoit.storage.tight")
    return [*older, new]


class Story:
    """One shard's log.

    done     the last entry that was certainly written; `begun` may be there, too
    known    the newest record of which peers have heard
    """

    def __init__(self, seed, releases, monkeypatch):
        self.rng = random.Random(seed)
        self.releases = releases
        self.monkeypatch = monkeypatch
        room = MARK_BYTES + self.rng.choice((2, 8, 30, 1000)) * SEGMENT_BYTES
        self.disk = SmallDisk(random.Random(seed), room)
        self.done = self.begun = self.known = self.compacted = 0
        self.opened = dict.fromkeys(range(len(releases)), 0)
        self.full = 0
        for _ in range(12):
            self.process(self.rng.randrange(len(releases)))
        self.disk.room = 1 << 40
        before = self.opened[len(RELEASED)]
        self.process(len(RELEASED), lives=True)
        assert self.opened[len(RELEASED)] > before

    def process(self, number, lives=False):
        """A process of this release uses the log until it is killed or the disk is full."""
        release, disk, rng = self.releases[number], self.disk, self.rng
        errors = release.part("base.errors")
        for name in ("DiskFull", "DiskFault"):
            self.monkeypatch.setattr(simulated, name, getattr(errors, name))
        disk.steps = 0 if lives else rng.choice((0, rng.randrange(1, 12), rng.randrange(1, 100)))
        try:
            self.use(release, number)
        except errors.DiskFull:
            self.full += 1
        except Killed:
            pass
        disk.steps = 0
        if rng.random() < 0.5:
            disk.crash(torn=rng.random() < 0.5)
        else:
            disk.kill()

    def use(self, release, number):
        rng = self.rng
        if number == len(RELEASED):
            release.part("storage.tight").give_room(self.disk)
        log, recovery = release.part("storage.log").Log.open(self.disk, SEGMENT_BYTES)
        self.opened[number] += 1
        assert not recovery.damaged, recovery.notes
        assert recovery.sequence >= self.known
        found = recovery.shards[0].entries if recovery.shards else []
        last = found[-1].index if found else self.compacted
        assert self.done <= last <= self.begun
        assert [(one.index, one.data) for one in found] == [
            (index, self.data(index)) for index in range(last - len(found) + 1, last + 1)
        ]
        assert last - len(found) <= self.compacted
        self.done = self.begun = last
        is_heard = number < len(RELEASED) or rng.random() < 0.5
        if is_heard and hasattr(log, "heard"):
            log.heard()
        self.known = max(self.known, log.sequence) if is_heard else self.known
        api, agreement = release.part("storage.api"), release.part("quorum.agreement")
        for _ in range(rng.randrange(20)):
            low, self.begun = self.done + 1, self.done + rng.randrange(1, 4)
            new = [
                agreement.Entry(index, 1, 0, self.data(index))
                for index in range(low, self.begun + 1)
            ]
            self.write(log, api.ShardUpdate(0, None, new, None, None, False))
            self.done = self.begun
            if is_heard:
                self.known = log.sequence
            if rng.random() < 0.2:
                self.compacted = self.done
                self.write(log, api.ShardUpdate(0, None, [], None, (self.done, 1), False))
                log.release()

    def data(self, index):
        return b"%d" % index * (index * 37 % 300)

    def write(self, log, update):
        made = log.prepare([update])
        log.commit(made)
        log.note(made)
        log.publish(made)


@pytest.mark.slow
@pytest.mark.parametrize("seeds", [range(20), pytest.param(range(20, 600), marks=pytest.mark.long)])
def test_all_releases_use_one_log(releases, monkeypatch, seeds):
    for seed in seeds:
        Story(seed, releases, monkeypatch)

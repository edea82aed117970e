"""In a random history of one replica, no receipt goes too early, and all of them go in the end."""

from random import Random

import pytest

from quoit.shard import forgetting, pinned
from quoit.shard.forgetting import FORGET_MS, LASTING_MS
from quoit.shard.holders import Holders
from quoit.shard.receipt_format import (
    HEAD,
    HEAD_SIZE,
    TOO_LARGE,
    TOO_OLD,
    pin_key,
    stamp_of,
    with_reply,
)
from quoit.shard.receipts import Once, Receipts, receipts_range
from quoit.storage.memory import MemoryEngine

PREFIX = receipts_range(0)[0]
SECRET = b"+secret\r\n"
LARGE = SECRET * 200
BODIES = (
    b"+OK\r\n",
    SECRET,
    LARGE,
    Holders({3: True}).before(SECRET),
    Holders({2: False, 3: True}).before(SECRET),
    Holders({2: False, 3: True}).before(LARGE),
    Holders({0: False}).before(b""),
)
PLENTY = 1_000_000


class History:
    """A replica's receipts, and what the checks know about them.

    stored   what the engine would hold
    below    the entries in flight
    written  a receipt's stamp -> the true time when it was written
    true_ms  the node's monotonic clock; now_ms: the shard's time, which also jumps
    """

    def __init__(self, random):
        self.random = random
        self.receipts = Receipts(MemoryEngine(), 0)
        self.stored, self.below, self.written = {}, [], {}
        self.true_ms = self.now_ms = 0

    def wait(self, duration_ms):
        self.true_ms += duration_ms
        self.now_ms += duration_ms

    def new_receipts(self):
        self.wait(1)
        self.written[self.now_ms] = self.true_ms
        random, new = self.random, {}
        for _ in range(random.randrange(5)):
            key = PREFIX + bytes([random.randrange(12)]) * 8 + bytes([0, random.randrange(4)])
            new[key] = HEAD.pack(len(self.written), self.now_ms) + random.choice(BODIES)
            if random.random() < 0.2:
                new[pin_key(key)] = HEAD.pack(0, self.now_ms) + b"+OK\r\n"
        return new

    def apply(self, changes):
        self.receipts.apply(changes)
        self.stored = {key: one for key, one in (self.stored | changes).items() if one}

    def outdated(self, *, has_room=True):
        old = self.receipts.forgetting.outdated(
            self.now_ms, self.true_ms * 1000, self.below, has_room=has_room
        )
        assert len(old) <= 2 * forgetting._FORGOTTEN_MAX
        for key, after in old.items():
            self.check(key, after)
        return old

    def check(self, key, after):
        assert not any(key in entry for entry in self.below)
        before = self.stored[key]
        if after == with_reply(before, TOO_LARGE):
            assert before.endswith(LARGE)
            assert forgetting.LARGE_BYTES_MAX < PLENTY
            return
        assert self.true_ms - self.written[stamp_of(before)] >= FORGET_MS
        if after is not None:
            assert before != after == with_reply(before, TOO_OLD)
        elif self.is_of_today(before):
            if is_lasting(before):
                assert forgetting.LASTING_MAX < PLENTY
            if self.is_of_today(self.stored.get(pin_key(key))):
                alike = [one for one in self.stored if is_pin(one) == is_pin(key)]
                assert len(alike) > pinned.PINNED_MAX

    def is_of_today(self, receipt):
        return receipt is not None and stamp_of(receipt) >= self.now_ms - LASTING_MS

    def propose(self):
        new = self.new_receipts()
        self.below.append(self.outdated(has_room=self.random.random() < 0.8) | new)

    def commit(self):
        for _ in range(self.random.randint(0, len(self.below))):
            self.apply(self.below.pop(0))

    def pause(self):
        self.wait(self.random.choice((1000, 15_000, 60_000, FORGET_MS - 2)))

    def jump(self):
        self.now_ms += self.random.choice((FORGET_MS, LASTING_MS // 2, LASTING_MS))

    def step_down(self):
        """Another leader commits some of the entries, and then writes and deletes receipts itself."""
        self.receipts.step_down(max(map(stamp_of, self.stored.values()), default=0))
        self.commit()
        self.below.clear()
        deleted = [key for key in self.stored if self.random.random() < 0.1]
        self.apply(dict.fromkeys(deleted) | self.new_receipts())

    def reload(self):
        self.below.clear()
        self.stored = {key: one for key, one in self.stored.items() if self.random.random() < 0.9}
        self.receipts.load(sorted(self.stored.items()))

    def merge(self):
        others = self.new_receipts()
        self.pause()
        self.propose()
        while self.below:
            self.commit()
        self.apply(self.receipts.merge(sorted(others.items())))

    def erase(self):
        if not self.below:
            self.below.append(self.receipts.forgetting.without_replies(self.now_ms - FORGET_MS))

    def rest(self):
        """Let the leader look for old receipts until it is done."""
        quiet = 0
        for _ in range(1000):
            self.wait(FORGET_MS)
            old = self.outdated()
            self.apply(old)
            # A look that only notes pinned receipts returns nothing.
            quiet = 0 if old else quiet + 1
            if quiet > 2 + len(self.stored) // forgetting._FORGOTTEN_MAX:
                return
        pytest.fail("the leader rewrites receipts for ever")


def is_pin(key):
    return key == pin_key(key)


def is_lasting(receipt):
    return Holders.split(receipt[HEAD_SIZE:])[0].have_changed


STEPS = {
    History.propose: 40,
    History.commit: 30,
    History.pause: 25,
    History.step_down: 3,
    History.merge: 2,
    History.jump: 1,
    History.reload: 1,
    History.erase: 1,
}


@pytest.mark.parametrize("seed", range(20))
def test_every_receipt_goes_but_none_too_early(monkeypatch, seed):
    random = Random(seed)
    for name in ("LASTING_MAX", "_FORGOTTEN_MAX", "_SHORTENED_MAX"):
        monkeypatch.setattr(forgetting, name, random.choice((2, 5, PLENTY)))
    monkeypatch.setattr(forgetting, "LARGE_BYTES_MAX", random.choice((5000, PLENTY)))
    monkeypatch.setattr(pinned, "PINNED_MAX", random.choice((2, 8, PLENTY)))
    history = History(random)
    for step in random.choices(list(STEPS), list(STEPS.values()), k=400):
        step(history)

    history.step_down()
    history.rest()
    assert not any(SECRET in receipt for receipt in history.stored.values())
    assert len(history.stored) <= forgetting.LASTING_MAX + 2 * pinned.PINNED_MAX

    history.wait(LASTING_MS)
    history.rest()
    assert not history.stored


def test_a_pinned_receipt_displaces_no_newer_lasting_one(monkeypatch):
    monkeypatch.setattr(forgetting, "LASTING_MAX", 1)
    history = History(Random(0))
    history.written = {0: 0, 1: 1}
    older, newer = (PREFIX + name * 8 + b"\0\0" for name in (b"a", b"b"))
    history.apply({pin_key(older): HEAD.pack(0, 0) + b"+OK\r\n"})
    history.apply({older: HEAD.pack(1, 0) + Holders({2: False, 3: True}).before(SECRET)})
    history.apply({newer: HEAD.pack(1, 1) + Holders({2: False}).before(b"")})
    history.rest()
    assert newer in history.stored


def test_the_limit_of_pinned_receipts_holds_while_new_ones_keep_coming(monkeypatch):
    monkeypatch.setattr(pinned, "PINNED_MAX", 2)
    history = History(Random(0))
    for place in range(40):
        history.wait(15_000)
        history.written[history.now_ms] = history.true_ms
        key = PREFIX + bytes(9) + bytes([place])
        new = {
            key: HEAD.pack(place + 1, history.now_ms) + SECRET,
            pin_key(key): HEAD.pack(0, history.now_ms) + b"+OK\r\n",
        }
        history.apply(history.outdated() | new)
    assert sum(one.endswith(TOO_OLD) for one in history.stored.values()) <= 2


def test_a_pin_does_not_overtake_the_pop_that_has_left_it():
    receipts, pop = (
        Receipts(MemoryEngine(), 0),
        Once(b"a-client\xff\0", 8, is_again=True, attempt=3),
    )
    receipts.apply(receipts.voided(pop, 0, []) | receipts.pins([pop], 0))
    assert receipts.answer(pop, [], None) is None

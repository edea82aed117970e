"""No event in the program makes a store in memory lose data, repeat a write, or hang.

Each seed runs random commands and interrupts most of them at a random place, in one of the ways that Python
allows. After each command the test reads the store, and every write must have counted once, or have raised an
exception and counted at most once."""

import random
import signal
from collections.abc import Iterator
from typing import Any

import pytest
import redis

import quoit
from quoit.client.store import store_named
from quoit.sim.checkers.stored_data import check_stored_data
from tests.client.interruptions import interrupted

pytestmark = pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
"""Python ignores exceptions in finalizers."""
PLACES = 300
"""Most commands have fewer places at which they can be interrupted."""


RECOVERY = 2500


class TimeUp(Exception):
    """What a time limit raises."""


FAILURES = (TimeUp, RecursionError, KeyboardInterrupt)
"""What a program can get when `fail` interrupts a command."""


@pytest.fixture(autouse=True)
def alarm() -> Iterator[None]:
    def ring(*_: Any) -> None:
        raise TimeUp

    before = signal.signal(signal.SIGALRM, ring)
    yield
    signal.signal(signal.SIGALRM, before)


class _Run:
    """One seed. The lists `first` and `second` get the same elements, in one transaction.

    count  the elements that each list must have
    """

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.on_interrupt = signal.getsignal(
            signal.SIGINT
        )  # Shells let it be ignored in the background.
        self.name = f"interruptions-{seed}"
        self.db = quoit.connect(f"memory:{self.name}", db=self.random.choice((0, 3)))
        self.db.set("important", "data")
        self.count = 0
        self.nested = 0

    def turn(self) -> None:
        write = self.random.choice((self.push, self.push_both, self.push_if_unchanged))
        errors: tuple[type[BaseException], ...]
        event, errors = self.random.choice(
            (
                (self.fail, FAILURES),
                (self.ring, (TimeUp,)),
                (self.use, ()),
                (self.drop, ()),
            )
        )
        if event == self.fail and write == self.push_if_unchanged:
            errors += (redis.WatchError,)
        raised = False
        try:
            with interrupted(self.random.randint(1, PLACES), event):
                write()
        except errors:
            raised = True
            self.fail_again()
        first, second = self.db.lrange("first", 0, -1), self.db.lrange("second", 0, -1)
        assert first == second
        new = len(first) - self.count
        assert new == 1 or (raised and new == 0), (write, event)
        self.count = len(first)

    def fail_again(self) -> None:
        """Interrupt the store while it recovers."""
        try:
            with interrupted(self.random.randint(1, RECOVERY), self.fail):
                self.db.ping()
        except FAILURES:
            pass

    # Writes

    def push(self) -> None:
        self.db.eval(
            "redis.call('RPUSH', KEYS[1], ARGV[1]); redis.call('RPUSH', KEYS[2], ARGV[1])",
            2, "first", "second", self.count,
        )  # fmt: skip

    def push_both(self) -> None:
        with self.db.pipeline() as pipe:
            pipe.rpush("first", self.count).rpush("second", self.count).execute()

    def push_if_unchanged(self) -> None:
        with self.db.pipeline() as pipe:
            pipe.watch("first")
            assert pipe.llen("first") == self.count
            pipe.multi()
            pipe.rpush("first", self.count).rpush("second", self.count).execute()

    # Events

    def fail(self) -> None:
        """Come to a limit, or raise an exception in another way that cannot wait."""
        raise self.random.choice((RecursionError, KeyboardInterrupt, TimeUp))

    def ring(self) -> None:
        signal.raise_signal(signal.SIGALRM)

    def use(self) -> None:
        """Use the store, as a finalizer does."""
        try:
            self.nested += self.db.incr("nested") > 0
        except redis.ConnectionError as error:
            assert "nothing was changed" in str(error)

    def drop(self) -> None:
        """Drop a pipeline that watches keys."""
        try:
            self.db.pipeline().watch("first")
        except redis.ConnectionError as error:
            assert "nothing was changed" in str(error)

    def check(self) -> None:
        """Check that all data are consistent."""
        assert self.db.get("important") == b"data"
        assert int(self.db.get("nested") or 0) == self.nested
        store = store_named(self.name)
        (replica,) = store.node.replicas.values()
        assert check_stored_data(store.engine.data, replica.state) == []
        assert signal.getsignal(signal.SIGINT) is self.on_interrupt


def run(seed: int, turns: int) -> None:
    one = _Run(seed)
    for _ in range(turns):
        one.turn()
    one.check()


@pytest.mark.slow
@pytest.mark.parametrize("seed", [1, 2])
def test_every_interrupted_write_counts_once_or_was_reported(seed: int) -> None:
    run(seed, 40)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(100, 112))
def test_interrupted_writes_for_longer(seed: int) -> None:
    run(seed, 500)

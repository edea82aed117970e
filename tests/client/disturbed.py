"""Programs that are interrupted at any point of a command, and what must hold nevertheless.

 * Every reply belongs to its command. Commands ask for words that occur only once.
 * Every write counts once if it was acknowledged, and at most once if the program got an exception.

`interrupt` raises an exception from a signal handler at a chosen moment in the client's code, so a failure
can be repeated. This works with the address of any store.
"""

import asyncio
import random
import signal
import sys
from collections.abc import Callable
from contextlib import closing, suppress
from typing import Any

import redis

from tests.client.interruptions import is_entering_lock

__all__ = [
    "OPERATIONS",
    "Alarm",
    "Deadline",
    "Ledger",
    "SoftTimeLimit",
    "during",
    "interrupt",
    "moments",
]

_INTERRUPTED = ("redis.", "quoit.client.")
_LATE = "for i = 1, 100000 do end return ARGV[1]"
"""A script that takes so long that the next command begins before the reply."""


class SoftTimeLimit(Exception):
    """What Celery, for example, raises from a signal handler."""


class Deadline(OSError):
    """An exception that looks like an error of the socket."""


class Ledger:
    """What the program knows about its writes.

    words  the number of words so far
    sent   the words of writes that may have been applied
    done   the words of acknowledged writes
    """

    def __init__(self, name: str) -> None:
        self.name = name
        self.words = 0
        self.sent: set[str] = set()
        self.done: set[str] = set()

    def word(self) -> str:
        """A word that has not been used before."""
        self.words += 1
        return f"{self.name}:{self.words}"

    def check(self, db: Any) -> None:
        """Compare the store with what the program knows."""
        found = db.lrange(self.name, 0, -1)
        assert sorted(found) == sorted(set(found)), "a write was applied twice"
        assert self.done - set(found) == set(), "an acknowledged write is missing"
        assert set(found) - self.sent == set(), "a write was applied that nobody sent"
        count = int(db.get(f"{self.name}:count") or 0)
        assert count == len([word for word in found if word.endswith("!")])


def _same(found: Any, expected: Any) -> None:
    # An AssertionError would be the same for the program as any other exception.
    if found != expected:
        raise SystemExit(
            f"the reply {found!r} belongs to another command; {expected!r} was expected"
        )


def _echo(db: Any, ledger: Ledger) -> None:
    word = ledger.word()
    _same(db.echo(word), word)


def _late(db: Any, ledger: Ledger) -> None:
    word = ledger.word()
    _same(db.eval(_LATE, 0, word), word)


def _push(db: Any, ledger: Ledger) -> None:
    word = ledger.word()
    ledger.sent.add(word)
    _same(type(db.rpush(ledger.name, word)), int)
    ledger.done.add(word)


def _error(db: Any, ledger: Ledger) -> None:
    try:
        db.incrby(ledger.name, 1)
    except redis.ResponseError as error:
        _same("WRONGTYPE" in str(error) or "wrong kind" in str(error), True)


def _pipeline(db: Any, ledger: Ledger, transaction: bool = False) -> None:
    words = [ledger.word() for _ in range(3)]
    ledger.sent.update(words)
    with db.pipeline(transaction=transaction) as pipeline:
        for word in words:
            pipeline.echo(word)
            pipeline.rpush(ledger.name, word)
        _same(pipeline.execute()[::2], words)
    ledger.done.update(words)


def _transaction(db: Any, ledger: Ledger) -> None:
    _pipeline(db, ledger, transaction=True)


def _watched(db: Any, ledger: Ledger) -> None:
    """Count in the way that WATCH protects."""
    word = ledger.word() + "!"
    ledger.sent.add(word)
    count = f"{ledger.name}:count"
    with db.pipeline() as pipeline:
        pipeline.watch(count)
        before = int(pipeline.get(count) or 0)
        pipeline.multi()
        pipeline.set(count, before + 1)
        pipeline.rpush(ledger.name, word)
        try:
            pipeline.execute()
        except redis.WatchError:
            return
    ledger.done.add(word)


def _one_connection(db: Any, ledger: Ledger) -> None:
    """A transaction of single commands. What it leaves behind when it is interrupted harms nobody."""
    word = ledger.word()
    ledger.sent.add(word)
    with closing(db.client()) as one:
        one.execute_command("MULTI")
        _same(one.execute_command("ECHO", word), "QUEUED")
        _same(one.execute_command("RPUSH", ledger.name, word), "QUEUED")
        _same(one.execute_command("EXEC")[0], word)
    ledger.done.add(word)


OPERATIONS = (
    _echo, _late, _push, _error, _pipeline, _transaction, _watched, _one_connection,
)  # fmt: skip


def moments(action: Callable[[], None]) -> int:
    """At how many moments `interrupt` could interrupt `action`."""
    count = 0

    def step() -> None:
        nonlocal count
        count += 1

    _run(action, step)
    return count


def interrupt(action: Callable[[], None], moment: int, error: BaseException) -> None:
    """Run `action`, and raise `error` from a signal handler at one of its moments. If it is a CancelledError,
    cancel the task of the program instead."""

    def ring(number: int, frame: object) -> None:
        raise error

    def end() -> None:
        if isinstance(error, asyncio.CancelledError):
            _cancel()
        else:
            signal.raise_signal(signal.SIGALRM)

    before = signal.signal(signal.SIGALRM, ring)
    try:
        with suppress(type(error), redis.WatchError):
            during(action, moment, end)
    finally:
        signal.signal(signal.SIGALRM, before)


def during(action: Callable[[], None], moment: int, do: Callable[[], None]) -> None:
    """Run `action`, and call `do` at one of its moments."""
    left = moment

    def step() -> None:
        nonlocal left
        left -= 1
        # If `do` has run in a finalizer, Python may still report the call that started the collector.
        if left == -1:
            sys.setprofile(None)
            do()

    _run(action, step)


def _cancel() -> None:
    """Cancel the task that plain.py has started, if one is running."""
    with suppress(RuntimeError):
        for task in asyncio.all_tasks():
            # redis-py has tasks of its own.
            if task.get_coro().__name__ == "wait":
                task.cancel()


class Alarm:
    """Raises errors from a signal handler after random times, for programs without a chosen moment."""

    def __init__(self, chance: random.Random, *errors: type[BaseException]) -> None:
        self.chance = chance
        self.errors = errors
        signal.signal(signal.SIGALRM, self._ring)

    def _ring(self, number: int, frame: object) -> None:
        raise self.chance.choice(self.errors)("the program's own")

    def interrupt(self, action: Callable[[], None]) -> None:
        """Run `action` with a time limit."""
        with suppress(*self.errors):
            try:
                signal.setitimer(signal.ITIMER_REAL, self.chance.uniform(50e-6, 5e-3))
                action()
            finally:
                signal.setitimer(signal.ITIMER_REAL, 0)


def _run(action: Callable[[], None], step: Callable[[], None]) -> None:
    """Run `action`, and call `step` whenever Python could run a signal handler in the client's code: when a
    function begins, and after it has returned."""

    def profile(frame: Any, event: str, argument: Any) -> None:
        if event == "c_call" or is_entering_lock(frame, event):
            return
        if frame.f_globals.get("__name__", "").startswith(_INTERRUPTED):
            step()

    before = sys.getprofile()
    sys.setprofile(profile)
    try:
        action()
    finally:
        sys.setprofile(before)

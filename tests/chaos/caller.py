"""`python -m tests.chaos.caller KIND URL SEED NAME SECONDS BOOK`: a program that uses a store while something
interrupts it all the time. Scenarios run several of them.

threads  Exceptions of a signal handler interrupt the main thread. It also forks, and each child goes on with
         the same client. Two other threads share the client and are not interrupted.
tasks    asyncio tasks, of which most are cancelled or have a time limit
"""

import asyncio
import faulthandler
import os
import random
import signal
import sys
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import redis

import quoit
from quoit.client.careful import async_retry, sync_retry
from tests.chaos.receipts import Book

KEYS = 4
OTHERS = 2
"""Threads that are not interrupted."""
TASKS = 12
FORK_EVERY = 60
"""The main thread forks after this many calls, on average."""
CHILD_CALLS = 6
CHILD_S = 20.0
SOON_S, LATE_S = 20e-6, 5e-3
"""An interruption comes within this time after the call began."""
PATIENCE_S = 15.0
"""On a busy machine, an election may take longer than clients usually wait."""
CONNECTIONS = 1000
"""A program that loses a connection with each interruption does not get far."""


class TimeLimit(Exception):
    """What a program may raise from a signal handler."""


INTERRUPTIONS = (TimeLimit, TimeoutError, KeyboardInterrupt)
Command = tuple[str, ...]


@dataclass
class Call:
    """Commands that the program sends at once. ECHO shows whether a reply belongs to its command.

    kind      single, pipeline, transaction, or watched: a transaction that also increases a total which the
              program has read before
    commands  ECHO WORD, RPUSH KEY WRITE or INCR KEY
    writes    the unique name of each command that writes, else ""
    """

    kind: str
    commands: list[Command]
    writes: list[str]
    total: str = ""

    def judge(self, replies: list[Any], book: Book) -> None:
        """Note what was acknowledged, and replies that belong to another command."""
        if len(replies) != len(self.commands):
            book.note("!", f"{self.kind} {self.commands} got {replies!r}")
            return
        for command, write, reply in zip(self.commands, self.writes, replies, strict=True):
            if write and type(reply) is int:
                book.note("+", write, reply)
            elif write or reply != command[1]:
                book.note("!", f"{' '.join(command)} in a {self.kind} got the reply {reply!r}")

    def fail(self, error: Exception, book: Book) -> None:
        """Note what an error says of the writes."""
        book.note("*", type(error).__name__)
        if isinstance(error, quoit.OutcomeUnknown):
            return
        if not isinstance(error, redis.RedisError):
            book.note("!", f"a {self.kind} raised {error!r}")
        elif self.kind != "pipeline":
            # docs/how-to/errors.md: all other errors mean that nothing was changed.
            for write in filter(None, self.writes):
                book.note("-", write)


class Caller:
    """Makes calls with one source of random numbers. `name` is unique among all of them."""

    def __init__(self, name: str, seed: str, book: Book) -> None:
        self.name = name
        self.rng = random.Random(f"{seed} {name}")
        self.book = book
        self.count = 0

    def next(self) -> Call:
        """A random call. Its writes are noted, because it will be sent now."""
        kind = self.rng.choice(("single", "single", "pipeline", "transaction", "watched"))
        group = self.rng.randrange(KEYS)
        call = Call(kind, [], [])
        for _ in range(1 if kind == "single" else self.rng.randint(2, 5)):
            self.count += 1
            word = f"{self.name}.{self.count}"
            verb = self.rng.choice(("ECHO", "RPUSH", "INCR"))
            if kind == "watched" and verb == "INCR":
                verb = "RPUSH"
            # All keys of a transaction are in one slot.
            key = f"{'watched' if kind == 'watched' else verb.lower()}:{{{group}}}"
            call.commands.append(
                {"ECHO": ("ECHO", word), "RPUSH": ("RPUSH", key, word), "INCR": ("INCR", key)}[verb]
            )
            call.writes.append("" if verb == "ECHO" else word)
            if verb != "ECHO":
                self.book.note("?", word, key)
        call.total = f"total:{{{group}}}" if kind == "watched" else ""
        return call


def send(db: Any, call: Call) -> list[Any]:
    """Make the call, and return the replies."""
    if call.kind == "single":
        return [db.execute_command(*call.commands[0])]
    with db.pipeline(transaction=call.kind != "pipeline") as pipe:
        if call.total:
            pipe.watch(call.total)
            total = int(pipe.get(call.total) or 0)
            pipe.multi()
            pipe.set(call.total, total + sum(map(bool, call.writes)))
        for command in call.commands:
            pipe.execute_command(*command)
        replies: list[Any] = pipe.execute()
    return replies[1:] if call.total else replies


async def send_async(db: Any, call: Call) -> list[Any]:
    """Like `send`, for asyncio."""
    if call.kind == "single":
        return [await db.execute_command(*call.commands[0])]
    async with db.pipeline(transaction=call.kind != "pipeline") as pipe:
        if call.total:
            await pipe.watch(call.total)
            total = int(await pipe.get(call.total) or 0)
            pipe.multi()
            pipe.set(call.total, total + sum(map(bool, call.writes)))
        for command in call.commands:
            pipe.execute_command(*command)
        replies: list[Any] = await pipe.execute()
    return replies[1:] if call.total else replies


class Alarm:
    """Raises an exception in the main thread after a random time.

    next  the exception to raise; None while nothing may be interrupted
    """

    def __init__(self, rng: random.Random) -> None:
        self.rng = rng
        self.next: type[BaseException] | None = None
        signal.signal(signal.SIGALRM, self._ring)

    def _ring(self, *_: object) -> None:
        error, self.next = self.next, None
        if error is not None:
            raise error

    def interrupt(self, do: Callable[[], list[Any]]) -> list[Any]:
        """Run `do`, which ends with one of INTERRUPTIONS if the alarm is earlier."""
        after_s = SOON_S * (LATE_S / SOON_S) ** self.rng.random()
        self.next = self.rng.choice(INTERRUPTIONS)
        try:
            signal.setitimer(signal.ITIMER_REAL, after_s)
            return do()
        finally:
            self.next = None


def make(db: Any, caller: Caller, alarm: Alarm | None = None) -> None:
    """One call, and what came of it."""
    call = caller.next()
    try:
        if alarm is None:
            replies = send(db, call)
        else:
            replies = alarm.interrupt(lambda: send(db, call))
    except INTERRUPTIONS as error:
        caller.book.note("*", "interrupted" if alarm is not None else f"{error!r} elsewhere")
    except Exception as error:
        call.fail(error, caller.book)
    else:
        call.judge(replies, caller.book)


def fork(db: Any, parent: Caller, seed: str, number: int) -> None:
    """Let a child use the same client."""
    child = os.fork()
    if not child:
        caller = Caller(f"{parent.name}.child{number}", seed, parent.book)
        for _ in range(CHILD_CALLS):
            make(db, caller)
        os._exit(0)
    parent.book.note("*", "forked")
    end = time.monotonic() + CHILD_S
    while not os.waitpid(child, os.WNOHANG)[0]:
        if time.monotonic() > end:
            parent.book.note("!", f"a forked child hung for {CHILD_S:.0f} s")
            os.kill(child, signal.SIGABRT)  # faulthandler writes where it was.
            os.waitpid(child, 0)
            return
        time.sleep(0.001)


def run_threads(url: str, seed: str, name: str, seconds: float, book: Book) -> None:
    """See the top of this file."""
    retry = sync_retry()
    retry.patience_s = PATIENCE_S
    db = quoit.connect(url, decode_responses=True, max_connections=CONNECTIONS, retry=retry)
    db.ping()  # The server may have to start first.
    end = time.monotonic() + seconds

    def work(caller: Caller) -> None:
        while time.monotonic() < end:
            make(db, caller)

    others = [
        threading.Thread(target=work, args=(Caller(f"{name}.thread{number}", seed, book),))
        for number in range(OTHERS)
    ]
    for other in others:
        other.start()
    caller = Caller(f"{name}.main", seed, book)
    alarm = Alarm(caller.rng)
    number = 0
    while time.monotonic() < end:
        make(db, caller, alarm)
        # The next caller would get the reply of an interrupted command.
        make(db, caller)
        if caller.rng.random() * FORK_EVERY < 1:
            number += 1
            fork(db, caller, seed, number)
    # Python removes the handler when it ends, and a late alarm would then kill the process.
    signal.setitimer(signal.ITIMER_REAL, 0)
    for other in others:
        other.join()


async def run_tasks(url: str, seed: str, name: str, seconds: float, book: Book) -> None:
    """See the top of this file."""
    retry = async_retry()
    retry.patience_s = PATIENCE_S
    db = quoit.connect_async(url, decode_responses=True, max_connections=CONNECTIONS, retry=retry)
    await db.ping()
    end = time.monotonic() + seconds

    async def one(caller: Caller) -> None:
        call = caller.next()
        limit_s = caller.rng.choice((None, caller.rng.uniform(0, LATE_S)))
        try:
            async with asyncio.timeout(limit_s):
                replies = await send_async(db, call)
        except TimeoutError:
            book.note("*", "interrupted")
        except Exception as error:
            call.fail(error, book)
        else:
            call.judge(replies, book)

    callers = [Caller(f"{name}.task{number}", seed, book) for number in range(TASKS)]
    rng = random.Random(f"{seed} {name}")
    while time.monotonic() < end:
        tasks = [asyncio.create_task(one(caller)) for caller in callers]
        for task in tasks:
            if rng.random() < 0.4:
                asyncio.get_running_loop().call_later(rng.uniform(0, LATE_S), task.cancel)
        for task in tasks:
            try:
                await task
            except asyncio.CancelledError:
                book.note("*", "interrupted")
    await db.aclose()


def main() -> None:
    """Run for some seconds."""
    kind, url, seed, name, seconds, path = sys.argv[1:]
    faulthandler.enable()
    book = Book(Path(path))
    if kind == "threads":
        run_threads(url, seed, name, float(seconds), book)
    else:
        asyncio.run(run_tasks(url, seed, name, float(seconds), book))


if __name__ == "__main__":
    main()

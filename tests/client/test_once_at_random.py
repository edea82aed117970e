"""Consumers of `quoit.changes` and tasks of `quoit.once` take effect exactly once, whatever fails.

The model is a list: each commit appends its number to the key `done`, and counts it in the key `count`.
Whenever a client sends or receives, its connection may break and its caller may be interrupted. A task for
asyncio may be cancelled at any await. For more seeds, run `python -m tests.client.test_once_at_random 0 500`.
"""

import asyncio
import random
import sys
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any

import pytest
import redis

import quoit
from quoit.client.simulated import SimulatedCluster
from quoit.client.simulated_lines import _Channel, _Stream

_NUMBERS = range(1, 9)


class Failure(Exception):
    """What the program's own code raises."""


class Interrupt(BaseException):
    """Stands for Ctrl-C."""


_EXPECTED = (Failure, Interrupt, redis.ConnectionError)


class World:
    """A cluster with unreliable connections.

    rate      the probability of a fault at each opportunity
    won       the numbers whose commit has returned True
    overlaps  how often two tasks have read from one connection, which a real stream refuses
    gathering  the tasks that wait in `gather`
    """

    def __init__(self, seed: int, patch: pytest.MonkeyPatch, *, is_async: bool) -> None:
        self.random = random.Random(seed)
        self.cluster = SimulatedCluster(nodes=1, seed=seed)
        self.plain = self.cluster.client()
        self.plain.xread({"__keyspace@0__:*": "+"})
        options = {"protocol": 2 + seed % 2, "decode_responses": seed % 3 == 0}
        self.db: Any = (self.cluster.async_client if is_async else self.cluster.client)(**options)
        self.is_async = is_async
        self.rate = self.random.choice([0.0, 0.02, 0.06])
        self.won: list[int] = []
        self.overlaps = 0
        self.gathering: set[object] = set()
        self._disturb(patch)

    def _disturb(self, patch: pytest.MonkeyPatch) -> None:
        send, wait, read = _Channel.sendall, _Channel.wait, _Stream.read
        reading: set[_Stream] = set()

        def fault(channel: _Channel) -> None:
            if self.happens():
                channel.close()
                channel.pipe.replies.clear()
                raise ConnectionResetError("reset")
            if not self.is_async and self.happens():
                raise Interrupt

        def sendall(channel: _Channel, data: bytes) -> None:
            fault(channel)
            send(channel, data)
            fault(channel)

        def receive(channel: _Channel, seconds: float | None) -> bytes:
            data = wait(channel, seconds)
            fault(channel)
            return data

        async def read_late(stream: _Stream, n: int = -1) -> bytes:
            self.overlaps += stream in reading
            reading.add(stream)
            try:
                await self.pause()
                return await read(stream, n)
            finally:
                reading.discard(stream)

        patch.setattr(_Channel, "sendall", sendall)
        patch.setattr(_Channel, "wait", receive)
        patch.setattr(_Stream, "read", read_late)
        for name in ("drain", "wait_closed"):
            patch.setattr(_Stream, name, lambda stream: self.pause(2))

    def happens(self, factor: float = 1) -> bool:
        return self.random.random() < self.rate * factor

    async def pause(self, passes: int = 4) -> None:
        for _ in range(self.random.randrange(passes)):
            await asyncio.sleep(0)

    @contextmanager
    def calm(self) -> Iterator[Any]:
        """Yield a client to which nothing happens."""
        rate, self.rate = self.rate, 0
        yield self.plain
        self.rate = rate

    # What programs do

    def queue(self, tx: Any, number: int, count: Any) -> None:
        tx.multi()
        tx.rpush("done", number)
        if self.happens(3):
            raise Failure
        tx.set("count", int(count or 0) + 1)

    def writes(self, number: int, rival: Callable[[], object], tx: Any) -> None:
        count = tx.get("count")
        with suppress(redis.RedisError):
            tx.get("other")
        if self.random.random() < 0.2:
            rival()
        self.queue(tx, number, count)

    async def writes_async(self, number: int, tx: Any) -> None:
        async def look(may_fail: bool) -> None:
            for _ in range(2):
                await self.pause(12)
                if may_fail and self.random.random() < 0.5:
                    raise Failure
                await tx.get("other")

        count, _ = await self.gather(tx.get("count"), tx.get("other"))
        if self.random.random() < 0.4:
            # If one part fails, the other goes on.
            try:
                await self.gather(look(True), look(False))
            except Failure:
                if self.random.random() < 0.3:
                    raise
        self.queue(tx, number, count)

    async def gather(self, *parts: Awaitable[Any]) -> Any:
        self.gathering.add(task := asyncio.current_task())
        try:
            return await asyncio.gather(*parts)
        finally:
            self.gathering.remove(task)

    async def attempt(self, work: Awaitable[Any]) -> Any:
        """The result of `work`, or None if it fails. It begins, and may be cancelled at any later await."""
        task, may_go_on = asyncio.ensure_future(work), False
        await asyncio.sleep(0)
        while not task.done():
            if self.happens(0.3) and not task.cancelling():
                # `gather` forgets a cancellation if one of its parts has just failed.
                may_go_on = task in self.gathering
                task.cancel()
            await asyncio.sleep(0)
        if task.cancelled():
            assert task.cancelling(), "a cancellation has come from elsewhere"
            return None
        assert may_go_on or not task.cancelling(), f"a cancellation was swallowed: {task!r}"
        with suppress(*_EXPECTED):
            return task.result()

    def note(self, number: int, result: bool | None) -> None:
        if result:
            self.won.append(number)

    # The model

    def done(self) -> list[int]:
        with self.calm() as db:
            return [int(number) for number in db.lrange("done", 0, -1)]

    def check(self, *, in_order: bool) -> None:
        self.rate, done = 0, self.done()
        assert (done if in_order else sorted(done)) == list(_NUMBERS), done
        assert int(self.plain.get("count")) == len(done)
        assert len(set(self.won)) == len(self.won)
        assert not self.overlaps
        # Older releases keep the connection of a pipeline that is cancelled during its UNWATCH.
        if self.is_async and redis.VERSION >= (8, 1):
            assert not self.db.connection_pool._in_use_connections

    def order(self, number: int) -> None:
        with self.calm() as db:
            db.set(f"orders:{number}", number)

    def consumer(self) -> Any:
        return quoit.changes(self.db, "orders:*", name="sum", block=False)


def tasks(world: World) -> None:
    def deliver(number: int) -> bool:
        with suppress(*_EXPECTED):
            writes = partial(world.writes, number, lambda: deliver(world.random.choice(_NUMBERS)))
            world.note(number, quoit.once(world.db, number, writes, "count"))
            assert number in world.done()
            return True
        return False

    for number in [*_NUMBERS, *_NUMBERS]:
        while not deliver(number):
            pass
    world.check(in_order=False)


def consumers(world: World) -> None:
    running = [world.consumer(), world.consumer()]

    def step(place: int, rival: Callable[[], object]) -> None:
        if world.happens():
            running[place] = world.consumer()
        with suppress(StopIteration, *_EXPECTED):
            change = next(running[place])
            number = int(change.value)
            world.note(number, change.commit(partial(world.writes, number, rival), "count"))

    def any_step() -> None:
        place = world.random.randrange(2)
        step(place, lambda: step(1 - place, lambda: None))

    for number in _NUMBERS:
        world.order(number)
        for _ in range(world.random.randrange(3)):
            any_step()
    world.rate = 0
    for _ in range(3 * len(_NUMBERS)):
        any_step()
    world.check(in_order=True)


async def tasks_async(world: World) -> None:
    async def work() -> None:
        for number in world.random.sample(_NUMBERS, len(_NUMBERS)):
            writes, result = partial(world.writes_async, number), None
            while result is None:
                result = await world.attempt(quoit.once(world.db, number, writes, "count"))
            world.note(number, result)
            assert number in world.done()

    await asyncio.gather(work(), work())
    await _others_end()
    world.check(in_order=False)


async def consumers_async(world: World) -> None:
    """Each consumer begins its commits in order, but may read on before they have ended."""
    is_complete = False

    async def commit(change: Any) -> None:
        number = int(change.value)
        writes = partial(world.writes_async, number)
        world.note(number, await world.attempt(change.commit(writes, "count")))

    async def consume(ahead: int) -> None:
        consumer, commits = world.consumer(), []

        async def read() -> Any:
            return await anext(consumer, False)

        while True:
            is_last = is_complete and not commits
            change = await world.attempt(read())
            if change:
                commits.append(asyncio.ensure_future(commit(change)))
            elif change is False and is_last:
                return
            while len(commits) > (ahead if change else 0):
                await commits.pop(0)
            if not commits and world.happens():
                consumer = world.consumer()

    async def produce() -> None:
        nonlocal is_complete
        for number in _NUMBERS:
            world.order(number)
            await world.pause(40)
        is_complete = True

    count = world.random.randint(1, 2)
    await asyncio.gather(produce(), *(consume(world.random.choice([0, 2])) for _ in range(count)))
    await _others_end()
    world.check(in_order=True)


async def _others_end() -> None:
    await asyncio.gather(*asyncio.all_tasks() - {asyncio.current_task()}, return_exceptions=True)


_PROGRAMS = (tasks, consumers, tasks_async, consumers_async)


@pytest.mark.parametrize("seed", range(6))
@pytest.mark.parametrize("program", _PROGRAMS)
def test_everything_takes_effect_once(program: Callable[[World], Any], seed: int) -> None:
    with pytest.MonkeyPatch.context() as patch:
        is_async = asyncio.iscoroutinefunction(program)
        result = program(World(seed, patch, is_async=is_async))
        if is_async:
            asyncio.run(result)


if __name__ == "__main__":
    for seed in range(int(sys.argv[1]), int(sys.argv[2])):
        print("seed", seed, flush=True)
        for program in _PROGRAMS:
            test_everything_takes_effect_once(program, seed)

"""Servers that stand still, as on a machine that is paused, for longer than their clients wait."""

import asyncio
import random
import signal
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Any

import redis

import quoit
from tests.chaos.cluster import Failure
from tests.chaos.store import StoreScenario, Trial

__all__ = ["SCENARIOS"]

TIMEOUT_S = 6.0
"""How long clients wait. It is less than the 10 s of quoit.connect, so that the scenario is short. But a
node does not notice a pause of less than 5 s."""
FROZEN_S = (7.0, 9.0)
STEADY_S = 2.0
"""A new cluster refuses CLIENT ONCE at first, and its clients connect again after a second. The freeze must
come after that, or it would meet connection attempts instead of writes."""
AFTER_S = 3.0
WRITERS = 18
READ_AGAIN_S = 40.0
HIT_MIN = 3
"""If fewer writes had an unknown outcome or met the frozen server, a freeze has shown nothing."""


@dataclass
class Writer:
    """The only writer of its keys. It does what the documentation says: after an unknown outcome it reads,
    takes what it finds for the truth, and goes on.

    text, count    what its two keys must have
    late           how many writes took so long that the client must have sent them again
    was            what became of its writes, for people
    """

    name: str
    db: Any
    rng: random.Random
    text: str = ""
    count: int = 0
    number: int = 0
    operations: int = 0
    unknown: int = 0
    late: int = 0
    reply: Any = None
    was: list[str] = field(default_factory=list)

    async def run(self, stop: asyncio.Event) -> None:
        """Write and read until the end. Raises Failure if an old write has come back."""
        while not stop.is_set():
            step = self.rng.choice(
                (self._set, self._set, self._increase, self._increase, self.check)
            )
            await step()
            self.operations += 1
            await asyncio.sleep(self.rng.uniform(0, 0.01))

    async def check(self) -> None:
        """Read both keys."""
        text, count = await self._read()
        if (text, count) != (self.text, self.count):
            raise Failure(
                f"{self.name} reads {text!r} and {count}, but {self._story((self.text, self.count))}"
            )

    async def _set(self) -> None:
        self.number += 1
        value = f"v{self.number}"
        # GET returns the old value, so this notices an old write even if it overwrites it at once.
        do = lambda: self.db.set(f"text:{self.name}", value, get=True)  # noqa: E731
        before = self.text
        if await self._write(f"SET {value}", do):
            self.text = value
            if (self.reply or "") != before:
                raise Failure(f"{self.name} replaced {self.reply!r}, but {self._story(before)}")

    async def _increase(self) -> None:
        if await self._write("INCR", lambda: self.db.incr(f"count:{self.name}")):
            self.count += 1
            if self.reply != self.count:
                raise Failure(
                    f"{self.name} got {self.reply} from INCR, but {self._story(self.count)}"
                )

    async def _write(self, what: str, do: Callable[[], Awaitable[Any]]) -> bool:
        """Whether the write was acknowledged. Then its reply is in `reply`."""
        began_s = time.monotonic()
        try:
            self.reply = await do()
            self.late += time.monotonic() - began_s >= TIMEOUT_S
        except quoit.OutcomeUnknown:
            self.unknown += 1
            before = self.text, self.count
            self.text, self.count = await self._read()
            applied = (self.text, self.count) != before
            self.was.append(f"{what} unknown, then {'found' if applied else 'not found'}")
            return False
        except redis.RedisError as error:
            self.was.append(f"{what} not applied: {error}")
            return False
        self.was.append(f"{what} acknowledged")
        return True

    def _story(self, right: object) -> str:
        """Why another value would be right."""
        unknown = [one for one in self.was if "acknowledged" not in one]
        return (
            f"{right!r} is right; outcomes: {', '.join(unknown)}; last: {', '.join(self.was[-3:])}"
        )

    async def _read(self) -> tuple[str, int]:
        """Both keys. Tries again while the server stands still."""
        error: Exception | None = None
        try:
            async with asyncio.timeout(READ_AGAIN_S):
                while True:
                    try:
                        text = await self.db.get(f"text:{self.name}")
                        return text or "", int(await self.db.get(f"count:{self.name}") or 0)
                    except redis.RedisError as failed:
                        error = failed
                        await asyncio.sleep(0.05)
        except TimeoutError:
            raise Failure(f"no read was answered for {READ_AGAIN_S:.0f} s: {error}") from None


async def frozen_servers(trial: Trial) -> None:
    """The server of a directory and a leader of a cluster stand still for longer than their clients wait.
    When they go on, no old write may overwrite newer ones."""
    store = trial.store("store")
    cluster = trial.cluster()
    await cluster.start()
    rng = trial.random("frozen")
    node = await cluster.busiest()
    others = ",".join(f"{other.host}:{other.resp}" for other in cluster.nodes if other is not node)
    # Two thirds of the clients use the node that stands still.
    first, last = (
        f"redis://{node.host}:{node.resp},{others}",
        f"redis://{others},{node.host}:{node.resp}",
    )
    await asyncio.gather(
        _freeze(trial, "file", [store.url], store.send, rng.uniform(*FROZEN_S)),
        _freeze(
            trial, f"n{node.number}", [first, last, first], node.signal, rng.uniform(*FROZEN_S)
        ),
    )


async def _freeze(
    trial: Trial, name: str, urls: list[str], send: Callable[[int], object], frozen_s: float
) -> None:
    """Stop a server for a while, under the load of clients that notice when an old write comes back."""
    clients = [
        quoit.connect_async(url, decode_responses=True, socket_timeout=TIMEOUT_S) for url in urls
    ]
    writers = [
        Writer(f"{name}-{number}", clients[number % len(clients)], trial.random(f"{name} {number}"))
        for number in range(WRITERS)
    ]
    await asyncio.gather(*(writer.check() for writer in writers))
    stop = asyncio.Event()

    async def freeze() -> None:
        await asyncio.sleep(STEADY_S)
        send(signal.SIGSTOP)
        try:
            await asyncio.sleep(frozen_s)
        finally:
            send(signal.SIGCONT)
        await asyncio.sleep(AFTER_S)
        stop.set()

    tasks = [asyncio.create_task(writer.run(stop)) for writer in writers]
    tasks.append(asyncio.create_task(freeze()))
    try:
        await asyncio.gather(*tasks)
    finally:
        # Why both: in Python 3.11 `wait_for` may swallow a cancellation (fixed in 3.12).
        stop.set()
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        for client in clients:
            await client.aclose()
    for writer in writers:
        trial.operations += writer.operations
        trial.unknown += writer.unknown
    hits = sum(writer.unknown + writer.late for writer in writers)
    trial.hits += hits
    if hits < HIT_MIN:
        raise Failure(f"{name}: only {hits} writes met the frozen server: this shows nothing")


SCENARIOS = [StoreScenario("frozen-servers", frozen_servers)]

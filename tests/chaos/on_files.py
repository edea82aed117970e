"""Damage in the files of a store with one node, whose data nobody else has."""

import asyncio
import contextlib
import itertools
import os
import random
import shutil
import signal
import string
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import redis

import quoit
from quoit.client.errors import DirectoryUnusable
from tests.chaos.cluster import SOURCE, Failure
from tests.chaos.disks import ReadFault
from tests.chaos.receipts import summary
from tests.chaos.store import Store, StoreScenario, Trial

__all__ = ["SCENARIOS"]

KEYS = 1200
BATCH = 100
BLOCK = 4096
ANSWER_S = 30.0
"""A damaged store must answer or explain itself within this time. It may have to copy its data."""
KINDS = ("noise", "zeros", "bit", "truncated", "unreadable")
PLACES = ("", "log", "data")
NOT_DATA = ("lock", "sock", "start", "server.log", "LOCK", "LOG")
"""Files whose names begin like this have nothing to lose."""


@dataclass
class History:
    """All writes, in order.

    versions  key -> its values, each with the number of the write
    count     the number of writes
    """

    versions: dict[str, list[tuple[int, str]]] = field(default_factory=dict)
    count: int = 0

    def add(self, key: str, value: str) -> None:
        """The next write."""
        self.count += 1
        self.versions.setdefault(key, []).append((self.count, value))

    def moments(self, key: str, found: str | None) -> tuple[int, int]:
        """Between which writes the key had this value. The second number is exclusive; (0, 0): never."""
        known = [(0, None), *self.versions[key], (self.count + 1, None)]
        for (number, value), (end, _) in itertools.pairwise(known):
            if value == found:
                return number, end
        return 0, 0

    def judge(self, found: dict[str, str | None], may_be_older: bool) -> str:
        """What is wrong with these values, or "". They have to be the newest ones or, after a loss was
        accepted, those of one earlier moment."""
        low, high = 0, self.count + 1
        if not may_be_older:
            low = self.count
        for key, value in found.items():
            first, end = self.moments(key, value)
            low, high = max(low, first), min(high, end)
            if low >= high:
                shown = value if value is None else f"{value[:20]}..."
                return (
                    f"{key} is {shown}, which is not what it was after write {low} of {self.count}"
                )
        return ""


async def damaged_files(trial: Trial) -> None:
    """One block of a store is changed, a file is truncated, or a block cannot be read. The store goes on with
    all other data, or says what is missing. It never returns wrong data."""
    library = ReadFault.build(trial.directory) if "syncs" not in trial.tools.missing else None
    rng = trial.random("stores")
    stores = []
    short = rng.random() < 0.5
    for name, end in (("killed", signal.SIGKILL), ("ended", signal.SIGTERM)):
        original, history = trial.store(name), History()
        if short := not short:
            await original.start_with_short_log()
        await _fill(original, history, trial.random(name), end)
        stores.append((original, history))
    rng.shuffle(stores)
    problems = []
    for kind, (original, history) in zip(KINDS, itertools.cycle(stores), strict=False):
        if kind == "unreadable" and library is None:
            continue
        copy = trial.directory / f"{original.directory.name}-{kind}"
        subprocess.run(["cp", "-a", "--sparse=always", original.directory, copy], check=True)
        store = trial.store(copy.name)
        fault = _damage(copy, kind, rng, library)
        problem = await _judge(trial, store, history, fault)
        await store.end()
        if problem:
            problems.append(f"{copy.name}, {fault.what}: {problem}")
        else:
            shutil.rmtree(copy)
    if problems:
        raise Failure(summary(problems))


async def _fill(store: Store, history: History, rng: random.Random, end: int) -> None:
    """Write, restart, and write again, so that there are data in the engine and in the log. Then end the
    server with the signal `end`."""
    for _ in range(2):
        async with quoit.connect_async(store.url, decode_responses=True) as db:
            for _ in range(KEYS // BATCH):
                pipe = db.pipeline(transaction=False)
                for _ in range(BATCH):
                    key = f"k{rng.randrange(KEYS)}"
                    value = "".join(rng.choices(string.ascii_letters, k=rng.randint(20, 1500)))
                    history.add(key, value)
                    pipe.set(key, value)
                await pipe.execute()
        await store.end(signal.SIGTERM if not history.count > KEYS else end)


@dataclass
class Fault:
    """What was done to a file.

    what         for people
    environment  that of the server, if the fault needs one
    told         a file that exists as soon as a read has failed, if the fault is of that kind
    """

    what: str
    environment: dict[str, str] = field(default_factory=dict)
    told: Path | None = None


def _damage(directory: Path, kind: str, rng: random.Random, library: Path | None) -> Fault:
    """Damage a random block that is in use."""
    place = directory / rng.choice(PLACES)
    files = sorted(
        path
        for path in place.iterdir()
        if path.is_file() and not path.name.startswith(NOT_DATA) and path.stat().st_size
    )
    path = rng.choice(files)
    data = path.read_bytes()
    used = [at for at in range(0, len(data), BLOCK) if data.count(0, at, at + BLOCK) < BLOCK]
    at = rng.choice([at for at in used if any(data[at : at + BLOCK])] or [0])
    old = data[at : at + BLOCK]
    fault = Fault(f"{kind} at byte {at} of {path.relative_to(directory)}")
    if kind == "truncated":
        os.truncate(path, at + rng.randrange(len(old)))
        return fault
    if kind == "unreadable" and library is not None:
        fault.told = directory.with_suffix(".told")
        fault.environment = ReadFault(library, path, at, fault.told).environment
        return fault
    new = bytearray(len(old)) if kind == "zeros" else bytearray(rng.randbytes(len(old)))
    if kind == "bit":
        new = bytearray(old)
        new[rng.randrange(len(old))] ^= 1 << rng.randrange(8)
    with path.open("r+b") as file:
        file.seek(at)
        file.write(new)
    return fault


@contextlib.contextmanager
def _environment(more: dict[str, str]) -> Iterator[None]:
    """Clients give their environment to the server that they start."""
    os.environ.update(more)
    try:
        yield
    finally:
        for name in more:
            del os.environ[name]


async def _judge(trial: Trial, store: Store, history: History, fault: Fault) -> str:
    """What is wrong with how the store deals with the damage, or ""."""
    with _environment(fault.environment):
        accepted = ""
        while True:
            try:
                found = await _read(store, list(history.versions))
                break
            except DirectoryUnusable as error:
                refusal = str(error)
            except TimeoutError:
                return f"it neither served nor said why for {ANSWER_S:.0f} s"
            if accepted or "quoit repair" not in refusal:
                return f"it does not serve: {refusal}{accepted}"
            accepted = f"; before, this was accepted: {await _accept_loss(store)}"
    trial.hits += fault.told is None or fault.told.exists()
    trial.operations += len(found)
    problem = history.judge(found, bool(accepted))
    return f"{problem}{accepted}" if problem else ""


async def _read(store: Store, keys: list[str]) -> dict[str, str | None]:
    """The values of all keys, except for those that the store calls lost."""
    found: dict[str, str | None] = {}
    async with (
        asyncio.timeout(ANSWER_S),
        quoit.connect_async(store.url, decode_responses=True) as db,
    ):
        for start in range(0, len(keys), BATCH):
            batch = keys[start : start + BATCH]
            for key, reply in zip(batch, await _get(db, batch), strict=True):
                if not isinstance(reply, Exception):
                    found[key] = reply
                elif not str(reply).startswith("LOST"):
                    raise Failure(f"{key} cannot be read: {reply}")
    return found


async def _get(db: Any, keys: list[str]) -> list[Any]:
    """The replies. The server may stop when it meets the damage, and start again."""
    while True:
        pipe = db.pipeline(transaction=False)
        for key in keys:
            pipe.get(key)
        try:
            replies: list[Any] = await pipe.execute(raise_on_error=False)
            return replies
        except DirectoryUnusable:
            raise
        except redis.ConnectionError:
            await asyncio.sleep(0.1)


async def _accept_loss(store: Store) -> str:
    """Do what the refusal says."""
    # The history is judged as a state of one earlier moment.
    options = ["--accept-loss", "--stop-at-gap"]
    words = [sys.executable, "-m", "quoit", "repair", str(store.directory), *options]
    process = await asyncio.create_subprocess_exec(
        *words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
        env={**os.environ, "PYTHONPATH": str(SOURCE)},
    )  # fmt: skip
    output, _ = await process.communicate()
    return output.decode(errors="replace").strip()


SCENARIOS = [StoreScenario("damaged-files", damaged_files)]

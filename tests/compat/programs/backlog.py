"""Builds backlogs that are too large to copy between shards, and reports what a library can do with them."""

import contextlib
import os
import time
from collections.abc import Iterator

import redis

from tests.compat.programs.worker import STORE

BYTES = int(float(os.environ.get("BACKLOG_MIB", "36")) * 2**20)
PAYLOAD = "x" * 100_000
JOBS = BYTES // len(PAYLOAD)
"""This many jobs with the payload make a backlog."""
FAR_FUTURE = 10**13
"""A time that has not come yet, whether it counts seconds or milliseconds."""
_ID_BYTES = 200
"""Real IDs are shorter, but with those it takes minutes to build a backlog."""

db = redis.Redis.from_url(STORE, socket_timeout=None)


def _ids(count: int) -> Iterator[list[str]]:
    for first in range(0, count, 1000):
        yield [str(number).ljust(_ID_BYTES, "x") for number in range(first, first + 1000)]


def fill_list(key: str) -> None:
    """Append the IDs of jobs that do not exist. Creating a million jobs would take too long."""
    for ids in _ids(BYTES // _ID_BYTES):
        db.rpush(key, *ids)


def fill_schedule(key: str) -> None:
    """Add such IDs to a sorted set, which stores each of them twice. They never become due."""
    for batch, ids in enumerate(_ids(BYTES // (2 * _ID_BYTES))):
        db.zadd(key, dict.fromkeys(ids, FAR_FUTURE + batch))


@contextlib.contextmanager
def step(name: str) -> Iterator[None]:
    """Print how long the block took, or that it needed too much from one shard."""
    began_s = time.monotonic()
    try:
        yield
    except redis.ResponseError as error:
        # On a busy machine, the time can run out before the shard has found that it is too much.
        if not any(text in str(error) for text in ("too much is needed", "did not answer in time")):
            raise
        print(f"refused: {name}", flush=True)
    else:
        print(f"took {time.monotonic() - began_s:.2f} s: {name}", flush=True)

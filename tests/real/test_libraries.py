"""What applications build on: locks and rate limits, while the node that leads their keys is killed.

The clients are connected to another node. Outcomes that nobody can know are reported, and these programs
deal with them as applications have to."""

import contextlib
import secrets
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import limits
import pytest
import redis
from limits.storage import storage_from_string
from limits.strategies import FixedWindowRateLimiter
from redis.lock import Lock

from tests.real.nodes import (
    PATIENCE_S,
    UNSURE,
    Cluster,
    client_at,
    port_of,
    sure,
)

pytestmark = pytest.mark.real

TAKE = """
local taken = tonumber(redis.call('GET', KEYS[1]) or '0')
if taken >= tonumber(ARGV[1]) then return 0 end
redis.call('SET', KEYS[1], taken + 1, 'PX', ARGV[2])
return 1
"""
HOUR_MS = 3_600_000
ROUNDS = 30


def other_port(cluster: Cluster, leader: str) -> int:
    """Where a node listens that is not called `leader`."""
    node = next(one for one in cluster.nodes if one["name"] != leader)
    return port_of(node)


@pytest.mark.long
def test_locks_and_limits_hold_while_their_leader_is_killed(cluster: Cluster) -> None:
    victim = cluster.leading()
    port = other_port(cluster, victim["name"])
    half_way = threading.Barrier(4)

    def run(work: Callable[[redis.Redis, threading.Barrier], None]) -> None:
        try:
            work(client_at(port), half_way)
        except BaseException:
            half_way.abort()
            raise

    with ThreadPoolExecutor(3) as threads:
        running = [threads.submit(run, work) for work in (count_locked, count_locked, take_all)]
        # If the barrier breaks, a program has failed, and its error says more.
        with contextlib.suppress(threading.BrokenBarrierError):
            half_way.wait(PATIENCE_S)
            cluster.kill(victim)
    assert [one.exception() for one in running] == [None] * 3
    assert sure(lambda: client_at(port).get("count")) == b"%d" % (2 * ROUNDS)

    # `limits` is what many web frameworks use. It counts in scripts.
    storage = storage_from_string(f"redis://127.0.0.1:{port}", socket_timeout=PATIENCE_S)
    limiter = FixedWindowRateLimiter(storage)
    three = limits.parse("3/hour")
    assert [limiter.hit(three, "somebody") for _ in range(5)] == [True, True, True, False, False]


def count_locked(client: redis.Redis, half_way: threading.Barrier) -> None:
    """Add to a number by reading it and writing it, which goes wrong unless others wait meanwhile."""
    for number in range(ROUNDS):
        if number == ROUNDS // 2:
            half_way.wait(PATIENCE_S)
        lock = client.lock("lock", timeout=3600)
        token = secrets.token_hex(8).encode()
        acquire(client, lock, token)
        count = int(sure(lambda: client.get("count")) or 0) + 1
        sure(partial(client.set, "count", count))
        release(lock, token)


def acquire(client: redis.Redis, lock: Lock, token: bytes) -> None:
    """Take the lock. Its value tells whether an attempt without an answer succeeded."""
    while not sure(lambda: lock.do_acquire(token.decode())):
        if sure(lambda: client.get("lock")) == token:
            return
        time.sleep(0.01)


def release(lock: Lock, token: bytes) -> None:
    """Give it back. An attempt without an answer may have succeeded already."""
    with contextlib.suppress(redis.exceptions.LockNotOwnedError):
        sure(lambda: lock.do_release(token.decode()))


def take_all(client: redis.Redis, half_way: threading.Barrier) -> None:
    """A script that lets a hundred pass: no more, and no fewer than it said or may have said."""
    take = client.register_script(TAKE)
    passed = unsure = 0
    for number in range(150):
        if number == 50:
            half_way.wait(PATIENCE_S)
        try:
            passed += take(keys=["limit"], args=[100, HOUR_MS])
        except UNSURE:
            unsure += 1
    assert passed <= 100 <= passed + unsure

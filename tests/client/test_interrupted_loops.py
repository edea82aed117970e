"""Python runs signal handlers where a loop begins its next round. See locks.py for the danger."""

import dis
import sys
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from itertools import count
from pathlib import Path
from typing import Any

import pytest
import redis

import quoit
from quoit.client import directory
from quoit.client.changes import Changes
from quoit.client.commit_order import ThreadCommits
from quoit.client.simulated import SimulatedCluster
from quoit.client.sql import transfer
from quoit.client.sql.cache import Cache
from quoit.runtime.directory import StartLock
from tests.client.test_held_locks import TimeLimit, connect, is_free


@contextmanager
def interrupted_loop(name: str, skipped: int = 0) -> Iterator[None]:
    """Expect that the block ends with TimeLimit, which a loop of the named function gets after `skipped`
    rounds."""
    rounds = count()

    def trace(frame: Any, event: str, argument: Any) -> Any:
        if name not in frame.f_code.co_qualname.split("."):
            return None
        frame.f_trace, frame.f_trace_opcodes = trace, True
        operation = dis.opname[frame.f_code.co_code[frame.f_lasti]]
        if event == "opcode" and "JUMP_BACKWARD" in operation and next(rounds) >= skipped:
            raise TimeLimit
        return trace

    before = sys.gettrace()
    sys._getframe().f_trace_opcodes = True  # Python 3.12 needs this before `settrace`.
    with pytest.raises(TimeLimit):
        sys.settrace(trace)
        try:
            yield
        finally:
            sys.settrace(before)


def has_open_loop(function: Callable[..., Any]) -> bool:
    """Whether an exception at the end of a loop's round would skip the blocks around that loop."""
    code: Any = dis.Bytecode(function)
    guarded = {at for one in code.exception_entries for at in range(one.start, one.end)}
    jumps = [one for one in code if one.opname == "JUMP_BACKWARD"]
    return any(one.offset not in guarded and one.argval in guarded for one in jumps)


def test_a_change_comes_again_if_its_commit_is_interrupted_behind_another(
    quoit_cluster: Any,
) -> None:
    db = quoit_cluster.client()
    db.mset({"order:1": 1, "order:2": 2})
    consumer = quoit.changes(db, "order:*", name="sum", block=False)
    first, second = next(consumer), next(consumer)
    # This stands for a commit of another thread.
    consumer._threads._pending.append(([0, 0], 0))
    with interrupted_loop("in_turn"):
        second.commit()
    assert [change.id for change in consumer] == [first.id, second.id]
    assert is_free(consumer._threads._lock)


def test_the_interrupted_end_of_a_turn_leaves_no_lock() -> None:
    commits = ThreadCommits()
    with interrupted_loop("_end"):
        commits.in_turn("1-0", bool, lambda: None)
    assert is_free(commits._lock)
    assert not commits._pending


@pytest.mark.skipif(redis.VERSION < (8, 2), reason="the cache has no lock")
@pytest.mark.parametrize("skipped", [0, 1])
@pytest.mark.parametrize("is_passed", [False, True])
def test_an_interrupted_read_leaves_the_cache_unlocked(skipped: int, is_passed: bool) -> None:
    from redis.cache import CacheConfig, DefaultCache

    config = CacheConfig()
    options = {"cache": DefaultCache(config)} if is_passed else {"cache_config": config}
    db = connect(protocol=3, **options)
    db.set("key", 1)
    lock = db.connection_pool.cache.collection._lock
    # A finalizer can read while its thread has the lock. That must stay held.
    with lock, interrupted_loop("__setitem__", skipped):
        db.get("key")
    assert is_free(lock)
    assert db.get("key") == b"1"
    db.set("key", 2)
    assert db.get("key") == b"2"


def test_an_interrupted_client_lets_others_start_the_server(tmp_path: Path) -> None:
    with interrupted_loop("_reach"):
        next(directory._reach(tmp_path, 0, None))
    with closing(StartLock(tmp_path)) as lock:
        assert lock.take()


@pytest.mark.parametrize(
    "function", [Changes._take, Cache.page, ThreadCommits.in_turn, ThreadCommits._end]
)
def test_no_loop_can_leave_a_lock_held(function: Callable[..., Any]) -> None:
    assert not has_open_loop(function)


# docs/how-to/errors.md states this limit.


@pytest.mark.skipif(
    not has_open_loop(lambda all: [one for one in all if one]),
    reason="this Python guards its loops",
)
@pytest.mark.parametrize(
    "function",
    [SimulatedCluster.partition, SimulatedCluster._wait, transfer.upload, transfer.download],
)
def test_some_loops_can_skip_their_clean_up(function: Callable[..., Any]) -> None:
    assert has_open_loop(function)

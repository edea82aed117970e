"""The ledger of `soak.py --faults` finds lost and doubled writes, and its events keep the cluster's size."""

import random
from collections.abc import Callable, Iterator
from itertools import accumulate, islice
from typing import Any

import pytest
import redis
from benchmarks import ledger as ledgers
from benchmarks.faults import NODES, events
from benchmarks.ledger import Ledger

import quoit


@pytest.fixture
def db() -> Iterator[redis.Redis]:
    with quoit.connect("memory:ledger") as client:
        client.flushall()
        yield client


def differences(
    db: redis.Redis, command: str = "", times: int = 1, fails: bool = False
) -> list[str]:
    """What a ledger finds if the first `command` is applied so many times, and then perhaps `fails`."""
    real: Callable[..., Any] = db.execute_command
    waiting = [command]

    def execute(*words: Any, **options: Any) -> Any:
        if words[0] not in waiting:
            return real(*words, **options)
        waiting.clear()
        replies = [real(*words, **options) for _ in range(times)]
        if fails:
            raise quoit.OutcomeUnknown
        return replies[0] if replies else None

    ledger = Ledger("one", random.Random(1))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(db, "execute_command", execute)
        patch.setattr(ledgers, "SETTLE_S", 0)
        patch.setattr(ledgers, "QUEUE_LENGTH", 3)
        for _ in range(150):
            try:
                ledger.write(db)
            except quoit.OutcomeUnknown:
                assert fails
        ledger.audit(db)
    assert not command or not waiting
    return ledger.wrong


def test_a_store_that_applies_each_write_once_passes(db: redis.Redis) -> None:
    assert differences(db) == []


@pytest.mark.parametrize("command", ["INCRBY", "RPUSH", "LPOP", "EVAL", "SET"])
def test_a_lost_write_is_found(db: redis.Redis, command: str) -> None:
    assert differences(db, command, times=0)


@pytest.mark.parametrize("command", ["INCRBY", "RPUSH", "LPOP", "EVAL"])
def test_a_doubled_write_is_found(db: redis.Redis, command: str) -> None:
    assert differences(db, command, times=2)


@pytest.mark.parametrize("times", [0, 1, 2])
def test_a_write_with_an_unknown_outcome_may_be_there_once(db: redis.Redis, times: int) -> None:
    assert bool(differences(db, "EVAL", times, fails=True)) == (times == 2)


def test_the_events_keep_three_to_five_nodes() -> None:
    steps = ({"join": 1, "remove": -1}.get(one, 0) for one in islice(events(random.Random(1)), 500))
    assert set(accumulate(steps, initial=NODES)) == {3, 4, 5}

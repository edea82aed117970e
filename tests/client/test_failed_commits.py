"""What happens to a change whose commit raises an exception."""

from contextlib import suppress
from itertools import islice
from typing import Any

import pytest

import quoit
from quoit.client.simulated import SimulatedCluster
from tests.known_limits import limit

pytestmark = pytest.mark.slow


@pytest.fixture
def db(quoit_cluster: SimulatedCluster) -> Any:
    """A store with three orders, of which the second is no number."""
    client = quoit_cluster.client()
    for number, value in enumerate([30, "oops", 12]):
        client.set(f"{{orders}}:{number}", value)
    return client


def orders(db: Any) -> Any:
    return quoit.changes(db, "{orders}:*", name="sum", block=False)


def add(change: quoit.Change) -> Any:
    return change.commit(lambda tx: tx.incrby("sum", int(change.value)))


@limit("after an exception, a change can commit only when it has come again")
def test_a_handler_can_skip_the_change_whose_commit_has_failed(db: Any) -> None:
    for change in islice(orders(db), 10):
        try:
            add(change)
        except ValueError:
            change.commit()
    assert db.get("sum") == b"42"


def test_a_change_whose_commit_has_failed_can_be_skipped_when_it_comes_again(db: Any) -> None:
    failed = set()
    for change in islice(orders(db), 10):
        try:
            assert change.commit() if change.id in failed else add(change)
        except ValueError:
            failed.add(change.id)
    assert db.get("sum") == b"42"


def test_a_commit_in_finally_does_not_drop_a_change_whose_commit_has_failed(db: Any) -> None:
    with suppress(ValueError):
        for change in orders(db):
            try:
                add(change)
            finally:
                change.commit()
    assert next(orders(db)).value == b"oops"

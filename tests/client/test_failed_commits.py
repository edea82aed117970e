"""What happens to a change whose commit raises an exception."""

import asyncio
from contextlib import suppress
from itertools import islice
from typing import Any

import pytest

import quoit
from quoit.client.simulated import SimulatedCluster
from tests.known_limits import beyond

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


def test_a_handler_can_skip_the_change_whose_commit_has_failed(db: Any) -> None:
    for change in islice(orders(db), 10):
        try:
            add(change)
        except ValueError:
            change.skip()
    assert db.get("sum") == b"42"


def test_the_offset_passes_a_skipped_change_that_is_the_last_one(db: Any) -> None:
    db.set("{orders}:3", "oops")
    test_a_handler_can_skip_the_change_whose_commit_has_failed(db)
    assert not list(orders(db))


def test_skipping_does_not_drop_an_earlier_change_whose_commit_has_failed(db: Any) -> None:
    consumer = orders(db)
    first, second = next(consumer), next(consumer)
    with pytest.raises(ZeroDivisionError):
        first.commit(lambda tx: 1 / 0)
    assert not second.skip()
    assert [change.value for change in consumer] == [b"30", b"12"]
    assert db.get("changes:sum") is None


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


@pytest.mark.parametrize(
    "has_begun",
    [True, beyond("a coroutine that has not begun cannot notice its cancellation", False)],
)
def test_a_change_comes_again_if_its_commit_is_cancelled(
    db: Any, quoit_cluster: SimulatedCluster, has_begun: bool
) -> None:
    async def main() -> None:
        async with quoit_cluster.async_client() as client:
            consumer = orders(client)
            change = await anext(consumer)
            task = asyncio.create_task(change.commit(lambda tx: asyncio.Event().wait()))
            if has_begun:
                await asyncio.sleep(0)
            task.cancel()
            await asyncio.wait([task])
            assert (await anext(consumer)).id == change.id

    asyncio.run(main())


def test_an_asynchronous_handler_can_skip_a_change(
    db: Any, quoit_cluster: SimulatedCluster
) -> None:
    async def main() -> None:
        async with quoit_cluster.async_client() as client:
            consumer = orders(client)
            async for change in consumer:
                try:
                    await add(change)
                except ValueError:
                    await change.skip()

    asyncio.run(main())
    assert db.get("sum") == b"42"

"""The change feed as clients see it, `quoit.changes` and `quoit.once`."""

import asyncio
import os
import sys
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import suppress
from operator import methodcaller

import pytest
import redis

import quoit
from quoit.client.simulated import SimulatedCluster

STREAM = "__keyspace@0__:*"
READ = f"XREAD STREAMS {STREAM} 0"


@pytest.fixture
def cluster(new_cluster):
    """A new cluster has moments only when its level has risen. `+` waits for that."""
    cluster = new_cluster()
    for node in cluster.served:
        cluster.client(node).xread({STREAM: "+"})
    return cluster


def keys_in(reply):
    return [fields[1] for _, fields in reply[0][1]]


@pytest.mark.slow
def test_a_user_gets_the_changes_of_the_keys_that_it_may_read(cluster):
    cluster.add("shop", "~shop:* %W~drop:* +@all (~other:* +get)")
    cluster.add("blind", "~* +get")
    admin, shop = cluster.line(), cluster.line(2, "shop")
    admin("MSET secret 1 drop:1 2 other:1 3")
    admin("SET shop:1 4")
    assert keys_in(shop(READ)) == [b"shop:1"]
    assert cluster.line(1, "blind")(READ).startswith("NOPERM")
    admin("XADD", STREAM, "1-1", "field", "private")
    assert keys_in(admin(READ)) == [b"private"]
    assert shop(READ).startswith("NOPERM")
    assert shop("EVAL", f"return redis.call('XREAD', 'STREAMS', '{STREAM}', 0)", "0")[:3] == "ERR"
    assert shop("MULTI") == b"OK" and shop(READ).startswith("NOPERM")


@pytest.mark.slow
def test_rights_that_change_during_a_wait_count(cluster):
    cluster.add("shop", "~shop:* ~lost:* +@all")
    admin, shop, leaving = cluster.line(), cluster.line(2, "shop"), cluster.line(2, "shop")
    leaving.send(f"XREAD BLOCK 0 STREAMS {STREAM} $", "RESET")
    cluster.run(0.2)
    admin("SET secret 1")
    admin("SET shop:1 1")
    assert keys_in(leaving.take()) == [b"shop:1"]
    shop.send(f"XREAD BLOCK 0 STREAMS {STREAM} $")
    cluster.run(0.2)
    assert admin("ACL SETUSER shop resetkeys ~shop:*") == b"OK"
    admin("SET lost:1 1")
    assert shop.take()[0][1][0][1] == [b"progress", b"1"]


@pytest.mark.slow
def test_a_log_out_does_not_bring_the_changes_of_a_lost_key_back(cluster):
    cluster.add("shop", "~shop:* ~lost:* +@all")
    admin, shop = cluster.line(), cluster.line(2, "shop")
    assert admin("ACL SETUSER default >root") == b"OK"
    shop.send(f"XREAD BLOCK 0 STREAMS {STREAM} $")
    cluster.run(0.2)
    assert admin("ACL SETUSER shop resetkeys ~shop:*") == b"OK"
    shop.send("RESET")
    admin("MSET lost:{a} 1 shop:{a} 2")
    assert keys_in(shop.take()) == [b"shop:{a}"]


def test_an_xreadgroup_that_finds_nothing_is_a_change_unless_it_waits(cluster):
    db, waiting = cluster.client(), cluster.line()
    db.xgroup_create("jobs", "workers", mkstream=True)
    db.xgroup_createconsumer("jobs", "workers", "ada")
    changes = quoit.changes(db, "jobs", block=False)
    assert list(changes)
    cluster.run(0.1)
    assert not db.xreadgroup("workers", "ada", {"jobs": ">"})
    assert [change.key for change in changes] == [b"jobs"]
    waiting.send("XREADGROUP GROUP workers ada BLOCK 0 STREAMS jobs >")
    assert waiting.take(0.3) is ...
    assert not list(changes)


@pytest.mark.slow
def test_it_waits_like_any_xread_and_a_key_takes_precedence(cluster):
    line, other = cluster.line(), cluster.line()
    number = str(line("CLIENT ID"))
    line.send(f"XREAD BLOCK 0 STREAMS {STREAM} $", "SET behind 1")
    assert line.take(0.3) is ... and other("CLIENT", "UNBLOCK", number) == 1
    assert (line.take(), line.take()) == (None, b"OK")
    assert line(f"XREADGROUP GROUP g c STREAMS {STREAM} >").startswith("NOGROUP")
    assert "only stream" in line(f"XREAD STREAMS s {STREAM} 0 0")
    assert "Invalid stream ID" in line(f"XREAD STREAMS {STREAM} x")
    assert "syntax" in line(f"XREAD NOACK STREAMS {STREAM} 0")
    assert line(f"XREAD STREAMS {STREAM} {'9' * 19}-{'9' * 19}") is None
    other("XADD", STREAM, "1-1", "field", "first")
    assert line(f"XREAD STREAMS s {STREAM} 0 1-1") is None
    for streams, key in ((f"{STREAM} $", STREAM), (f"s t {STREAM} $ $ $", "s")):
        line.send(f"XREAD BLOCK 0 STREAMS {streams}")
        assert line.take(0.3) is ...
        other("XADD", key, "*", "field", "second")
        assert keys_in(line.take()) == [b"second"]
    assert cluster.member(1).commands.pending == cluster.member(1).commands.pending_bytes == 0


def add(change):
    return change.commit(lambda tx: tx.incrby("sum", int(change.value)))


@pytest.mark.slow
@pytest.mark.parametrize("options", [{"protocol": 2}, {"protocol": 3, "decode_responses": True}])
def test_two_consumers_with_one_name_commit_each_change_once(cluster, options):
    db = cluster.client(**options)
    for number in (1, 10, 100):
        db.set(f"orders:{number}", number)
    one, other = (quoit.changes(db, "orders:*", name="sum", block=False) for _ in range(2))
    first, late, later = next(one), next(other), next(other)
    assert add(first) and not add(first) and not add(late) and not add(later)
    cluster.lose_reply()
    with pytest.raises(quoit.OutcomeUnknown):
        add(next(other))
    cluster.run(1)
    assert [add(change) for change in other] == [True]
    assert [add(change) for change in one] == [False] and int(db.get("sum")) == 111


@pytest.mark.slow
def test_progress_is_committed_only_behind_committed_changes(cluster):
    db = cluster.client()
    assert not list(quoit.changes(db, "a", name="n", start="$", block=False))
    db.set("a", 1)
    consumer, start = quoit.changes(db, "a", name="n", block=False), db.get("changes:n")
    change = next(consumer)
    db.set("b", 1)
    cluster.run(0.1)
    for served in cluster.served.values():
        served.machine.clock.jump_wall(61_000)
    assert not list(consumer) and db.get("changes:n") == start
    assert add(change)
    db.set("b", 2)
    assert not list(quoit.changes(db, "a", name="n", block=False))
    assert db.get("changes:n").decode() > change.id
    # Consumers of all keys do not feed on commits.
    seen = [one.key for one in quoit.changes(db, name="all", block=False) if one.commit()]
    assert seen == [b"a", b"b", b"sum", b"b"]
    with pytest.raises(quoit.ChangesGone):
        next(quoit.changes(db, start="5-0"))
    db.set("changes:old", "5-0")
    with pytest.raises(quoit.ChangesGone, match="deleted the key changes:NAME"):
        next(quoit.changes(db, name="old", start="$"))


@pytest.mark.slow
def test_an_id_outlasts_a_restart_as_the_offset_but_not_as_the_start(cluster):
    """docs/how-to/react-to-changes.md relies on this for the rebuild of a result."""
    db = cluster.client()
    db.set("a", "old")
    present = cluster.line()(f"XREAD STREAMS {STREAM} +")[0][1][0][0]
    assert not list(quoit.changes(db, "a", name="n", start=present, block=False))
    assert [one.value for one in quoit.changes(db, "a", name="n", block=False)] == [b"old"]
    db.set("changes:n", present)
    db.set("a", "new")
    consumer = quoit.changes(db, "a", name="n", block=False)
    assert [one.value for one in consumer if one.commit()] == [b"new"]


def test_a_new_consumer_keeps_its_beginning_if_storing_it_is_cancelled(cluster, monkeypatch):
    """A program may limit each wait for a change with `asyncio.wait_for`."""

    async def cancelled(*arguments):
        raise asyncio.CancelledError

    async def main():
        db = cluster.async_client()
        consumer = quoit.changes(db, "a", name="n", start="$", block=False)
        with monkeypatch.context() as patch, pytest.raises(asyncio.CancelledError):
            patch.setattr("quoit.client.changes.commit_if_async", cancelled)
            await anext(consumer)
        await db.set("a", 1)
        assert [change.value async for change in consumer] == [b"1"]
        # The beginning is stored now, so a successor gets the change that was not committed.
        successor = quoit.changes(db, "a", name="n", start="$", block=False)
        assert [change.value async for change in successor] == [b"1"]

    asyncio.run(main())


@pytest.mark.slow
def test_consumers_and_tasks_work_with_asyncio(cluster):
    async def main():
        db = cluster.async_client()

        async def double(tx):
            value = int(await tx.get("orders:1"))
            tx.multi()
            tx.set("orders:2", 2 * value)

        assert await quoit.once(db, 1, lambda tx: tx.incrby("orders:1", 5))
        assert [await quoit.once(db, 2, double, "orders:1") for _ in range(2)] == [True, False]
        for _ in range(2):
            async for change in quoit.changes(db, "orders:*", name="sum", block=False):
                assert await add(change)
        assert await db.get("sum") == b"15"

    asyncio.run(main())


def test_a_task_takes_effect_once():
    db = quoit.connect("memory:task-once")

    def fail(tx):
        tx.incr("count")
        raise KeyError

    def overtaken(tx):
        assert quoit.once(db, "task", lambda tx: tx.incr("count"), keep_s=100)
        tx.incr("count")

    with pytest.raises(KeyError):
        quoit.once(db, "task", fail)
    assert not quoit.once(db, "task", overtaken)
    assert db.get("count") == b"1" and 0 < db.ttl("once:task") <= 100
    with pytest.raises(ValueError, match="id of a task"):
        quoit.once(db, None, fail)


def test_a_task_can_be_remembered_for_longer_than_a_key_can_live():
    db = quoit.connect("memory:task-for-ever")
    done = [quoit.once(db, 1, lambda tx: tx.incr("count"), keep_s=sys.maxsize) for _ in range(2)]
    assert done == [True, False] and db.get("count") == b"1"


def test_a_wait_for_changes_ends_well_before_a_plain_client_times_out(monkeypatch):
    """The connections of redis-py 8 wait 5 seconds for a reply, even if the command blocks."""
    db = quoit.connect("memory:short-waits")

    def xread(streams, count, block):
        assert 0 < block <= 2500
        return [[STREAM, [("1-1", {"key": "a", "type": "none"})]]]

    monkeypatch.setattr(db, "xread", xread)
    assert next(quoit.changes(db)).key == "a"


def test_a_store_in_memory_says_that_it_keeps_no_changes():
    with pytest.raises(redis.ResponseError, match="keeps no changes"):
        next(quoit.changes(quoit.connect("memory:")))


def test_no_consumer_group_hides_the_changes(cluster):
    line = cluster.line()
    for option in ("", " MKSTREAM"):
        assert "no consumer groups" in line(f"XGROUP CREATE {STREAM} group ${option}")
    assert line("EXISTS", STREAM) == 0
    line("XADD", STREAM, "1-1", "field", "value")
    assert line(f"XGROUP CREATE {STREAM} group 0 MKSTREAM") == b"OK"
    assert line("XGROUP CREATE __keyspace@x__:* group 0 MKSTREAM") == b"OK"


@pytest.mark.slow
@pytest.mark.parametrize("start", ["0", "$"])
def test_a_consumer_keeps_its_place_if_a_flush_deletes_its_offset(cluster, start):
    db = cluster.client()
    consumer = quoit.changes(db, "orders:*", name="sum", start=start, block=False)
    assert not list(consumer)
    db.set("orders:1", 1)
    assert [add(change) for change in consumer] == [True]
    db.flushall()
    db.set("orders:2", 10)
    for change in consumer:
        add(change) if change.value else change.commit()
    assert db.get("sum") == b"10"


@pytest.mark.slow
def test_after_a_flush_a_consumer_that_was_behind_commits_a_change_again(cluster):
    """This limit is documented. Only the deleted offset knew how far the other consumer was."""
    db = cluster.client()
    db.set("orders:1", 1)
    db.set("orders:2", 10)
    behind, ahead = (quoit.changes(db, "orders:*", name="sum", block=False) for _ in range(2))
    assert add(next(behind))
    assert [add(change) for change in ahead] == [True]
    db.flushdb()
    assert [change.key for change in behind if change.value and add(change)] == [b"orders:2"]


@pytest.mark.parametrize(
    ("writes", "watches"),
    [
        (lambda tx: tx.incr("count"), ["other"]),
        (lambda tx: tx.incr("count").execute(), []),
        (lambda tx: tx.incr("count").discard(), []),
    ],
    ids=["before multi", "own execute", "discard"],
)
def test_a_task_cannot_write_outside_its_transaction(writes, watches):
    url = "memory:outside-the-transaction"

    async def main():
        db = quoit.connect_async(url)
        with pytest.raises(ValueError, match="nothing was changed"):
            await quoit.once(db, "task", writes, *watches)
        assert not await db.keys()

    db = quoit.connect(url)
    with pytest.raises(ValueError, match="nothing was changed"):
        quoit.once(db, "task", writes, *watches)
    assert not db.keys()
    asyncio.run(main())


@pytest.mark.parametrize("steps", ["unwatch", "reset", "unwatch watch"])
@pytest.mark.parametrize("is_overtaken", [False, True])
def test_a_task_that_ends_its_watch_still_takes_effect_once(steps, is_overtaken):
    url = f"memory:{uuid.uuid4()}"
    db = quoit.connect(url)
    calls = [methodcaller(step, *["other"] * (step == "watch")) for step in steps.split()]

    def count(tx, task):
        if is_overtaken:
            assert quoit.once(db, task, lambda tx: tx.incr("count"))
        tx.multi()
        tx.incr("count")

    def writes(tx):
        for call in calls:
            call(tx)
        count(tx, 1)

    async def writes_async(tx):
        for call in calls:
            await call(tx)
        count(tx, 2)

    async def main():
        return await quoit.once(quoit.connect_async(url), 2, writes_async, "other")

    assert [quoit.once(db, 1, writes, "other"), asyncio.run(main())] == [not is_overtaken] * 2
    assert db.get("count") == b"2"


@pytest.mark.slow
@pytest.mark.parametrize("node", [1, 2, 3])
def test_a_task_takes_effect_once_if_a_node_dies_between_watch_and_exec(cluster, node):
    db, calls = cluster.client(), []

    def writes(tx):
        if not calls:
            cluster.kill(node)
        calls.append(tx.incr("a").incr("b").incr("c"))

    with suppress(quoit.OutcomeUnknown):
        quoit.once(db, "task", writes)
    cluster.run(3)
    quoit.once(db, "task", writes)
    assert db.mget("a", "b", "c") == [b"1"] * 3


@pytest.mark.slow
def test_each_write_to_a_large_collection_is_a_change(cluster):
    db = cluster.client()
    many = {f"field{number}": number for number in range(600)}
    db.pipeline().hset("h", mapping=many).zadd("z", many).rpush("l", *many).execute()
    consumer = quoit.changes(db, block=False)
    assert len(list(consumer)) == 3
    db.hset("h", "field7", 8)
    db.zincrby("z", 1, "field7")
    db.lset("l", 300, "other")
    assert [change.type for change in consumer] == ["hash", "zset", "list"]


@pytest.mark.slow
def test_a_change_comes_again_if_its_commit_fails_during_the_next_read(cluster, monkeypatch):
    """One task reads ahead while another one commits."""

    def fail(tx):
        raise KeyError

    async def main():
        db = cluster.async_client()
        await db.set("orders:1", 1)
        consumer = quoit.changes(db, "orders:*", name="sum", block=False)
        first, xread = await anext(consumer), db.xread

        async def read_late(*arguments, **options):
            monkeypatch.setattr(db, "xread", xread)
            with pytest.raises(KeyError):
                await first.commit(fail)
            await db.set("orders:2", 10)
            return await xread(*arguments, **options)

        monkeypatch.setattr(db, "xread", read_late)
        async for change in consumer:
            assert await add(change)
        assert await db.get("sum") == b"11"

    asyncio.run(main())


@pytest.mark.parametrize("fails", [False, True])
def test_a_commit_does_not_overtake_one_that_has_begun(cluster, fails):
    async def slow(tx):
        for _ in range(100):
            await asyncio.sleep(0)
        if fails:
            raise KeyError
        tx.incr("sum")

    async def main():
        db = cluster.async_client()
        await db.set("orders:1", 1)
        await db.set("orders:2", 10)
        consumer = quoit.changes(db, "orders:*", name="sum", block=False)
        first, second = [change async for change in consumer]
        await asyncio.gather(first.commit(slow), add(second), return_exceptions=True)
        async for change in consumer:
            assert await add(change)
        assert await db.get("sum") == b"11"

    asyncio.run(main())


@pytest.mark.parametrize("name", [None, "sum"])
def test_tasks_that_share_a_consumer_get_each_change_once(cluster, name):
    async def values(consumer):
        return [change.value async for change in consumer]

    async def main():
        db = cluster.async_client()
        await db.set("orders:1", 1)
        consumer = quoit.changes(db, "orders:*", name=name, block=False)
        one, other = await asyncio.gather(values(consumer), values(consumer))
        assert one + other == [b"1"]

    asyncio.run(main())


@pytest.mark.slow
def test_event_loops_may_use_a_consumer_in_turn(cluster):
    db = cluster.client()
    consumer = quoit.changes(cluster.async_client(), "orders:*", name="sum", block=False)

    async def add_late(change):
        return await change.commit(lambda tx: asyncio.sleep(0, tx.incrby("sum", int(change.value))))

    async def main():
        assert await asyncio.gather(*[add_late(one) async for one in consumer]) == [True, True]

    for _ in range(2):
        db.mset({"orders:1": 1, "orders:2": 10})
        asyncio.run(main())
    assert db.get("sum") == b"22"


@pytest.mark.slow
def test_a_change_comes_again_if_the_event_loop_of_its_commit_has_stopped(cluster):
    db, has_begun = cluster.client(), asyncio.Event()
    db.set("orders:1", 1)
    db.set("orders:2", 10)
    consumer = quoit.changes(cluster.async_client(), "orders:*", name="sum", block=False)

    async def stall(tx):
        has_begun.set()
        await asyncio.Future()

    async def begin():
        task = asyncio.ensure_future((await anext(consumer)).commit(stall))
        await has_begun.wait()
        return task

    async def go_on():
        async with asyncio.timeout(30):
            async for change in consumer:
                await add(change)

    with asyncio.Runner() as stopped:
        task = stopped.run(begin())
        asyncio.run(go_on())
        assert not task.done()
    assert db.get("sum") == b"11"


@pytest.mark.slow
@pytest.mark.parametrize("run", [lambda commit: commit, asyncio.create_task], ids=["own", "child"])
def test_a_commit_does_not_wait_for_the_one_whose_writes_call_it(cluster, run):
    async def main():
        db = cluster.async_client()
        await db.set("orders:1", 1)
        await db.set("orders:2", 10)
        consumer = quoit.changes(db, "orders:*", name="sum", block=False)
        first, second = [change async for change in consumer]
        async with asyncio.timeout(30):
            assert not await second.commit(lambda tx: run(add(first)))
        assert await add(await anext(consumer))
        assert await db.get("sum") == b"11"

    asyncio.run(main())


@pytest.mark.slow
@pytest.mark.parametrize("fails", [False, True])
def test_a_thread_does_not_overtake_a_commit_that_has_begun(cluster, fails):
    db, later = cluster.client(), []
    for number in (1, 10, 100):
        db.set(f"orders:{number}", number)
    consumer = quoit.changes(db, "orders:*", name="sum", block=False)
    first, second, _ = consumer

    def slow(tx):
        later.append(threads.submit(add, second))
        wait(later, timeout=0.3)
        if fails:
            raise KeyError
        tx.incr("sum")

    with ThreadPoolExecutor() as threads, suppress(KeyError):
        first.commit(slow)
    assert later[0].result() is not fails
    assert all(add(change) for change in consumer)
    assert db.get("sum") == (b"111" if fails else b"11")


@pytest.mark.slow
def test_a_thread_does_not_wait_for_its_own_commit_or_a_later_one(cluster):
    db = cluster.client()
    for number in (1, 10, 100):
        db.set(f"orders:{number}", number)
    consumer = quoit.changes(db, "orders:*", name="sum", block=False)
    first, second, _ = consumer

    def in_a_thread(tx):
        thread = threading.Thread(target=add, args=(first,), daemon=True)
        thread.start()
        thread.join(30)

    assert not second.commit(in_a_thread)
    second, third = consumer
    assert not second.commit(lambda tx: add(third))
    assert db.get("sum") == b"101"


@pytest.mark.slow
def test_a_late_offset_does_not_give_a_thread_the_change_of_another(cluster, monkeypatch):
    db, seen = cluster.client(), []
    db.set("orders:1", 1)
    consumer, get = quoit.changes(db, "orders:*", name="sum", block=False), db.get

    def get_late(key):
        monkeypatch.setattr(db, "get", get)
        with ThreadPoolExecutor() as threads:
            seen.extend(threads.submit(list, consumer).result())
        return get(key)

    monkeypatch.setattr(db, "get", get_late)
    seen.extend(consumer)
    assert [change.value for change in seen] == [b"1"]


@pytest.mark.slow
def test_the_commits_of_others_do_not_keep_an_offset_from_moving(cluster):
    """They match the pattern, so the node reports no progress."""
    db = cluster.client()
    db.set("cart", 1)
    consumer = quoit.changes(db, "c*", name="n", block=False)
    assert [change.commit() for change in consumer] == [True]
    offsets = [db.get("changes:n")]
    for _ in range(2):
        for served in cluster.served.values():
            served.machine.clock.jump_wall(40_000)
        db.set("changes:other", "1-1")
        assert not list(consumer)
        offsets.append(db.get("changes:n"))
    assert offsets[0] == offsets[1] < offsets[2]


@pytest.mark.slow
@pytest.mark.parametrize("watches", [(), ("other",)], ids=["queued", "at once"])
def test_a_task_that_selects_another_database_takes_effect_once(cluster, watches):
    def count(tx):
        if watches:
            tx.multi()
        tx.incr("count")

    def writes(tx):
        tx.select(1)
        count(tx)

    async def writes_async(tx):
        await tx.select(1)
        count(tx)

    async def deliver():
        return await quoit.once(cluster.async_client(), 2, writes_async, *watches)

    for is_first in (True, False):
        db = cluster.client()
        assert [quoit.once(db, id, writes, *watches) for id in (0, 1)] == [is_first] * 2
        assert asyncio.run(deliver()) is is_first
    assert cluster.client(db=1).get("count") == b"3"


@pytest.mark.slow
def test_a_commit_may_watch_keys_of_another_database(cluster):
    def writes(tx):
        tx.select(1)
        tx.watch("count")
        tx.multi()
        tx.incr("count")

    db = cluster.client()
    db.mset({"orders:1": 1, "orders:2": 2})
    first, second = quoit.changes(db, "orders:*", name="n", block=False)
    assert first.commit(writes, "other") and second.commit(writes, "other")
    assert cluster.client(db=1).get("count") == b"2"


def test_a_task_may_go_on_if_its_user_must_not_select(cluster):
    def writes(tx):
        with pytest.raises(redis.exceptions.NoPermissionError):
            tx.select(1)
        tx.multi()
        tx.incr("count")

    cluster.add("shop", "~* +@all -select")
    assert quoit.once(cluster.client(username="shop", password="shop"), 1, writes, "other")


@pytest.mark.slow
def test_a_forked_child_does_not_wait_for_a_commit_of_its_parent(cluster, monkeypatch):
    """Its thread does not exist in the child. The change comes again there, because the commit may fail."""
    db, has_begun, may_end = cluster.client(), threading.Event(), threading.Event()
    db.set("orders:1", 1)
    db.set("orders:2", 10)
    consumer = quoit.changes(db, "orders:*", name="sum", block=False)
    first, second = consumer

    def stall(*arguments):
        has_begun.set()
        may_end.wait()
        return False

    with ThreadPoolExecutor() as threads:
        try:
            with monkeypatch.context() as patch:
                patch.setattr(sys.modules[type(consumer).__module__], "commit_if", stall)
                threads.submit(add, first)
                has_begun.wait()
            # A simulated cluster does not survive a real fork.
            monkeypatch.setattr(os, "getpid", lambda: -1)
            assert not threads.submit(add, second).result(60)
            monkeypatch.undo()
            assert [add(change) for change in consumer] == [True, True]
        finally:
            may_end.set()
    assert db.get("sum") == b"11"


def test_a_rule_may_name_a_first_argument_beyond_ascii(cluster):
    admin, key = cluster.line(), "größe".encode()
    assert admin("ACL", "SETUSER", "shop", "on", "nopass", "~*", b"+GET|" + key) == b"OK"
    shop = cluster.line(1, "shop")
    assert shop("GET", key) is None
    assert "NOPERM" in shop("GET", "other")
    assert admin("ACL LIST")[1].endswith(b"+get|" + key)


@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize("is_async", [False, True])
def test_a_binary_value_does_not_stop_a_consumer_that_decodes(is_async, protocol):
    cluster = SimulatedCluster(nodes=1)
    options = {"decode_responses": True, "protocol": protocol}
    db = cluster.client(**options)
    db.set("before", "é")
    db.setbit("bits", 0, 1)
    db.set(b"\xff", "text")
    found = []

    def note(change):
        found.append((change.key, change.type, change.value))
        return change.commit(lambda tx: tx.incr("changes:count"))

    async def consume():
        async with cluster.async_client(**options) as client:
            async for change in quoit.changes(client, name="all", block=False):
                assert await note(change)

    if is_async:
        asyncio.run(consume())
    else:
        assert all(map(note, quoit.changes(db, name="all", block=False)))
    assert found == [
        ("before", "string", "é"),
        ("bits", "string", b"\x80"),
        (b"\xff", "string", "text"),
    ]


def test_a_consumer_whose_start_is_none_begins_at_the_oldest_change(monkeypatch):
    db = SimulatedCluster(nodes=1).client()
    db.set("a", 1)
    consumer = quoit.changes(db, start=db.get("saved"), block=False)
    monkeypatch.setattr(db, "get", None)  # It would ask for an offset for ever.
    assert [change.key for change in consumer] == [b"a"]


@pytest.mark.parametrize("start", ["$", b"$"])
def test_a_consumer_of_new_changes_misses_none_between_two_reads(cluster, start):
    db = cluster.client()
    consumer = quoit.changes(db, "a", start=start, block=False)
    assert not list(consumer)
    db.set("a", 1)
    assert [change.value for change in consumer] == [b"1"]


@pytest.mark.slow
def test_a_change_or_task_counts_as_done_although_one_of_its_commands_has_failed(cluster):
    db = cluster.client()
    db.set("orders:1", 30)
    db.lpush("list", "a")

    def writes(tx):
        tx.incr("list").incr("count")

    with pytest.raises(redis.ResponseError, match="WRONGTYPE"):
        next(quoit.changes(db, "orders:*", name="sum", block=False)).commit(writes)
    assert not list(quoit.changes(db, "orders:*", name="sum", block=False))
    with pytest.raises(redis.ResponseError, match="WRONGTYPE"):
        quoit.once(db, "task", writes)
    assert not quoit.once(db, "task", writes)
    assert db.get("count") == b"2"


WORKER = "~o:* +xread ~changes:* ~once:* +get +set +@transaction"


def test_the_documented_rights_are_enough_for_tasks_and_consumers(cluster):
    cluster.add("worker", WORKER)
    db = cluster.client(1, username="worker", password="any")
    assert [quoit.once(db, "task", lambda tx: tx.set("o:1", 1)) for _ in range(2)] == [True, False]
    rivals = [next(quoit.changes(db, "o:*", name="sum")) for _ in range(2)]
    assert [change.commit() for change in rivals] == [True, False]


def test_a_repeated_task_raises_an_error_if_its_user_may_not_unwatch(cluster):
    """This is a documented limit. The task still takes effect only once."""
    cluster.add("worker", f"{WORKER} -unwatch")
    db = cluster.client(1, username="worker", password="any")
    assert quoit.once(db, "task", lambda tx: tx.set("o:1", 1))
    with pytest.raises(redis.exceptions.NoPermissionError, match="unwatch") as raised:
        quoit.once(db, "task", lambda tx: tx.set("o:1", 2))
    # Otherwise the pipeline's finalizer would send UNWATCH at a random moment.
    db.connection_pool.disconnect()
    del raised
    assert cluster.client().get("o:1") == b"1"

"""The pytest plugin."""

import asyncio
import runpy
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
import redis

import quoit
from quoit.client.simulated import Served, SimulatedCluster
from quoit.client.testing import MemoryStore
from quoit.node.node import TurnEffects
from tests.client.plain import KINDS, Plain
from tests.sleeping import replace_sleep


@pytest.fixture
def patience() -> None:
    """Keep the usual time-outs. They are virtual here, so a busy machine cannot exceed them, and the longer
    ones of the other tests would make a client wait for a paused node for 22 simulated minutes."""


def test_a_client_goes_on_after_the_death_of_the_leader(quoit_cluster: SimulatedCluster) -> None:
    db = quoit_cluster.client()
    db.set("orders", 1)
    dead = quoit_cluster.leader("orders")
    quoit_cluster.kill(dead)
    assert db.incr("orders") == 2
    assert quoit_cluster.leader("orders") != dead


def test_a_node_comes_back_with_its_data(quoit_cluster: SimulatedCluster) -> None:
    quoit_cluster.client().set("a", "b")
    for node in (1, 2, 3):
        quoit_cluster.kill(node)
    for node in (1, 2, 3):
        quoit_cluster.restart(node)
    assert quoit_cluster.client(2).get("a") == b"b"


@pytest.mark.slow
def test_time_passes_only_when_somebody_waits(quoit_cluster: SimulatedCluster) -> None:
    db = quoit_cluster.client(decode_responses=True)
    db.set("session", "Ada", ex=3600)
    before = quoit_cluster.now
    quoit_cluster.run(3599)
    assert quoit_cluster.now == pytest.approx(before + 3599, abs=0.001)
    assert db.get("session") == "Ada"
    quoit_cluster.run(2)
    assert db.get("session") is None


def test_a_write_that_the_dying_leader_had_is_reported_as_unknown(
    quoit_cluster: SimulatedCluster,
) -> None:
    leader = quoit_cluster.leader("a")
    db = quoit_cluster.client(leader)
    db.ping()
    quoit_cluster.after(0.0001, quoit_cluster.kill, leader)
    with pytest.raises(quoit.OutcomeUnknown):
        db.incr("a")


@pytest.mark.slow
def test_a_planned_fault_happens_on_time(quoit_cluster: SimulatedCluster) -> None:
    times: list[float] = []
    quoit_cluster.after(20, lambda: times.append(quoit_cluster.now))
    before = quoit_cluster.now
    quoit_cluster.run(30)
    assert times == [pytest.approx(before + 20)]


def test_a_lost_reply_leaves_the_write_applied(quoit_cluster: SimulatedCluster) -> None:
    db = quoit_cluster.client()
    quoit_cluster.lose_reply()
    assert db.get("a") is None
    with pytest.raises(quoit.OutcomeUnknown):
        db.incr("a")
    assert db.incr("a") == 2

    async def run() -> None:
        async with quoit_cluster.async_client() as other:
            quoit_cluster.lose_reply()
            with pytest.raises(quoit.OutcomeUnknown):
                await other.incr("a")
            assert await other.incr("a") == 4

    asyncio.run(run())


@pytest.mark.parametrize("kind", KINDS)
def test_a_transaction_is_applied_before_its_reply_gets_lost(
    quoit_cluster: SimulatedCluster, kind: str
) -> None:
    with asyncio.Runner() as runner:
        db: Any = quoit_cluster.client()
        if kind == "async":
            db = Plain(quoit_cluster.async_client(), runner.get_loop().run_until_complete)
        quoit_cluster.lose_reply()
        with pytest.raises(quoit.OutcomeUnknown):
            db.pipeline().incr("a").execute()
        assert db.get("a") == b"1"
        quoit_cluster.lose_reply()
        with pytest.raises(quoit.OutcomeUnknown):
            db.pipeline(transaction=False).incr("a").lpop("a").execute()
        assert db.get("a") == b"2"


@pytest.mark.parametrize("kind", ["sync", "async"])
def test_a_transaction_with_a_conflict_leaves_the_loss_to_the_next_write(
    quoit_cluster: SimulatedCluster, kind: str
) -> None:
    rival = quoit_cluster.client()

    def add(tx: Any) -> None:
        if not rival.exists("a"):
            rival.set("a", 1)
            quoit_cluster.lose_reply()
        tx.multi()
        tx.incr("a")

    with pytest.raises(quoit.OutcomeUnknown):
        if kind == "async":
            asyncio.run(quoit.once(quoit_cluster.async_client(), "task", add, "a"))
        else:
            quoit_cluster.client().transaction(add, "a")
    assert rival.get("a") == b"2"


def test_a_single_exec_with_a_conflict_leaves_the_loss_to_the_next_write(
    quoit_cluster: SimulatedCluster,
) -> None:
    db = quoit_cluster.client(single_connection_client=True)
    db.execute_command("WATCH", "a")
    quoit_cluster.client().set("a", 1)
    quoit_cluster.lose_reply()
    db.execute_command("MULTI")
    assert db.execute_command("EXEC") is None
    with pytest.raises(quoit.OutcomeUnknown):
        db.set("a", 2, nx=True)


@pytest.mark.slow
def test_sleeping_can_let_virtual_time_pass(
    quoit_cluster: SimulatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    replace_sleep(monkeypatch, quoit_cluster.run)
    db = quoit_cluster.client()
    assert db.lock("report", timeout=5).acquire()
    assert db.lock("report", timeout=5).acquire()
    assert quoit_cluster.now == pytest.approx(5, abs=1)


def test_a_write_leaves_a_node_that_cannot_learn_its_outcome(
    quoit_cluster: SimulatedCluster,
) -> None:
    db = quoit_cluster.client()
    assert db.incr("n") == 1
    quoit_cluster.partition(1)
    assert db.incr("n") == 2


@pytest.mark.slow
def test_the_minority_of_a_partition_accepts_no_writes(quoit_cluster: SimulatedCluster) -> None:
    lonely = quoit_cluster.leader("a")
    quoit_cluster.partition(lonely)
    quoit_cluster.run(2)
    assert quoit_cluster.leader("a") != lonely
    assert quoit_cluster.client().set("a", 1)
    with pytest.raises(redis.ConnectionError):
        quoit_cluster.client(lonely).set("a", 2)
    quoit_cluster.heal()
    quoit_cluster.run(1)
    assert quoit_cluster.client(lonely).get("a") == b"1"


def test_a_paused_node_is_replaced_and_goes_on_later(quoit_cluster: SimulatedCluster) -> None:
    paused = quoit_cluster.leader("a")
    quoit_cluster.pause(paused)
    quoit_cluster.run(1)
    assert quoit_cluster.client().incr("a") == 1
    quoit_cluster.resume(paused)
    quoit_cluster.run(1)
    assert quoit_cluster.client(paused).incr("a") == 2


@pytest.mark.slow
def test_a_node_that_wakes_late_does_not_run_old_commands(quoit_cluster: SimulatedCluster) -> None:
    near = quoit_cluster.client(1, socket_timeout=6, socket_connect_timeout=0.01)
    far = quoit_cluster.client(2)
    near.set("a", "first")
    quoit_cluster.pause(1)
    with pytest.raises(quoit.OutcomeUnknown):
        near.set("a", "old")
    far.set("a", "new")
    quoit_cluster.resume(1)
    quoit_cluster.run(2)
    assert far.get("a") == near.get("a") == b"new"


def _story(seed: int) -> list[object]:
    cluster = SimulatedCluster(seed=seed)
    db = cluster.client()
    told: list[object] = []
    for _ in range(3):
        leader = cluster.leader("a")
        cluster.kill(leader)
        told += [leader, db.incr("a"), cluster.now]
        cluster.restart(leader)
    return told


@pytest.mark.slow
def test_a_seed_is_one_run() -> None:
    assert _story(5) == _story(5)
    assert _story(5) != _story(6)


def test_tasks_of_an_asyncio_program_share_the_cluster(quoit_cluster: SimulatedCluster) -> None:
    async def run() -> int:
        async with quoit_cluster.async_client() as db:
            await asyncio.gather(*(db.incr("a") for _ in range(10)))
            quoit_cluster.kill(quoit_cluster.leader("a"))
            return int(await db.incr("a"))

    assert asyncio.run(run()) == 11


def test_a_large_value_arrives_whole(quoit_cluster: SimulatedCluster) -> None:
    db = quoit_cluster.client()
    value = bytes(range(256)) * 4000
    db.set("a", value)
    assert db.get("a") == value


@pytest.mark.slow
def test_threads_share_the_cluster(quoit_cluster: SimulatedCluster) -> None:
    db = quoit_cluster.client()
    with ThreadPoolExecutor(4) as threads:
        list(threads.map(lambda _: db.incr("a"), range(100)))
    assert db.get("a") == b"100"


def test_misuse_says_what_to_do(quoit_cluster: SimulatedCluster) -> None:
    with pytest.raises(ValueError, match="there is no node 4; the nodes are 1, 2, 3"):
        quoit_cluster.kill(4)
    with pytest.raises(ValueError, match=r"partition\(1\) isolates node 1"):
        quoit_cluster.partition([1, 2, 3])
    with pytest.raises(RuntimeError, match=r"call kill\(1\) first"):
        quoit_cluster.restart(1)
    for node in (1, 2, 3):
        quoit_cluster.kill(node)
    with pytest.raises(RuntimeError, match=r"restart\(1\) starts it"):
        quoit_cluster.kill(1)
    with pytest.raises(RuntimeError, match=r"restart\(1\) starts node 1"):
        quoit_cluster.leader("a")
    with pytest.raises(redis.ConnectionError, match=r"restart\(\d\) starts it"):
        quoit_cluster.client().get("a")


@pytest.mark.quoit(nodes=5, seed=7)
def test_a_marker_chooses_the_size_and_the_seed(quoit_cluster: SimulatedCluster) -> None:
    assert (len(quoit_cluster.served), quoit_cluster.seed) == (5, 7)


@pytest.mark.slow
def test_the_seed_is_shown_when_a_test_fails(pytester: pytest.Pytester) -> None:
    pytester.makepyfile("def test_it(quoit_cluster): assert quoit_cluster.seed == 1")
    options = ("-p", "quoit.client.testing", "-p", "no:cacheprovider")
    assert "--quoit-seed" not in pytester.runpytest(*options).stdout.str()
    result = pytester.runpytest(*options, "--quoit-seed", "9")
    result.assert_outcomes(failed=1)
    result.stdout.fnmatch_lines(["*Repeat this run with --quoit-seed 9"])


@pytest.mark.slow
def test_the_plugin_costs_pytest_nothing_at_its_start() -> None:
    code = (
        "import sys, pytest; before = set(sys.modules); import quoit.cli.testing; "
        "print(*sorted(set(sys.modules) - before))"
    )
    new = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert len(new.stdout.split()) < 10, new.stdout


def test_a_time_limit_does_not_interrupt_a_node(
    quoit_cluster: SimulatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    class TimeUp(Exception):
        pass

    def ring(*_: object) -> None:
        raise TimeUp

    db = quoit_cluster.client()
    node = quoit_cluster.served[quoit_cluster.leader("n")].member.node
    ordinary = node.end_turn

    def late() -> TurnEffects:
        effects = ordinary()
        if effects.write is not None:
            monkeypatch.undo()
            signal.raise_signal(signal.SIGALRM)
        return effects

    before = signal.signal(signal.SIGALRM, ring)
    try:
        monkeypatch.setattr(node, "end_turn", late)
        with pytest.raises(TimeUp):
            db.incr("n")
    finally:
        signal.signal(signal.SIGALRM, before)
    assert db.incr("n") in (1, 2)


def test_a_time_limit_leaves_the_cluster_usable(
    quoit_cluster: SimulatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    def ring(*_: object) -> None:
        raise TimeoutError

    db = quoit_cluster.client()
    db.ping()
    db.close()
    with monkeypatch.context() as patch, pytest.raises(TimeoutError):
        patch.setattr(Served, "hang_up", ring)
        quoit_cluster.run(1)
    assert db.ping() is True


def test_a_command_that_cannot_wait_is_not_sent(quoit_cluster: SimulatedCluster) -> None:
    """Finalizers send commands at any moment, even in the middle of a node's turn."""
    db = quoit_cluster.client()
    db.ping()
    refused = []

    def finalize() -> None:
        with pytest.raises(RuntimeError, match="must not call anything that waits"):
            db.incr("n")
        refused.append(True)

    quoit_cluster.after(0.1, finalize)
    quoit_cluster.run(1)
    assert refused
    assert db.incr("n") == 1


@pytest.mark.parametrize("_", [1, 2])
def test_a_store_in_memory_is_empty_in_each_test(quoit_memory: MemoryStore, _: int) -> None:
    assert quoit_memory.client().incr("a") == 1
    assert asyncio.run(_increment(quoit_memory)) == 2
    assert quoit.connect(quoit_memory.url).dbsize() == 1


async def _increment(store: MemoryStore) -> int:
    async with store.async_client() as db:
        return int(await db.incr("a"))


def test_a_simulated_cluster_takes_a_long_pipeline(quoit_cluster: SimulatedCluster) -> None:
    pipeline = quoit_cluster.client().pipeline()
    for number in range(100):
        pipeline.set(f"k{number}", bytes(1000))
    assert pipeline.execute() == [True] * 100


@pytest.mark.parametrize("kind", KINDS)
def test_a_subscriber_waits_in_virtual_time(quoit_cluster: SimulatedCluster, kind: str) -> None:
    with asyncio.Runner() as runner:
        db: Any = quoit_cluster.client(2)
        if kind == "async":
            db = Plain(quoit_cluster.async_client(2), runner.run)
        with db.pubsub() as subscriber:
            subscriber.subscribe("news")
            assert subscriber.get_message(timeout=1)["type"] == "subscribe"
            before = quoit_cluster.now
            assert subscriber.get_message(timeout=0.5) is None
            assert quoit_cluster.now == pytest.approx(before + 0.5, abs=0.001)
            for text in "ab":
                quoit_cluster.client(1).publish("news", text)
            quoit_cluster.run(0.1)
            assert [subscriber.get_message()["data"] for _ in range(2)] == [b"a", b"b"]
        if kind == "async":
            db.aclose()


@pytest.mark.parametrize("kind", KINDS)
def test_a_subscriber_that_polls_gets_what_is_on_its_way(
    quoit_cluster: SimulatedCluster, kind: str
) -> None:
    with asyncio.Runner() as runner:
        db: Any = quoit_cluster.client(2)
        if kind == "async":
            db = Plain(quoit_cluster.async_client(2), runner.run)
        with db.pubsub() as subscriber:
            subscriber.subscribe("news")
            assert subscriber.get_message()["type"] == "subscribe"
            for node in (1, 2, 3):
                quoit_cluster.client(node).publish("news", node)
                assert subscriber.get_message()["data"] == b"%d" % node
            assert subscriber.get_message() is None
            before = quoit_cluster.now
            assert subscriber.get_message() is None
            assert quoit_cluster.now == before, "a thread that polls must not let keys expire"
        if kind == "async":
            db.aclose()


def test_other_tasks_run_while_one_waits_for_an_element(quoit_cluster: SimulatedCluster) -> None:
    async def run() -> None:
        async with quoit_cluster.async_client() as db:
            consumer = asyncio.ensure_future(db.blpop(["q"], 3))
            for _ in range(10):
                await db.incr("n")
            await db.rpush("q", "a")
            assert tuple(await consumer or ()) == (b"q", b"a")

    asyncio.run(run())


def test_a_worker_that_outlives_its_test_waits_in_real_time(
    request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch
) -> None:
    def after_the_test() -> None:
        pauses: list[float] = []
        monkeypatch.setattr("quoit.client.simulated._sleep", pauses.append)
        # The next test may put the `run` of its own cluster here.
        monkeypatch.setattr(time, "sleep", None)
        assert db.blpop(["queue"], 1) is None
        assert not pauses, "the thread of the tests must not be slowed down"
        with ThreadPoolExecutor(1) as worker:
            assert worker.submit(db.blpop, ["queue"], 1).result() is None
        assert sum(pauses) == pytest.approx(1, abs=0.2)

    # This runs after the end of the fixture, because it is registered before it.
    request.addfinalizer(after_the_test)
    db = request.getfixturevalue("quoit_cluster").client()


@pytest.mark.parametrize("ssl", [False, True])
def test_a_simulated_cluster_ignores_the_options_for_tls(
    quoit_cluster: SimulatedCluster, ssl: bool
) -> None:
    options: dict[str, Any] = {"ssl": ssl, "ssl_ca_certs": "ca.pem"}

    async def main() -> None:
        async with quoit_cluster.async_client(**options) as client:
            assert await client.incr("n") == 2

    assert quoit_cluster.client(**options).incr("n") == 1
    asyncio.run(main())


def test_a_fault_cannot_be_planned_for_the_past(quoit_cluster: SimulatedCluster) -> None:
    with pytest.raises(ValueError, match="0 or more"):
        quoit_cluster.after(-1, quoit_cluster.kill, 1)
    assert not quoit_cluster._planned, "a long run would simulate every second"


@pytest.mark.slow
def test_data_grow_old_during_a_long_run(quoit_cluster: SimulatedCluster) -> None:
    leader = quoit_cluster.leader("a")
    follower = leader % 3 + 1
    db, near = quoit_cluster.client(leader), quoit_cluster.client(follower, max_age=60)
    db.set("a", "old")
    assert near.get("a") == b"old"
    quoit_cluster.run(1)
    quoit_cluster.partition(follower)
    db.set("a", "new")
    quoit_cluster.run(3600)
    assert quoit_cluster.leader("a") == leader
    with pytest.raises(redis.ConnectionError):
        near.get("a")


@pytest.mark.slow
def test_a_blocking_command_ends_during_a_long_run(quoit_cluster: SimulatedCluster) -> None:
    async def run() -> None:
        async with quoit_cluster.async_client() as db:
            short, endless = (asyncio.ensure_future(db.blpop(["q"], wait)) for wait in (60, 0))
            for _ in range(10):
                await db.incr("n")
            quoit_cluster.run(3600)
            await db.rpush("q", "a", "b")
            assert await short is None
            assert tuple(await endless or ()) == (b"q", b"a")

    asyncio.run(run())


def test_a_time_limit_does_not_interrupt_a_node_that_takes_a_command(
    quoit_cluster: SimulatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    class TimeUp(Exception):
        pass

    def ring(*_: object) -> None:
        raise TimeUp

    db = quoit_cluster.client(1)
    db.ping()
    commands = quoit_cluster.served[1].commands

    def late(*args: Any, **options: Any) -> Any:
        monkeypatch.undo()
        signal.raise_signal(signal.SIGALRM)
        return commands.submit(*args, **options)

    before = signal.signal(signal.SIGALRM, ring)
    try:
        monkeypatch.setattr(commands, "submit", late)
        with pytest.raises(TimeUp):
            db.incr("n")
    finally:
        signal.signal(signal.SIGALRM, before)
    assert db.incr("n") in (1, 2)


def test_a_node_knows_of_a_closed_connection_before_the_next_command(
    quoit_cluster: SimulatedCluster,
) -> None:
    db, subscriber = quoit_cluster.client(1), quoit_cluster.client(1).pubsub()
    subscriber.subscribe("news")
    assert db.publish("news", "a") == 1
    subscriber.close()
    assert db.publish("news", "b") == 0


@pytest.mark.parametrize("kind", KINDS)
def test_a_loop_that_waits_for_a_subscriber_ends(
    quoit_cluster: SimulatedCluster, kind: str
) -> None:
    """The node answers by itself, so the client never waits."""
    with asyncio.Runner() as runner:
        db: Any = quoit_cluster.client(1)
        if kind == "async":
            db = Plain(quoit_cluster.async_client(1), runner.run)
        with quoit_cluster.client(2).pubsub() as subscriber:
            subscriber.subscribe("news")
            assert any(db.pubsub_numsub("news")[0][1] for _ in range(3000))
        if kind == "async":
            db.aclose()


@pytest.mark.slow
def test_a_loop_that_waits_for_a_cached_value_to_change_ends(
    quoit_cluster: SimulatedCluster,
) -> None:
    config = pytest.importorskip("redis.cache").CacheConfig()
    db = quoit_cluster.client(protocol=3, cache_config=config)
    db.set("a", 1, px=100)
    assert db.get("a") == b"1"
    assert any(db.get("a") is None for _ in range(10_000))


@pytest.mark.parametrize("kind", KINDS)
def test_a_subscriber_that_polls_lets_no_key_expire_early(
    quoit_cluster: SimulatedCluster, kind: str
) -> None:
    with asyncio.Runner() as runner:
        db: Any = quoit_cluster.client(2)
        if kind == "async":
            db = Plain(quoit_cluster.async_client(2), runner.run)
        with db.pubsub() as subscriber, quoit_cluster.client(1) as other:
            subscriber.subscribe("news")
            assert subscriber.get_message()["type"] == "subscribe"
            other.set("lock", 1, px=200)
            for _ in range(30):
                other.publish("news", "a")
                assert subscriber.get_message()["data"] == b"a"
                assert subscriber.get_message() is None
            assert other.get("lock") == b"1"
        if kind == "async":
            db.aclose()


@pytest.mark.parametrize("kind", KINDS)
def test_a_few_reads_at_the_leader_take_no_time(quoit_cluster: SimulatedCluster, kind: str) -> None:
    """Tests compare PTTL before and after a read, to show that it does not renew the key."""
    leader = quoit_cluster.leader("a")
    with asyncio.Runner() as runner:
        db: Any = quoit_cluster.client(leader)
        if kind == "async":
            db = Plain(quoit_cluster.async_client(leader), runner.run)
        for _ in range(5):
            db.set("a", 1, ex=60)
            assert len({db.pttl("a") for _ in range(50)}) == 1
        if kind == "async":
            db.aclose()


def test_a_simulated_node_tells_the_time_by_which_its_keys_expire(
    quoit_cluster: SimulatedCluster,
) -> None:
    db: Any = quoit_cluster.client()
    quoit_cluster._skip(3_600_000)
    seconds, _ = db.time()
    assert db.info("server")["server_time_usec"] // 10**6 - seconds in (0, 1)
    assert db.lastsave().timestamp() - seconds in (0, 1)
    db.set("lease", 1, exat=seconds + 60)
    assert 50 < db.ttl("lease") <= 60


def test_a_simulated_cluster_ignores_a_parser_in_python(quoit_cluster: SimulatedCluster) -> None:
    from redis._parsers import _AsyncRESP2Parser, _RESP2Parser

    async def main() -> None:
        async with quoit_cluster.async_client(parser_class=_AsyncRESP2Parser, protocol=2) as client:
            assert await client.incr("n") == 2

    assert quoit_cluster.client(parser_class=_RESP2Parser, protocol=2).incr("n") == 1
    asyncio.run(main())


@pytest.mark.parametrize("fixture", ["quoit_memory", "quoit_cluster"])
def test_text_is_written_as_encoding_errors_says(
    fixture: str, request: pytest.FixtureRequest
) -> None:
    store = request.getfixturevalue(fixture)
    strict = store.client()
    db = store.client(decode_responses=True, encoding_errors="surrogateescape")
    strict.set("name", b"caf\xe9")
    db.set("copy", db.get("name"), ex=1000)
    db.pipeline().append("copy", db.get("name")).execute()
    with pytest.raises(UnicodeEncodeError):
        strict.set("copy", db.get("name"))
    assert strict.get("copy") == b"caf\xe9" * 2


def test_a_simulated_node_never_tells_the_same_time_twice(quoit_cluster: SimulatedCluster) -> None:
    db: Any = quoit_cluster.client()
    times = [db.time() for _ in range(5)]
    assert times == sorted(set(times))


@pytest.mark.slow
def test_a_long_run_skips_the_time_after_the_last_planned_fault(
    quoit_cluster: SimulatedCluster,
) -> None:
    before = quoit_cluster.now
    quoit_cluster.after(0.001, quoit_cluster.kill, 1)
    quoit_cluster.run(60)
    assert quoit_cluster.now == pytest.approx(before + 60)
    assert quoit_cluster._skipped_s > 30
    quoit_cluster.restart(1)


@pytest.mark.parametrize("package", ["client", "cli"])
def test_pytest_6_can_load_the_plugin(package: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """It lacks some classes. An error would stop even the tests that do not use quoit."""
    monkeypatch.delattr(pytest, "Parser")
    monkeypatch.delattr(pytest, "Config")
    runpy.run_path(f"{quoit.__path__[0]}/{package}/testing.py")


@pytest.mark.slow
def test_a_write_counts_once_if_minutes_pass_before_it_is_repeated():
    async def main():
        cluster = SimulatedCluster()
        follower = cluster.leader("n") % 3 + 1
        other = cluster.client(follower % 3 + 1)
        async with cluster.async_client(follower) as db:
            await db.set("n", 0)
            cluster.after(0.001, cluster.partition, follower)
            write, end = asyncio.create_task(db.incr("n")), cluster.now + 0.1
            while cluster.now < end:
                assert not write.done()
                await asyncio.sleep(0)
            assert other.get("n") == b"1"
            for _ in range(4):
                cluster.run(50)
                other.incr("other")
            cluster.heal()
            cluster.run(2)
            assert await write == 1
        assert other.get("n") == b"1"

    asyncio.run(main())


@pytest.mark.slow
@pytest.mark.parametrize("turns", range(8))
def test_a_pop_goes_on_if_minutes_pass_while_its_client_reconnects(turns):
    async def main():
        cluster = SimulatedCluster()
        async with cluster.async_client() as db:
            pop, end = asyncio.create_task(db.blpop("jobs", 0)), cluster.now + 0.1
            while cluster.now < end:
                await asyncio.sleep(0)
            cluster.kill(1)
            for _ in range(turns):
                await asyncio.sleep(0)
            cluster.run(100)
            cluster.client().rpush("jobs", "job")
            assert await pop == (b"jobs", b"job")

    asyncio.run(main())


@pytest.mark.slow
def test_a_lock_survives_the_death_of_a_node_under_many_commands() -> None:
    cluster = SimulatedCluster()

    async def main() -> Any:
        async with cluster.async_client() as db:
            await asyncio.gather(*[db.incr("n") for _ in range(60)])
            await db.set("lock", "mine", ex=10)
            cluster.after(0.0001, cluster.kill, 1)
            await asyncio.gather(*[db.incr("n") for _ in range(60)])
            return await db.get("lock")

    assert asyncio.run(main()) == b"mine"


@pytest.mark.slow
@pytest.mark.parametrize("is_async", [False, True])
def test_a_waiting_pop_survives_many_restarts(is_async: bool) -> None:
    cluster = SimulatedCluster(nodes=1)
    for second in range(4, 48, 4):
        cluster.after(second, cluster.kill, 1)
        cluster.after(second + 0.1, cluster.restart, 1)

    async def pop() -> Any:
        async with cluster.async_client() as db:
            return await db.blpop("jobs", 5)

    assert (asyncio.run(pop()) if is_async else cluster.client().blpop("jobs", 5)) is None


@pytest.mark.slow
@pytest.mark.parametrize("dead", [(1, 2, 3), (1, 2)])
def test_a_waiting_pop_gives_up_if_the_cluster_stays_down(dead: tuple[int, ...]) -> None:
    cluster = SimulatedCluster()
    for node in dead:
        cluster.after(4, cluster.kill, node)
    with pytest.raises(quoit.OutcomeUnknown):
        cluster.client().blpop("jobs", 5)


@pytest.mark.slow
def test_a_connection_keeps_its_time_out_if_a_task_logs_in_beside_a_listener() -> None:
    cluster = SimulatedCluster()

    async def main(db: Any) -> None:
        async with db, db.pubsub() as subscriber:
            await subscriber.subscribe("a")
            assert await subscriber.get_message(timeout=60)
            listener = asyncio.create_task(subscriber.get_message(timeout=60))
            await asyncio.sleep(0)
            cluster.kill(1)
            await subscriber.subscribe("b")
            assert await listener
            assert subscriber.connection.socket_timeout == 7

    asyncio.run(main(cluster.async_client(socket_timeout=7)))

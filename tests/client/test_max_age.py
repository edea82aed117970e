"""READONLY with an age, and the option `max_age`."""

import asyncio
from types import SimpleNamespace

import pytest
import redis

import quoit
from quoit.client import first_address, simulated_lines
from quoit.client.simulated import SimulatedCluster
from tests.client.plain import KINDS, Plain


@pytest.fixture
def cluster():
    return SimulatedCluster()


def old_reads(cluster, node):
    return cluster.served[node].member.counters["reads_old"]


def is_old(cluster, node, db):
    """Whether the node answers the client's steady reads itself."""
    db.get("k")
    cluster.run(0.5)
    before = old_reads(cluster, node)
    db.get("k")
    return old_reads(cluster, node) > before


@pytest.mark.parametrize(
    "end", ["READWRITE", "RESET", "READONLY", "READONLY 0", "CLIENT TRACKING ON"]
)
def test_what_makes_reads_current_again(cluster, end):
    db = cluster.client(1, single_connection_client=True)
    db.execute_command("READONLY", 1000)
    assert is_old(cluster, 1, db)
    db.execute_command(*end.split())
    assert not is_old(cluster, 1, db)


@pytest.mark.parametrize("words", ["x", "-1", "1.5", "1 x", "1 -1", "1 2 3"])
def test_readonly_refuses_what_is_no_time(words):
    with pytest.raises(redis.ResponseError, match=r"(?i)readonly"):
        quoit.connect("memory:").execute_command("READONLY", *words.split())


@pytest.mark.parametrize("value", ["x", "-1", "nan", "inf"])
def test_max_age_must_be_a_time(value):
    with pytest.raises(ValueError, match="max_age"):
        quoit.connect(f"redis://127.0.0.1?max_age={value}")


def test_each_kind_of_store_accepts_max_age(tmp_path):
    db = quoit.connect("memory:aged?max_age=5")
    assert db.set("k", "1") and db.get("k") == b"1"
    assert quoit.connect(f"file:{tmp_path}?max_age=5").connection_pool.make_connection()
    connection = quoit.connect("redis://127.0.0.1?max_age=0.25").connection_pool.make_connection()
    assert connection.preferences() == ("READONLY", 250)


def test_a_client_that_moves_does_not_go_back_in_time(cluster):
    cluster.client(2).set("k", "old")
    assert is_old(cluster, 2, cluster.client(2, max_age=60))
    cluster.partition(2)
    db = cluster.client(max_age=60)
    db.set("k", "new")
    assert is_old(cluster, 1, db)
    cluster.kill(1)
    assert cluster.client(2, max_age=60).get("k") == b"old"
    cluster.after(1, cluster.heal)
    assert db.get("k") == b"new"


def test_a_name_with_several_addresses_can_lead_back_in_time(cluster, monkeypatch):
    """This limit is documented."""
    cluster.client(2).set("k", "old")
    assert is_old(cluster, 2, cluster.client(2, max_age=60))
    cluster.partition(2)
    cluster.run(2)
    db = cluster.client(1, max_age=60)
    db.set("k", "new")
    cluster.kill(1)
    channel = simulated_lines._Channel
    # The same name now leads to its second address.
    monkeypatch.setattr(simulated_lines, "_Channel", lambda cluster, host: channel(cluster, "n2"))
    assert db.get("k") == b"old"


@pytest.mark.slow
def test_an_asyncio_client_that_moves_does_not_go_back_in_time(cluster):
    cluster.client(2).set("k", "old")
    assert is_old(cluster, 2, cluster.client(2, max_age=60))
    cluster.partition(2)

    async def main():
        async with cluster.async_client(max_age=60) as db:
            await db.set("k", "new")
            await db.get("k")
            cluster.run(0.5)
            assert await db.get("k") == b"new"
            assert old_reads(cluster, 1)
            cluster.kill(1)
            cluster.after(1, cluster.heal)
            assert await db.get("k") == b"new"

    asyncio.run(main())


def test_a_new_connection_to_a_node_that_is_cut_off_still_reads(cluster):
    db = cluster.client(2, max_age=3600)
    db.set("k", "1")
    assert is_old(cluster, 2, db)
    cluster.partition(2)
    cluster.run(2)
    assert db.get("k") == b"1"
    db.connection_pool.disconnect()
    assert db.get("k") == b"1"


def test_a_client_returns_to_its_first_address(cluster, monkeypatch):
    db = cluster.client(max_age=5)
    cluster.kill(1)
    assert is_old(cluster, 2, db)
    cluster.restart(1)
    cluster.run(1)
    assert is_old(cluster, 2, db)
    monkeypatch.setattr(first_address, "_RETURN_S", 0)
    assert is_old(cluster, 1, db)


@pytest.fixture(params=KINDS)
def aged(request, cluster):
    """Makes clients with `max_age`. Those for asyncio are used like synchronous ones."""
    with asyncio.Runner() as runner:

        async def wait(awaitable):
            return await awaitable

        make = cluster.client if request.param == "sync" else cluster.async_client
        yield lambda **options: Plain(make(max_age=5, **options), lambda one: runner.run(wait(one)))


@pytest.mark.slow
@pytest.mark.parametrize("protocol", [2, 3])
def test_a_client_does_not_return_to_a_first_address_that_is_cut_off(
    cluster, aged, protocol, monkeypatch, caplog
):
    db = aged(protocol=protocol)
    cluster.partition(1)
    cluster.run(3)
    db.set("k", "1")
    subscriber = cluster.client(2).pubsub()
    subscriber.subscribe("news")
    assert subscriber.get_message(timeout=None)["type"] == "subscribe"
    monkeypatch.setattr(first_address, "_RETURN_S", 0)
    assert db.publish("news", "hello") == 1
    assert db.pipeline(transaction=False).incr("k").get("k").execute() == [2, b"2"]
    assert "does not answer" not in caplog.text
    cluster.heal()
    cluster.run(3)
    assert is_old(cluster, 1, db)


@pytest.fixture
def clock(monkeypatch):
    """The clock by which clients return to their first address."""
    clock = SimpleNamespace(now_s=0.0)
    monkeypatch.setattr(first_address, "real_s", lambda: clock.now_s)
    return clock


def test_open_connections_stay_while_another_one_tries_the_first_address(cluster, aged, clock):
    db = aged()
    cluster.kill(1)
    db.set("k", "1")
    cluster.restart(1)
    cluster.run(1)
    clock.now_s += 30
    # Another connection of the pool begins the trial, and never ends it.
    assert db.connection_pool.connection_kwargs["hosts"].nearest()[0] == "n1"
    before = logins(cluster)
    assert is_old(cluster, 2, db)
    assert logins(cluster) == before
    clock.now_s += 30
    assert is_old(cluster, 1, db)


@pytest.mark.slow
def test_a_subscriber_that_moves_avoids_a_first_address_on_trial(cluster, aged, clock):
    db = aged()
    cluster.kill(1)
    db.set("k", "1")
    cluster.restart(1)
    cluster.partition(1)
    subscriber = db.pubsub()
    subscriber.subscribe("news")
    assert subscriber.get_message(timeout=None)["type"] == "subscribe"
    clock.now_s += 30
    # Another connection of the pool begins the trial.
    assert db.connection_pool.connection_kwargs["hosts"].nearest()[0] == "n1"
    cluster.kill(2)
    assert subscriber.get_message(timeout=None)["type"] == "subscribe"
    assert cluster.client(3).publish("news", "hello") == 1


def test_a_silent_first_address_costs_a_program_with_time_limits_one_command(
    cluster, aged, clock, monkeypatch
):
    class TimeLimit(BaseException):
        """Like CancelledError, or the Timeout of gevent."""

    def connect(cluster, host):
        if host == "n1":
            raise TimeLimit
        return channel(cluster, host)

    db = aged()
    cluster.kill(1)
    db.set("k", "1")
    channel = simulated_lines._Channel
    monkeypatch.setattr(simulated_lines, "_Channel", connect)
    for _ in range(2):
        clock.now_s += 30
        with pytest.raises(TimeLimit):
            db.get("k")
        assert db.get("k") == b"1"


@pytest.mark.slow
def test_a_client_that_cannot_return_stays_away_from_the_whole_site(monkeypatch):
    cluster = SimulatedCluster(nodes=5)
    db = cluster.client(max_age=5)
    cluster.kill(1)
    cluster.kill(2)
    db.ping()
    cluster.restart(1)
    cluster.restart(2)
    cluster.partition([1, 2])
    cluster.run(3)
    monkeypatch.setattr(first_address, "_RETURN_S", 0)
    subscriber = db.pubsub()
    subscriber.subscribe("news")
    assert subscriber.get_message(timeout=None)["type"] == "subscribe"
    assert cluster.client(3).publish("news", "hello") == 1


def test_a_client_uses_a_first_address_that_is_cut_off_if_no_other_answers(
    cluster, aged, monkeypatch
):
    db = aged()
    cluster.kill(1)
    db.set("k", "1")
    cluster.restart(1)
    cluster.run(1)
    cluster.kill(2)
    cluster.kill(3)
    cluster.run(3)
    monkeypatch.setattr(first_address, "_RETURN_S", 0)
    assert db.ping()


def test_a_client_returns_to_a_first_address_that_refuses_cluster_info(cluster, aged, monkeypatch):
    send = simulated_lines._Channel.sendall
    monkeypatch.setattr(
        simulated_lines._Channel,
        "sendall",
        lambda channel, data: send(channel, bytes(data).replace(b"CLUSTER", b"UNKNOWN")),
    )
    db = aged()
    cluster.kill(1)
    assert is_old(cluster, 2, db)
    cluster.restart(1)
    cluster.run(1)
    monkeypatch.setattr(first_address, "_RETURN_S", 0)
    assert is_old(cluster, 1, db)


@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize("refusal", ["WRONGPASS", "NOPERM"])
def test_a_first_address_with_outdated_users_fails_no_command(
    cluster, aged, protocol, refusal, monkeypatch
):
    """A node that is cut off knows neither a new password nor a new right."""
    refusing = {1}
    send = simulated_lines._Channel.sendall

    def sendall(channel, data):
        if channel.node in refusing and b"SELECT" in bytes(data):
            channel.pipe.replies.append(f"-{refusal} the login is refused\r\n".encode())
        else:
            send(channel, data)

    monkeypatch.setattr(simulated_lines._Channel, "sendall", sendall)
    db = aged(protocol=protocol, db=1)
    cluster.kill(1)
    db.set("k", "1")
    cluster.restart(1)
    monkeypatch.setattr(first_address, "_RETURN_S", 0)
    assert [db.incr("k"), db.incr("k")] == [2, 3]
    refusing.update((2, 3))
    with pytest.raises(redis.RedisError, match="the login is refused"):
        db.get("k")


@pytest.mark.parametrize("refusal", ["WRONGPASS", "NOPERM"])
@pytest.mark.parametrize("refusing", [{1}, {1, 2, 3}])
def test_a_write_in_doubt_passes_over_a_first_address_with_outdated_users(
    cluster, aged, refusal, refusing, monkeypatch
):
    db = aged(db=1)
    cluster.kill(1)
    db.set("k", "1")
    cluster.restart(1)
    hosts = db.connection_pool.connection_kwargs["hosts"]
    send = simulated_lines._Channel.sendall
    refused = []

    def sendall(channel, data):
        if channel.node in refusing and b"SELECT" in bytes(data):
            refused.append(channel.node)
            channel.pipe.replies.append(f"-{refusal} the login is refused\r\n".encode())
            return
        send(channel, data)
        if b"INCR" in bytes(data) and not refused:
            cluster.run(0.5)
            # Another connection of the pool begins the return, and this one loses its reply.
            monkeypatch.setattr(first_address, "_RETURN_S", 0)
            hosts.nearest()
            channel.pipe.replies.clear()
            cluster.kill(channel.node)
            cluster.restart(channel.node)

    monkeypatch.setattr(simulated_lines._Channel, "sendall", sendall)
    if refusing == {1}:
        assert db.incr("k") == 2
    else:
        with pytest.raises(quoit.OutcomeUnknown, match="the login is refused"):
            db.incr("k")
    assert refused[0] == 1
    monkeypatch.undo()
    assert db.get("k") == b"2"


def logins(cluster):
    return sum(served.gateway.connections_received for served in cluster.served.values())


def test_a_subscriber_goes_on_listening_after_its_node_has_failed(cluster):
    db = cluster.client(max_age=5)
    subscriber = db.pubsub()
    subscriber.subscribe("news")
    messages = subscriber.listen()
    assert next(messages)["type"] == "subscribe"
    db.get("k")
    cluster.kill(1)
    assert next(messages)["type"] == "subscribe"
    cluster.client(2).publish("news", "hello")
    assert next(messages)["data"] == b"hello"


def test_a_subscriber_moves_after_its_pool_has_had_an_answer_from_the_failed_node(cluster, aged):
    db = aged()
    subscriber = db.pubsub()
    subscriber.subscribe("news")
    assert subscriber.get_message(timeout=None)["type"] == "subscribe"
    db.get("k")
    cluster.kill(1)
    assert subscriber.get_message(timeout=None)["type"] == "subscribe"
    cluster.client(2).publish("news", "hello")
    assert subscriber.get_message(timeout=None)["data"] == b"hello"


def test_a_subscriber_and_the_other_connections_do_not_disturb_each_other(cluster, monkeypatch):
    """The subscriber stays on the second node when the others return to the first."""
    db = cluster.client(max_age=5)
    cluster.kill(1)
    subscriber = db.pubsub()
    subscriber.subscribe("news")
    assert subscriber.get_message(timeout=None)["type"] == "subscribe"
    cluster.restart(1)
    cluster.run(1)
    monkeypatch.setattr(first_address, "_RETURN_S", 0)
    db.get("k")
    assert is_old(cluster, 1, db)
    before = logins(cluster)
    for timeout in (0, 0, None, None):
        db.publish("news", "hello")
        cluster.run(0.1)
        assert subscriber.get_message(timeout=timeout)["data"] == b"hello"
    assert logins(cluster) == before


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
def test_a_single_connection_sees_what_its_pipeline_wrote_elsewhere(cluster, monkeypatch, kind):
    with asyncio.Runner() as runner:

        async def wait(awaitable):
            return await awaitable

        db = cluster.client(max_age=60) if kind == "sync" else cluster.async_client(max_age=60)
        db = Plain(db.client(), lambda one: runner.run(wait(one)))
        cluster.kill(1)
        db.set("k", "old")
        cluster.restart(1)
        cluster.run(1)
        db.get("k")
        assert is_old(cluster, 2, db)
        db.pipeline().get("k").execute()
        monkeypatch.setattr(first_address, "_RETURN_S", 0)
        cluster.partition(2)
        cluster.run(1)
        db.pipeline().set("k", "new").execute()
        assert db.get("k") == b"new"


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("between", ["PING", "INFO", "MULTI"])
@pytest.mark.slow
def test_a_client_of_several_nodes_that_are_cut_off_reads_after_a_refused_write(
    cluster, kind, between
):
    with asyncio.Runner() as runner:

        async def wait(awaitable):
            return await awaitable

        db = (cluster.client if kind == "sync" else cluster.async_client)(max_age=3600)
        db = Plain(db, lambda one: runner.run(wait(one)))
        db.set("k", "1")
        assert is_old(cluster, 1, db)
        cluster.partition(1, 2, 3)
        cluster.run(7)
        assert db.get("k") == b"1"
        for _ in range(2):
            with pytest.raises(redis.ConnectionError):
                db.pipeline().set("w", 1).execute() if between == "MULTI" else db.set("w", 1)
            if between != "MULTI":
                assert db.execute_command(between)
        assert db.get("k") == b"1"
        db.aclose() if kind == "async" else db.close()


def test_a_client_that_moves_sees_its_transaction(cluster):
    cluster.client(2).set("k", "old")
    assert is_old(cluster, 2, cluster.client(2, max_age=60))
    cluster.partition(2)
    cluster.run(3)
    db = cluster.client(max_age=60)
    db.pipeline().set("k", "new").execute()
    cluster.kill(1)
    cluster.after(1, cluster.heal)
    assert db.get("k") == b"new"


@pytest.mark.slow
@pytest.mark.parametrize("max_age", [0, 5])
def test_a_pop_at_a_node_that_gets_cut_off_leaves_new_elements_in_the_list(cluster, max_age):
    """This limit is documented."""

    async def main():
        async with cluster.async_client(max_age=max_age) as db:
            pop = asyncio.create_task(db.blpop("jobs", 0))
            while not cluster.served[1].member.waiting.lines:
                await asyncio.sleep(0)
            cluster.partition(1)
            cluster.run(2)
            other = cluster.client(2)
            other.rpush("jobs", "job")
            cluster.run(20)
            assert cluster.served[1].member.waiting.lines
            assert other.llen("jobs") == 1
            cluster.heal()
            assert await pop == (b"jobs", b"job")
            assert other.llen("jobs") == 0

    asyncio.run(main())

"""What must work in every kind of store, with both kinds of clients."""

import asyncio
import inspect
import os
import secrets
import threading
from collections.abc import Callable, Iterator
from contextlib import closing
from typing import Any

import pytest
import redis

import quoit
from tests.real.nodes import SteadyCluster

Connect = Callable[..., Any]

LARGE = secrets.token_bytes(3_000_000)
ADD = "return redis.call('INCRBY', KEYS[1], ARGV[1])"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Three real nodes for all tests of this file. An election would end a WATCH, so there is none."""
    with SteadyCluster(tmp_path_factory.mktemp("common")).started() as found:
        yield "redis://" + ",".join(node["resp"] for node in found.nodes)


@pytest.fixture(scope="module")
def directory(tmp_path_factory: pytest.TempPathFactory) -> str:
    """A directory for all tests of this file. Its server ends by itself."""
    return f"file:{tmp_path_factory.mktemp('common')}/data?idle_s=5"


@pytest.fixture(
    params=[
        "memory",
        "directory",
        pytest.param("cluster", marks=pytest.mark.real),
    ]
)
def url(request: pytest.FixtureRequest) -> str:
    """An empty store of each kind."""
    if request.param == "memory":
        return f"memory:{secrets.token_hex(4)}"
    found: str = request.getfixturevalue(request.param)
    with closing(quoit.connect(found)) as db:
        db.flushall()
    return found


@pytest.fixture
def db(connect: Connect, url: str) -> Any:
    return connect(url, decode_responses=True)


def test_strings(db: Any) -> None:
    assert db.get("k") is None
    assert db.set("k", "Käse") is True
    assert db.get("k") == "Käse"
    assert db.set("k", "v", nx=True) is None
    assert db.append("k", "!") == 6
    assert db.incr("n", 5) == 5
    assert db.incrbyfloat("f", 0.5) == 0.5
    assert db.mget("{a}1", "{a}2") == [None, None]
    assert db.exists("k") == db.delete("k") == 1


def test_hashes(db: Any) -> None:
    assert db.hset("h", mapping={"a": 1, "b": 2}) == 2
    assert db.hincrby("h", "a", 2) == 3
    assert db.hgetall("h") == {"a": "3", "b": "2"}
    assert db.hdel("h", "a", "b") == 2
    assert db.hgetall("h") == {}


def test_lists(db: Any) -> None:
    assert db.rpush("l", 1, 2, 3) == 3
    assert db.lrange("l", 0, -1) == ["1", "2", "3"]
    assert db.lpop("l") == "1"
    assert db.rpop("l", 2) == ["3", "2"]


def test_sets(db: Any) -> None:
    assert db.sadd("s", "a", "b") == 2
    assert db.smembers("s") == {"a", "b"}
    assert db.sismember("s", "a")
    assert db.srem("s", "a", "c") == 1


def test_sorted_sets(db: Any) -> None:
    assert db.zadd("z", {"a": 1, "b": 2.5}) == 2
    assert [tuple(pair) for pair in db.zrange("z", 0, -1, withscores=True)] == [
        ("a", 1),
        ("b", 2.5),
    ]
    assert db.zscore("z", "b") == 2.5
    assert db.zrank("z", "b") == 1


def test_streams(db: Any) -> None:
    first = db.xadd("x", {"f": "v"})
    assert db.xlen("x") == 1
    assert [tuple(one) for one in db.xrange("x")] == [(first, {"f": "v"})]


def test_bitmaps_counts_and_places(db: Any) -> None:
    db.setbit("b", 7, 1)
    assert db.bitcount("b") == 1
    db.pfadd("p", "a", "b")
    assert db.pfcount("p") == 2
    db.geoadd("g", (13.4, 52.5, "Berlin"))
    assert db.geosearch("g", longitude=13, latitude=52, radius=100, unit="km") == ["Berlin"]


def test_bytes_are_returned_unless_text_is_wanted(connect: Connect, url: str) -> None:
    db = connect(url)
    db.set("k", b"\xff\r\n\x00")
    assert db.get("k") == b"\xff\r\n\x00"
    assert db.hgetall("h") == {}


@pytest.mark.parametrize("protocol", [2, 3])
def test_both_protocols(connect: Connect, url: str, protocol: int) -> None:
    db = connect(url, protocol=protocol, decode_responses=True)
    db.hset("h", "a", 1)
    db.zadd("z", {"m": 1.5})
    assert db.hgetall("h") == {"a": "1"}
    assert db.zscore("z", "m") == 1.5
    assert db.config_get("maxmemory-policy") == {"maxmemory-policy": "noeviction"}


@pytest.mark.slow
def test_large_values(connect: Connect, url: str) -> None:
    db = connect(url)
    db.set("k", LARGE)
    assert db.get("k") == LARGE
    pipeline = db.pipeline(transaction=False)
    for _ in range(5):
        pipeline.get("k")
    assert pipeline.execute() == [LARGE] * 5


@pytest.mark.slow
def test_a_pipeline_answers_in_order_and_keeps_errors_in_their_place(db: Any) -> None:
    pipeline = db.pipeline(transaction=False)
    pipeline.set("k", "text")
    pipeline.incr("k")
    for number in range(2000):
        pipeline.incr(f"n{number % 10}")
    replies = pipeline.execute(raise_on_error=False)
    assert replies[0] is True
    assert isinstance(replies[1], redis.ResponseError)
    assert replies[2:] == [number // 10 + 1 for number in range(2000)]


def test_a_transaction_is_applied_as_a_whole(db: Any) -> None:
    pipeline = db.pipeline()
    pipeline.set("{t}a", 1)
    pipeline.incr("{t}a")
    pipeline.lpush("{t}b", "x")
    assert pipeline.execute() == [True, 2, 1]
    pipeline.set("{t}a", 5)
    pipeline.execute_command("NONSENSE")
    with pytest.raises(redis.ResponseError, match="NONSENSE"):
        pipeline.execute()
    assert db.get("{t}a") == "2"


def test_a_transaction_fails_if_a_watched_key_was_changed(db: Any) -> None:
    with db.pipeline() as pipeline:
        pipeline.watch("k")
        assert pipeline.get("k") is None
        db.set("k", "other")
        pipeline.multi()
        pipeline.set("k", "mine")
        with pytest.raises(redis.WatchError):
            pipeline.execute()
    assert db.get("k") == "other"
    with db.pipeline() as pipeline:
        pipeline.watch("k")
        pipeline.multi()
        pipeline.set("k", "mine")
        assert pipeline.execute() == [True]


def test_scripts(db: Any) -> None:
    add = db.register_script(ADD)
    assert add(keys=["n"], args=[3]) == 3
    assert add(keys=["n"], args=[4]) == 7
    assert db.eval("return {1, ARGV[1]}", 0, "a") == [1, "a"]
    with pytest.raises(redis.exceptions.NoScriptError):
        db.evalsha("0" * 40, 0)


def test_a_lock_has_one_holder(db: Any) -> None:
    first, second = db.lock("lock", timeout=600), db.lock("lock", timeout=600)
    assert first.acquire()
    assert not second.acquire(blocking=False)
    first.extend(10)
    first.release()
    with second:
        assert second.owned()
    with pytest.raises(redis.exceptions.LockError):
        first.release()


def test_keys_expire(db: Any) -> None:
    db.set("k", "v", ex=600)
    assert 0 < db.ttl("k") <= 600
    assert db.persist("k")
    assert db.ttl("k") == -1
    db.set("k", "v", px=1)
    while db.exists("k"):
        pass
    assert db.get("k") is None


def test_errors_are_those_of_redis(db: Any) -> None:
    db.set("k", "v")
    with pytest.raises(redis.ResponseError, match="WRONGTYPE"):
        db.lpush("k", 1)
    with pytest.raises(redis.ResponseError, match="unknown command"):
        db.execute_command("NONSENSE")
    with pytest.raises(redis.DataError):
        db.set("k", None)
    assert db.get("k") == "v"


def test_the_error_for_a_value_that_is_too_large_names_the_limit(db: Any) -> None:
    with pytest.raises(redis.ResponseError, match="16777217 bytes, and the limit is 16777216"):
        db.set("k", bytes((16 << 20) + 1))
    assert db.get("k") is None


def test_databases_are_separate(connect: Connect, url: str) -> None:
    first, second = connect(url), connect(url, db=2)
    first.set("k", 0)
    assert second.get("k") is None
    second.set("k", 2)
    assert first.get("k") == b"0"


def test_scans_find_every_key(db: Any) -> None:
    db.mset({f"key:{number}": number for number in range(300)})
    assert set(db.scan_iter("key:*")) == {f"key:{number}" for number in range(300)}
    assert db.dbsize() == 300


def test_the_store_survives_its_clients(connect: Connect, url: str) -> None:
    with connect(url) as db:
        db.set("k", "v")
    assert db.get("k") == b"v", "a closed client connects again"
    assert connect(url).get("k") == b"v"


@pytest.mark.slow
def test_threads_share_a_client(url: str) -> None:
    db = quoit.connect(url)

    def work() -> None:
        for _ in range(25):
            db.incr("n")
            with db.pipeline() as pipeline:
                pipeline.incr("n").get("other").execute()

    threads = [threading.Thread(target=work) for _ in range(8)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert db.get("n") == b"400"


@pytest.mark.slow
def test_tasks_share_a_client(url: str) -> None:
    async def work() -> bytes | None:
        async with quoit.connect_async(url) as db:
            await asyncio.gather(*(db.incr("n") for _ in range(50)))
            return await db.get("n")

    assert asyncio.run(work()) == b"50"


def test_a_forked_child_shares_the_store_or_is_refused(url: str) -> None:
    db = quoit.connect(url)
    db.incr("n")
    child = os.fork()
    if child == 0:
        status = 1
        try:
            db.incr("n")
            status = 0
        except redis.ConnectionError as error:
            status = 2 if "forked" in str(error) else 1
        finally:
            os._exit(status)
    status = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    assert status == (2 if url.startswith("memory:") else 0)
    assert db.get("n") == (b"1" if status == 2 else b"2")


def test_other_libraries_find_the_address_in_the_pool(connect: Connect, url: str) -> None:
    kept = connect(url, db=2).connection_pool.connection_kwargs
    assert url.startswith((kept["host"], f"redis://{kept['host']}:{kept['port']},"))
    assert kept["db"] == 2


def test_a_client_can_keep_a_single_connection(connect: Connect, url: str) -> None:
    db = connect(url, single_connection_client=True)
    assert db.client_id() == db.client_id()
    db.select(1)
    db.set("k", "v")
    assert connect(url, db=1).get("k") == b"v"


def test_options_for_networks_do_no_harm(connect: Connect, url: str) -> None:
    """Programs have the same options for their tests and for production."""
    db = connect(
        url, ssl=False, ssl_ca_certs=None, socket_keepalive=True, socket_connect_timeout=60
    )
    assert db.set("k", "v") is True


@pytest.mark.parametrize("url", ["memory", "directory"], indirect=True)
def test_options_for_networks_do_no_harm_in_a_local_address(connect: Connect, url: str) -> None:
    query = "ssl_cert_reqs=none&ssl=true&socket_keepalive=true&db=1"
    db = connect(f"{url}{'&' if '?' in url else '?'}{query}")
    assert db.set("k", "v") is True
    assert connect(url, db=1).get("k") == b"v"


def test_a_monitor_sees_what_others_do(connect: Connect, url: str) -> None:
    db = connect(url)
    with db.monitor() as monitor:
        timer = threading.Timer(0.05, quoit.connect(url).set, ("k", "v"))
        timer.start()
        while "SET k v" not in monitor.next_command()["command"]:
            pass
        timer.join()


def test_a_subscriber_gets_the_replies_to_its_pings_before_the_first_channel(db: Any) -> None:
    with db.pubsub() as subscriber:
        subscriber.ping("one")
        subscriber.ping("two")
        subscriber.subscribe("news")
        assert subscriber.parse_response() == "one"
        assert subscriber.parse_response() == "two"
        assert subscriber.parse_response() == ["subscribe", "news", 1]


def test_an_option_of_redis_py_may_be_none(connect: Connect, url: str) -> None:
    db = connect(url)
    known = inspect.signature(getattr(db, "_target", db).__init__).parameters
    unset = {name: None for name, option in known.items() if option.default is None}
    assert connect(url, **unset).ping()


@pytest.mark.parametrize("url", ["directory"], indirect=True)
def test_a_directory_keeps_its_time_out(url: str) -> None:
    with quoit.connect(url, socket_timeout=77, single_connection_client=True) as db:
        connection: Any = db.connection
        assert connection._sock.gettimeout() == 77


def test_a_monitor_in_memory_stops_waiting_after_its_time_out(connect: Connect) -> None:
    db = connect(f"memory:{secrets.token_hex(4)}", socket_timeout=0.001)
    assert db.blpop("queue", 0.01) is None
    with db.monitor() as monitor, pytest.raises(redis.TimeoutError):
        monitor.next_command()
    assert db.incr("count") == 1


@pytest.mark.skipif(redis.VERSION < (5, 3), reason="redis-py 5.3 has introduced this")
def test_idle_connections_log_in_again_after_a_new_token(connect: Connect, url: str) -> None:
    from redis.auth.token import SimpleToken

    db = connect(url)
    before = db.client_id()
    renewal = db.connection_pool.re_auth_callback(SimpleToken("new", -1, 0, {"oid": "default"}))
    if renewal is not None:
        db._run(renewal)
    assert db.client_id() != before


@pytest.mark.skipif(redis.VERSION < (5, 3), reason="redis-py 5.3 has introduced this")
def test_the_dispatcher_of_the_program_gets_the_events_of_the_client(connect: Connect) -> None:
    from redis.event import AfterPubSubConnectionInstantiationEvent, EventDispatcher

    kinds = []

    class Dispatcher(EventDispatcher):
        def dispatch(self, event: object) -> None:
            kinds.append(type(event))

    with connect("memory:", event_dispatcher=Dispatcher()).pubsub() as subscriber:
        subscriber.subscribe("news")
    assert AfterPubSubConnectionInstantiationEvent in kinds


def test_a_subclass_of_int_is_sent_as_its_number(connect: Connect) -> None:
    class UserId(int):
        pass

    db = connect("memory:")
    assert db.echo(UserId(7)) == b"7"
    with pytest.raises(redis.DataError):
        db.echo(True)

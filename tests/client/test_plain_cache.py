"""Consumers and tasks bypass the cache of plain redis-py. Older releases keep a key that is named in bytes,
and the stream of changes, for ever. `make redis-py-test` runs these tests with them."""

from concurrent.futures import ThreadPoolExecutor
from itertools import islice
from typing import Any

import pytest
import redis

import quoit

cache = pytest.importorskip("redis.cache", reason="this redis-py has no cache")


@pytest.fixture
def start(quoit_server: Any) -> str:
    """An ID behind the changes of earlier tests."""
    with redis.Redis.from_url(quoit_server.url, protocol=2, decode_responses=True) as db:
        return db.xread({"__keyspace@0__:*": "+"})[0][1][0][0]


def plain(server: Any, kind: type[redis.Redis] = redis.Redis, **options: Any) -> Any:
    return kind.from_url(server.url, protocol=3, cache_config=cache.CacheConfig(), **options)


class Wrapper:
    """Passes everything on to a client, as the lazy objects of web frameworks do."""

    def __init__(self, client: Any) -> None:
        self.client = client

    def __getattr__(self, name: str) -> Any:
        return getattr(self.client, name)


class Tracing(Wrapper):
    def get(self, key: bytes) -> Any:
        return self.client.get(key)


class Subclass(redis.Redis):
    pass


class Renaming(redis.Redis):
    """Puts a prefix before the keys of the commands that it knows by their usual names."""

    def execute_command(self, name: str, *args: Any, **options: Any) -> Any:
        if name in ("GET", "SET", "WATCH", "DEL"):
            args = (b"app:" + self.get_encoder().encode(args[0]), *args[1:])
        return super().execute_command(name, *args, **options)

    def pipeline(self, transaction: bool = True, shard_hint: Any = None) -> Any:
        return RenamingPipeline(
            self.connection_pool, self.response_callbacks, transaction, shard_hint
        )


class RenamingPipeline(Renaming, redis.client.Pipeline):  # type: ignore[misc]
    pass


each_kind = pytest.mark.parametrize("kind", [redis.Redis, Subclass, Renaming])


@each_kind
@pytest.mark.parametrize("wrapper", [None, Wrapper, Tracing])
def test_a_consumer_commits_each_change_once(
    quoit_server: Any, start: str, kind: Any, wrapper: Any
) -> None:
    with plain(quoit_server, kind) as client:
        db = wrapper(client) if wrapper else client
        for done in (0, 4, 8):
            db.mset({f"orders:{done + number}": 1 for number in range(4)})
            for change in islice(
                quoit.changes(db, "orders:*", name="sum", start=start, block=False), 20
            ):
                change.commit(lambda tx: tx.incr("sum"))
            assert db.incrby("sum", 0) == done + 4


@each_kind
def test_a_consumer_gets_no_change_again(quoit_server: Any, start: str, kind: Any) -> None:
    with plain(quoit_server, kind) as db:
        for count in (1, 2, 3):
            db.incr("a")
            assert len(list(islice(quoit.changes(db, "a", start=start, block=False), 9))) == count
            assert not list(islice(quoit.changes(db, "a", start="$", block=False), 9))


def test_a_consumer_that_decodes_gets_a_binary_change(quoit_server: Any, start: str) -> None:
    with plain(quoit_server, decode_responses=True) as db:
        db.set("binary", b"\xff")
        assert next(quoit.changes(db, "binary", start=start)).value == b"\xff"


@each_kind
def test_a_task_runs_again_when_its_key_is_gone(quoit_server: Any, kind: Any) -> None:
    with plain(quoit_server, kind) as db:
        for _ in range(2):
            assert quoit.once(db, "task", lambda tx: tx.incr("runs"))
            assert not quoit.once(db, "task", lambda tx: tx.incr("runs"))
            db.delete("once:task")


def test_a_subclass_gets_the_usual_names_of_commands(quoit_server: Any, start: str) -> None:
    """It may look them up to rename keys."""
    names = []

    class Noting(redis.Redis):
        def execute_command(self, *args: Any, **options: Any) -> Any:
            names.append(args[0])
            return super().execute_command(*args, **options)

    with plain(quoit_server, Noting) as db:
        db.set("b", 1)
        next(quoit.changes(db, "b", name="b", start=start))
    assert set(names) == {"SET", "GET", "XREAD"}


def test_a_wrapper_that_replaces_a_read_is_still_asked(quoit_server: Any, start: str) -> None:
    keys = []

    class Noting(Wrapper):
        def get(self, key: bytes) -> Any:
            keys.append(key)
            return self.client.get(key)

    with plain(quoit_server) as client:
        db: Any = Noting(client)
        list(quoit.changes(db, "c", name="c", start=start, block=False))
    assert keys == [b"changes:c"]


def test_a_task_reads_the_current_values_of_its_keys(quoit_server: Any) -> None:
    def add_one(tx: Any) -> None:
        count = int(tx.get(b"count"))
        tx.multi()
        tx.set(b"count", count + 1)

    with plain(quoit_server) as db:
        db.set(b"count", 0)
        for task in range(3):
            assert quoit.once(db, task, add_one, b"count")
        assert db.incrby(b"count", 0) == 3


def test_the_cache_still_serves_other_threads_and_later_reads(quoit_server: Any) -> None:
    class Failing(redis.Redis):
        def xread(self, *args: Any, **options: Any) -> Any:
            with ThreadPoolExecutor() as threads:
                threads.submit(self.get, "meanwhile").result()
            raise InterruptedError

    with plain(quoit_server, Failing) as db:
        db.mset({"meanwhile": 1, "later": 1})
        with pytest.raises(InterruptedError):
            next(quoit.changes(db))
        db.get("later")
        assert db.get_cache().size == 2

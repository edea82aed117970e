"""A signal handler or a finalizer uses a pool while the same thread gives a connection back. redis-py 7 then
holds a lock for its events that is not reentrant."""

from concurrent.futures import Future
from contextlib import closing
from threading import Thread

import pytest
import redis

import quoit
from quoit.client.nodes import NodeConnection
from tests.client.fake import FakeNode
from tests.known_limits import beyond
from tests.real.nodes import PATIENCE_S

pytestmark = pytest.mark.skipif(redis.VERSION < (5, 3), reason="this release has no events")


@pytest.mark.parametrize("use", ["command", "finalizer"])
def test_the_thread_does_not_wait_for_itself(use: str, monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupt(connection: NodeConnection) -> None:
        monkeypatch.undo()
        if use == "command":
            db.set("handled", 1)
        else:
            pipelines.clear()

    with closing(FakeNode()) as node:
        # After a failure, closing the client would hang as well.
        db = quoit.connect(f"redis://{node.address}")
        db.auto_close_connection_pool = False
        pipelines = [db.pipeline()]
        pipelines[0].watch("k")
        monkeypatch.setattr(NodeConnection, "re_auth", interrupt)
        done: Future[object] = Future()
        Thread(target=lambda: done.set_result(db.set("k", 1)), daemon=True).start()
        assert done.result(PATIENCE_S)
        assert node.names == [b"WATCH", b"SET", b"SET" if use == "command" else b"UNWATCH"]
        db.connection_pool.disconnect()


@pytest.mark.skipif(redis.VERSION[0] != 7, reason="only redis-py 7 holds that lock")
@pytest.mark.parametrize(
    "is_passed", [False, beyond("the program's own dispatcher keeps its plain lock", True)]
)
def test_a_handler_need_not_wait_for_the_lock_of_the_event_dispatcher(
    is_passed: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    from redis.event import EventDispatcher

    def interrupt(connection: NodeConnection) -> None:
        monkeypatch.undo()
        # The command needs this lock. Trying it first keeps the test from hanging.
        lock = db.connection_pool._event_dispatcher._lock
        assert lock.acquire(blocking=False), "the handler would wait for its own thread"
        lock.release()
        db.set("handled", 1)

    options = {"event_dispatcher": EventDispatcher()} if is_passed else {}
    with closing(FakeNode()) as node, quoit.connect(f"redis://{node.address}", **options) as db:
        monkeypatch.setattr(NodeConnection, "re_auth", interrupt)
        db.set("k", 1)
    assert node.names == [b"SET", b"SET"]

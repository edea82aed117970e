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

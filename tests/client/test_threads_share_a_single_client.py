"""Threads take turns on a client with a single connection. Before 5.3, redis-py has no lock for that."""

from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import closing
from typing import Any

import quoit
from tests.client.fake import SILENCE, FakeNode
from tests.real.nodes import PATIENCE_S, until


def test_a_command_waits_for_the_reply_to_that_of_another_thread() -> None:
    with (
        ThreadPoolExecutor(2) as threads,
        closing(FakeNode(SILENCE, b":7\r\n")) as node,
        quoit.connect(f"redis://{node.address}") as db,
    ):
        single: Any = db.client()
        pop = threads.submit(single.lpop, "q")
        until(lambda: node.asked, "the pop")
        count = threads.submit(single.incr, "n")
        until(lambda: len(single._calls) == 2 or count.done(), "the second command")
        wait([count], timeout=0.05)
        assert node.names == [b"LPOP"]
        node.open[0].sendall(b"+job\r\n")
        assert (pop.result(PATIENCE_S), count.result(PATIENCE_S)) == (b"job", 7)
        assert len(node.open) == 1

"""A client logs each lost node once, but a forked child cannot tell its parent. So a worker that forks for
each job, as RQ does, logs the same node again and again."""

import os
import socket
from contextlib import closing

import pytest

import quoit
from tests.client.fake import FakeNode
from tests.known_limits import beyond


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
@pytest.mark.parametrize(
    "parent_knows", [True, beyond("what a child has learned ends with it", False)]
)
def test_children_log_a_lost_node_at_most_once(
    caplog: pytest.LogCaptureFixture, parent_knows: bool
) -> None:
    def warnings_of_child() -> int:
        if child := os.fork():
            return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
        count = 100
        try:
            caplog.clear()
            db.ping()
            count = caplog.text.count("does not answer")
        finally:
            os._exit(count)

    with socket.socket() as dead, closing(FakeNode()) as node:
        dead.bind(("127.0.0.1", 0))
        with quoit.connect(f"redis://127.0.0.1:{dead.getsockname()[1]},{node.address}") as db:
            if parent_knows:
                db.ping()
            assert warnings_of_child() + warnings_of_child() <= 1

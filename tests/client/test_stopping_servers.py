"""A directory's server that stops refuses the commands that it has not begun."""

from contextlib import closing
from typing import Any

import pytest
import redis

from quoit.gateways.resp.gate import _ENDING
from tests.client.fake import FakeNode

OLD_ENDING = b"-CLUSTERDOWN this server is about to end; nothing was changed, try again\r\n"


def pipeline(connect: Any, node: FakeNode) -> Any:
    node.once = b":1\r\n"
    return connect(f"redis://{node.address}").pipeline(transaction=False).lpop("jobs").incr("n")


@pytest.mark.parametrize("ending", [_ENDING, OLD_ENDING], ids=["present", "old"])
def test_a_refused_pipeline_goes_to_the_next_server(connect: Any, ending: bytes) -> None:
    with closing(FakeNode(b"", ending * 2, b"+job\r\n", b":1\r\n")) as node:
        assert pipeline(connect, node).execute() == [b"job", 1]
        assert b"AGAIN" in node.greetings[-1]


def test_a_pipeline_that_has_begun_keeps_its_replies(connect: Any) -> None:
    with closing(FakeNode(b"+job\r\n", _ENDING)) as node:
        job, error = pipeline(connect, node).execute(raise_on_error=False)
    assert job == b"job"
    assert isinstance(error, redis.exceptions.ClusterDownError)

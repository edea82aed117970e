"""A directory's server that stops refuses the commands that it has not begun."""

from contextlib import closing
from typing import Any

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

import quoit
from quoit.gateways.resp.gate import _ENDING
from tests.client.fake import HANG_UP, FakeNode

pytestmark = pytest.mark.filterwarnings("ignore:A synchronous redis.retry.Retry")

OLD_ENDING = b"-CLUSTERDOWN this server is about to end; nothing was changed, try again\r\n"


def pipeline(connect: Any, node: FakeNode, retries: int = 1) -> Any:
    node.once = b":1\r\n"
    db = connect(f"redis://{node.address}", retry=Retry(NoBackoff(), retries))
    return db.pipeline(transaction=False).lpop("jobs").incr("n")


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


@pytest.mark.parametrize("refusal", [_ENDING, b"-CLUSTERDOWN nothing was changed: no leader\r\n"])
def test_an_unknown_outcome_does_not_say_that_nothing_was_changed(
    connect: Any, refusal: bytes
) -> None:
    with (
        closing(FakeNode(HANG_UP, b"", refusal * 2)) as node,
        pytest.raises(quoit.OutcomeUnknown) as raised,
    ):
        pipeline(connect, node).execute()
    assert "nothing was changed" not in str(raised.value)
    assert "try again" not in str(raised.value)


@pytest.mark.xfail(
    strict=True, raises=AssertionError, reason="the refusal counts as a broken connection"
)
def test_a_refused_pipeline_without_a_next_server_is_known_not_to_have_run(connect: Any) -> None:
    with closing(FakeNode(b"", _ENDING * 2)) as node, pytest.raises(redis.RedisError) as raised:
        pipeline(connect, node, retries=0).execute()
    assert not isinstance(raised.value, quoit.OutcomeUnknown)

"""Long pipelines on a server that reads no further while its replies are not read."""

from collections.abc import Callable
from typing import Any

import pytest
from redis._parsers import _RESP3Parser

import quoit
from quoit.client import duplex
from tests.client.fake import STAND_STILL, FakeNode

Connect = Callable[..., Any]

COUNT = 400
VALUE = bytes(64 * 1024)
"""COUNT of these are more than the buffers of two sockets hold."""


def _answers() -> list[bytes]:
    return [b"$%d\r\n%s%06d\r\n" % (len(VALUE) + 6, VALUE, number) for number in range(COUNT)]


def _exchange(db: Any) -> list[bytes]:
    pipeline = db.pipeline(transaction=False)
    for _ in range(COUNT):
        pipeline.getset("k", VALUE)
    return [reply[-6:] for reply in pipeline.execute()]


def test_a_client_reads_while_it_sends_a_long_pipeline(connect: Connect) -> None:
    node = FakeNode(*_answers())
    db = connect(f"redis://{node.address}")
    assert _exchange(db) == [b"%06d" % number for number in range(COUNT)]
    assert db.set("k", "v") is True, "the connection goes on as before"


def test_a_long_pipeline_needs_no_poll(monkeypatch: pytest.MonkeyPatch, connect: Connect) -> None:
    """Eventlet removes select.poll."""
    monkeypatch.setattr(duplex, "select", object())
    pipeline = connect(f"redis://{FakeNode().address}").pipeline(transaction=False)
    for _ in range(100):
        pipeline.set("k", bytes(10_000))
    assert pipeline.execute() == [True] * 100


def test_the_parser_of_redis_py_gets_the_early_replies_too() -> None:
    node = FakeNode(*_answers())
    with quoit.connect(f"redis://{node.address}", parser_class=_RESP3Parser) as db:
        assert _exchange(db) == [b"%06d" % number for number in range(COUNT)]
        assert db.set("k", "v") is True


def test_a_long_pipeline_on_a_node_that_stands_still_ends_with_an_unknown_outcome(
    connect: Connect,
) -> None:
    node = FakeNode(b"$1\r\na\r\n", STAND_STILL)
    db = connect(f"redis://{node.address}", socket_timeout=1)
    with pytest.raises(quoit.OutcomeUnknown):
        _exchange(db)
    node.resume.set()

"""A login that fails does not hide that a write may have been applied."""

from collections.abc import Callable, Iterator
from contextlib import closing
from signal import SIGUSR1, raise_signal, signal
from typing import Any

import pytest
import redis

import quoit
from quoit.client.rule import Rule
from tests.client.fake import HANG_UP, FakeNode


class Provider(redis.CredentialProvider):
    """Calls `fail` after the node has got a command."""

    def __init__(self, node: FakeNode, fail: Callable[[], Any]) -> None:
        self.node, self.fail = node, fail

    def get_credentials(self) -> Any:
        return self.fail() if self.node.asked else ("ada", "secret")


def raising(kind: type[BaseException]) -> Callable[..., None]:
    def fail(*args: Any) -> None:
        raise kind("no token")

    return fail


@pytest.fixture
def node() -> Iterator[FakeNode]:
    """Recognizes repeated writes, and loses its first reply."""
    with closing(FakeNode(HANG_UP)) as node:
        node.once = b":1\r\n"
        yield node


@pytest.mark.parametrize("kind", [KeyError, ConnectionError, TimeoutError, redis.DataError])
def test_a_provider_that_fails_leaves_the_outcome_unknown(
    connect: Any, node: FakeNode, kind: type[Exception]
) -> None:
    db = connect(f"redis://{node.address}", credential_provider=Provider(node, raising(kind)))
    with pytest.raises(quoit.OutcomeUnknown, match="no token") as caught:
        db.incr("n")
    assert type(caught.value.__cause__) is kind
    # The next write is never sent.
    with pytest.raises(kind):
        db.incr("n")
    assert node.names == [b"INCRBY"]


def test_so_does_a_provider_that_returns_nonsense(connect: Any, node: FakeNode) -> None:
    provider = Provider(node, lambda: ("ada", None))
    with pytest.raises(quoit.OutcomeUnknown):
        connect(f"redis://{node.address}", credential_provider=provider).incr("n")


def test_so_does_a_login_that_is_answered_in_another_protocol(connect: Any, node: FakeNode) -> None:
    def break_node() -> Any:
        node.once = b"HTTP/1.1 503 Service Unavailable\r\n"
        return "ada", "secret"

    with pytest.raises(quoit.OutcomeUnknown):
        connect(f"redis://{node.address}", credential_provider=Provider(node, break_node)).incr("n")


def test_a_read_gets_the_exception_of_the_provider(connect: Any, node: FakeNode) -> None:
    db = connect(f"redis://{node.address}", credential_provider=Provider(node, raising(KeyError)))
    with pytest.raises(KeyError):
        db.get("n")


def test_a_signal_handler_can_interrupt_the_provider(connect: Any, node: FakeNode) -> None:
    provider = Provider(node, lambda: raise_signal(SIGUSR1))
    before = signal(SIGUSR1, raising(KeyError))
    try:
        with pytest.raises(KeyError):
            connect(f"redis://{node.address}", credential_provider=provider).incr("n")
    finally:
        signal(SIGUSR1, before)


def test_a_time_limit_without_a_signal_can_interrupt_the_login(
    connect: Any, node: FakeNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    """gevent and RQ throw their exceptions into a call that waits for the network."""

    def interrupt_sending() -> Any:
        monkeypatch.setattr(Rule, "_begin", raising(KeyError))
        return "ada", "secret"

    db = connect(f"redis://{node.address}", credential_provider=Provider(node, interrupt_sending))
    with pytest.raises(KeyError):
        db.incr("n")

"""With `wait`, no login and no attempt begins so late that the command could take longer."""

from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any

import pytest
import redis
from redis.backoff import ConstantBackoff

import quoit
from quoit.client import careful, careful_async, deadline
from quoit.client.deadline import Deadline, Pauses
from quoit.client.nodes import Hosts
from tests.client.fake import HANG_UP, FakeNode
from tests.known_limits import beyond

WAIT_S = 600
"""So long that no real time-out ends. Only the clock of the tests counts."""


class Clock:
    """Time that passes only when nodes get something.

    login_s, command_s  what each login and each command costs
    idle_s              what has passed besides
    """

    def __init__(self) -> None:
        self.nodes: list[FakeNode] = []
        self.login_s = self.command_s = self.idle_s = 0.0

    def url(self, *nodes: FakeNode) -> str:
        self.nodes += nodes
        for node in nodes:
            node.once = b":1\r\n"
        return f"redis://{','.join(node.address for node in nodes)}?wait={WAIT_S}&protocol=3"

    def logins(self) -> int:
        return sum(words[0] == b"HELLO" for node in self.nodes for words in node.greetings)

    def monotonic(self) -> float:
        commands = sum(len(node.asked) for node in self.nodes)
        return self.idle_s + self.logins() * self.login_s + commands * self.command_s


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Iterator[Clock]:
    found = Clock()
    for module in (careful, careful_async, deadline):
        monkeypatch.setattr(module, "real_s", found.monotonic)
    monkeypatch.setattr(deadline, "_LOGIN_S_MAX", WAIT_S)
    yield found
    for node in found.nodes:
        node.close()


def _hanging(count: int) -> list[FakeNode]:
    nodes = [FakeNode() for _ in range(count)]
    for node in nodes:
        node.unlucky = 1000
    return nodes


def test_many_nodes_that_hang_cost_no_more_than_the_limit(
    connect: Callable[..., Any], clock: Clock
) -> None:
    clock.login_s = 90
    with pytest.raises(redis.ConnectionError, match="the command was not run"):
        connect(clock.url(*_hanging(9))).incr("n")
    assert clock.logins() == 5


def test_a_write_whose_time_ends_between_two_logins_has_an_unknown_outcome(
    connect: Callable[..., Any], clock: Clock, caplog: pytest.LogCaptureFixture
) -> None:
    clock.login_s, clock.command_s = 90, 200
    unasked = FakeNode()
    db = connect(clock.url(FakeNode(HANG_UP), *_hanging(2), unasked))
    with pytest.raises(quoit.OutcomeUnknown):
        db.incr("n")
    assert not unasked.greetings
    assert unasked.address not in caplog.text
    unasked.answers.append(b"$1\r\n1\r\n")
    assert db.get("n") == b"1"


def test_the_first_login_counts_for_the_command_that_waits_for_it(
    connect: Callable[..., Any], clock: Clock
) -> None:
    clock.login_s, clock.command_s = 90, 200
    node = FakeNode(HANG_UP)
    with pytest.raises(quoit.OutcomeUnknown):
        connect(clock.url(*_hanging(1), node)).incr("n")
    assert node.names == [b"INCRBY"]


@pytest.mark.parametrize(
    "hanging", [3, beyond("the time of the last login is not reserved before it begins", 4)]
)
def test_a_slow_login_does_not_take_a_command_beyond_the_limit(
    connect: Callable[..., Any], clock: Clock, hanging: int
) -> None:
    clock.login_s, clock.command_s = 90, 190
    with suppress(redis.ConnectionError):
        connect(clock.url(*_hanging(hanging), FakeNode())).get("k")
    assert clock.monotonic() <= WAIT_S


def test_a_login_long_ago_does_not_count(clock: Clock) -> None:
    clock.login_s, clock.command_s = 90, 200
    url = clock.url(FakeNode(HANG_UP, b":1\r\n"))
    with quoit.connect(url, single_connection_client=True) as db:
        clock.idle_s = WAIT_S
        assert db.incr("n") == 1


@pytest.mark.parametrize("breaks", [1, 3])
@pytest.mark.parametrize("seconds", [0, 1000])
def test_the_time_for_which_a_command_blocks_does_not_count(
    connect: Callable[..., Any], clock: Clock, seconds: int, breaks: int
) -> None:
    """Each attempt may have taken an element, so another one follows even if together they took too long."""
    db = connect(clock.url(FakeNode(*[HANG_UP] * breaks, b"*2\r\n$1\r\nq\r\n$1\r\na\r\n")))
    blocks = Deadline.blocks

    def block(self: Deadline, seconds: float) -> None:
        blocks(self, seconds)
        clock.idle_s += 900

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Deadline, "blocks", block)
        assert list(db.blpop(["q"], seconds)) == [b"q", b"a"]


def test_a_pause_ends_in_time_for_the_last_attempt(clock: Clock) -> None:
    limit = Deadline(WAIT_S)
    pauses = Pauses(ConstantBackoff(100), limit)
    limit.begin()
    assert pauses.compute(1) == 100
    clock.idle_s = 350
    assert pauses.compute(2) == 10


def test_the_time_for_which_a_subscriber_listens_does_not_count(
    connect: Callable[..., Any], clock: Clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    confirmation = b">3\r\n$9\r\nsubscribe\r\n$4\r\nnews\r\n:1\r\n"
    first, second = FakeNode(confirmation, HANG_UP), FakeNode(confirmation)
    subscriber = connect(clock.url(first, second)).pubsub()
    subscriber.subscribe("news")
    assert subscriber.get_message(timeout=None)["type"] == "subscribe"
    avoid = Hosts.avoid

    def much_later(hosts: Hosts, host: tuple[str, int], **facts: bool) -> None:
        clock.idle_s += 10 * WAIT_S
        avoid(hosts, host, **facts)

    monkeypatch.setattr(Hosts, "avoid", much_later)
    subscriber.ping()
    assert subscriber.get_message(timeout=None)["type"] == "subscribe"


@pytest.mark.parametrize("wait", ["inf", "1e12"])
def test_a_time_without_end_is_one_that_sockets_and_nodes_accept(
    connect: Callable[..., Any], monkeypatch: pytest.MonkeyPatch, wait: str
) -> None:
    # The last greeting could otherwise be that of a login that has timed out.
    monkeypatch.setattr(deadline, "_LOGIN_S_MAX", WAIT_S)
    node = FakeNode()
    assert connect(f"redis://{node.address}?wait={wait}").set("k", "v")
    *_, option, wait_ms = node.greetings[-1]
    assert option == b"WAIT"
    assert int(wait_ms) < 1 << 32


def test_the_wait_of_a_listener_without_channels_is_excused_only_once(clock: Clock) -> None:
    limit = Deadline(WAIT_S)
    limit.begin()
    for _ in range(2):
        limit.listen()
        clock.idle_s += 10 * WAIT_S
        assert limit.failed(redis.ConnectionError())
        limit.check_login()
        assert limit.left_s() == WAIT_S


def test_the_limit_holds_on_a_connection_that_a_subscriber_has_used(
    connect: Callable[..., Any], clock: Clock
) -> None:
    node = FakeNode(b">3\r\n$9\r\nsubscribe\r\n$4\r\nnews\r\n:1\r\n")
    db = connect(clock.url(node, *_hanging(2)))
    subscriber = db.pubsub()
    subscriber.subscribe("news")
    subscriber.get_message(timeout=None)
    getattr(subscriber, "aclose", subscriber.close)()
    node.unlucky, clock.login_s = 1000, 90
    node.greetings.clear()
    clock.idle_s = WAIT_S
    with pytest.raises(redis.ConnectionError):
        db.incr("n")
    assert clock.logins() == 5

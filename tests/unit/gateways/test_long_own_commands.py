"""Many of the gateway's own commands that take long or have large replies."""

from collections.abc import Callable, Iterator

import pytest

from quoit.base import limits
from quoit.gateways.resp.splice import elements
from tests.unit.gateways.harness import Place, encode


@pytest.mark.parametrize("before", ["PING", "CLIENT TRACKING ON"])
@pytest.mark.parametrize(
    "line",
    [
        "CLIENT LIST TYPE pubsub",
        "CLIENT KILL ID 99",
        "COMMAND DOCS get",
        "ACL CAT geo",
        "INFO clients",
        "CONFIG GET max*",
        "CLUSTER INFO",
        "CLIENT TRACKING ON BCAST PREFIX a",
    ],
)
def test_a_pipeline_of_long_commands_lets_others_have_their_turn(
    monkeypatch: pytest.MonkeyPatch, before: str, line: str
) -> None:
    place, words = Place(), line.split()
    client = place.client()
    client.run(*before.split())
    reply = client.run(*words)
    calls = place.gateway.calls
    monkeypatch.setattr("quoit.gateways.resp.intake.monotonic", lambda: 0.015 * calls[words[0]])
    passes: list[Callable[[], None]] = []
    place.gateway.intake.soon = passes.append
    client.send(encode(*words) * 10 + encode("PING"))
    assert client.taken() == reply * 3
    while passes:
        passes.pop(0)()
    assert client.taken() == reply * 7 + b"+PONG\r\n"
    assert client.transport.reading


def test_the_gateways_replies_in_a_transaction_have_a_limit(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    client = Place().client()
    large = client.run("COMMAND", "INFO", "client")
    monkeypatch.setattr(limits, "TRANSACTION_REPLIES_BYTES_MAX", 2 * len(large) + 100)
    for line in ("MULTI", *["COMMAND INFO client"] * 3, "INCR a", "CLIENT SETNAME last"):
        client.run(*line.split())
    replies = elements(client.run("EXEC"))
    assert replies.pop(2).startswith(b"-ERR this command ran, but")
    assert replies == [large, large, b":1\r\n", b"+OK\r\n"]


@pytest.mark.parametrize("line", ["CLIENT LIST", "COMMAND DOCS"])
def test_single_long_commands_of_many_clients_all_run_in_one_pass(
    monkeypatch: pytest.MonkeyPatch, line: str
) -> None:
    """docs/reference/limits.md states this limit."""
    place, words = Place(), line.split()
    calls = place.gateway.calls
    monkeypatch.setattr("quoit.gateways.resp.intake.monotonic", lambda: calls[words[0]])
    place.gateway.intake.soon = lambda _: None
    for _ in range(5):
        assert place.client().run(*words).startswith((b"$", b"*"))


def test_info_counts_the_subscriptions_without_going_through_them() -> None:
    """Some libraries send INFO on each new connection, and thousands may connect at once."""

    class Unlisted(dict[bytes, None]):
        def __iter__(self) -> Iterator[bytes]:
            raise AssertionError("INFO goes through the subscriptions")

    place = Place()
    first, second = place.client(), place.client()
    for line in ("SUBSCRIBE a b c", "PSUBSCRIBE a b", "SSUBSCRIBE a b c"):
        first.run(*line.split())
    for line in ("SUBSCRIBE c d", "SSUBSCRIBE a b", "SUNSUBSCRIBE b c"):
        second.run(*line.split())
    first.run("SUNSUBSCRIBE")
    found = first.connection.subscriptions
    assert found is not None
    found.names = Unlisted(found.names)
    reply = place.client().run("INFO", "stats")
    assert b"pubsub_channels:4\r\npubsub_patterns:2\r\npubsubshard_channels:1\r\n" in reply

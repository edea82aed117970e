"""Many of the gateway's own commands that take long or have large replies."""

import re
from collections.abc import Callable, Iterator
from hashlib import sha1
from typing import Any
from unittest.mock import MagicMock

import pytest

from quoit.base import limits
from quoit.data.glob import Glob
from quoit.data.table import COMMANDS
from quoit.data.users import User, changed
from quoit.gateways.resp.own import OWN, may_be_long
from quoit.gateways.resp.splice import elements
from tests.known_limits import limit
from tests.unit.gateways.harness import Client, Place, encode


class Unlisted(dict[bytes, None]):
    """Subscriptions that nobody may go through."""

    def __iter__(self) -> Iterator[bytes]:
        raise AssertionError("a command goes through the subscriptions")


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
        "CLUSTER SHARDS",
        f"CLUSTER REPLICAS {sha1(b'c1/1').hexdigest()}",
        f"CLUSTER SLAVES {sha1(b'c1/1').hexdigest()}",
        "QUOIT STATUS",
        "WAIT 0 0",
        "SENTINEL MASTERS",
        "LATENCY LATEST",
        "CONFIG SET proto-max-bulk-len 2mb",
        "CLIENT UNPAUSE",
        "RESET",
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


def _own_commands() -> Iterator[list[bytes]]:
    """Each of the gateway's commands and subcommands, with as few arguments as it takes."""
    for name in OWN:
        spec = COMMANDS[name.encode()]
        for subcommand, arity in (spec.subcommands or {"": spec.arity}).items():
            words = f"{name} {subcommand}".encode().split()
            yield words + [b"0"] * (abs(arity) - len(words))


def test_no_command_that_counts_as_short_looks_at_all_clients_or_shards() -> None:
    looked: list[bytes] = []
    for args in _own_commands():
        if not may_be_long(COMMANDS[args[0]], args):
            place = Place()
            client, gateway = place.client(), place.gateway
            gateway.events.later = lambda seconds, call: call
            gateway.clients = clients = MagicMock(wraps=gateway.clients)
            place.host.member.status = status = MagicMock(wraps=place.host.member.status)
            client.run(*args)
            if clients.mock_calls or status.called:
                looked.append(b" ".join(args))
    assert not looked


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


def _limited_subscriber(place: Place) -> Client:
    """A client of the user `u`, who may not use the key `b`."""
    place.host.member.users.all = {"u": changed(User(), ["on", "nopass", "~a", "&*", "+@all"])}
    client = place.client()
    for line in ("HELLO 3 AUTH u x", "SUBSCRIBE a b c", "PSUBSCRIBE a b c", "SSUBSCRIBE a"):
        client.run(*line.split())
    return client


def test_a_refused_command_does_not_go_through_the_subscriptions() -> None:
    """ACL LOG keeps the client's line of CLIENT LIST, and a pipeline may have thousands of such commands."""
    client = _limited_subscriber(Place())
    client.run("PUNSUBSCRIBE", "b", "unknown")
    found = client.connection.subscriptions
    assert found is not None
    found.names = Unlisted(found.names)
    assert client.run("GET", "b").startswith(b"-NOPERM")
    assert b" flags=P db=0 sub=3 psub=2 ssub=1 " in client.run("CLIENT", "INFO")


@pytest.mark.parametrize("before", ["PING", "MULTI", "CLIENT REPLY OFF"])
def test_a_pipeline_of_refused_commands_lets_others_have_their_turn(
    monkeypatch: pytest.MonkeyPatch, before: str
) -> None:
    """Each of them is noted for ACL LOG and the audit log, which takes far longer than a read."""
    place = Place()
    client = _limited_subscriber(place)
    client.run(*before.split())
    reply = client.run("GET", "b")
    rejected = place.gateway.rejected
    monkeypatch.setattr("quoit.gateways.resp.intake.monotonic", lambda: 0.015 * rejected["GET"])
    passes: list[Callable[[], None]] = []
    place.gateway.intake.soon = passes.append
    client.send(encode("GET", "b") * 10)
    assert (rejected["GET"], client.taken()) == (4, reply * 3)
    while passes:
        passes.pop(0)()
    assert (rejected["GET"], client.taken()) == (11, reply * 7)
    assert client.transport.reading


@pytest.mark.parametrize("line", ["AUTH u x", "HELLO 3 AUTH u x"])
def test_the_log_ins_of_a_subscriber_let_others_have_their_turn(
    monkeypatch: pytest.MonkeyPatch, line: str
) -> None:
    """Each of them compares all subscriptions with the user's rights."""
    place, words = Place(), line.split()
    client = _limited_subscriber(place)
    reply = client.run(*words)
    calls = place.gateway.calls
    monkeypatch.setattr("quoit.gateways.resp.intake.monotonic", lambda: 0.015 * calls[words[0]])
    passes: list[Callable[[], None]] = []
    place.gateway.intake.soon = passes.append
    client.send(encode(*words) * 10)
    assert client.taken() == reply * 3
    while passes:
        passes.pop(0)()
    assert client.taken() == reply * 7


@limit("log-ins take turns only if their client has subscriptions")
def test_a_pipeline_of_wrong_log_ins_lets_others_have_their_turn(monkeypatch) -> None:
    place = Place()
    client = place.client()
    reply = client.run("AUTH", "nobody", "x")
    calls = place.gateway.calls
    monkeypatch.setattr("quoit.gateways.resp.intake.monotonic", lambda: 0.015 * calls["AUTH"])
    place.gateway.intake.soon = lambda call: None
    client.send(encode("AUTH", "nobody", "x") * 10)
    assert client.taken() == reply * 3


def test_config_get_compiles_each_pattern_only_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """There are more patterns here than the cache of fnmatch holds."""
    compiled: set[object] = set()

    def once(function: Callable[..., Any], at: int) -> Callable[..., Any]:
        def call(*args: Any, **options: Any) -> Any:
            assert args[at] not in compiled
            compiled.add(args[at])
            return function(*args, **options)

        return call

    client, patterns = Place().client(), [f"{number}*" for number in range(33_000)]
    with monkeypatch.context() as patch:
        patch.setattr(re, "compile", once(re.compile, 0))
        patch.setattr(Glob, "__init__", once(Glob.__init__, 1))
        reply = client.run("CONFIG", "GET", *patterns, "timeout", "sav*", "save")
    assert reply == encode("save", "", "timeout", "0")


@pytest.mark.parametrize(
    ("pattern", "matches"),
    [
        ("PO?T", True), ("[^a]ort", True), ("[^p]ort", False), ("[!a]ort", False), ("[z-a]ort", True),
        ("p\\ort*", True), ("*" * 200 + "none", False),
    ],
)  # fmt: skip
def test_config_get_reads_patterns_as_redis_does(pattern: str, matches: bool) -> None:
    reply = Place().client().run("CONFIG", "GET", pattern)
    assert reply == (encode("port", "0") if matches else b"*0\r\n")

"""Commands that wait for the cluster's leader."""

import json
from types import SimpleNamespace
from typing import Any

import pytest
import typer

from quoit.cli import admin_client, cluster_client
from quoit.cli.admin_client import AdminError
from quoit.cli.credentials import Credentials
from quoit.cli.shared import CONNECT


@pytest.mark.parametrize("as_json", [False, True])
def test_a_long_wait_is_announced_once_and_only_to_people(
    as_json: bool, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    answers = [AdminError(503, {"code": "NO_LEADER"}) for _ in range(4)]

    def answer(*_: object) -> str:
        if answers:
            raise answers.pop()
        return "found"

    monkeypatch.setattr(cluster_client, "_SILENT_S", -1.0)
    monkeypatch.setattr(cluster_client, "_RETRY_S", 0.0)
    found = cluster_client.ask_cluster("127.0.0.1:1", "/v1/jobs", as_json=as_json, by=answer)
    assert found == "found"
    assert capsys.readouterr().err.count("still waiting for a leader") == (not as_json)


@pytest.mark.parametrize("has_tls", [True, False])
@pytest.mark.parametrize("first", ["redirects", "is down"])
def test_a_request_that_began_with_https_keeps_tls_at_another_node_or_warns(
    first: str, has_tls: bool, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Nodes with a certificate of a public authority need no --ca, so only the address asks for TLS."""
    with_tls = []

    def exchange(connection: Any, admin: str, path: str, body: Any, headers: Any) -> Any:
        if connection.host == "a.test":
            if first == "is down":
                raise ConnectionRefusedError
            return 421, json.dumps({"error": {"admin": "b.test:7400"}}).encode()
        if connection._tls and not has_tls:
            raise OSError("wrong version number")
        if "Authorization" in headers:
            with_tls.append(connection._tls is not None)
        return 200, b"1"

    monkeypatch.setattr(admin_client, "_exchange", exchange)
    for module in (admin_client, cluster_client):
        monkeypatch.setattr(module, "known", Credentials())
    cluster_client._warn_once.cache_clear()
    monkeypatch.setenv("QUOIT_PASSWORD", "p")
    monkeypatch.delenv("QUOIT_CA", raising=False)
    assert cluster_client.ask_cluster("https://a.test:7400", "/v1/jobs", others=["b.test:7400"])
    assert set(with_tls) == {has_tls}
    assert ("without TLS" in capsys.readouterr().err) == (not has_tls)


def test_a_command_that_polls_warns_only_once_of_a_leader_without_tls(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Behind a proxy, `quoit job wait` is redirected three times a second."""

    def exchange(connection: Any, *_: Any) -> Any:
        if connection.host == "proxy.test":
            return 421, json.dumps({"error": {"admin": "polled.test:7400"}}).encode()
        if connection._tls:
            raise OSError("wrong version number")
        return 200, b"1"

    monkeypatch.setattr(admin_client, "_exchange", exchange)
    for module in (admin_client, cluster_client):
        monkeypatch.setattr(module, "known", Credentials())
    monkeypatch.delenv("QUOIT_CA", raising=False)
    cluster_client._warn_once.cache_clear()
    for _ in range(2):
        assert cluster_client.ask_cluster("https://proxy.test:443", "/v1/jobs/1?live")
    assert capsys.readouterr().err.count("without TLS") == 1


def test_a_wait_for_a_lagging_voter_is_not_called_a_wait_for_a_leader(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    answers = [AdminError(503, {"code": "NOT_YET"})]

    def answer(*_: object) -> None:
        if answers:
            raise answers.pop()

    monkeypatch.setattr(cluster_client, "_SILENT_S", -1.0)
    monkeypatch.setattr(cluster_client, "_RETRY_S", 0.0)
    cluster_client.ask_cluster("127.0.0.1:1", "/v1/nodes/n1/drain", as_json=False, by=answer)
    assert capsys.readouterr().err.startswith("still waiting for the cluster")


@pytest.mark.parametrize(
    ("first", "named", "followed"),
    [
        ("db1:7400", "0.0.0.0:7410", "db1:7410"),
        ("http://[fd00::1]:7400/", "[::]:7410", "[fd00::1]:7410"),
        ("db1:7400", "db2:7400", "db2:7400"),
    ],
)
def test_a_worker_that_listens_everywhere_is_asked_on_its_own_machine(first, named, followed):
    def by(at, path, body, timeout_s):
        if at == first:
            raise AdminError(421, {"code": "NOT_LEADER", "message": "elsewhere", "admin": named})
        return at

    assert cluster_client.ask_cluster(first, "/v1/plan", as_json=False, by=by) == followed


@pytest.mark.parametrize("named", ["db1:7410", "0.0.0.0:7410"])
def test_the_error_says_that_the_leader_does_not_answer(named, monkeypatch, capsys):
    asked = []

    def by(at, path, body, timeout_s):
        asked.append(at)
        if at != "db1:7400":
            raise ConnectionRefusedError("refused")
        raise AdminError(421, {"code": "NOT_LEADER", "message": "elsewhere", "admin": named})

    clock = SimpleNamespace(monotonic=lambda: 1e6 * (len(asked) > 2), sleep=lambda _: None)
    monkeypatch.setattr(cluster_client, "time", clock)
    with pytest.raises(typer.Exit):
        cluster_client.ask_cluster("db1:7400", "/v1/plan", by=by)
    assert "but db1:7410 does not answer: refused" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("error", "reason"),
    [
        (
            ConnectionRefusedError("refused"),
            "may have ended or still be starting, which its log shows",
        ),
        (TimeoutError("timed out"), "may be frozen, overloaded or cut off"),
    ],
    ids=["refused", "silent"],
)
def test_the_hint_names_the_likely_reason_why_an_admin_port_does_not_answer(error, reason, capsys):
    def by(at, path, body, timeout_s):
        raise error

    with pytest.raises(typer.Exit) as ended:
        cluster_client.ask_cluster("db1.test:7400", "/v1/plan", by=by)
    said = " ".join(capsys.readouterr().err.split())
    assert ended.value.exit_code == CONNECT
    assert f"no node answers at db1.test:7400: {error}" in said
    assert f"the node {reason}; ask another node with --admin" in said
    assert ("start a node with `quoit serve`" in said) is isinstance(error, ConnectionRefusedError)

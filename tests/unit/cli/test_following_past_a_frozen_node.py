"""The node at `--admin` freezes, or its machine loses power, while a command follows a job."""

import json
import time
from typing import Any

import pytest

from quoit.cli import admin_client
from quoit.cli.main import dispatch
from quoit.cli.shared import UNAVAILABLE


@pytest.mark.parametrize("frozen", [{"n1:1"}, {"n1:1", "n2:1"}])
def test_the_command_follows_the_job_at_the_other_nodes(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], frozen: set[str]
) -> None:
    nodes = [{"record": {"host": f"n{n}", "admin_port": 1}, "connected": True} for n in range(1, 6)]
    job = {"id": 1, "kind": "rebalance", "state": "done", "done": 1, "steps": 1}
    clock = [0.0]

    def request(admin: str, path: str, body: Any, timeout_s: float, **_: Any) -> tuple[int, bytes]:
        if path == "/v1/nodes":
            return 200, json.dumps(nodes).encode()
        if admin in frozen:
            clock[0] += timeout_s
            raise TimeoutError("timed out")
        if admin != "n5:1":
            return 421, b'{"error": {"message": "n5 leads", "leader": 5, "admin": "n5:1"}}'
        return 200, json.dumps({**job, "node": "", "moved": 0}).encode()

    monkeypatch.setattr(admin_client, "_request", request)
    monkeypatch.setattr(time, "monotonic", lambda: clock[0])
    assert dispatch(["job", "wait", "1", "--admin", "n1:1"]) == 0
    assert "waiting for a leader" not in capsys.readouterr().err


@pytest.mark.parametrize("order", [(1, 2, 3, 4, 5), (5, 1, 2, 3, 4)])
def test_a_leader_behind_a_firewall_is_not_tried_through_every_other_node(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], order: tuple[int, ...]
) -> None:
    nodes = [{"record": {"host": f"n{n}", "admin_port": 1}, "connected": True} for n in order]
    clock = [0.0]

    def request(admin: str, path: str, body: Any, timeout_s: float, **_: Any) -> tuple[int, bytes]:
        if path == "/v1/nodes":
            return 200, json.dumps(nodes).encode()
        if admin == "n5:1":
            clock[0] += timeout_s
            raise TimeoutError("timed out")
        return 421, b'{"error": {"message": "n5 leads", "leader": 5, "admin": "n5:1"}}'

    monkeypatch.setattr(admin_client, "_request", request)
    monkeypatch.setattr(time, "monotonic", lambda: clock[0])
    monkeypatch.setattr(time, "sleep", lambda seconds: None)
    assert dispatch(["job", "wait", "1", "--admin", "n1:1"]) == UNAVAILABLE
    assert clock[0] <= 20
    assert "n5 leads, but n5:1 does not answer" in capsys.readouterr().err


def test_the_command_follows_the_job_at_the_successor_of_a_silent_leader(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    nodes = [{"record": {"host": f"n{n}", "admin_port": 1}, "connected": True} for n in range(1, 6)]
    job = {"id": 1, "kind": "rebalance", "state": "done", "done": 1, "steps": 1}
    clock = [0.0]

    def request(admin: str, path: str, body: Any, timeout_s: float, **_: Any) -> tuple[int, bytes]:
        if path == "/v1/nodes":
            return 200, json.dumps(nodes).encode()
        clock[0] += timeout_s if admin == "n5:1" else 0.3
        if admin == "n5:1":
            raise TimeoutError("timed out")
        if clock[0] < 15:
            return 421, b'{"error": {"message": "n5 leads", "leader": 5, "admin": "n5:1"}}'
        if admin != "n4:1":
            return 421, b'{"error": {"message": "n4 leads", "leader": 4, "admin": "n4:1"}}'
        return 200, json.dumps({**job, "node": "", "moved": 0}).encode()

    monkeypatch.setattr(admin_client, "_request", request)
    monkeypatch.setattr(time, "monotonic", lambda: clock[0])
    monkeypatch.setattr(time, "sleep", lambda seconds: None)
    assert dispatch(["job", "wait", "1", "--admin", "n1:1"]) == 0


def test_silent_nodes_do_not_use_up_the_time_for_an_election(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    nodes = [{"record": {"host": f"n{n}", "admin_port": 1}, "connected": True} for n in range(1, 4)]
    job = {"id": 1, "kind": "rebalance", "state": "done", "done": 1, "steps": 1}
    clock = [0.0]

    def request(admin: str, path: str, body: Any, timeout_s: float, **_: Any) -> tuple[int, bytes]:
        if path == "/v1/nodes":
            return 200, json.dumps(nodes).encode()
        # The user knows the frozen node by another address than the cluster does.
        if admin in ("alias:1", "n1:1"):
            clock[0] += timeout_s
            raise TimeoutError("timed out")
        clock[0] += 0.3
        if clock[0] < 21:
            return 503, b'{"error": {"code": "NO_LEADER", "message": "no leader now"}}'
        return 200, json.dumps({**job, "node": "", "moved": 0}).encode()

    monkeypatch.setattr(admin_client, "_request", request)
    monkeypatch.setattr(time, "monotonic", lambda: clock[0])
    monkeypatch.setattr(time, "sleep", lambda seconds: None)
    assert dispatch(["job", "wait", "1", "--admin", "alias:1"]) == 0


@pytest.mark.parametrize("scheme", ["http://", "https://"])
def test_the_command_waits_for_no_silent_node_that_it_does_not_need(
    monkeypatch: pytest.MonkeyPatch, scheme: str
) -> None:
    nodes = [
        {"record": {"host": f"n{n}", "admin_port": 1}, "connected": True} for n in range(1, 10)
    ]
    job = {"id": 1, "kind": "rebalance", "state": "done", "done": 1, "steps": 1}
    silent: list[str] = []

    def request(admin: str, path: str, body: Any, timeout_s: float, **_: Any) -> tuple[int, bytes]:
        if path == "/v1/nodes":
            return 200, json.dumps(nodes).encode()
        if admin.endswith(("n1:1", "n4:1", "n7:1")):
            silent.append(admin)
            raise TimeoutError("timed out")
        return 200, json.dumps({**job, "node": "", "moved": 0}).encode()

    monkeypatch.setattr(admin_client, "_request", request)
    assert dispatch(["job", "wait", "1", "--admin", f"{scheme}n1:1"]) == 0
    assert silent == [f"{scheme}n1:1"]

"""Commands that need a leader whose admin port answers only its own machine."""

import time
from typing import Any

import pytest

from quoit.cli import admin_client, shard_work
from quoit.cli.main import dispatch
from tests.sleeping import replace_sleep


@pytest.fixture(autouse=True)
def hidden_leader(monkeypatch: pytest.MonkeyPatch) -> None:
    """The node `here:1` redirects to `leader:1`, which refuses connections. Sleeping takes no time."""
    record = b'{"id": 3, "name": "n3", "state": "decommissioning"}'
    answers = {
        "/v1/nodes": b"[]",
        "/v1/jobs": b'[{"id": 1, "state": "running"}]',
        "/v1/nodes/n3/decommission": record,
        "/v1/nodes?all": b'[{"record": %s}]' % record,
    }
    clock = [0.0]

    def request(admin: str, path: str, *_: Any, tls: bool) -> tuple[int, bytes]:
        if admin != "here:1":
            raise ConnectionRefusedError("Connection refused")
        if path not in answers:
            return 421, b'{"error": {"message": "n1 leads", "leader": 1, "admin": "leader:1"}}'
        return 200, answers[path]

    def sleep(seconds: float) -> None:
        clock[0] += seconds

    monkeypatch.setattr(admin_client, "_request", request)
    replace_sleep(monkeypatch, sleep)
    monkeypatch.setattr(time, "monotonic", lambda: clock[0])


@pytest.mark.parametrize("words", ["job wait", "ring plan", "ring apply", "node decommission n3"])
def test_the_error_names_the_port_and_what_to_do(
    words: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert dispatch([*words.split(), "--admin", "here:1"]) == 8
    told = capsys.readouterr().err
    assert "leader:1 does not answer" in told and "admin_host" in told
    assert ("n3 is still being decommissioned" in told) == ("n3" in words)


def test_so_does_that_of_an_operation_on_a_shard() -> None:
    with pytest.raises(shard_work.Unreachable, match=r"leader:1 does not answer.*admin_host"):
        shard_work.ask_leader("here:1", 0, {})

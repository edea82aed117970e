"""What `quoit settings` adds to the values for people, and not for programs."""

import json
from typing import Any

import pytest

from quoit.cli import settings
from quoit.cli.main import dispatch


def answers(monkeypatch: pytest.MonkeyPatch, factor: int, states: list[str]) -> None:
    found: dict[str, Any] = {
        "/v1/settings": {"replication_factor": factor, "rebalance": True},
        "/v1/nodes": [{"record": {"state": state}} for state in states],
    }
    monkeypatch.setattr(settings, "ask_cluster", lambda admin, path, *_, **__: found[path])


@pytest.mark.parametrize(
    ("factor", "states", "words"),
    [
        (3, ["live"], "3   (the cluster has 1 node, enough for 1 copy)"),
        (3, ["live", "draining"],
         "3   (the cluster has 2 nodes, enough for 2 copies; if one fails, writes stop)"),
        (5, ["live"] * 4, "5   (the cluster has 4 nodes, enough for 4 copies)"),
        (3, ["live", "live", "live", "dead"], "3"),
        (3, ["live", "live", "decommissioning"],
         "3   (the cluster has 2 nodes, enough for 2 copies; if one fails, writes stop)"),
    ],
)  # fmt: skip
def test_the_table_says_how_many_copies_are_possible(
    factor: int, states: list[str], words: str,
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str],
) -> None:  # fmt: skip
    answers(monkeypatch, factor, states)
    assert dispatch(["settings"]) == 0
    assert capsys.readouterr().out == f"replication_factor  {words}\nrebalance           true\n"
    assert dispatch(["settings", "--json"]) == 0
    assert json.loads(capsys.readouterr().out)["data"]["replication_factor"] == factor

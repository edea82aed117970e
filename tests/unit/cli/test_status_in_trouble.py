"""What an operator is told while nodes are frozen, down or out of room."""

from typing import Any

import pytest

from quoit.cli import status, top


def _status(*states: str, leader: int = 1) -> dict[str, Any]:
    """One shard on all nodes. A frozen node is unreachable, but its connections stay open."""
    peers = [
        {"id": number, "name": f"n{number}", "connected": state != "down",
         "state": "live" if state == "live" else "unreachable"}
        for number, state in enumerate(states, 1)
    ]  # fmt: skip
    return {
        "peers": peers,
        "shards": [{"leader": leader, "replicas": [one["id"] for one in peers]}],
    }


def test_a_frozen_node_is_neither_live_nor_catching_up() -> None:
    found = _status("live", "frozen", "live")
    for behind in ([], [2]):
        found["shards"][0]["behind"] = behind
        healthy, text = status.sentence(found)
        assert not healthy
        assert text.endswith("2 of 3 nodes live; you can lose no more nodes.")


def test_without_a_quorum_the_nodes_to_bring_back_are_named() -> None:
    assert "Bring back" not in status.sentence(_status("live", "down", "live"))[1]
    text = status.sentence(_status("live", "down", "frozen", leader=0))[1]
    assert "Bring back n2, n3 with the same data; if they run, check the network." in text


@pytest.mark.parametrize("command", [status, top])
def test_if_the_asked_node_is_down_the_first_advice_is_to_ask_another(
    command: Any, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def refuse(admin: str) -> None:
        raise ConnectionRefusedError

    monkeypatch.setattr(command, "fetch_status", refuse)
    assert command.main([]) == 3
    said = capsys.readouterr().err
    assert said.index("ask another node") < said.index("quoit serve")

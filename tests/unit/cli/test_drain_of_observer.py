"""What `quoit node drain` says."""

import pytest

from quoit.cli import node


@pytest.mark.parametrize("fields", [{}, {"observer": True}])
def test_only_a_voter_is_said_to_hand_over_shards(monkeypatch, capsys, fields):
    monkeypatch.setattr(node, "_change", lambda *args: {"name": "n4", **fields})
    assert node.main(["drain", "n4"]) == 0
    assert ("hands over" in capsys.readouterr().out) == (not fields)

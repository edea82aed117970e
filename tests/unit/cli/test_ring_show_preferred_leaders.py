"""The ring knows only the preferred leaders, which may be drained or down."""

from quoit.cli import ring
from quoit.cli.main import dispatch


def test_the_ring_says_that_its_leaders_are_only_the_preferred_ones(monkeypatch, capsys):
    figures = dict.fromkeys(("id", "weight", "share", "replicas", "over", "leads"), 1)
    answer = {"nodes": [{"name": "n1", "zone": "", **figures}], "shards": [], "epoch": 1}
    monkeypatch.setattr(ring, "ask_cluster", lambda *_, **__: answer)
    assert dispatch(["ring", "show", "--admin", "127.0.0.1:0"]) == 0
    note = capsys.readouterr().out.splitlines()[-1]
    assert "prefer" in note and "quoit shard ls" in note

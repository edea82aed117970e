"""The age of a pipeline includes the time for which it has blocked. docs/reference/limits.md states this."""

import pytest

import quoit
from quoit.client import numbers
from quoit.client.simulated import SimulatedCluster


def _client_whose_node_dies_after(seconds, monkeypatch):
    cluster, now_s = SimulatedCluster(), [0]
    monkeypatch.setattr(numbers, "real_s", lambda: now_s[0])
    monkeypatch.setattr(numbers, "_wall_s", lambda: now_s[0])
    db = cluster.client()
    db.set("rounds", 0)
    cluster.after(0.2, now_s.insert, 0, seconds)
    cluster.after(0.3, cluster.kill, 1)
    return db


def test_a_single_pop_is_repeated_after_a_long_wait(monkeypatch):
    assert _client_whose_node_dies_after(70, monkeypatch).blpop("jobs", 2) is None


def test_a_pipeline_is_repeated_after_a_short_wait(monkeypatch):
    pipe = _client_whose_node_dies_after(30, monkeypatch).pipeline(transaction=False)
    assert pipe.incr("rounds").blpop("jobs", 2).execute() == [1, None]


def test_a_pipeline_is_not_repeated_after_a_long_wait(monkeypatch):
    pipe = _client_whose_node_dies_after(70, monkeypatch).pipeline(transaction=False)
    with pytest.raises(quoit.OutcomeUnknown, match="too long ago"):
        pipe.incr("rounds").blpop("jobs", 2).execute()

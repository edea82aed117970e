"""A BLPOP whose reply gets lost, as docs/explanation/what-acknowledged-means.md describes it."""

from typing import Any

import pytest
import redis

import quoit
from quoit.client.retries import sync_retry
from quoit.client.simulated import SimulatedCluster


@pytest.fixture
def patience(quoit_cluster: SimulatedCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep the usual time limits, and let the client measure them and pause in virtual time."""
    for module in ("careful", "deadline", "retries"):
        monkeypatch.setattr(f"quoit.client.{module}.real_s", lambda: quoit_cluster.now)

    def pause(*_: object) -> float:
        quoit_cluster.run(0.5)
        return 0.0

    monkeypatch.setattr("quoit.client.retries._Backoff.compute", pause)


def consumer(cluster: SimulatedCluster, away_s: float, **options: Any) -> redis.Redis:
    """A client with the retry policy of `quoit.connect`. Its only node dies with the next reply unsent, and
    is back after `away_s`. The list has two jobs."""
    node = cluster.leader("jobs") % 3 + 1
    db = cluster.client(node, retry=sync_retry(), **options)
    db.rpush("jobs", "first", "second")
    (pipe,) = cluster.served[node].pipes.values()

    def lose() -> None:
        assert b"first" in pipe.replies.pop()
        pipe.notify = None
        cluster.after(0, cluster.kill, node)
        cluster.after(away_s, cluster.restart, node)

    pipe.notify = lose
    return db


def test_a_pop_loses_its_element_if_its_only_node_is_away_for_too_long(
    quoit_cluster: SimulatedCluster,
) -> None:
    db = consumer(quoit_cluster, away_s=5)
    with pytest.raises(quoit.OutcomeUnknown):
        db.blpop(["jobs"], 1)
    quoit_cluster.run(5)
    assert db.lrange("jobs", 0, -1) == [b"second"]


@pytest.mark.parametrize(("away_s", "options"), [(2.5, {}), (5, {"wait": 30})])
def test_a_pop_gets_its_element_if_its_only_node_is_back_in_time(
    quoit_cluster: SimulatedCluster, away_s: float, options: dict[str, Any]
) -> None:
    db = consumer(quoit_cluster, away_s, **options)
    before = quoit_cluster.now
    assert list(db.blpop(["jobs"], 1)) == [b"jobs", b"first"]
    assert quoit_cluster.now - before >= away_s
    assert db.lrange("jobs", 0, -1) == [b"second"]

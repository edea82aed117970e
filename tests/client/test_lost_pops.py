"""A BLPOP whose reply gets lost, as docs/explanation/what-acknowledged-means.md describes it."""

from typing import Any

import pytest
import redis

import quoit
from quoit.client.retries import sync_retry
from quoit.client.simulated import SimulatedCluster
from quoit.client.simulated_lines import _Channel
from quoit.shard.forgetting import Forgetting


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


@pytest.mark.slow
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


@pytest.mark.slow
@pytest.mark.quoit(nodes=1)
@pytest.mark.parametrize(
    ("stall_s", "taken", "left"), [(100, b"first", [b"second"]), (150, b"second", [])]
)
def test_a_pop_loses_its_element_only_if_the_program_stalls_for_over_two_minutes(
    quoit_cluster: SimulatedCluster,
    monkeypatch: pytest.MonkeyPatch,
    stall_s: int,
    taken: bytes,
    left: list[bytes],
) -> None:
    """See "Writes that are sent again" in docs/reference/limits.md."""
    # Simulated nodes usually keep their receipts, because their clients measure ages in real time.
    monkeypatch.setattr(Forgetting, "keep_for_ever", lambda _: None)
    quoit_cluster.kill(1)
    quoit_cluster.restart(1)
    for clock in ("real_s", "_wall_s"):
        monkeypatch.setattr(f"quoit.client.numbers.{clock}", lambda: quoit_cluster.now)
    db, other = quoit_cluster.client(retry=sync_retry()), quoit_cluster.client()
    db.rpush("jobs", "first", "second")
    wait = _Channel.wait

    def stall(channel: _Channel, seconds: float | None) -> bytes:
        monkeypatch.setattr(_Channel, "wait", wait)
        assert b"first" in wait(channel, seconds)
        for _ in range(stall_s // 10):
            quoit_cluster.run(10)
            other.incr("others")
        channel.pipe.closed = True
        return b""

    monkeypatch.setattr(_Channel, "wait", stall)
    assert list(db.blpop(["jobs"], 0)) == [b"jobs", taken]
    assert db.lrange("jobs", 0, -1) == left

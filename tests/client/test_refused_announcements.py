"""The client announces a pipeline with a CLIENT ONCE that has no reply. If the node queues or refuses that
command, it does reply."""

import pytest
import redis

import quoit
from quoit.client.simulated import SimulatedCluster
from quoit.client.simulated_lines import _Channel
from tests.known_limits import beyond
from tests.users.conftest import cluster, new_cluster

__all__ = ["cluster", "new_cluster"]


def replies(db: redis.Redis, *pipelines: str) -> list[object]:
    """Send the pipelines, whose commands are separated by commas."""
    found = []
    for lines in pipelines:
        pipeline = db.pipeline(transaction=False)
        for line in lines.split(","):
            pipeline.execute_command(*line.split())
        found += pipeline.execute()
    return found


@pytest.mark.parametrize(
    "pipelines",
    [
        ["MULTI, INCR n, INCR n, EXEC"],
        ["MULTI, INCR n", "INCR n, EXEC"],
        ["multi", "INCR n, INCR n", "EXEC"],
    ],
)
def test_a_transaction_that_is_written_by_hand_gets_its_replies(
    quoit_cluster: SimulatedCluster, pipelines: list[str]
) -> None:
    assert replies(quoit_cluster.client(), *pipelines) == [b"OK", b"QUEUED", b"QUEUED", [1, 2]]


def lose_next_replies(monkeypatch: pytest.MonkeyPatch) -> None:
    """The next commands run, but their connection breaks."""
    wait = _Channel.wait

    def lose(channel: _Channel, seconds: float | None) -> bytes:
        monkeypatch.setattr(_Channel, "wait", wait)
        channel.cluster.run(0.1)
        return b""

    monkeypatch.setattr(_Channel, "wait", lose)


@pytest.mark.slow
@pytest.mark.parametrize("key", ["a", "b"])
def test_the_end_of_a_transaction_is_not_repeated_without_its_beginning(
    cluster: SimulatedCluster, monkeypatch: pytest.MonkeyPatch, key: str
) -> None:
    cluster.run(2)  # A new cluster does not count commands yet.
    db = cluster.client()
    replies(db, "MULTI, INCR n")
    lose_next_replies(monkeypatch)
    with pytest.raises(redis.RedisError) as raised:
        replies(db, f"INCR {key}, EXEC")
    assert db.mget("n", key) == [b"1", b"1"]
    assert raised.type is quoit.OutcomeUnknown


@pytest.mark.parametrize("ending", ["EXEC", "DISCARD", "RESET", "pipeline", "close"])
def test_writes_are_repeated_again_after_such_a_transaction(
    quoit_cluster: SimulatedCluster, monkeypatch: pytest.MonkeyPatch, ending: str
) -> None:
    db = quoit_cluster.client()
    replies(db, "MULTI, INCR n")
    if ending == "pipeline":
        replies(db, "EXEC, PING")
    elif ending == "close":
        db.close()
    else:
        db.execute_command(ending)
    db.ping()
    lose_next_replies(monkeypatch)
    assert replies(db, "INCR a, INCR a") == [1, 2]


@pytest.mark.slow
@pytest.mark.parametrize(
    "pipelines",
    [
        ["AUTH secret", "INCR n, INCR n"],
        beyond(
            "the node refuses the announcement",
            ["AUTH secret, INCR n, INCR n"],
            raises=redis.AuthenticationError,
        ),
    ],
)
def test_a_client_logs_in_again_after_reset(
    cluster: SimulatedCluster, pipelines: list[str]
) -> None:
    cluster.client().config_set("requirepass", "secret")
    cluster.run(2)
    db = cluster.client(password="secret", protocol=2)
    db.reset()
    assert replies(db, *pipelines) == [True, 1, 2]


@pytest.mark.parametrize("closes", [False, beyond("a new connection has no MULTI", True)])
def test_the_rest_of_a_transaction_is_only_queued(
    quoit_cluster: SimulatedCluster, closes: bool
) -> None:
    db = quoit_cluster.client()
    replies(db, "MULTI, INCR n")
    if closes:
        db.connection_pool.disconnect()
    assert replies(db, "INCR n") == [b"QUEUED"]


def test_no_health_check_interrupts_such_a_transaction(quoit_cluster: SimulatedCluster) -> None:
    db = quoit_cluster.client(health_check_interval=1000)
    replies(db, "MULTI, INCR n")
    db.connection_pool._available_connections[0].next_health_check = -1
    assert replies(db, "INCR n, EXEC") == [b"QUEUED", [1, 2]]

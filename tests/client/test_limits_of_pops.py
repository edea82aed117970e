"""Limits that docs/how-to/errors.md states for pops during an outage."""

import pytest
import redis

import quoit
from quoit.client.retries import sync_retry
from tests.client.test_age_of_pops import cluster
from tests.known_limits import beyond

__all__ = ["cluster"]

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    "raise_on_error",
    [False, beyond("an error hides the other replies", True, raises=redis.ResponseError)],
)
def test_a_pipeline_returns_its_job_although_a_later_read_finds_no_leader(cluster, raise_on_error):
    node = cluster.leader("jobs") % 3 + 1
    db = cluster.client(node, retry=sync_retry())
    db.rpush("jobs", "job")
    cluster.after(0.1, cluster.partition, node)
    # The wait keeps the read back until the node is cut off.
    pipeline = db.pipeline(transaction=False).lpop("jobs").xread({"{jobs}s": 0}, block=500)
    job, _, error = pipeline.llen("jobs").execute(raise_on_error)
    assert job == b"job"
    assert isinstance(error, redis.exceptions.ClusterDownError)


@pytest.mark.parametrize(
    "outage_s", [1, beyond("the client tries for 3 seconds", 6, raises=quoit.OutcomeUnknown)]
)
def test_a_pop_gets_the_job_of_its_lost_reply_after_a_restart(cluster, outage_s):
    node = cluster.leader("jobs") % 3 + 1
    db = cluster.client(node, retry=sync_retry())
    db.rpush("jobs", "job")
    (pipe,) = cluster.served[node].pipes.values()

    def lose():
        pipe.replies.clear()
        pipe.notify = None
        cluster.after(0, cluster.kill, node)
        cluster.after(outage_s, cluster.restart, node)

    pipe.notify = lose
    assert db.blpop("jobs", 5)[1] == b"job"


@pytest.mark.parametrize(
    "breaks", [2, beyond("short blocks count toward `wait`", 3, raises=quoit.OutcomeUnknown)]
)
def test_an_idle_pop_outlasts_connections_that_break_soon(cluster, breaks):
    def disconnect():
        for pipe in list(cluster.served[1].pipes.values()):
            pipe.close()

    db = cluster.client(1, retry=sync_retry(), wait=9)
    for number in range(1, breaks + 1):
        cluster.after(2.1 * number, disconnect)
    assert db.blpop("jobs", 3) is None


@pytest.mark.parametrize(
    ("line", "block_s"),
    [("LPOP jobs", 0), beyond("each attempt blocks for the full time", "BLPOP jobs 4", 4)],
)
def test_a_pop_without_a_quorum_fails_within_its_time_out_and_wait(cluster, line, block_s):
    db = cluster.client(retry=sync_retry(), wait=3)
    db.ping()
    cluster.partition(1, 2, 3)
    began = cluster.now
    with pytest.raises(redis.RedisError):
        db.execute_command(*line.split())
    assert cluster.now - began <= block_s + 3

"""A blocking command whose repetitions keep failing must end before its receipt is forgotten."""

import pytest

import quoit
from quoit.client.numbers import Numbers
from quoit.client.retries import sync_retry
from quoit.client.simulated import SimulatedCluster
from quoit.shard.receipts import Receipts

pytestmark = pytest.mark.slow

_OUTAGE_S = 150


@pytest.fixture
def cluster(monkeypatch):
    """A cluster that forgets receipts, and whose clients measure and pause in virtual time."""
    monkeypatch.setattr(Receipts, "keep_for_ever", lambda _: None)
    cluster = SimulatedCluster()
    for module in ("careful", "deadline", "numbers", "retries"):
        monkeypatch.setattr(f"quoit.client.{module}.real_s", lambda: cluster.now)
    monkeypatch.setattr("quoit.client.numbers._wall_s", lambda: cluster.now)
    monkeypatch.setattr("quoit.client.retries._Backoff.compute", lambda *_: cluster.run(0.5) or 0)
    return cluster


def _consumer(cluster, *, is_one_way, **options):
    """A client that loses its next reply, after which its node cannot reach the leader for `_OUTAGE_S`."""
    leader = cluster.leader("jobs")
    node = leader % 3 + 1
    db = cluster.client(node, retry=sync_retry(), **options)
    db.rpush("jobs", "first", "second")
    (pipe,) = cluster.served[node].pipes.values()

    def lose():
        pipe.replies.clear()
        pipe.notify = None
        pipe.close()
        if is_one_way:
            cluster._world.network.cut(node, leader)
        else:
            cluster.partition(node)

    pipe.notify = lose
    cluster.after(_OUTAGE_S, cluster.heal)
    # Only a shard that gets writes forgets receipts.
    write = cluster.connect(leader, type(pipe)()).data_received
    for at_s in range(1, _OUTAGE_S, 5):
        cluster.after(at_s, cluster._world.machines[leader].post, write, b"INCR {jobs}n\r\n")
    return db


@pytest.mark.parametrize("line", ["BLPOP jobs 0", "BLMOVE jobs {jobs}taken LEFT LEFT 5"])
def test_a_pop_does_not_run_again_after_a_long_partition(cluster, line):
    db = _consumer(cluster, is_one_way=False, wait=300)
    with pytest.raises(quoit.OutcomeUnknown):
        db.execute_command(*line.split())
    assert cluster.client(cluster.leader("jobs")).lrange("jobs", 0, -1) == [b"second"]


def test_a_pop_with_the_usual_patience_does_not_outlast_a_long_cut_in_one_direction(cluster):
    with pytest.raises(quoit.OutcomeUnknown):
        _consumer(cluster, is_one_way=True).blpop("jobs", 5)
    assert cluster.now < 80


def test_a_pop_that_does_not_block_ends_after_a_minute(cluster):
    with pytest.raises(quoit.OutcomeUnknown):
        _consumer(cluster, is_one_way=False, wait=300).lpop("jobs")
    assert 60 < cluster.now < 80


@pytest.mark.parametrize(("lasts_s", "age_s"), [(1, 2), (6, 0)])
def test_a_pop_goes_on_ageing_while_its_connections_break_early(cluster, lasts_s, age_s):
    numbers = Numbers()
    for _ in range(3):
        numbers.sends = 0
        numbers.begin(1, 1, watched=False)
        numbers.waits = True
        cluster.run(lasts_s)
        numbers.stop_waiting()
        numbers.doubt = ConnectionError()
    assert round(numbers.claim()[-1] / 1000) == age_s

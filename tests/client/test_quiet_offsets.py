"""While nothing matches, a consumer with a name should store its offset about once a minute."""

import pytest
import redis

import quoit
from quoit.client.changes import Changes
from quoit.client.simulated import SimulatedCluster

pytestmark = pytest.mark.slow


def _limit(value, reason):
    mark = pytest.mark.xfail(strict=True, raises=AssertionError, reason=reason)
    return pytest.param(value, marks=mark)


def consume(db, pattern):
    """Commit all changes, and return the stored offset."""
    for change in quoit.changes(db, pattern, name="sum", block=False):
        change.commit()
    return db.get("changes:sum")


@pytest.mark.parametrize(
    "pattern", ["order:*", _limit("*", "only a write that does not match gives progress")]
)
def test_the_offset_moves_on_in_a_store_without_other_writes(pattern):
    """An offset that stays gets GONE once the history is erased."""
    cluster = SimulatedCluster(1)
    db = cluster.client()
    db.set("order:1", 1)
    first = consume(db, pattern)
    cluster._machine(1).clock.jump_wall(90_000)
    assert consume(db, pattern) != first


@pytest.mark.parametrize(
    "ahead_ms", [30_000, _limit(90_000, "a node judges the age of an ID by its own clock")]
)
def test_a_loop_ends_although_the_clock_of_its_node_is_ahead(ahead_ms, monkeypatch):
    cluster = SimulatedCluster()
    follower = cluster.leader("order:1") % 3 + 1
    cluster._machine(follower).clock.jump_wall(ahead_ms)
    db = cluster.client(node=follower)
    db.set("order:1", 1)
    commit, commits = Changes.commit, []

    def counted(*args):
        commits.append(args)
        assert len(commits) < 10
        return commit(*args)

    monkeypatch.setattr(Changes, "commit", counted)
    assert consume(db, "order:*")


@pytest.mark.parametrize(
    "pattern", ["*", _limit("order:*", "the loop raises if it cannot store its offset")]
)
def test_a_full_disk_does_not_end_a_quiet_loop(pattern):
    cluster = SimulatedCluster(1)
    db = cluster.client()
    db.set("order:1", 1)
    first = consume(db, pattern)
    cluster._machine(1).disk.full()
    cluster.run(1)
    cluster._machine(1).clock.jump_wall(3_700_000)
    try:
        outcome = consume(db, pattern)
    except redis.ResponseError as error:
        outcome = str(error)
    assert outcome == first

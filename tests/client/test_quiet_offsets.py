"""While nothing matches, a consumer with a name stores its offset now and then."""

from unittest.mock import Mock

import pytest

import quoit
from quoit.client.changes import Changes
from quoit.client.simulated import SimulatedCluster
from quoit.node.services import history

pytestmark = pytest.mark.slow


def consume(db, pattern):
    """Commit all changes, and return the stored offset."""
    for change in quoit.changes(db, pattern, name="sum", block=False):
        change.commit()
    return db.get("changes:sum")


@pytest.mark.parametrize(("pattern", "quiet_ms"), [("order:*", 90_000), ("*", 3_700_000)])
def test_the_offset_moves_on_in_a_store_without_other_writes(pattern, quiet_ms):
    """An offset that stays gets GONE once the history is erased."""
    cluster = SimulatedCluster(1)
    db = cluster.client()
    db.set("order:1", 1)
    for _ in range(3):
        before = consume(db, pattern)
        cluster._machine(1).clock.jump_wall(quiet_ms)
        assert consume(db, pattern) != before


@pytest.mark.parametrize("ahead_ms", [30_000, 90_000, 7_200_000])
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


def test_a_node_whose_clock_is_ahead_does_not_keep_asking_for_marks(monkeypatch):
    cluster = SimulatedCluster()
    follower = cluster.leader("order:1") % 3 + 1
    cluster._machine(follower).clock.jump_wall(7_200_000)
    db, stream = cluster.client(node=follower), "__keyspace@0__:*"
    db.set("order:1", 1)
    (change,) = quoit.changes(db, block=False)
    mark = Mock(wraps=history.mark)
    monkeypatch.setattr(history, "mark", mark)
    assert not db.xread({stream: change.id}, block=2000)
    assert not mark.called

"""A replaced leader of an older release meets a follower that has lost a change of the voters.
docs/explanation/storage-and-damage.md states these limits."""

import msgspec
import pytest

from tests.known_limits import beyond
from tests.unit.node.damage.test_forgotten_halves import OK, ruin
from tests.unit.node.damage.test_terms_and_changes import (
    core,
    flush_engine,
    separate,
)
from tests.upgrade.releases import RELEASED, cluster_of, next_release, released

pytestmark = pytest.mark.slow


def before_a_promotion(commit):
    """Node 1 runs this commit, and leads the voter 2 and the learner 3. Each append has one entry."""
    older = released(commit)
    newer = next_release(older.protocol)
    cluster = cluster_of(
        {1: older, 2: newer, 3: newer}, way_back_us=1 << 50, meta_shard=False,
        founders=(1, 2), replication_factor=2, consensus="raft",
    )  # fmt: skip
    # All disks are of the first node's release, but each release catches only its own DiskFault.
    cluster.disks[2].__class__ = newer.part("sim.disk").SimDisk
    cluster.lead(1)
    leader = core(cluster, 1)
    leader.change(leader.members.with_learner(3), cluster.clock.us)
    cluster.pass_ms(500)
    flush_engine(cluster, 2)
    assert cluster.client(1).ask("SET", "a", "old") == OK
    leader.config = msgspec.structs.replace(leader.config, append_bytes_max=1)
    return cluster, leader


def replace_the_leader_and_ruin_its_follower(cluster, leader):
    separate(cluster, [1], [2, 3])
    cluster.release()
    leader.patient_us = cluster.clock.us + 2_000_000  # as with a longer time-out
    cluster.pass_ms(600)
    assert cluster.client(3).ask("SET", "a", "new") == OK
    ruin(cluster, 2, cluster.engines[2].crash(0))
    core(cluster, 2).must_term = leader.term  # as if its older records had survived
    cluster.disconnect(2, 3)


@pytest.mark.parametrize(
    "commit", [RELEASED[-1], beyond("it tells its term while it adds a voter", "33ebdcc6")]
)
def test_it_acknowledges_no_write_if_the_promotion_of_a_third_voter_was_open(commit):
    cluster, leader = before_a_promotion(commit)
    cluster.slow = {(2, 1), (3, 1)}
    leader.change(leader.members.with_voter(3), cluster.clock.us)
    cluster.run()
    replace_the_leader_and_ruin_its_follower(cluster, leader)
    cluster.pass_ms(200)
    assert core(cluster, 2).leader == 1
    assert cluster.client(1).ask("SET", "b", "1") != OK


@pytest.mark.parametrize(
    "commit", [RELEASED[-1], beyond("it tells its term once it has committed that", "1f326026")]
)
def test_it_acknowledges_no_write_if_it_commits_a_promotion_that_the_follower_lacks(commit):
    def lose_the_promotion(source, target, frame):
        entries = [entry for _, one in frame.core for entry in getattr(one, "entries", ())]
        return None if any(entry.index == promotion for entry in entries) else frame

    cluster, leader = before_a_promotion(commit)
    cluster.slow, cluster.held = {(2, 1)}, {1}
    promotion = leader.change(leader.members.with_voter(3), cluster.clock.us)
    cluster.run()
    replace_the_leader_and_ruin_its_follower(cluster, leader)
    cluster.edit = lose_the_promotion
    cluster.pass_ms(100)
    cluster.held = set()
    cluster.pass_ms(200)
    assert (leader.commit_index, core(cluster, 2).last_index) == (promotion, promotion - 1)
    cluster.edit = None
    cluster.pass_ms(200)
    assert cluster.client(1).ask("SET", "b", "1") != OK

"""What `quoit job wait` and `quoit node decommission` wait for while no job runs."""

import re

import pytest

from quoit.base.slots import META_SHARD
from quoit.cli import job
from quoit.cli.admin_client import ask
from quoit.cli.main import dispatch
from tests.unit.cli.served import Served
from tests.unit.cli.test_ring_plan import Quoit, quoit, served
from tests.unit.node.harness import Client

__all__ = ["quoit", "served"]

pytestmark = pytest.mark.slow


def test_waiting_goes_on_while_one_split_follows_another(
    served: Served, quoit: Quoit, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(job, "_BEGIN_S", 6.0)

    def sleep_with_slow_flushes(seconds: float) -> None:
        # Each of the three splits waits three seconds for this node.
        are_few = len(served.cluster.members[1].cluster.state.shards) < 5
        served.cluster.still = {slow} if are_few else set()
        served.sleep(seconds)

    slow = min({1, 2, 3} - {served.leader(0), served.leader(1)})
    served.cluster.still = {slow}
    monkeypatch.setattr(job.time, "sleep", sleep_with_slow_flushes)
    assert "n5" in quoit("settings rebalance on", "job wait", "ring show").partition("5 shards")[2]


def test_waiting_ends_if_a_single_split_takes_too_long(
    served: Served,
    quoit: Quoit,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.setattr(job, "_BEGIN_S", 2.0)
    served.cluster.still = {1, 2, 3}
    quoit("settings rebalance on")
    assert dispatch(["job", "wait", "--admin", served.admins[1]]) == 1
    assert "no job has begun" in capsys.readouterr().err


def test_waiting_includes_the_job_that_restores_a_removed_replica(
    served: Served, quoit: Quoit
) -> None:
    quoit("settings split off", "settings rebalance on", "job wait")
    quoit(f"shard remove-replica 0 {min(served.voters(0) - {served.leader(0)})}")
    served.sleep(1)
    quoit("job wait")
    assert len(served.voters(0)) == 3


def test_waiting_ends_if_no_job_will_restore_a_removed_replica(
    served: Served, quoit: Quoit
) -> None:
    quoit("ring apply")
    quoit(f"shard remove-replica 0 {min(served.voters(0) - {served.leader(0)})}")
    served.sleep(1)
    assert "no job is running" in quoit("job wait")


def test_waiting_does_not_include_a_move_of_a_cancelled_job(served: Served, quoit: Quoit) -> None:
    """This limit is documented."""
    served.cluster.still = {4, 5}
    quoit("ring apply --no-wait")
    served.sleep(1)
    assert "no job is running" in quoit("job cancel", "job wait")
    assert re.search(r"(?m) n[45]$", quoit("shard ls")), "a learner shows the move"
    assert served.voters(0) | served.voters(1) == {1, 2, 3}
    served.cluster.still = set()
    served.sleep(5)
    assert served.voters(0) | served.voters(1) > {1, 2, 3}


def test_waiting_gives_up_if_a_removed_replica_is_slowly_replaced_by_hand(
    served: Served, quoit: Quoit, monkeypatch: pytest.MonkeyPatch
) -> None:
    quoit("settings split off", "settings rebalance on", "job wait")
    new = min(set(served.admins) - served.voters(0))
    quoit(f"shard remove-replica 0 {min(served.voters(0) - {served.leader(0)})}")
    served.cluster.still = {new}
    request = {"kind": "add-replica", "node": new}
    ask(served.admins[served.leader(0)], "/v1/shards/0/operations", request)
    monkeypatch.setattr(job, "_BEGIN_S", 8.0)
    assert dispatch(["job", "wait", "--admin", served.admins[1]]) == 1


def begin_slow_splits(served: Served, quoit: Quoit) -> None:
    """Let the shards split several times. Each split waits three seconds for one node."""
    client = Client(served.cluster, 1)
    for number in range(200):
        client.send("SET", f"key{number}", "x" * 1000)
    served.sleep(12)
    served.cluster.still = {min({1, 2, 3} - {served.leader(0), served.leader(1)})}
    quoit("settings split_bytes 40000")
    served.sleep(0.5)


def test_a_decommission_waits_while_one_split_follows_another(
    served: Served, quoit: Quoit, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(job, "_BEGIN_S", 6.0)
    begin_slow_splits(served, quoit)
    assert "n5 is removed" in quoit("node decommission n5")


def test_a_decommission_that_gives_up_on_one_split_says_why_once(
    served: Served,
    quoit: Quoit,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.setattr(job, "_BEGIN_S", 1.0)
    begin_slow_splits(served, quoit)
    assert dispatch(["node", "decommission", "n5", "--admin", served.admins[1]]) == 1
    assert capsys.readouterr().err.count("while a shard is being split") == 1


def test_no_removed_replica_is_restored_while_the_newest_job_is_a_cancelled_one(
    served: Served, quoit: Quoit
) -> None:
    """This limit is documented."""
    served.cluster.still = {4, 5}
    quoit("settings split off", "settings rebalance on")
    served.sleep(1)
    quoit("job cancel")
    served.cluster.still = set()
    served.sleep(10)
    assert "nothing to move" in quoit("ring apply")
    quoit(f"shard remove-replica 0 {min(served.voters(0) - {served.leader(0)})}")
    served.sleep(10)
    quoit("job wait")
    assert dispatch(["status", "--check", "--admin", served.admins[1]]) == 6
    assert len(served.voters(0)) == 2
    quoit("ring apply")
    assert len(served.voters(0)) == 3


def wait_while(
    served: Served, monkeypatch: pytest.MonkeyPatch, path: str, body: dict[str, object]
) -> int:
    """The exit code of `quoit job wait`, if somebody sends this request between two of its looks."""

    def sleep(seconds: float) -> None:
        monkeypatch.setattr(job.time, "sleep", served.sleep)
        ask(served.admins[served.leader(META_SHARD)], path, body)
        served.sleep(2)

    monkeypatch.setattr(job.time, "sleep", sleep)
    return dispatch(["job", "wait", "--admin", served.admins[1]])


def test_a_job_counts_that_begins_and_ends_between_two_looks(
    served: Served,
    quoit: Quoit,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    quoit("settings split off", "settings replication_factor 5", "settings rebalance on")
    assert wait_while(served, monkeypatch, "/v1/settings", {"replication_factor": 3}) == 0
    said = capsys.readouterr().err
    assert "job 1 (rebalance): cancelled" in said and "job 2 (rebalance): done" in said
    assert said.count("because the cluster has changed and needs another plan") == 1


def test_a_superseded_job_without_a_successor_is_a_failure(
    served: Served, quoit: Quoit, monkeypatch: pytest.MonkeyPatch
) -> None:
    quoit("settings split off", "node remove n4")
    served.cluster.stop(5)
    served.sleep(6)
    quoit("settings rebalance on")
    served.sleep(1)
    assert wait_while(served, monkeypatch, "/v1/settings", {"dead_after_s": 1}) == 1
    assert "nothing to move" in quoit("ring plan")


@pytest.mark.parametrize("node", ["n3", "n5"], ids=["with replicas", "empty"])
def test_waiting_includes_the_removal_of_a_decommissioned_node(quoit: Quoit, node: str) -> None:
    quoit(f"node decommission {node} --no-wait", "job wait")
    assert "): removed" in quoit(f"node info {node}")


def test_waiting_includes_the_removal_of_a_node_that_was_emptied_by_hand(quoit: Quoit) -> None:
    quoit("shard move 0 n3 n4", "shard move 1 n3 n5", "node decommission n3 --no-wait", "job wait")
    assert "): removed" in quoit("node info n3")

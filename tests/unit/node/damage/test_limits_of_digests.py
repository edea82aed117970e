"""Wrong data that the comparison of replicas does not remove (docs/explanation/storage-and-damage.md)."""

from itertools import cycle

import pytest

from quoit.base.errors import Diverged
from quoit.node.services import digests
from tests.known_limits import beyond, limit
from tests.unit.node.damage.test_differing_replicas import VALUE, restart, with_a_key
from tests.unit.node.damage.test_digests import corrupt
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import key_in
from tests.unit.node.splits.test_merging import lead
from tests.unit.node.splits.test_splitting import merge, split

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    "role", ["follower", beyond("a merge takes the data of the leader alone", "leader")]
)
def test_a_merge_keeps_the_value_that_most_replicas_have(role):
    cluster = Cluster()
    split(cluster)
    key, wrong = key_in(cluster, 1, "k500"), getattr(cluster, role)(1)
    Client(cluster, 1).ask("SET", key, "value")
    cluster.pass_ms(200)
    corrupt(cluster, wrong)
    merge(cluster)
    cluster.stop(wrong)
    cluster.settle()
    assert Client(cluster, cluster.leader()).ask("GET", key) == VALUE


@limit("the replica of an observer is not marked")
def test_an_observer_that_differs_gives_up_its_data_when_it_restarts():
    cluster, leader = with_a_key(4, digest_interval_us=3_000_000)
    core = cluster.nodes[leader].replicas[0].core
    (observer,) = set(cluster.nodes).difference(core.members.voters)
    core.change(core.members.with_observers((observer,)), cluster.clock.us)
    cluster.pass_s(4)
    corrupt(cluster, observer)
    with pytest.raises(Diverged):
        cluster.pass_s(4)
    restart(cluster, observer)
    cluster.pass_s(1)
    records = cluster.engines[observer].scan(b"a", b"z")
    assert not any(value.endswith(b"valu?") for _, value in records)


@pytest.mark.parametrize(
    ("shards", "pace"),
    [
        (1, (True, True, False)),
        (4, (True,)),
        beyond(
            "other digests fill the pause in which a follower would catch up",
            4,
            (True, True, False),
            raises=pytest.fail.Exception,
        ),
    ],
    ids=["a third slower", "several shards", "both"],
)
def test_the_wrong_data_of_a_busy_follower_are_found(monkeypatch, shards, pace):
    """The follower's digests go on only in the ticks for which `pace` is true."""
    monkeypatch.setattr(digests, "_RECORDS_PER_TICK", 10)
    monkeypatch.setattr(digests, "_ALL_RECORDS_PER_TICK", 10)
    cluster = Cluster(2, shards=shards, replication_factor=2, digest_interval_us=100_000)
    for shard, count in enumerate([150, 40, 50, 60][:shards]):
        lead(cluster, shard, 1)
        tag = key_in(cluster, shard)
        words = [word for at in range(count) for word in (f"{{{tag}}}k{500 + at}", "v")]
        assert Client(cluster, 1).ask("MSET", *words) == b"+OK\r\n"
    service = cluster.members[2].digests
    step, turns = service._continue, cycle(pace)
    monkeypatch.setattr(service, "_continue", lambda now_us: next(turns) and step(now_us))
    cluster.pass_ms(1000)
    corrupt(cluster, 2)
    with pytest.raises(Diverged, match="shard 0"):
        cluster.pass_ms(6000)

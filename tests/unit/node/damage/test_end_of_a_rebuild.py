"""When a node that has set its engine aside deletes the old one (runtime/quarantine.py)."""

from unittest.mock import Mock

import pytest

from quoit.base.slots import META_SHARD, slot_of
from quoit.cluster.changes import BeginSplit
from quoit.quorum.agreement import HardState
from quoit.runtime.driver import Driver
from quoit.storage.api import ShardUpdate
from tests.unit.node.damage.test_lost_engine import OK, SHORT, fill, lose_engine
from tests.unit.node.damage.test_wrong_record import Remembering
from tests.unit.node.harness import Client
from tests.unit.node.splits.test_splitting import HALF, keys

pytestmark = pytest.mark.slow

UPPER = [key for key in keys(200) if slot_of(key.encode()) >= HALF][:80]


def split_without_saving(cluster):
    """Split the shard. The nodes start again with the record from before, as after a full disk."""
    cluster.records = {number: one.cluster.state for number, one in cluster.members.items()}
    cluster.members[1].cluster.propose(BeginSplit(0, HALF), lambda outcome: None)
    cluster.pass_s(3)


def write_to_new_half(cluster, number=1):
    client = Client(cluster, number)
    for key in UPPER:
        assert client.ask("SET", key, "v" * 50) == OK
    cluster.pass_s(1)


def set_aside(cluster, numbers):
    for number in numbers:
        lose_engine(cluster, number)
        cluster.members[number].rebuilding = "block 7"


def rebuilding_after(cluster, seconds):
    """The nodes that still keep their old engines after so long."""
    drivers = [
        Mock(member=one, node=one.node, _owes_flush=False) for one in cluster.members.values()
    ]
    for _ in range(seconds * 20):
        cluster.pass_ms(50)
        for driver in drivers:
            Driver._do_chores(driver)
    return [number for number, one in cluster.members.items() if one.rebuilding]


def test_the_old_engines_stay_while_a_repeated_split_waits_for_its_flush():
    """The parent's log goes back to its first entry, but that of the new half does not."""
    cluster = Remembering(3, flush_log_bytes=1_000, log_tail_entries=30)
    cluster.pass_s(1)
    split_without_saving(cluster)
    write_to_new_half(cluster)
    set_aside(cluster, (1, 2, 3))
    cluster.still = {1, 2, 3}
    assert rebuilding_after(cluster, 2) == [1, 2, 3]
    cluster.still = set()
    assert rebuilding_after(cluster, 2) == [1, 2, 3]
    assert all(node.replicas[1].core.incomplete for node in cluster.nodes.values())


@pytest.mark.parametrize(("damaged", "kept"), [((1, 2), [1, 2]), ((1,), [])], ids=["both", "one"])
def test_the_old_engines_stay_while_a_half_that_the_saved_record_lacks_has_no_leader(damaged, kept):
    """Only nodes 1 and 2 have the writes to that half."""
    cluster = Remembering(3, **SHORT)
    cluster.pass_s(1)
    fill(cluster)
    split_without_saving(cluster)
    cluster.stop(3)
    cluster.pass_s(2)
    write_to_new_half(cluster)
    set_aside(cluster, damaged)
    cluster.start(3)
    assert rebuilding_after(cluster, 4) == kept


def test_the_old_engines_stay_while_the_half_of_an_unfinished_split_has_no_leader():
    """The saved records are up to date, but name the half only among their splits."""
    cluster = Remembering(3, **SHORT)
    cluster.pass_s(1)
    fill(cluster)
    cluster.members[1].cluster.propose(BeginSplit(0, HALF), lambda outcome: None)
    while not any(1 in node.serving for node in cluster.nodes.values()):
        cluster.pass_ms(10)
    leader, (other, away) = cluster.leader(1), cluster.followers(1)
    cluster.stop(away)
    client = Client(cluster, leader)
    for key in UPPER:
        assert client.ask("SET", key, "v" * 50) == OK
    cluster.records = {number: one.cluster.state for number, one in cluster.members.items()}
    assert all(record.splits for record in cluster.records.values())
    set_aside(cluster, (leader, other))
    cluster.start(away)
    assert sorted(rebuilding_after(cluster, 4)) == sorted((leader, other))


@pytest.mark.parametrize("has_record", [False, True], ids=["no record", "old record"])
def test_a_node_that_finds_none_of_its_replicas_keeps_its_old_engine(has_record):
    """All its shards come from splits that it has not saved."""
    cluster = Remembering(5, replication_factor=3, **SHORT)
    cluster.pass_ms(100)
    first = cluster.members[1].cluster.state
    cluster.pass_s(8)
    number = next(
        one for one, node in cluster.nodes.items() if not {0, META_SHARD} & {*node.replicas}
    )
    shards = {*cluster.nodes[number].replicas}
    assert shards and first.shards and not shards & {one.id for one in first.shards}
    cluster.records = {number: first} if has_record else {}
    for other in {*cluster.nodes} - {number}:
        cluster.stop(other)
    set_aside(cluster, (number,))
    assert rebuilding_after(cluster, 1) == [number]
    for other in {*cluster.engines} - {number}:
        cluster.start(other)
    assert rebuilding_after(cluster, 5) == []
    assert {*cluster.nodes[number].replicas} == shards


def test_an_old_engine_stays_if_the_leader_of_a_half_fails_before_it_has_sent_its_data():
    """The half can begin only after its parent's snapshot. By then, its announcement is old."""
    cluster = Remembering(3, **SHORT)
    cluster.pass_s(1)
    fill(cluster)
    split_without_saving(cluster)
    leader, (other, away) = cluster.leader(1), cluster.followers(1)
    cluster.stop(away)
    cluster.pass_s(2)
    write_to_new_half(cluster, leader)
    set_aside(cluster, (other,))
    cluster.still = {other}
    cluster.pass_ms(100)
    assert cluster.members[other].commands.leaders.of(1) == leader
    assert 1 not in cluster.nodes[other].replicas
    set_aside(cluster, (leader,))
    cluster.still = set()
    cluster.start(away)
    assert sorted(rebuilding_after(cluster, 4)) == sorted((leader, other))


def test_a_shard_that_only_the_log_knows_does_not_hold_up_the_end():
    cluster = Remembering(3, **SHORT)
    cluster.pass_s(1)
    cluster.members[1].disk.append(ShardUpdate(7, HardState(1, 0), [], None, None))
    fill(cluster)
    set_aside(cluster, (1,))
    assert 7 in cluster.members[1].disk.log.last_indexes()
    assert rebuilding_after(cluster, 4) == []

"""When a node that has set its engine aside deletes the old one (runtime/quarantine.py)."""

from unittest.mock import Mock

import pytest

from quoit.base.slots import slot_of
from quoit.cluster.changes import BeginSplit
from quoit.runtime.driver import Driver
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


def write_to_new_half(cluster):
    client = Client(cluster, 1)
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

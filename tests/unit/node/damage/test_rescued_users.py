"""A rescue must not have old users, because the new store would let them in again."""

import pytest

from quoit.backup.survivors import Survivor, newest_record
from quoit.base.errors import Corruption
from quoit.base.slots import META_SHARD
from quoit.cluster.changes import ChangeUser, DeleteUsers
from quoit.data.users import User
from quoit.node.first_placement import first_places
from tests.unit.node.backups.test_backup_users import change, new_cluster
from tests.unit.node.damage.test_survivors import flush

pytestmark = pytest.mark.slow


def survivor(cluster, number):
    first = first_places(cluster.nodes[number].config)
    cluster.power_off(number)
    return Survivor(f"n{number}", cluster.engines[number], cluster.disks[number], first)


def record_of(cluster, number):
    return cluster.members[number].cluster.state


@pytest.mark.parametrize("is_flushed", [False, True])
def test_a_deletion_that_only_the_log_has_counts(is_flushed):
    cluster = new_cluster()
    if is_flushed:
        flush(cluster)
    saved = record_of(cluster, 3)
    change(cluster, DeleteUsers(("fired",)))
    assert "fired" in saved.users
    assert "fired" not in newest_record([survivor(cluster, 3)], saved).users


def test_a_replica_that_is_behind_the_saved_record_does_not_count():
    cluster = new_cluster()
    behind = survivor(cluster, 3)
    change(cluster, DeleteUsers(("fired",)))
    assert "fired" not in newest_record([behind], record_of(cluster, 1)).users


def test_changes_of_a_deposed_leader_do_not_hide_a_deletion():
    cluster = new_cluster()
    before = record_of(cluster, 1)
    cluster.cut.update({(1, 2), (1, 3)})
    for number in range(8):
        cluster.members[1].users.change(ChangeUser(f"u{number}", ("on",), User()), lambda _: None)
    cluster.pass_ms(50)
    deposed = survivor(cluster, 1)
    cluster.settle()
    cluster.members[cluster.leader(META_SHARD)].users.change(
        DeleteUsers(("fired",)), lambda _: None
    )
    cluster.pass_s(1)
    after, current = record_of(cluster, 3), survivor(cluster, 3)
    assert newest_record([deposed], before).version > after.version
    assert not newest_record([deposed], after).users
    assert not newest_record([deposed, current], before).users
    assert not newest_record([current, deposed], before).users


def test_a_damaged_replica_of_the_record_does_not_stop_a_rescue(monkeypatch):
    def damaged(key):
        raise Corruption("a block fails its checksum")

    cluster = new_cluster()
    saved, node = record_of(cluster, 3), survivor(cluster, 3)
    monkeypatch.setattr(node.engine, "get", damaged)
    assert newest_record([node], saved) == saved

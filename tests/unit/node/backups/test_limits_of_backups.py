"""What a backup lacks or fails to notice, as docs/how-to/back-up-and-restore.md states."""

import errno
import os
from pathlib import Path

import pytest
from msgspec.structs import replace

from quoit.backup.create import create
from quoit.backup.errors import BackupError
from quoit.backup.restore import replayed, restore
from quoit.backup.source import Source
from quoit.backup.verify import survey
from quoit.base.slots import META_SHARD
from quoit.cli.securing import stored_record
from quoit.cluster.changes import ChangeUser, DeleteUsers, SetSettings
from quoit.data.keys import physical_key
from quoit.data.users import User
from quoit.shard.history_clock import HISTORY_LEVEL
from quoit.storage.memory import MemoryEngine
from quoit.wire.handshake import PROTOCOL
from tests.known_limits import beyond
from tests.unit.cluster.test_observers import sealed_site
from tests.unit.node.backups.test_backup_users import Gateway, change, new_cluster
from tests.unit.node.backups.test_history import Through, archive, back_up, values, write
from tests.unit.node.blocking.test_late_returns import abandon, length
from tests.unit.node.damage.test_commands_after_loss import restart_with_gap
from tests.unit.node.harness import Client, Cluster

__all__ = ["archive"]


def restores_key(archive, key):
    """Whether the newest backup has this key."""
    moment, engine = archive.moments()[-1], MemoryEngine()
    replayed(archive, archive.chain(moment), engine, moment)
    return engine.get(physical_key(0, key)) is not None


def is_refused(client, archive, **options):
    try:
        create(Source(client), archive, **options)
    except BackupError:
        return True
    return False


def two_copies():
    """Two copies of one store, whose keys have the value `old`."""
    copies = Cluster(1), Cluster(1)
    for one in copies:
        write(one, "old")
    return copies


@pytest.mark.parametrize(
    "is_back", [True, beyond("a backup cannot tell whether the client got the job", False)]
)
def test_a_backup_has_a_job_whose_worker_has_left(archive, is_back):
    cluster = Cluster()
    abandon(cluster, cluster.follower())
    if is_back:
        cluster.release()
        cluster.pass_ms(100)
    back_up(cluster, archive, cluster.leader())
    cluster.release()
    cluster.pass_ms(100)
    assert (length(cluster), restores_key(archive, b"q")) == (1, True)


def test_a_full_backup_lacks_a_lost_key_and_passes_for_whole(archive):
    cluster, lost = Cluster(1), physical_key(0, b"a")
    Client(cluster, 1).ask("MSET", "a", "1", "b", "2")
    assert restart_with_gap(cluster, lost, lost + b"\0").ask("GET", "a").startswith(b"-LOST")
    back_up(cluster, archive)
    assert not survey(archive, reads_all=True).problems
    assert restores_key(archive, b"b") and not restores_key(archive, b"a")


@pytest.mark.parametrize(
    "newest",
    [
        "whole",
        beyond("only the newest backup shows the store's past", "damaged"),
        beyond("only the newest backup shows the store's past", "unreadable"),
    ],
)
def test_a_full_backup_refuses_a_store_that_was_set_back(archive, tmp_path, monkeypatch, newest):
    cluster, older_copy = two_copies()
    for _ in range(5):
        write(cluster, "undone")
    back_up(cluster, archive)
    older_copy.pass_ms(100)
    (path,), read = tmp_path.glob("at-*"), Path.read_bytes

    def read_bytes(one):
        if one == path:
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        return read(one)

    if newest == "damaged":
        path.write_bytes(b"damage")
    elif newest == "unreadable":
        monkeypatch.setattr(Path, "read_bytes", read_bytes)
    assert is_refused(Through(older_copy, 1), archive, full=True)


@pytest.mark.parametrize(
    "writes", [0, beyond("a copy that is ahead passes for the same store", 20)]
)
def test_a_run_notices_that_a_copy_of_its_store_has_taken_the_address(archive, writes):
    cluster, copy = two_copies()
    for _ in range(5):
        write(cluster, "first")
    for _ in range(writes):
        write(copy, "second")

    def before(name, *numbers):
        if name == "BASE":
            client.cluster = copy

    client = Through(cluster, 1, before)
    assert is_refused(client, archive)


@pytest.mark.slow
@pytest.mark.parametrize(
    "seconds", [4, beyond("a node without a replica trusts its copy for three seconds", 0)]
)
def test_a_backup_through_a_node_that_misses_the_records_leader_has_no_deleted_user(
    archive, seconds
):
    cluster = Cluster(4, meta_shard=True, sealed=PROTOCOL)
    while cluster.members[1].cluster.state.level < HISTORY_LEVEL:
        cluster.pass_s(1)
    users = cluster.members[cluster.leader(META_SHARD)].users
    users.change(ChangeUser("fired", ("on",), User()), lambda outcome: None)
    cluster.pass_s(2)
    (outsider,) = (one for one in cluster.nodes if META_SHARD not in cluster.nodes[one].replicas)
    cut, service = (cluster.leader(META_SHARD), outsider), users.cluster.number

    def lose_records(source, target, frame):
        if (source, target) == cut:
            frame.services = [one for one in frame.services if one[0] != service]
        return frame

    cluster.edit = lose_records
    users.change(DeleteUsers(("fired",)), lambda outcome: None)
    cluster.pass_ms(100)
    cluster.pass_s(seconds)
    assert not create(Source(Gateway(cluster, outsider)), archive).users


@pytest.mark.slow
@pytest.mark.parametrize(
    "cut_off", [{4}, beyond("the node's only peer has an old copy, too", {3, 4})]
)
def test_a_backup_through_a_node_that_asks_its_peers_has_no_deleted_user(archive, cut_off):
    """Nodes 1 and 2 are a majority of the record, and nodes 3 and 4 one of the data."""
    site = sealed_site(size=4, shards=1)
    site.settings(split=False, rebalance=False)
    site.join(4)
    site.wait(1)
    site.operate("move", 0, 4, source=1)
    cluster = site.cluster
    for shard, node in ((META_SHARD, 1), (0, 3)):
        if (old := cluster.leader(shard)) != node:
            cluster.nodes[old].replicas[shard].core.transfer(node, cluster.clock.us)
            cluster.pass_ms(100)
    change(cluster, ChangeUser("fired", ("on",), User()))
    cluster.pass_s(2)
    for node in cut_off:
        for other in (1, 2):
            cluster.disconnect(node, other)
    change(cluster, DeleteUsers(("fired",)))
    cluster.pass_s(5)  # Longer than a node trusts its own copy.
    assert not create(Source(Gateway(cluster, 4)), archive).users


@pytest.mark.slow
def test_a_restore_has_the_users_and_settings_of_the_next_backup(archive, tmp_path):
    cluster = new_cluster()
    assert create(Source(Gateway(cluster, 1)), archive).users
    moment = write(cluster, "then")
    change(cluster, DeleteUsers(("fired",)))
    record = cluster.members[1].cluster
    assert record.state.settings.rebalance
    record.propose(SetSettings(replace(record.state.settings, rebalance=False)), lambda _: None)
    cluster.pass_s(1)
    write(cluster, "later")
    create(Source(Gateway(cluster, 1)), archive)
    assert values(archive, moment) == {b"then"}
    restore(archive, tmp_path / "then", moment)
    restored = stored_record(tmp_path / "then")
    assert not restored.users and not restored.settings.rebalance

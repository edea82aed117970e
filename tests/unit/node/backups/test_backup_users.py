"""A backup must not have old users, because a restore would let them in again."""

from types import SimpleNamespace

import pytest

from quoit.backup.archive import Archive
from quoit.backup.create import create
from quoit.backup.errors import BackupError
from quoit.backup.place import open_place
from quoit.backup.source import Source
from quoit.base.slots import META_SHARD
from quoit.cluster.changes import ChangeUser, DeleteUsers
from quoit.cluster.record import ClusterRecord
from quoit.data.users import User
from quoit.gateways.resp.commands.history import history
from quoit.shard.history_clock import HISTORY_LEVEL
from quoit.wire.handshake import PROTOCOL
from tests.unit.node.backups.test_history import Through, restorable
from tests.unit.node.harness import Clock, Cluster

pytestmark = pytest.mark.slow


class Gateway(Through):
    """Also runs the gateway's code for RECORD and SHARDS."""

    def execute_command(self, command, name, *numbers):
        reply = super().execute_command(command, name, *numbers)
        if name in ("RECORD", "SHARDS"):
            member = self.cluster.members[self.node]
            host = SimpleNamespace(member=member, commands=member.commands)
            connection = SimpleNamespace(host=host, kick=lambda: None)
            raw = history(connection, [b"HISTORY", name.encode()], 0)
            if name == "RECORD":
                return raw.partition(b"\r\n")[2][:-2]
        return reply


def change(cluster, what):
    outcomes = []
    cluster.members[1].users.change(what, outcomes.append)
    while not outcomes:
        cluster.pass_ms(50, 50)
    assert outcomes == [""]


@pytest.fixture
def cluster():
    return new_cluster()


@pytest.fixture
def other(cluster, monkeypatch):
    """A cluster that was founded a little later."""
    wall_ms = Clock.wall_ms
    monkeypatch.setattr(Clock, "wall_ms", lambda self: wall_ms(self) + 1)
    other = new_cluster()
    other.pass_ms(100)
    return other


def new_cluster():
    """Node 1 leads the record, which has the user `fired`, and node 2 leads the data."""
    cluster = Cluster(meta_shard=True, sealed=PROTOCOL)
    while cluster.members[1].cluster.state.level < HISTORY_LEVEL:
        cluster.pass_s(1)
    for shard, node in ((META_SHARD, 1), (0, 2)):
        if (old := cluster.leader(shard)) != node:
            cluster.nodes[old].replicas[shard].core.transfer(node, cluster.clock.us)
            cluster.pass_ms(100)
    change(cluster, ChangeUser("fired", ("on",), User()))
    cluster.pass_s(1)
    return cluster


@pytest.mark.parametrize("is_silent", [False, True])
def test_a_node_that_misses_the_leader_gets_the_users_from_its_peers(cluster, tmp_path, is_silent):
    if is_silent:
        cluster.cut |= {(1, 3), (3, 1)}
    else:
        cluster.disconnect(1, 3)
    change(cluster, DeleteUsers(("fired",)))
    assert "fired" in cluster.members[3].users.all
    assert not create(Source(Gateway(cluster, 3)), Archive(open_place(str(tmp_path)))).users


def test_a_change_of_nodes_brings_no_older_users(cluster, tmp_path):
    cluster.disconnect(1, 3)
    cluster.disconnect(2, 3)
    change(cluster, DeleteUsers(("fired",)))
    client = Gateway(cluster, 2)
    source = Source(client)
    asked = set()

    def before(name, *numbers):
        asked.add(name)
        if name == "RECORD" and "BASE" in asked:
            client.node = 3

    client.before = before
    assert not create(source, Archive(open_place(str(tmp_path)))).users


def test_a_store_that_was_replaced_before_the_copy_leaves_no_users(cluster, other, tmp_path):
    for name in ("one", "two"):
        change(cluster, ChangeUser(name, ("on",), User()))
    change(other, DeleteUsers(("fired",)))
    client = Gateway(cluster, 1)
    source = Source(client)
    source.record()
    client.cluster = other
    assert not create(source, Archive(open_place(str(tmp_path)))).users


def test_a_change_of_nodes_before_the_copy_brings_no_older_users(cluster, tmp_path, monkeypatch):
    # Nodes of older releases do not ask their peers.
    monkeypatch.setattr(ClusterRecord, "ask_peers", lambda self: None)
    cluster.cut |= {(1, 3), (3, 1)}
    change(cluster, DeleteUsers(("fired",)))
    cluster.pass_ms(200)
    client = Gateway(cluster, 2)
    source = Source(client)
    assert not source.record().users
    client.node = 3
    assert not create(source, Archive(open_place(str(tmp_path)))).users
    assert "fired" in cluster.members[3].users.all


@pytest.mark.parametrize("kind", ["first", "incremental", "closing"])
def test_a_store_that_is_replaced_before_its_users_are_read_gets_no_backup(
    cluster, other, tmp_path, kind
):
    archive = Archive(open_place(str(tmp_path)))
    if kind != "first":
        create(Source(Gateway(cluster, 1)), archive)
        cluster.pass_ms(20)
    moments = []

    def before(name, *numbers):
        if name == "RECORD":
            moments.append(archive.moments())
            if len(moments) == (3 if kind == "closing" else 2):
                client.cluster = other

    client = Gateway(cluster, 1, before)
    with pytest.raises(BackupError, match="replaced"):
        create(Source(client), archive, full=kind == "closing")
    assert archive.moments() == moments[-1]
    create(Source(Gateway(cluster, 1)), archive)
    assert len(restorable(archive)) == 1


def test_a_store_whose_nodes_have_all_changed_gets_its_backup(cluster, tmp_path, monkeypatch):
    monkeypatch.setattr("quoit.backup.source._are_related", lambda record, other: False)
    source = Source(Gateway(cluster, 1))
    assert "fired" in create(source, Archive(open_place(str(tmp_path)))).users
    assert source.may_be_replaced

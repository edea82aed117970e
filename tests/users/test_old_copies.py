"""Users are changed through a node that has missed the latest change."""

import pytest

from quoit.cluster.state import ClusterState
from quoit.data.users import changed

pytestmark = pytest.mark.slow


def after_missing(cluster, missed, command):
    """The reply to a command that reaches a node just before its partition ends."""
    cluster.add("other", "")
    late = cluster.line(3)
    cluster.partition(3)
    cluster.run(2)
    assert cluster.line()(missed) == b"OK"
    late.send(command)
    cluster.run(0.05)
    cluster.heal()
    return late.take()


def test_a_new_user_gets_no_channels_from_an_outdated_default(cluster):
    cluster.line()("CONFIG SET acl-pubsub-default allchannels")
    missed = "CONFIG SET acl-pubsub-default resetchannels"
    assert after_missing(cluster, missed, "ACL SETUSER shop on") == b"OK"
    assert b"&*" not in cluster.line()("ACL GETUSER shop")


def test_a_deleted_user_is_counted(cluster):
    assert after_missing(cluster, "ACL SETUSER shop on", "ACL DELUSER shop") == 1


def test_a_password_is_removed(cluster):
    assert after_missing(cluster, "ACL SETUSER shop on >a", "ACL SETUSER shop <a") == b"OK"
    assert cluster.line()("AUTH shop a").startswith("WRONGPASS")


@pytest.mark.parametrize("node", [1, 2, 3])
def test_a_node_that_stays_cut_off_changes_nothing(cluster, node):
    cluster.add("shop", "")
    cluster.partition(node)
    assert cluster.line(node)("ACL DELUSER shop").startswith(("CLUSTERDOWN", "UNKNOWN"))
    assert not cluster.member(node).users.changes


def test_a_change_that_was_never_proposed_has_no_unknown_outcome(cluster):
    cluster.add("shop", "")
    node = next(one for one in cluster.served if not cluster.member(one).cluster.leads)
    cluster.partition(node)
    assert cluster.line(node)("ACL DELUSER shop").startswith("CLUSTERDOWN")


@pytest.mark.parametrize("away_s", [0, 3])
def test_a_client_that_the_first_record_locks_out_changes_no_user(cluster, monkeypatch, away_s):
    cluster.add("other", "")
    node = next(one for one in cluster.served if not cluster.member(one).cluster.leads)
    record = cluster.member(node).cluster
    with monkeypatch.context() as patch:
        # The node is like one that has just joined.
        patch.setattr(record, "_replace", lambda state, **how: None)
        assert cluster.line(node % 3 + 1)("ACL SETUSER default >new") == b"OK"
        record.state = ClusterState()
        early = cluster.line(node)
        early.connection.gateway.access._has_record = False
        early.send("ACL SETUSER late on nopass +@all")
        cluster.run(0.001 + away_s)
    cluster.run(3)
    assert early.pipe.closed
    assert list(record.state.users) == ["other", "default"]


@pytest.mark.parametrize("command", ["ACL SETUSER late on nopass +@all", "SET late 1"])
@pytest.mark.parametrize("hangs_up", [False, True])
def test_the_first_record_locks_out_a_client_that_has_left(cluster, command, hangs_up):
    cluster.add("other", "")
    followers = [one for one in cluster.served if not cluster.member(one).cluster.leads]
    node = next(one for one in followers if one != cluster.leader("late"))
    record, admin = cluster.member(node).cluster, cluster.line(node % 3 + 1)
    cluster.partition(node)
    assert admin("ACL SETUSER default >new") == b"OK"
    # The node is like one that has just joined.
    record.state = ClusterState()
    early = cluster.line(node)
    early.connection.gateway.access._has_record = False
    logins = early.connection.gateway.access.logins
    logins.first = changed(logins.first, ["resetpass"])  # So RESET logs the client out.
    early.send(command)
    cluster.run(0.01)
    if hangs_up:
        cluster.hang_up(node, early.connection)
    else:
        early.send("RESET")
    cluster.run(0.01)
    cluster.heal()
    cluster.run(6)
    assert admin("ACL USERS") == [b"default", b"other"]
    assert admin("GET late") is None


def test_a_change_that_is_refused_at_once_ends_and_holds_up_no_later_one(cluster, monkeypatch):
    cluster.add("shop", "")
    node = next(one for one in cluster.served if cluster.member(one).cluster.leads)
    member = cluster.member(node)
    caught_up = member.users._caught_up

    def with_a_full_disk(*args):
        with monkeypatch.context() as patch:
            patch.setattr(member.commands, "has_room", False)
            patch.setattr(member.commands, "can_delete", False)
            caught_up(*args)

    with monkeypatch.context() as patch:
        patch.setattr(member.users, "_caught_up", with_a_full_disk)
        assert str(cluster.line(node)("ACL DELUSER shop")).startswith("DISKFULL")
    began = cluster.now
    assert cluster.line(node)("ACL DELUSER shop") == 1
    assert cluster.now - began < 1

"""`quoit user` asks a node that has missed the latest change, just before its partition ends."""

import pytest

from quoit.cli import server, user
from quoit.cli.shared import CONFLICT, NOT_FOUND, OK, UNAVAILABLE

pytestmark = pytest.mark.slow


@pytest.fixture
def after_missing(cluster, monkeypatch):
    """Runs the command, and returns its exit code."""

    def run(missed, words):
        assert cluster.line()("ACL SETUSER shop on >a >b ~shop:* +@all") == b"OK"
        cluster.partition(3)
        cluster.run(2)
        assert cluster.line()(missed) in (b"OK", 1)
        monkeypatch.setattr(server, "connect_carefully", lambda url: cluster.client(3))
        cluster.after(0.05, cluster.heal)
        return user.main([*words.split(), "--url", "file:unused"])

    return run


@pytest.mark.parametrize(("missed", "newest"), [(">c", "c"), ("<b", "a")])
def test_drop_old_leaves_exactly_the_newest_password(cluster, after_missing, missed, newest):
    assert after_missing(f"ACL SETUSER shop {missed}", "password shop --drop-old") == OK
    assert [one for one in "abc" if cluster.line()("AUTH", "shop", one) == b"OK"] == [newest]


def test_add_leaves_an_existing_user_alone(cluster, after_missing):
    code = after_missing("ACL SETUSER bank on >a ~bank:* +@all", "add bank --read-only")
    program = cluster.line()
    assert program("AUTH bank a") == b"OK"
    assert program("SET bank:a 1") == b"OK"
    assert code == CONFLICT


@pytest.mark.parametrize("words", ["set shop on", "password shop"])
def test_a_removed_user_does_not_return(cluster, after_missing, words):
    code = after_missing("ACL DELUSER shop", words)
    assert cluster.line()("ACL USERS") == [b"default"]
    assert code == NOT_FOUND


def test_a_new_user_can_be_removed(cluster, after_missing):
    assert after_missing("ACL SETUSER bank on", "rm bank") == OK
    assert b"bank" not in cluster.line()("ACL USERS")


@pytest.mark.parametrize("words", ["password bank", "rm bank"])
def test_looking_for_a_missing_user_adds_none(cluster, after_missing, words):
    assert after_missing("ACL SETUSER shop >c", words) == NOT_FOUND
    assert cluster.line()("ACL USERS") == [b"default", b"shop"]


@pytest.fixture
def with_late_record(cluster, monkeypatch):
    """Runs the command at a node that reaches the leader, but gets the newest record only after a while."""

    def run(missed, words, seconds):
        assert cluster.line()("ACL SETUSER shop on >a >b ~shop:* +@all") == b"OK"
        node = next(one for one in (3, 2) if not cluster.member(one).cluster.leads)
        record, late = cluster.member(node).cluster, []
        record._replace = lambda state, **options: late.append((state, options))

        def arrive():
            del record._replace
            for state, options in late:
                record._replace(state, **options)

        assert cluster.line()(missed) in (b"OK", 1)
        monkeypatch.setattr(server, "connect_carefully", lambda url: cluster.client(node))
        cluster.after(seconds, arrive)
        return user.main([*words.split(), "--url", "file:unused"])

    return run


def test_rm_reports_the_removal_of_a_user_whom_the_node_learns_of_late(cluster, with_late_record):
    code = with_late_record("ACL SETUSER bank on", "rm bank", 2)
    assert b"bank" not in cluster.line()("ACL USERS")
    assert code == OK


def test_add_leaves_a_user_alone_whom_the_node_learns_of_late(cluster, with_late_record):
    code = with_late_record("ACL SETUSER bank on >a ~bank:* +@all", "add bank --read-only", 2)
    program = cluster.line()
    assert program("AUTH bank a") == b"OK"
    assert program("SET bank:a 1") == b"OK"
    assert code == CONFLICT


def test_drop_old_keeps_the_last_password_if_the_record_is_late(cluster, with_late_record):
    assert with_late_record("ACL SETUSER shop <b", "password shop --drop-old", 2) == OK
    assert cluster.line()("AUTH shop a") == b"OK"


def test_rm_asks_to_try_again_if_the_record_does_not_come(cluster, with_late_record):
    assert with_late_record("ACL SETUSER bank on", "rm bank", 20) == UNAVAILABLE
    assert b"bank" in cluster.line()("ACL USERS")

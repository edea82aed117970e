"""`quoit user` asks a node that has missed the latest change, just before its partition ends."""

import pytest

from quoit.cli import server, user
from quoit.cli.shared import CONFLICT, NOT_FOUND, OK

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

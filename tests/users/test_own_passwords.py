"""Nodes 1 and 2 have a password in their settings. `default` is changed through node 3, which has none."""

import hashlib

import pytest

from quoit.gateways import passwords
from quoit.gateways.logins import Logins


@pytest.fixture
def cluster(new_cluster, monkeypatch):
    def quick(text):
        return hashlib.sha1(text.encode()).hexdigest()

    monkeypatch.setattr(passwords, "_stretched", quick)
    monkeypatch.setattr(passwords, "_matching", lambda text, some: [*{quick(text)} & {*some}])
    cluster = new_cluster()
    for node in (1, 2):
        access = cluster.served[node].gateway.access
        access.logins, access.users = Logins(b"own", passwords.at_once), None
    return cluster


def admin(cluster, node):
    line = cluster.line(node)
    assert line("AUTH default own") == b"OK"
    return line


def accepted(cluster, node):
    words = ("own", "new", "any")
    return " ".join(one for one in words if cluster.line(node)("AUTH", "default", one) == b"OK")


def test_the_node_without_the_password_serves_all_keys(cluster):
    assert admin(cluster, 1)("SET k v") == b"OK"
    assert cluster.line(3)("GET k") == b"v"


def test_a_change_of_the_rules_opens_no_other_node(cluster):
    guest, known, line = cluster.line(1), admin(cluster, 1), cluster.line(3)
    for rule in ("-set", "off", "on"):
        assert line(f"ACL SETUSER default {rule}") == b"OK"
        assert guest("GET k").startswith("NOAUTH")
        assert accepted(cluster, 2) == ("" if rule == "off" else "own")
    assert known("SET k v").startswith("NOPERM")
    assert cluster.line(3)("ACL LIST") == [
        b"user default on nopass sanitize-payload ~* &* +@all -set"
    ]


@pytest.mark.parametrize("is_first", [True, False])
@pytest.mark.parametrize(
    ("node", "rules", "words"),
    [
        (3, "NOPASS", "own new any"),
        (3, ">new", "new"),
        (3, "resetpass", ""),
        (1, "-get", "own"),
        (1, ">new", "own new"),
        (1, ">new <own", "new"),
        (1, "nopass", "own new any"),
    ],
)
def test_other_changes_decide_for_all_nodes(cluster, is_first, node, rules, words):
    line = cluster.line(3)
    assert is_first or line("ACL SETUSER default -set") == b"OK"
    assert admin(cluster, node)(f"ACL SETUSER default {rules}") == b"OK"
    assert line("ACL SETUSER default -del") == b"OK"
    assert accepted(cluster, 2) == accepted(cluster, 3) == words
    stored = cluster.member(2).users.all["default"]
    assert len(stored.passwords) == (0 if stored.nopass else len(words.split()))
    assert ("-set" in stored.selectors[0].commands) != is_first


def test_a_slow_change_does_not_bring_back_the_password_of_its_node(cluster):
    assert cluster.line(3)("ACL SETUSER default -set") == b"OK"
    slow, held = admin(cluster, 1), []
    slow.connection.gateway.access.logins.offload = lambda *job: held.append(job)
    slow.send("ACL SETUSER default -get")
    cluster.run(0.5)
    assert admin(cluster, 2)("ACL SETUSER default resetpass >new") == b"OK"
    passwords.at_once(*held.pop())
    assert slow.take() == b"OK"
    assert accepted(cluster, 1) == "new"


@pytest.mark.parametrize("is_changed", [False, True])
def test_a_new_password_in_the_settings_counts_only_until_default_is_changed(cluster, is_changed):
    assert not is_changed or admin(cluster, 1)("ACL SETUSER default -flushall") == b"OK"
    cluster.kill(1)
    cluster.restart(1)
    access = cluster.served[1].gateway.access
    access.logins, access.users = Logins(b"new", passwords.at_once), None
    cluster.run(3)
    assert accepted(cluster, 1) == ("own" if is_changed else "new")

"""The audit log has the whole of each change of users."""

import json

import pytest

from quoit.base import limits
from quoit.cli.audit import _text
from quoit.runtime.audit import Audit
from tests.known_limits import beyond


@pytest.fixture
def admin(cluster):
    return cluster.line()


@pytest.fixture
def audit(admin, tmp_path):
    admin.connection.gateway.access.logins.audit = found = Audit(tmp_path, "n1", lambda: 0)
    return found


def test_the_audit_log_has_all_rules_and_all_deleted_users(admin, audit):
    words = [f"~shop:{number}:*" for number in range(200)]
    assert admin("ACL", "SETUSER", "shop", *words, "+@all") == b"OK"
    assert admin("ACL", "DELUSER", *words, "shop") == 1
    added, deleted = map(json.loads, audit.read(audit.files()[0]).splitlines())
    assert added["rules"].split() == [*words, "+@all"]
    assert deleted["users"].split() == [*words, "shop"]


def test_a_change_that_is_too_long_for_the_audit_log_is_refused(cluster, admin, audit):
    cluster.add("shop", "+@all", node=2)
    assert "too long" in admin("ACL", "DELUSER", "x" * limits.USERS_BYTES_MAX, "shop")
    assert b"shop" in admin("ACL USERS") and not audit.files()


@pytest.mark.slow
def test_names_and_rules_beyond_ascii_can_be_found_in_the_audit_log(cluster, admin, audit):
    name = "jörg".encode()
    assert admin("ACL", "SETUSER", name, "on", "nopass", "~größe:*".encode(), "+acl") == b"OK"
    assert admin("AUTH", name, "any") == b"OK"
    assert admin("ACL", "DELUSER", "bäcker".encode(), b"\xff") == 0
    assert "NOPERM" in admin("GET", "a")
    audit.close()
    added, deleted, denied = map(json.loads, audit.read(audit.files()[0]).splitlines())
    assert (added["user"], added["rules"]) == ("jörg", "on nopass ~größe:* +acl")
    assert (deleted["by"], deleted["users"], denied["by"]) == ("jörg", "bäcker ÿ", "jörg")


@pytest.mark.parametrize(
    ("line", "end"),
    [("GET a", "key"), ("PUBLISH a b", "channel"), ("DEL a", "command command=del")],
)
def test_a_denial_is_printed_with_a_command_only_if_that_was_the_reason(admin, audit, line, end):
    assert admin("ACL SETUSER shop on nopass resetchannels +get +publish") == b"OK"
    assert admin("AUTH shop any") == b"OK"
    assert "NOPERM" in admin(line)
    audit.close()
    _, denied = map(json.loads, audit.read(audit.files()[0]).splitlines())
    words = _text(denied).split()
    assert [
        one for one in words if one.startswith(("reason", "command"))
    ] == f"reason={end}".split()


def test_a_log_in_with_an_empty_name_is_not_blamed_on_another_user(admin, audit):
    assert admin("AUTH", "", "any").startswith("WRONGPASS")
    (entry,) = admin("ACL", "LOG")
    assert entry[entry.index(b"username") + 1] == b""
    audit.close()
    assert json.loads(audit.read(audit.files()[0]))["by"] == "unknown"


@pytest.mark.parametrize(("trusted", "address"), [(True, "directory"), (False, "unknown")])
def test_a_client_without_an_address_is_described_in_words(cluster, admin, audit, trusted, address):
    admin.connection.trusted = trusted
    cluster.member(1).commands.flushing = admin.connection.gateway.access.note_flush
    assert admin("FLUSHALL") == admin("ACL SETUSER shop") == b"OK"
    assert admin("AUTH shop wrong").startswith("WRONGPASS")
    audit.close()
    events = map(json.loads, audit.read(audit.files()[0]).splitlines())
    assert {one["what"]: one["address"] for one in events} == dict.fromkeys(
        ("acl.setuser", "flushall", "login.failed"), address
    )


@pytest.mark.parametrize("host", ["192.0.2.7", "2001:db8::7"])
def test_both_ports_count_the_wrong_passwords_of_an_address_together(admin, audit, host):
    logins = admin.connection.gateway.access.logins
    logins._passwords._now_s = lambda: 0.0
    admin.pipe.get_extra_info = {"peername": (host, 50000)}.get
    for number in range(20):
        # The admin port names the address as the socket does.
        logins.check("nobody", b"%d" % number, host, lambda result: None)
    assert "too many" in admin("AUTH nobody another")
    audit.close()
    assert json.loads(audit.read(audit.files()[0]))["address"] == host


_SCRIPTED = "the audit log has no flushes that a script or function has called"


@pytest.mark.parametrize(
    "line",
    [
        "FLUSHALL",
        beyond(_SCRIPTED, "EVAL redis.call('FLUSHALL') 0"),
        beyond(_SCRIPTED, "FCALL wipe 0"),
    ],
)
def test_the_audit_log_says_who_has_flushed(cluster, admin, audit, line):
    cluster.member(1).commands.flushing = admin.connection.gateway.access.note_flush
    wipe = "redis.register_function('wipe', function() redis.call('FLUSHALL') end)"
    admin("FUNCTION", "LOAD", f"#!lua name=tools\n{wipe}")
    replies = admin("SET key value"), admin(line), admin("EXISTS key")
    if replies[::2] != (b"OK", 0):
        pytest.fail(f"nothing was flushed: {replies}")
    audit.close()
    events = [json.loads(one) for name in audit.files() for one in audit.read(name).splitlines()]
    assert [(one["what"], one["by"]) for one in events] == [("flushall", "default")]

"""A log-in that waits for the hashing thread neither loses nor reorders the commands behind it."""

import random
from itertools import pairwise

import pytest

from quoit.base import limits
from quoit.client.store import Pipe
from quoit.gateways import passwords
from quoit.gateways.passwords import RIGHT, WRONG
from tests.unit.gateways.harness import encode


def pipeline(rng, key):
    """Commands of a new client, and the beginnings of their replies."""
    commands, replies = [], []
    is_guest, count, skipped = True, 0, 0
    for number in range(rng.randrange(2, 10)):
        kind = rng.choice(("right", "wrong", "reset", "skip", "change", "incr", "incr"))
        if kind == "right":
            command, reply, is_guest = "AUTH sesame", b"OK", False
        elif kind == "wrong":
            command, reply = f"AUTH wrong{number}", "WRONGPASS"
        elif kind == "reset":
            command, reply, is_guest, skipped = "RESET", b"RESET", True, 0
        elif is_guest:
            command, reply = f"INCR {key}", "NOAUTH"
        elif kind == "skip":
            command, reply, skipped = "CLIENT REPLY SKIP", None, 2
        elif kind == "change":
            command, reply = "ACL SETUSER other on", b"OK"
        else:
            count += 1
            command, reply = f"INCR {key}", count
        commands.append(encode(*command.split()))
        replies += [] if skipped else [reply]
        skipped = max(0, skipped - 1)
    return b"".join(commands), replies


@pytest.mark.slow
@pytest.mark.parametrize("count", [40, pytest.param(1500, marks=pytest.mark.long)])
def test_pipelines_with_slow_log_ins_get_all_replies_in_order(cluster, count):
    cluster.line()("ACL SETUSER default >sesame")
    checks = []
    cluster.served[2].gateway.access.logins._passwords.check = (
        lambda user, password, hashes, address, done: checks.append(
            lambda: done(RIGHT if password == b"sesame" else WRONG)
        )
    )
    machine = cluster.served[2].machine
    for seed in range(count):
        rng = random.Random(seed)
        data, expected = pipeline(rng, f"key{seed}")
        line = cluster.line(2)
        # What has arrived together over TLS is delivered although the connection has paused reading.
        cuts = sorted(rng.randrange(1, len(data)) for _ in range(rng.randrange(3)))
        for start, end in pairwise([0, *cuts, len(data)]):
            cluster.send(2, line.connection, data[start:end])
        if rng.random() < 0.5:
            machine.post(line.connection.eof_received)
        replies = []
        for _ in range(100):
            if len(replies) == len(expected):
                break
            if (reply := line.take(0.02)) is not ...:
                replies.append(reply.split()[0] if isinstance(reply, str) else reply)
            elif checks:
                machine.post(checks.pop())
        assert replies == expected, (seed, data)


def test_a_certificate_logs_in_a_user_whose_name_is_not_utf_8(cluster, monkeypatch):
    cluster.add(b"sh\xf6p", "+acl|whoami")
    certified = {"quoit_user": b"sh\xf6p".decode("utf-8", "surrogateescape")}
    monkeypatch.setattr(Pipe, "get_extra_info", staticmethod(certified.get))
    assert cluster.line()("ACL WHOAMI") == b"sh\xf6p"


@pytest.mark.slow
def test_reset_ends_the_log_in_of_a_certificate(cluster, monkeypatch):
    cluster.add("shop", "+acl|whoami")
    assert cluster.line()("ACL SETUSER default >secret") == b"OK"
    monkeypatch.setattr(Pipe, "get_extra_info", staticmethod({"quoit_user": "shop"}.get))
    shop = cluster.line()
    assert shop("ACL WHOAMI") == b"shop"
    assert shop("RESET") == b"RESET"
    assert shop("ACL WHOAMI").startswith("NOAUTH")


def test_too_many_passwords_are_refused_before_all_are_hashed(cluster, monkeypatch):
    """Log-ins wait for the same thread, and each password is compared with all earlier ones."""
    hashed = []
    monkeypatch.setattr(passwords, "_stretched", lambda text: hashed.append(text) or text)
    monkeypatch.setattr(passwords, "_matching", lambda text, hashes: [])
    reply = cluster.line()("ACL", "SETUSER", "shop", *(f">{number}" for number in range(500)))
    assert f"at most {limits.USER_PASSWORDS_MAX} passwords" in reply
    assert len(hashed) <= limits.USER_PASSWORDS_MAX + 1


def start_alone(cluster):
    """Node 3 misses the user `shop`, and has met no other node since its start. Returns a function
    that lets the timers of its gateway run out, and returns whether there were any."""
    admin = cluster.line()
    assert admin("ACL SETUSER default >first") == b"OK"
    cluster.run(1)
    cluster.partition(3)
    cluster.run(3)
    assert admin("ACL SETUSER shop on >sesame +@all") == b"OK"
    cluster.member(3).cluster.is_heard = False  # As if the record came from the node's file.
    timers = []
    cluster.served[3].gateway.events.later = lambda seconds, call: timers.append(call) or call

    def ring():
        due, timers[:] = list(timers), []
        for call in due:
            cluster.served[3].machine.post(call)
        cluster.run(0.01)
        return bool(due)

    return ring


@pytest.mark.slow
@pytest.mark.parametrize("way", ["password", "certificate"])
def test_a_node_that_starts_refuses_no_log_in_before_it_has_heard_of_new_users(
    cluster, monkeypatch, way
):
    ring = start_alone(cluster)
    if way == "certificate":
        monkeypatch.setattr(Pipe, "get_extra_info", staticmethod({"quoit_user": "shop"}.get))
    line = cluster.line(3)
    line.send("AUTH shop sesame" if way == "password" else "SELECT 0", "ACL WHOAMI")
    assert line.take(0.1) is ... and ring() and line.take(0.1) is ...
    assert line.connection.is_unheard
    cluster.heal()
    cluster.run(3)
    ring()
    assert (line.take(), line.take()) == (b"OK", b"shop")
    assert line("AUTH shop wrong").startswith("WRONGPASS") and not ring()


@pytest.mark.slow
@pytest.mark.parametrize("certified", [None, "shop"])
def test_a_node_that_hears_nothing_judges_log_ins_by_the_users_that_it_knows(
    cluster, monkeypatch, certified
):
    ring = start_alone(cluster)
    assert cluster.line(3)("AUTH first") == b"OK"
    monkeypatch.setattr(Pipe, "get_extra_info", staticmethod({"quoit_user": certified}.get))
    line = cluster.line(3)
    line.send("AUTH shop sesame", "PING", "AUTH first")
    for _ in range(50):
        ring()
    assert line.take().startswith("WRONGPASS") and line.take().startswith("NOAUTH")
    assert line.take() == b"OK" and not ring()


def test_a_client_that_has_gone_does_not_hold_up_those_that_wait_for_the_same_check(cluster):
    """uvloop raises for the address of a closed connection that was reset before it was accepted."""
    cluster.line()("ACL SETUSER default >sesame")
    served, checks = cluster.served[2], []
    served.gateway.access.logins._passwords.offload = lambda work, done: checks.append(done)
    gone, other = cluster.line(2), cluster.line(2)
    for line in (gone, other):
        line.send("AUTH wrong")
        assert line.take(0.1) is ...
    gone.connection.connection_lost(None)

    def get_extra_info(name):
        if name != "socket":
            raise ValueError("negative file descriptor")

    gone.pipe.get_extra_info = get_extra_info
    checks.pop()([])
    assert other.take().startswith("WRONGPASS")

"""Active expiry on a disk that others have filled, where the log has only its reserve."""

import pytest

from quoit.base import limits
from quoit.node.services import expiry
from quoit.storage.log import Log
from tests.known_limits import beyond, limit
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.messages.test_tracking import Cache

pytestmark = pytest.mark.slow

PROFILE = "x" * 100


def full_node(monkeypatch, lines):
    """A client of a single node that has run these lines, and whose disk has then filled up."""
    monkeypatch.setattr(Log, "scarce_bytes", 1 << 14)
    cluster = Cluster(1, segment_bytes=1 << 16)
    client = Client(cluster, 1)
    for line in lines:
        client.send(*line.split())
    cluster.pass_ms(100)
    cluster.disks[1].free_bytes = lambda: limits.DISK_RESERVE_BYTES - 1
    cluster.pass_ms(100)
    assert client.node.commands.can_renew and not client.node.commands.has_room
    return client


def users(count):
    """Lines for hashes with a field that stays, and one that expires after a second or a little more."""
    for number in range(count):
        yield f"HSET user{number} profile {PROFILE}"
        yield f"HSETEX user{number} PX {1000 + 2 * number} FIELDS 1 token t"


def delete_twenty(client):
    ticket = client.send("DEL", *(f"user{number}" for number in range(20)))
    client.cluster.pass_ms(200)
    return client.replies[ticket]


def test_expired_fields_leave_room_for_deletions(monkeypatch):
    client = full_node(monkeypatch, users(1000))
    client.cluster.pass_s(4)
    assert delete_twenty(client) == b":20\r\n"
    assert client.ask("HLEN", "user999") == b":1\r\n"


def test_expired_fields_that_had_to_wait_go_when_there_is_room(monkeypatch):
    client = full_node(monkeypatch, users(1000))
    cluster = client.cluster
    cluster.pass_s(4)
    del cluster.disks[1].free_bytes
    cluster.pass_s(2)
    assert not cluster.members[1].expiry.has_due(cluster.clock.wall_ms())


def test_whole_keys_expire_while_fields_have_to_wait(monkeypatch):
    ending = ["SET string v PX 3500", "HSETEX hash PX 3500 FIELDS 1 token t"]
    client = full_node(monkeypatch, [*users(1000), *ending])
    client.cluster.pass_s(4)
    assert client.ask("DBSIZE") == b":1000\r\n"


@limit("a read of a hash removes its expired fields with the reserve")
def test_reads_of_hashes_with_expired_fields_leave_room_for_deletions(monkeypatch):
    client = full_node(monkeypatch, users(1000))
    client.cluster.pass_s(4)
    for number in range(1000):
        client.ask("HGET", f"user{number}", "profile")
        if number % 10 == 0:
            client.cluster.pass_ms(10)
    assert delete_twenty(client) == b":20\r\n"


def test_expiry_pauses_while_the_log_has_no_room_for_deletions(monkeypatch):
    monkeypatch.setattr(expiry, "_READS_MIN", 10)
    monkeypatch.setattr(expiry, "_READS_MAX", 10)
    client = full_node(monkeypatch, [f"SET key{number} v PX 1000" for number in range(200)])
    monkeypatch.setattr(Log, "scarce_bytes", 1 << 30)
    client.cluster.pass_s(1)
    before = client.node.counters["batches"]
    client.cluster.pass_ms(1000)
    assert client.node.counters["batches"] - before <= 20


@pytest.mark.parametrize("count", [0, beyond("caches learn only of removed fields", 1000)])
def test_a_cache_hears_that_a_field_has_expired(monkeypatch, count):
    lines = [*users(count), "HSET hash profile 1", "HSETEX hash PX 4500 FIELDS 1 token t"]
    cluster = full_node(monkeypatch, lines).cluster
    cache = Cache(cluster, 1)
    cache.tracking.note(cache, [b"hash"])
    cache.client.ask("HGET", "hash", "token")
    cluster.pass_s(1)
    cache.news()
    cluster.pass_s(9)
    assert cache.news()

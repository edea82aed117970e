"""Limits that docs/explanation/storage-and-damage.md states for commands after a salvage."""

import pytest

from quoit.base import limits
from quoit.base.limits import KEY_BYTES_MAX
from quoit.data.keys import physical_key
from quoit.node.services.participant import Participant
from quoit.runtime.lost import Loss, LossyEngine
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import key_in

FIELDS = [f"field-{number:0100}" for number in range(100)]


def restart_with_gap(cluster, low, high):
    cluster.stop(1)
    below = cluster.engines[1]
    below.write([([(low, high)], {})])
    cluster.engines[1] = LossyEngine(below, 0, 1 << 20, [Loss(1, [(low, high)], None)])
    cluster.start(1)
    cluster.settle()
    return Client(cluster, 1)


def page_with(cluster, text):
    return next(key for key, page in cluster.engines[1].scan(b"s", b"t") if text.encode() in page)


@pytest.mark.parametrize(
    "replace",
    [
        lambda client: client.ask("MSET", "a", "1", "b", "1"),
        lambda client: client.transact("SET a 1", "SET b 1"),
    ],
    ids=["MSET", "MULTI"],
)
def test_a_write_on_several_shards_replaces_a_lost_key_only_after_its_deletion(replace):
    key = physical_key(0, b"a")
    client = restart_with_gap(Cluster(1, shards=2), key, key + b"\0")
    assert replace(client).startswith(b"-LOST")
    assert client.ask("EXISTS", "b") == b":0\r\n"
    client.ask("DEL", "a")
    replace(client)
    assert client.ask("EXISTS", "a", "b") == b":2\r\n"


def test_a_key_that_is_too_long_is_refused_even_if_it_seems_to_be_lost():
    client = restart_with_gap(Cluster(1), b"m", b"n")
    key = "k" * (KEY_BYTES_MAX + 1)
    assert client.ask("SET", key, "v").startswith(b"-ERR key is too long")
    assert b"-ERR key is too long" in client.transact(f"DEL {key}", f"SET {key} v")
    assert client.ask("SET", key[1:], "v") == b"+OK\r\n"
    assert client.ask("DBSIZE") == b":1\r\n"


def test_a_transaction_is_completed_although_its_overlong_key_is_lost_meanwhile(monkeypatch):
    cluster = Cluster(1, shards=2)
    client, home = Client(cluster, 1), key_in(cluster, 0)
    key = f"{{{key_in(cluster, 1)}}}" + "k" * KEY_BYTES_MAX
    with monkeypatch.context() as patch:
        # Older releases could create such a key after a salvage.
        patch.setattr(limits, "KEY_BYTES_MAX", len(key))
        assert client.ask("SET", key, "old") == b"+OK\r\n"
    with monkeypatch.context() as patch:
        patch.setattr(Participant, "_commit", lambda *_: None)
        assert client.ask("MSET", home, "new", key, "new") == b"+OK\r\n"
        cluster.nodes[1].disk.compaction.want_flush()
        cluster.pass_ms(100)
    physical = physical_key(0, key.encode())
    client = restart_with_gap(cluster, physical, physical + b"\0")
    cluster.pass_s(2)
    assert client.ask("MGET", home, key) == b"*2\r\n" + b"$3\r\nnew\r\n" * 2
    assert client.ask("MSET", home, "v", key + "k", "v").startswith(b"-ERR key is too long")


@pytest.mark.parametrize("command", ["COPY", "RENAME"])
def test_an_intact_large_value_beside_a_bad_block_cannot_be_taken_as_a_whole(command):
    cluster = Cluster(1)
    Client(cluster, 1).ask("RPUSH", "a", *FIELDS)
    last = max(key for key, _ in cluster.engines[1].scan(b"s", b"t"))
    client = restart_with_gap(cluster, last + b"\0", b"t")
    assert client.ask(command, "a", "b").startswith(b"-LOST")
    assert client.ask("LRANGE", "a", "0", "-1").decode().split()[2::2] == FIELDS
    assert client.ask("EXISTS", "b") == b":0\r\n"


def test_a_lost_field_that_expires_makes_its_hash_unreadable_and_holds_up_erasure():
    cluster = Cluster(1)
    client = Client(cluster, 1)
    client.ask("HSET", "a", *(word for field in FIELDS for word in (field, "v")))
    client.ask("HEXPIRE", "a", "100", "FIELDS", "1", FIELDS[0])
    page = page_with(cluster, FIELDS[0])
    intact = next(field for field in FIELDS if page_with(cluster, field) != page)
    client = restart_with_gap(cluster, page, page + b"\0")
    assert client.ask("HGET", "a", intact) == b"$1\r\nv\r\n"
    cluster.clock.wall_shift_ms += 200_000
    cluster.pass_ms(300)
    assert client.ask("HGET", "a", intact).startswith(b"-LOST")
    expiry = cluster.members[1].expiry
    assert expiry.has_expired(cluster.clock.wall_ms())
    assert client.ask("DEL", "a") == b":1\r\n"
    cluster.pass_ms(300)
    assert not expiry.has_expired(cluster.clock.wall_ms())


def test_a_large_string_has_zeros_in_place_of_a_page_whose_loss_was_accepted():
    cluster = Cluster(1)
    client = Client(cluster, 1)
    for _ in range(3):
        client.ask("APPEND", "a", "x" * 10_000)
    engine, page = cluster.engines[1], page_with(cluster, "xxx")
    size = engine.get(page).count(b"x")
    engine.write([([], {page: None})])
    assert client.ask("GET", "a").split()[1] == bytes(size).ljust(30_000, b"x")

"""What becomes of a lost key when it, or one of its fields, would have expired."""

import time

import pytest

from quoit.data.effects import WHOLE
from quoit.data.keys import index_key, physical_key
from quoit.runtime.lost import Loss, LossyEngine
from tests.known_limits import beyond
from tests.unit.node.harness import Client, Cluster

KEY = physical_key(0, b"a")


def lose(cluster: Cluster, number: int) -> None:
    """Restart a node without the record of the key `a`."""
    cluster.stop(number)
    below = cluster.engines[number]
    below.write([([], {KEY: None})])
    cluster.engines[number] = LossyEngine(below, 0, 1 << 20, [Loss(1, [(KEY, KEY + b"\0")], None)])
    cluster.start(number)
    cluster.settle()


@pytest.mark.parametrize(
    "command", ["GET a", "PERSIST a", "APPEND a x", "GETEX a PERSIST", "RENAME a b", "MGET a b"]
)
def test_a_key_that_expires_during_a_batch_stays_lost_for_that_batch(
    monkeypatch: pytest.MonkeyPatch, command: str
) -> None:
    """The time of a batch stands still while the engine's clock goes on."""
    cluster = Cluster(1, shards=2)
    Client(cluster, 1).ask("SET", "a", "1", "EX", "100")
    lose(cluster, 1)
    monkeypatch.setattr(time, "time_ns", lambda: (cluster.clock.wall_ms() + 101_000) * 1_000_000)
    client = Client(cluster, 1)
    assert client.ask(*command.split()).startswith(b"-LOST")
    assert b"LOST" in client.ask("EVAL", "return redis.call(unpack(ARGV))", "0", *command.split())
    assert client.ask("SET", "a", "2") == b"+OK\r\n"
    assert client.ask("GET", "a") == b"$1\r\n2\r\n"


@pytest.mark.parametrize(
    ("commands", "reply"),
    [
        (["SET a 2"], b"-LOST"),
        (["DEL a", "SET a 2"], b"-LOST"),
        (["SET a 2 PXAT {}"], b"$-1"),
    ],
    ids=["no time", "deleted first", "same time"],
)
def test_a_key_that_is_lost_twice_ends_only_at_the_time_of_its_second_value(
    monkeypatch: pytest.MonkeyPatch, commands: list[str], reply: bytes
) -> None:
    """The second loss comes before the sweep has reached the index entry of the first value."""
    cluster = Cluster(1)
    monkeypatch.setattr(time, "time_ns", lambda: cluster.clock.wall_ms() * 1_000_000)
    below, end_ms = cluster.engines[1], cluster.clock.wall_ms() + 100_000
    Client(cluster, 1).ask("SET", "a", "1", "PXAT", str(end_ms))
    lose(cluster, 1)
    for command in commands:
        Client(cluster, 1).ask(*command.format(end_ms).split())
    cluster.stop(1)
    assert cluster.engines[1].settle(10_000)
    below.write([([], {KEY: None})])
    cluster.engines[1] = LossyEngine(below, 0, 1 << 20, [Loss(2, [(KEY, KEY + b"\0")], None)])
    cluster.start(1)
    cluster.settle()
    assert Client(cluster, 1).ask("GET", "a").startswith(b"-LOST")
    cluster.clock.wall_shift_ms += 101_000
    assert Client(cluster, 1).ask("GET", "a").startswith(reply)


@pytest.mark.parametrize(
    "is_swept", [True, beyond("an accepted loss leaves the old time in the index", False)]
)
def test_an_accepted_loss_does_not_hide_a_second_one(
    monkeypatch: pytest.MonkeyPatch, is_swept: bool
) -> None:
    """The second value has no expiry time (docs/explanation/storage-and-damage.md)."""
    cluster = Cluster(1)
    monkeypatch.setattr(time, "time_ns", lambda: cluster.clock.wall_ms() * 1_000_000)
    below = cluster.engines[1]
    # The sweep after a start has to pass these living keys first.
    Client(cluster, 1).transact(*(f"SET k{number} 1 EX 50" for number in range(300)))
    Client(cluster, 1).ask("SET", "a", "1", "EX", "100")
    lose(cluster, 1)
    cluster.stop(1)
    cluster.engines[1] = below  # This accepts the loss.
    cluster.start(1)
    cluster.settle()
    Client(cluster, 1).ask("SET", "a", "2")
    if is_swept:
        list(cluster.members[1].expiry.prune_index())
    lose(cluster, 1)
    cluster.clock.wall_shift_ms += 101_000
    assert Client(cluster, 1).ask("GET", "a").startswith(b"-LOST")


def test_the_time_of_a_lost_field_leaves_the_index_but_that_of_its_key_stays(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """An entry that is due for ever would make every round of erasure fail."""
    cluster = Cluster(1)
    monkeypatch.setattr(time, "time_ns", lambda: cluster.clock.wall_ms() * 1_000_000)
    Client(cluster, 1).transact("HSET a f 1 g 2", "HEXPIRE a 100 FIELDS 1 f", "EXPIRE a 300")
    lose(cluster, 1)
    for entries, reply in (1, b"-LOST"), (0, b":0"):
        cluster.clock.wall_shift_ms += 200_000
        cluster.pass_ms(300)
        assert len(list(cluster.engines[1].scan(b"x", b"y"))) == entries
        assert Client(cluster, 1).ask("HLEN", "a").startswith(reply)


def test_erasure_does_not_wait_for_a_lost_key_that_the_leader_never_had(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Nodes that joined after the loss do not know the key, so they never delete it."""
    cluster = Cluster(3)
    monkeypatch.setattr(time, "time_ns", lambda: cluster.clock.wall_ms() * 1_000_000)
    client, follower = Client(cluster, cluster.leader()), cluster.follower()
    client.transact("SET a 1 EX 100", "SET b 1 EX 150")
    cluster.pass_ms(300)
    for engine in cluster.engines.values():
        engine.write([([], {KEY: None})])
    lose(cluster, follower)
    cluster.clock.wall_shift_ms += 200_000
    expiry = cluster.members[follower].expiry
    assert expiry.has_expired(cluster.clock.wall_ms())
    cluster.pass_ms(500)
    assert not expiry.has_expired(cluster.clock.wall_ms())


@pytest.mark.slow
def test_erasure_passes_many_lost_keys_in_steps() -> None:
    """Each costs a read of the damaged files, during which the node serves nobody."""
    cluster = Cluster(1)
    below, expiry = cluster.engines[1], cluster.members[1].expiry
    below.write([([], {index_key(5, physical_key(1, b"%d" % n)): WHOLE for n in range(2500)})])
    expiry.engine = LossyEngine(below, 0, 1 << 20, [Loss(1, [(b"m\1", b"m\2")], None)])
    assert [expiry.has_expired(9) for _ in range(3)] == [True, True, False]
    for expire_ms in (4, 6):
        expiry.engine.write([([], {index_key(expire_ms, KEY): WHOLE})])
        assert all(expiry.has_expired(9) for _ in range(4))
        expiry.engine.write([([], {index_key(expire_ms, KEY): None})])
        assert not all(expiry.has_expired(9) for _ in range(3))


def test_erasure_keeps_the_time_of_a_lost_key() -> None:
    """Nothing else says when the key ends."""
    cluster = Cluster(1)
    Client(cluster, 1).ask("SET", "a", "1", "EX", "100")
    lose(cluster, 1)
    list(cluster.members[1].expiry.prune_index())
    assert [what for _, what in cluster.engines[1].scan(b"x", b"y")] == [WHOLE]

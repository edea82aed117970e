"""A flush over several shards also ends lost keys, which no shard counts."""

import pytest

from quoit.data.keys import physical_key
from quoit.runtime.lost import Loss, LossyEngine, marks_of
from quoit.shard.state import ShardState, encode_state, state_key
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import key_in
from tests.unit.node.transactions.test_spanning import settled

LIBRARY = "#!lua name=one\nredis.register_function('one', function() return 1 end)"


def restart_without(cluster, db, keys):
    """The only node loses these keys with a bad block, and counts the others again."""
    cluster.stop(1)
    lost = [physical_key(db, key.encode()) for key in keys]
    mark = {marks_of(1) + state_key(0): encode_state(ShardState())}
    cluster.engines[1].write([([], mark | dict.fromkeys(lost))])
    loss = Loss(1, [(one, one + b"\0") for one in lost], None)
    cluster.engines[1] = LossyEngine(cluster.engines[1], 1000, 1000, [loss])
    cluster.start(1)
    cluster.settle()
    cluster.pass_ms(300)


@pytest.mark.parametrize("shards", [1, 3])
@pytest.mark.parametrize("db", [0, 1])
@pytest.mark.parametrize("line", ["FLUSHDB", "FLUSHALL", "EVAL return(redis.call('FLUSHALL')) 0"])
def test_a_database_that_has_lost_all_its_keys_can_be_flushed(shards, db, line):
    cluster = Cluster(1, shards=shards)
    keys = [key_in(cluster, shard) for shard in range(shards)]
    restart_without(cluster, db, keys)
    client = Client(cluster, 1)
    client.session.db = db
    assert all(client.ask("GET", key).startswith(b"-LOST") for key in keys)
    assert client.ask(*line.split()) == b"+OK\r\n"
    assert [client.ask("GET", key) for key in keys] == [b"$-1\r\n"] * shards
    assert settled(cluster)


def test_a_flush_of_intact_empty_shards_rewrites_no_library(monkeypatch):
    """A leader of an older release would do that, and its disk might have no room for it."""
    cluster = Cluster(1, shards=3)
    client, engine, written = Client(cluster, 1), cluster.engines[1], []
    client.ask("FUNCTION", "LOAD", LIBRARY)
    assert settled(cluster)
    write = type(engine).write
    monkeypatch.setattr(
        type(engine), "write", lambda self, groups: written.extend(groups) or write(self, groups)
    )
    assert client.ask("FLUSHALL") == b"+OK\r\n"
    assert settled(cluster)
    assert written and not any(ranges for ranges, _ in written)
    assert not [key for _, items in written for key in items if key.startswith(b"s")]
    assert client.ask("FCALL", "one", "0") == b":1\r\n"


@pytest.mark.parametrize("is_swept", [False, True])
def test_a_lost_key_ends_at_its_time_from_before_a_flush_unless_the_index_was_swept(is_swept):
    """docs/explanation/storage-and-damage.md states this limit."""
    cluster = Cluster(1)
    for line in ("SET a old EX 100", "FLUSHALL", "SET a new"):
        Client(cluster, 1).ask(*line.split())
    if is_swept:
        cluster.pass_s(6)
    restart_without(cluster, 0, ["a"])
    cluster.clock.wall_shift_ms = 200_000
    assert Client(cluster, 1).ask("GET", "a").startswith(b"-LOST" if is_swept else b"$-1")

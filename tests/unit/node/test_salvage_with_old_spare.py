"""A salvage needs the spare copy of the node's own records, which is older than a split or a snapshot."""

from pathlib import Path

import pytest

from quoit.base.slots import META_DB, META_SHARD
from quoit.data.keys import physical_key
from quoit.runtime import salvage
from quoit.runtime.spares import OWN_RANGES
from quoit.shard.state import ShardState, encode_state, state_key
from quoit.storage.memory import MemoryEngine
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.test_merging import lead
from tests.unit.node.test_salvage_and_slots import LOWER, VALUE
from tests.unit.node.test_splitting import HALF, split

RECORD = physical_key(META_DB, b"record")


@pytest.fixture
def lose(monkeypatch):
    """Salvages an engine of node 1 in which these keys cannot be read."""

    def lose(engine, spare, *keys):
        monkeypatch.setattr(salvage, "read_own", lambda data: spare)
        gaps = [(key, key + b"\0") for key in keys]
        engine.write([([], dict.fromkeys(keys))])
        salvage._restore_own(Path(), engine, gaps)
        salvage._drop_copies(engine, gaps, 1, None)

    return lose


def salvage_after_split(cluster, lose, *keys):
    """Return the reply of node 1 for a key that shard 1 has changed since the split."""
    engine = cluster.engines[1]
    spare = {**dict(engine.scan(*OWN_RANGES[0])), RECORD: b"record"}
    Client(cluster, 1).ask("MSET", "a", "old", "b", "v")
    split(cluster)
    Client(cluster, 1).ask("SET", "a", "v")
    cluster.pass_ms(100)
    cluster.stop(1)
    lose(engine, spare, *keys)
    cluster.start(1)
    cluster.pass_s(3)
    for shard in (0, 1):
        lead(cluster, shard, 1)
    assert Client(cluster, 1).ask("GET", "b") == VALUE
    return Client(cluster, 1).ask("GET", "a")


@pytest.mark.slow
@pytest.mark.parametrize("has_split_before", [False, True])
@pytest.mark.parametrize("data", [(), (LOWER,)], ids=["state", "state and data"])
def test_an_old_state_record_does_not_harm_the_other_half(lose, data, has_split_before):
    cluster = Cluster()
    if has_split_before:
        split(cluster, at=2 * HALF - 1, child=2)
    cluster.pass_ms(100)
    assert salvage_after_split(cluster, lose, state_key(0), *data) == VALUE


def test_damage_to_the_clusters_record_does_not_undo_a_split(lose):
    assert salvage_after_split(Cluster(1, replication_factor=1), lose, RECORD) == VALUE


def test_half_a_snapshot_stays_incomplete(lose):
    engine = MemoryEngine()
    whole = encode_state(ShardState(applied_index=5))
    arriving = encode_state(ShardState(applied_index=5, incomplete=True))
    spare = {state_key(shard): whole for shard in (0, 1, META_SHARD)}
    engine.write([([], {**spare, state_key(1): arriving})])
    lose(engine, spare, state_key(0))
    assert engine.data == {**spare, state_key(1): arriving}


def test_a_sole_voter_replays_its_log_over_the_other_half(lose):
    """storage-and-damage.md states this limit."""
    cluster = Cluster(1, replication_factor=1)
    assert salvage_after_split(cluster, lose, state_key(0)) == b"$3\r\nold\r\n"

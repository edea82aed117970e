"""`quoit repair` in a directory whose engine has only a part of a flush."""

from contextlib import closing

import pytest

from quoit.cli.main import dispatch
from quoit.data.effects import Effects, encode_effects
from quoit.data.keys import physical_key
from quoit.data.record import STRING, encode_record
from quoit.node.config import NodeConfig, PeerAddress
from quoit.quorum.agreement import EFFECTS, Entry
from quoit.runtime.disk import RealDisk
from quoit.runtime.nodes_file import view_of, write_view
from quoit.shard.state import ShardState, encode_state, state_key
from quoit.storage.api import ShardUpdate
from quoit.storage.buffered import BufferedEngine
from quoit.storage.engine import RocksEngine
from quoit.storage.log import Log
from tests.unit.cli.test_repair_databases import commit
from tests.unit.cli.test_repair_later_writes import with_gap
from tests.unit.storage.helpers import write

KEY = physical_key(0, b"a")
"""It is in the upper half of the slots."""


def store(directory, items):
    with closing(RocksEngine(str(directory / "data"))) as engine:
        engine.write([([], items)])
        engine.flush()


def make(directory, states, logged, shards=1):
    """Make a store whose key has version 20. `logged` has the write counter of each shard's only entry."""
    config = NodeConfig(
        node_id=1, cluster_id="local", nodes=(PeerAddress(1, "n1"),), founders=(1,), shards=shards
    )
    write_view(RealDisk(str(directory)), view_of(config, config.nodes))
    log, _ = Log.open(RealDisk(str(directory / "log")), 1 << 16)
    for shard, seq in logged.items():
        entry = Entry(1, 1, EFFECTS, encode_effects(Effects(1, seq, {}, [], {}, False)))
        write(log, ShardUpdate(shard, None, [entry], None, None))
    log.close()
    items = {state_key(shard): encode_state(state) for shard, state in enumerate(states)}
    store(directory, items | {KEY: encode_record(STRING, 20, 0, b"value")})


def state(seq, low=0, high=16383):
    return ShardState(seq=seq, slot_low=low, slot_high=high)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("states", "logged"),
    [
        pytest.param([], {0: 19}, id="first flush"),
        pytest.param([state(5)], {0: 19}, id="later flush"),
        pytest.param([state(99, 0, 8191), state(5, 8192)], {0: 100, 1: 19}, id="busy neighbour"),
    ],
)
def test_a_copy_with_a_part_of_later_writes_does_not_pass(tmp_path, capsys, states, logged):
    make(tmp_path, states, logged)
    for _ in range(2):
        assert dispatch(["repair", str(tmp_path), "--read-data"]) == 1
        assert "make another one" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("states", "logged"),
    [
        pytest.param([], {0: 20}, id="the log completes the first flush"),
        pytest.param([state(5)], {0: 20}, id="the log completes a later flush"),
        pytest.param([state(20)], {0: 10}, id="a whole flush after the log"),
        pytest.param([state(5)], {0: 10, 1: 20}, id="a split that only the log has"),
        pytest.param([state(5, 0, 8191), state(20, 0, -1)], {0: 10}, id="half of a merge"),
    ],
)
def test_a_copy_with_whole_writes_passes(tmp_path, states, logged):
    make(tmp_path, states, logged)
    assert dispatch(["repair", str(tmp_path), "--read-data"]) == 0


def test_a_part_of_a_flush_with_only_deletions_is_not_noticed(tmp_path):
    """This is a limit that run-a-cluster.md states."""
    make(tmp_path, [state(20)], {0: 20})
    store(tmp_path, {KEY: None})
    assert dispatch(["repair", str(tmp_path), "--read-data"]) == 0


@pytest.mark.slow
def test_a_part_of_a_flush_stays_although_its_writes_are_given_up(tmp_path):
    """This is a limit that storage-and-damage.md states."""
    with_gap(tmp_path)
    record = encode_record(STRING, 110, 0, b"from the gap")
    store(tmp_path, {KEY: record})
    assert dispatch(["repair", str(tmp_path), "--accept-loss", "--stop-at-gap", "--read-data"]) == 0
    with closing(RocksEngine(str(tmp_path / "data"))) as engine:
        assert engine.get(KEY) == record


@pytest.mark.parametrize(("seq", "code"), [(19, 1), (20, 0)])
def test_a_busy_neighbour_does_not_hide_a_part_of_the_first_flush(tmp_path, seq, code):
    make(tmp_path, [], {0: 100, 1: seq}, shards=2)
    assert dispatch(["repair", str(tmp_path), "--read-data"]) == code


@pytest.mark.slow
def test_a_part_of_a_flush_with_only_pages_is_not_noticed(tmp_path):
    """This is a limit that run-a-cluster.md states. Pages have no versions, and come before their key."""
    stored = commit({}, 50, {0: b"old table", 1: b"old index"})
    make(tmp_path, [state(stored.seq)], {0: stored.seq})
    store(tmp_path, stored.items)
    pages = {0: b"new table", 1: b"new index"}
    with closing(RocksEngine(str(tmp_path / "data"))) as engine:
        buffered = BufferedEngine(engine, 1 << 20, 1 << 20)
        buffered.write([([], commit(stored.items, 100, pages).items)])
        assert not buffered.settle(1)
        values = {value for _, value in engine.scan(b"", b"\xff")}
    assert b"new table" in values
    assert dispatch(["repair", str(tmp_path), "--read-data"]) == 0

"""Runs with many splits, merges and crashes, and what must not look like a failure in them."""

import random

import pytest

from quoit.sim.command import main
from quoit.sim.engine import SimEngine
from quoit.sim.focus import FOCUSES, focused
from quoit.sim.options import Options
from quoit.sim.run import run

CRASH_AFTER_A_REPLICA_ENDS = Options(
    seed=16, nodes=5, shards=1, shared_beats=True, drift_ppm=1000, clients=3, pipeliners=1,
    abandoned_attempts=0.5, trailing_reads=True, old_readers=2, think_us=120000, safety_us=15000000,
    fault_gap_us=200000, fault_length_us=800000, faults=["split_shard", "merge_shard", "slow_flush",
    "crash_point", "kill", "oneway", "leftover", "members"], weights=[10, 10, 2, 4, 1, 1, 1, 3],
    jitter_us=2000, election_timeout_us=150000, mixed_settings=True, inflight_batches_max=2,
    pipelined_commands_min=1, flush_log_bytes=4000, log_tail_entries=50, segment_bytes=16384,
    snapshot_bytes_per_s=50000,
)  # fmt: skip
CRASH_IN_THE_TURN_OF_A_COMMIT = Options(
    seed=86, nodes=1, shards=3, clients=3, waiters=4, collectors=2, waits=0.7, paged_transactions=True,
    think_us=120000, safety_us=15000000, fault_gap_us=200000, fault_length_us=800000, faults=["split_shard",
    "merge_shard", "slow_flush", "crash_point", "sync_error", "hang_disk", "chase"], weights=[10, 10, 2, 4,
    1, 1, 1], jitter_us=2000, sealed=True, flush_log_bytes=4000, log_tail_entries=5, segment_bytes=8192,
    snapshot_chunk_items=10,
)  # fmt: skip


@pytest.mark.long
@pytest.mark.parametrize("focus", FOCUSES)
def test_shards_split_and_merge(focus):
    results = [run(focused(seed, focus)) for seed in range(1, 6)]
    assert [result.failure for result in results] == 5 * [None]
    for event in ("split", "merge_begins"):
        assert sum(result.seen.get(event, 0) for result in results) >= 5


@pytest.mark.long
@pytest.mark.parametrize("options", [CRASH_AFTER_A_REPLICA_ENDS, CRASH_IN_THE_TURN_OF_A_COMMIT])
def test_the_checkers_know_what_a_crashed_process_had_applied(options):
    assert run(options).failure is None


@pytest.mark.slow
def test_the_command_runs_a_focus(capsys):
    assert main(["--seed", "1", "--focus", "shards", "--nodes", "1"]) == 0
    assert focused(1, "shards", nodes=1).line() in capsys.readouterr().out


@pytest.mark.parametrize(
    "others",
    ["life run all", "life --nodes 3", "life --consensus paxos --quorum all", "damage --nodes 2"],
)
def test_impossible_combinations_are_refused(others, capsys):
    with pytest.raises(SystemExit):
        main(["--focus", *others.split()])
    assert "error: --focus" in capsys.readouterr().err


def test_a_flipped_bit_spares_a_newer_write_of_the_same_value():
    """A merge writes its records again."""
    engine = SimEngine({b"key": b"value"})
    engine.fill({b"key": b"value"})
    assert engine.flip(random.Random(1)) == b"key"
    engine.flush()
    assert engine.get(b"key") == b"value"

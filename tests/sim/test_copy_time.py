"""How long the simulator waits for snapshots after all faults have ended."""

import pytest

from quoit.node.services.snapshot_receiving import IncomingSnapshots
from quoit.node.services.snapshot_sending import REFUSED
from quoit.sim.liveness import wait_for_copies
from quoit.sim.options import Options
from quoit.sim.world import World

WITHIN_US = 10_000_000


def with_a_replica_behind(election_timeout_us: int = 150_000) -> World:
    """A cluster whose node 3 needs a snapshot of many chunks, and whose slowest frames take 200 ms."""
    options = Options(
        seed=1,
        shards=1,
        meta_shard=False,
        keys=150,
        think_us=20_000,
        jitter_us=10_000,
        election_timeout_us=election_timeout_us,
        flush_log_bytes=4_000,
        log_tail_entries=0,
        segment_bytes=8_192,
        snapshot_chunk_items=1,
    )
    world = World(options)
    world.start_all()
    world.run_until(1_000_000)
    world.machines[3].stop(power=False, reason="it shall fall behind")
    world.workload.start()
    world.run_until(5_000_000)
    world.workload.stopped = True
    world.network.tail_share = 0.15
    world.start(3)
    return world


def has_copy(world: World) -> bool:
    node = world.machines[3].node
    return node is not None and node.counters["snapshots_installed"] > 0


@pytest.mark.slow
def test_a_copy_that_late_frames_keep_interrupting_may_end_without_them() -> None:
    world = with_a_replica_behind()
    deadline_us = world.now_us + WITHIN_US
    assert wait_for_copies(world, WITHIN_US, lambda: has_copy(world))
    assert world.now_us > deadline_us
    assert world.network.tail_share == 0.15


@pytest.mark.slow
def test_a_copy_that_does_not_end_without_late_frames_either_fails(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(IncomingSnapshots, "_install", lambda *_: None)
    world = with_a_replica_behind()
    assert not wait_for_copies(world, WITHIN_US, lambda: has_copy(world))
    assert world.failure is None


@pytest.mark.slow
def test_a_copy_gets_no_more_time_if_late_frames_are_within_the_election_time_out(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(IncomingSnapshots, "_accept", lambda *_: REFUSED)
    world = with_a_replica_behind(election_timeout_us=210_000)
    deadline_us = world.now_us + WITHIN_US
    assert not wait_for_copies(world, WITHIN_US, lambda: False)
    assert world.now_us == deadline_us


@pytest.mark.slow
def test_a_cluster_that_begins_no_copies_gets_no_more_time() -> None:
    world = World(Options(seed=1, jitter_us=10_000, tail_share=0.05, election_timeout_us=150_000))
    world.start_all()
    assert not wait_for_copies(world, 2_000_000, lambda: False)
    assert world.now_us == 2_000_000

"""The settings of simulated nodes. They may differ, as during a rolling change of the configuration."""

import msgspec

from quoit.base import limits
from quoit.detector.settings import DetectorSettings
from quoit.node.config import NodeConfig, PeerAddress
from quoit.sim.options import Options, stream

__all__ = ["node_config"]


def node_config(
    options: Options, founders: tuple[int, ...], number: int, life: int = 1
) -> NodeConfig:
    """The settings of a node's process. `life` is the process's number."""
    timeouts = options.election_timeouts_us
    config = NodeConfig(
        node_id=number,
        cluster_id="simulated",
        nodes=tuple(PeerAddress(node, f"n{node}") for node in sorted({*founders, number})),
        founders=founders,
        shards=options.shards,
        meta_shard=options.meta_shard,
        consensus=options.consensus,
        digest_interval_us=options.digest_interval_us,
        detector=DetectorSettings(dead_after_us=options.dead_after_us),
        quorum=options.quorum,
        replication_factor=options.replication_factor,
        election_timeout_us=timeouts[number - 1] if timeouts else options.election_timeout_us,
        lease_us=options.election_timeout_us,
        heartbeat_us=options.heartbeat_us,
        shared_beat_shards_min=1 if options.shared_beats else 4,
        lease_enabled=options.lease,
        drift_ppm=options.drift_ppm,
        tick_us=options.tick_us,
        leader_wait_us=options.leader_wait_us,
        outcome_wait_us=options.outcome_wait_us,
        pending_commands_min=options.pending_commands_min,
        pending_commands_max=options.pending_commands_max,
        inflight_batches_max=options.inflight_batches_max,
        pipelined_commands_min=options.pipelined_commands_min or 1 + number % 2,
        give_back_after_us=500_000,
        settle_records=5,
        flush_log_bytes=options.flush_log_bytes,
        log_tail_entries=options.log_tail_entries,
        snapshot_bytes_per_s=options.snapshot_bytes_per_s,
        snapshot_chunk_records=options.snapshot_chunk_items,
        # The default was computed before scaled_limits.py changed the limits.
        pending_bytes_max=limits.PEER_QUEUE_BYTES_MAX * 3 // 4,
    )
    return _mixed(options, config, life) if options.mixed_settings else config


def _mixed(options: Options, config: NodeConfig, life: int) -> NodeConfig:
    """Change those settings in which the nodes of a cluster may differ."""
    rng = stream(options.seed, f"settings/{config.node_id}/{life}")
    # All leases have the same length, and no node may vote before a lease ends.
    shortest = options.election_timeout_us
    small_log = options.log_tail_entries < 10_000
    config = msgspec.structs.replace(
        config,
        election_timeout_us=shortest * rng.choice((2, 2, 3, 6)) // 2,
        heartbeat_us=rng.choice((20_000, options.heartbeat_us, shortest * 2 // 5)),
        tick_us=rng.choice((5_000, options.tick_us)),
        inflight_batches_max=rng.choice((1, 2, 4, 8)),
        flush_log_bytes=rng.choice((2_000, 10_000, 50_000))
        if small_log
        else config.flush_log_bytes,
        log_tail_entries=rng.choice((0, 5, 50, 500)) if small_log else config.log_tail_entries,
        snapshot_bytes_per_s=config.snapshot_bytes_per_s * rng.choice((1, 1, 3)),
    )
    # As after an upgrade that some nodes got later than others (cluster/levels.py).
    return msgspec.structs.replace(
        config,
        hold_level=life == 1 and rng.random() < 0.2,
        upgraded_us=rng.choice((0, 0, config.upgraded_us)),
        way_back_us=rng.choice((0, 2_000_000, 10_000_000)),
    ).skipping(rng.randrange)

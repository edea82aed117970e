"""Prometheus metrics, made from the node's status at each scrape.

docs/reference/metrics.md is generated from this file. Names follow Prometheus' rules: one prefix, base units,
and `_total` on counters. Labels have few values: `shard` is a number, or `record` for the meta shard; `node`
is any node; `peer` is any node but this one.
"""

import time
from collections.abc import Callable, Iterator, Sequence

from prometheus_client.core import (
    CounterMetricFamily,
    GaugeMetricFamily,
    HistogramMetricFamily,
    Metric,
)
from prometheus_client.registry import Collector

from quoit.base.histogram import BOUNDS_US
from quoit.cluster.naming import labels_of
from quoit.cluster.state import DEAD, DECOMMISSIONING, DRAINING, JOINING, LIVE, REMOVED
from quoit.cluster.status import NodeStatus, PeerStatus, ShardStatus
from quoit.detector.peer import PeerState

__all__ = ["StatusCollector"]

_CACHES = {
    "cache_bytes": "Size of the cache",
    "log_cache_bytes": "Size of the log entries that the node's replicas keep in memory",
    "kept_reply_bytes": "Size of the replies above 1 KiB that the node's replicas keep for repeated writes",
}
_COUNTERS = {
    "reads_local": ("quoit_reads_local", "Reads that this leader answered alone, under its lease"),
    "reads_indexed": ("quoit_reads_indexed", "Reads for which this leader asked a majority"),
    "reads_old": (
        "quoit_reads_old",
        "Reads that this node answered from its own data after READONLY",
    ),
    "batches": ("quoit_batches", "Batches of commands that this node ran as a leader"),
    "batch_commands": ("quoit_batch_commands", "Commands in all batches that this node ran"),
    "forwards": ("quoit_forwards", "Commands that this node sent on to a shard's leader"),
    "forwards_received": ("quoit_forwards_received", "Commands that other nodes sent here"),
    "refused": ("quoit_refused", "Commands refused: no leader, no answer, or a full disk"),
    "unknown_outcomes": (
        "quoit_unknown_outcomes",
        "Writes whose outcome the node did not learn in time",
    ),
    "busy": ("quoit_admission_rejected", "Commands refused with BUSY, because too many waited"),
    "elections_won": ("quoit_shard_leader_changes", "Elections that this node won"),
    "log_writes": ("quoit_log_writes", "Synced writes of the log"),
    "log_bytes": ("quoit_log_bytes", "Bytes written to the log"),
    "log_entries": ("quoit_log_entries", "Entries written to the log"),
    "flushes": ("quoit_engine_flushes", "Flushes of the engine"),
    "frames_received": ("quoit_peer_frames_received", "Messages from other nodes"),
    "snapshots_sent": ("quoit_snapshots_sent", "Snapshots that this node began to send"),
    "snapshots_installed": (
        "quoit_snapshots_installed",
        "Snapshots that this node got from a leader",
    ),
    "snapshot_chunks": ("quoit_snapshot_chunks", "Parts of snapshots sent, with repetitions"),
    "snapshot_bytes": ("quoit_snapshot_bytes", "Bytes of all parts of snapshots sent"),
    "snapshots_damaged": ("quoit_snapshots_damaged", "Parts of snapshots whose checksum was wrong"),
    "digests_compared": ("quoit_digests_compared", "Comparisons of replicas by their digests"),
    "digests_differ": ("quoit_digests_differ", "Replicas whose data differed from the others"),
    "transactions": (
        "quoit_transactions",
        "Transactions over several shards that this node has completed",
    ),
    "transactions_retried": (
        "quoit_transactions_retried",
        "Attempts at transactions over several shards that changed nothing and were repeated",
    ),
    "transactions_asked": (
        "quoit_transactions_asked",
        "Questions from other shards about how a transaction ended",
    ),
    "writes_repeated": (
        "quoit_writes_repeated",
        "Writes that were sent to a shard's leader again, because they got no reply",
    ),
    "writes_recognized": (
        "quoit_writes_recognized",
        "Writes that came again after they had run, and were answered without running again",
    ),
    "clients_evicted": (
        "quoit_clients_evicted",
        "Clients disconnected because all together held too much memory",
    ),
    "cache_hits": ("quoit_cache_hits", "Records and pages that were read from memory"),
    "cache_misses": ("quoit_cache_misses", "Records and pages that had to be read from the engine"),
    "pages_ahead": (
        "quoit_pages_ahead",
        "Pages read from the engine that a range read fetched together",
    ),
    "pages_unused": ("quoit_pages_unused", "Pages fetched together that the read did not need"),
}

_SHARD_GAUGES: list[tuple[str, str, Callable[[ShardStatus], int]]] = [
    (
        "quoit_shard_has_leader",
        "1 if the shard has a leader",
        lambda shard: int(bool(shard.leader)),
    ),
    (
        "quoit_shard_is_leader",
        "1 if this node leads the shard",
        lambda shard: int(shard.role == "leader"),
    ),
    (
        "quoit_shard_is_damaged",
        "1 if this node's replica is damaged",
        lambda shard: int(shard.role == "damaged"),
    ),
    (
        "quoit_shard_term",
        "Term (Raft) or ballot (Paxos) of the shard's leader",
        lambda shard: shard.term,
    ),
    ("quoit_shard_keys", "Keys in this node's replica", lambda shard: sum(shard.keys.values())),
    ("quoit_shard_pending_commands", "Commands without an outcome", lambda shard: shard.pending),
    (
        "quoit_shard_log_entries",
        "Entries in the log that are not compacted",
        lambda shard: max(0, shard.last_index - shard.first_index + 1),
    ),
    (
        "quoit_raft_apply_lag_entries",
        "Committed entries that this node has not applied yet",
        lambda shard: shard.commit_index - shard.applied_index,
    ),
]


class StatusCollector(Collector):
    """Turns a NodeStatus into metric families."""

    def __init__(self, status: Callable[[], NodeStatus]) -> None:
        self._status = status

    def collect(self) -> Iterator[Metric]:
        status = self._status()
        info = GaugeMetricFamily("quoit_build_info", "Version", labels=["version", "consensus"])
        info.add_metric([status.version, status.consensus], 1)
        yield info
        uptime = GaugeMetricFamily("quoit_uptime_seconds", "Seconds since the node started")
        uptime.add_metric([], status.uptime_ms / 1000)
        yield uptime
        rebuilding = GaugeMetricFamily(
            "quoit_rebuilding", "1 while the node gets damaged data again from its peers"
        )
        rebuilding.add_metric([], int(bool(status.rebuilding)))
        yield rebuilding
        yield from _nodes(status)
        yield from _liveness(status)
        yield from _record(status)
        yield _missing_replicas(status)
        yield _voter_shortfall(status)
        yield from _vitals(status)
        yield from _encryption(status)
        for name, text, value in _SHARD_GAUGES:
            family = GaugeMetricFamily(name, text, labels=["shard"])
            for shard in status.every_shard:
                of_record = shard is status.record
                if of_record and name == "quoit_shard_keys":
                    continue  # The meta shard holds none of the clients' keys.
                if shard.role != "none" or name == "quoit_shard_has_leader":
                    family.add_metric(["record" if of_record else str(shard.id)], value(shard))
            yield family
        for key, (name, text) in _COUNTERS.items():
            counter = CounterMetricFamily(name, text)
            counter.add_metric([], status.counters.get(key, 0))
            yield counter
        for key, text in _CACHES.items():
            yield GaugeMetricFamily(f"quoit_{key}", text, status.counters.get(key, 0))


def _labelled(status: NodeStatus) -> list[tuple[str, PeerStatus]]:
    """Each node with its label. Of several samples with the same labels, Prometheus would keep only one."""
    labels = labels_of({peer.id: peer.name for peer in status.peers})
    return [(labels[peer.id], peer) for peer in status.peers]


def _nodes(status: NodeStatus) -> Iterator[Metric]:
    up = GaugeMetricFamily(
        "quoit_node_up", "1 if this node is connected to the other one", labels=["node"]
    )
    silence = GaugeMetricFamily(
        "quoit_node_silence_seconds", "Time since the other node's last message", labels=["node"]
    )
    for label, peer in _labelled(status):
        up.add_metric([label], int(peer.connected))
        if peer.heard_ms_ago >= 0:
            silence.add_metric([label], peer.heard_ms_ago / 1000)
    yield up
    yield silence


def _vitals(status: NodeStatus) -> Iterator[Metric]:
    vitals = status.vitals
    traffic, machine = vitals.traffic, vitals.machine
    commands = CounterMetricFamily(
        "quoit_commands",
        "Commands that clients sent to this node: write, read or other",
        labels=["kind"],
    )
    commands.add_metric(["write"], traffic.writes)
    commands.add_metric(["read"], traffic.reads)
    commands.add_metric(["other"], traffic.commands - traffic.writes - traffic.reads)
    yield commands
    yield GaugeMetricFamily("quoit_clients", "Open connections of clients", traffic.clients)
    yield _histogram(
        "quoit_command_duration_seconds",
        "Histogram of the time from a request to its reply; a sample, without blocking commands",
        traffic.latency,
        traffic.latency_us,
    )
    yield _histogram(
        "quoit_log_sync_duration_seconds",
        "Histogram of the time of a synced write of the log",
        vitals.syncs,
        vitals.syncs_us,
    )
    yield GaugeMetricFamily("quoit_disk_free_bytes", "Free space on the node's disk", machine.free)
    yield GaugeMetricFamily("quoit_disk_size_bytes", "Size of the node's disk", machine.disk)
    yield GaugeMetricFamily("quoit_disk_used_bytes", "Size of the data directory", machine.used)


def _histogram(name: str, text: str, counts: Sequence[int], sum_us: int) -> Metric:
    """Every second bucket is enough here. Their bounds begin with 1, 2.5 and 5."""
    buckets = [
        (str(BOUNDS_US[place] / 1e6), sum(counts[: place + 1]))
        for place in range(0, len(BOUNDS_US), 2)
    ]
    return HistogramMetricFamily(name, text, [*buckets, ("+Inf", sum(counts))], sum_us / 1e6)


def _record(status: NodeStatus) -> Iterator[Metric]:
    nodes = GaugeMetricFamily(
        "quoit_cluster_nodes", "Nodes by their state in the cluster's record", labels=["state"]
    )
    for state in (JOINING, LIVE, DRAINING, DECOMMISSIONING, DEAD, REMOVED):
        nodes.add_metric([state], status.node_states.get(state, 0))
    yield nodes
    version = GaugeMetricFamily(
        "quoit_cluster_record_version", "Version of this node's copy of the cluster's record"
    )
    version.add_metric([], status.record_version)
    yield version
    epoch = GaugeMetricFamily("quoit_cluster_placement_epoch", "Version of the wanted placement")
    epoch.add_metric([], status.placement_epoch)
    yield epoch
    running = GaugeMetricFamily("quoit_cluster_jobs_running", "Jobs that are running")
    running.add_metric([], int(bool(status.job)))
    yield running


def _missing_replicas(status: NodeStatus) -> Metric:
    missing = GaugeMetricFamily(
        "quoit_shard_missing_replicas",
        "Voters on dead or removed nodes that have not been replaced yet",
        labels=["shard"],
    )
    # The status does not list removed nodes.
    alive = {peer.id for peer in status.peers if peer.state != PeerState.DEAD.value}
    for shard in status.every_shard:
        if shard.role != "none":
            name = "record" if shard is status.record else str(shard.id)
            missing.add_metric([name], sum(node not in alive for node in shard.replicas))
    return missing


def _voter_shortfall(status: NodeStatus) -> Metric:
    shortfall = GaugeMetricFamily(
        "quoit_shard_voter_shortfall",
        "How many voters must be added to reach `replication_factor`, as far as nodes can hold them",
        labels=["shard"],
    )
    for shard in status.every_shard:
        # A replica that is still being created may not know the voters.
        if shard.role != "none" and shard.replicas:
            name = "record" if shard is status.record else str(shard.id)
            shortfall.add_metric([name], max(0, status.wanted_replicas - len(shard.replicas)))
    return shortfall


def _encryption(status: NodeStatus) -> Iterator[Metric]:
    tls = status.tls
    yield GaugeMetricFamily(
        "quoit_tls_missing",
        "1 if other machines can reach the node, but it has no TLS for clients or for peers",
        int(bool(tls.missing)),
    )
    yield GaugeMetricFamily(
        "quoit_connections_without_tls",
        "Clients and peers that do not use TLS, although this node has it",
        tls.plain_clients + len(tls.plain_peers),
    )
    yield GaugeMetricFamily(
        "quoit_certificate_expires_seconds",
        "Time until the certificate that clients see expires; absent without TLS",
        tls.expires_s - int(time.time()) if tls.enabled else None,
    )


def _liveness(status: NodeStatus) -> Iterator[Metric]:
    phi = GaugeMetricFamily(
        "quoit_failure_detector_phi", "How surprising the peer's silence is", labels=["peer"]
    )
    states = GaugeMetricFamily(
        "quoit_peer_state",
        "1 for the state that this node assigns to the peer",
        labels=["peer", "state"],
    )
    for label, peer in _labelled(status):
        if peer.id != status.node_id:
            phi.add_metric([label], peer.phi)
            for state in PeerState:
                states.add_metric([label, state.value], int(peer.state == state.value))
    yield phi
    yield states
    lag = GaugeMetricFamily(
        "quoit_event_loop_lag_seconds",
        "Greatest delay of the event loop in the last 10 to 20 seconds",
    )
    lag.add_metric([], status.event_loop_lag_us / 1e6)
    yield lag
    health = GaugeMetricFamily(
        "quoit_local_health",
        "0 if the node is well; it multiplies its time-outs for peers by 1 + this",
    )
    health.add_metric([], status.local_health)
    yield health
    isolated = GaugeMetricFamily(
        "quoit_isolated", "1 if this node does not hear from a majority of the nodes"
    )
    isolated.add_metric([], int(status.isolated))
    yield isolated
    yield GaugeMetricFamily(
        "quoit_disk_is_full",
        "1 if the node has no room for new writes; it keeps some free space for itself",
        int(any(peer.full for peer in status.peers if peer.id == status.node_id)),
    )

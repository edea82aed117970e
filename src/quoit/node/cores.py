"""Creates a replica's agreement core, for Raft or Paxos, from what is on the disk."""

from typing import Any

from quoit.base.seams import Clock, Rng, Trace
from quoit.node.config import NodeConfig
from quoit.node.disk import Disk
from quoit.quorum.agreement import Agreement, HardState, SnapshotMeta
from quoit.quorum.config import CoreConfig
from quoit.quorum.members import Members
from quoit.raft.raft import Raft
from quoit.shard.state import ShardState
from quoit.storage.api import ShardRecovery, ShardUpdate

__all__ = ["build_core"]


def build_core(
    config: NodeConfig,
    clock: Clock,
    rng: Rng,
    trace: Trace,
    disk: Disk,
    members: Members,
    found: ShardRecovery,
    state: ShardState,
    *,
    fresh: bool,
) -> Agreement:
    """Create the core of one shard.

    found    what the log has of the shard
    state    the engine's state record; the shard had `members` then
    fresh    whether this replica has never run before

    The engine may be ahead of the log, if this node's last log write was not durable but a quorum's was. The
    log then starts again after the applied index. If the engine is behind the first entry of the log, it has
    lost flushed data. The replica is then incomplete, as it is while it receives a snapshot."""
    _check_log(disk, members, found, state)
    settings = CoreConfig(
        node_id=config.node_id,
        quorum=config.quorum,
        election_timeout_us=config.election_timeout_us,
        heartbeat_us=config.heartbeat_us,
        lease_enabled=config.lease_enabled,
        lease_us=config.lease_us,
        drift_ppm=config.drift_ppm,
    )
    remembered: dict[str, Any] = {
        "members": members,
        "hard_state": found.hard_state,
        "entries": found.entries,
        "loaded_from": found.loaded_from,
        "first": found.compacted,
        "applied": state.applied_index,
        "rng": rng,
        "reader": disk.log.reader(found.shard),
        "trace": trace,
        "now_us": clock.now_us(),
        "fresh": fresh,
        "damaged": found.damaged,
        "must_reach": found.must_reach,
        "must_term": found.must_term,
        "keeps_promises": found.keeps_promises,
    }
    core: Agreement
    if config.consensus == "paxos":
        # Few clusters use Paxos, so programs that use `memory:` should not wait for this import.
        from quoit.paxos.paxos import Paxos

        core = Paxos(settings, chosen=found.chosen, **remembered)
    else:
        core = Raft(settings, **remembered)
    core.incomplete = state.incomplete or state.applied_index < found.compacted[0]
    return core


def _last(found: ShardRecovery) -> tuple[int, int]:
    return (found.entries[-1].index, found.entries[-1].term) if found.entries else found.compacted


def _check_log(disk: Disk, members: Members, found: ShardRecovery, state: ShardState) -> None:
    applied, applied_term = state.applied_index, state.applied_term
    first = found.compacted[0]
    if applied > first:
        matches = (
            first < applied <= _last(found)[0]
            and found.entries[applied - first - 1].term == applied_term
        )
        if not matches:
            found.entries, found.chosen = [], 0
            found.compacted = (applied, applied_term)
            start = SnapshotMeta(applied, applied_term, members)
            disk.append(ShardUpdate(found.shard, None, [], start, None))
    if found.hard_state.term < applied_term:
        # The engine has an entry of a later term than the log knows, so the replica has reached that term. It
        # has not voted in it, because the log would contain the vote.
        found.hard_state = HardState(applied_term, 0)
        disk.append(ShardUpdate(found.shard, found.hard_state, [], None, None))

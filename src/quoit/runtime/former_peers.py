"""Keeps a member that has lost `nodes.json` and its copy from beginning a cluster of its own.

Without these files, a node takes the nodes in its settings for the founders, and computes the first members
of each shard from them. If that made it the only voter of a shard that others have, it would acknowledge
writes that they never get. The other files of the directory show whether there are such nodes.

They also keep a directory that has lost `node.json` from taking another number. Its record and its replicas
would pass for those of the cluster that it meets then.
"""

from contextlib import suppress
from pathlib import Path

import msgspec

from quoit.base.errors import BadRequest, Corruption
from quoit.base.slots import META_SHARD
from quoit.cluster.command import RECORD_KEY, record_in
from quoit.cluster.state import JOINING, REMOVED, ClusterState, decode_cluster
from quoit.data.effects import decode_effects
from quoit.node.config import NodeConfig
from quoit.node.first_placement import first_places
from quoit.quorum.agreement import CONFIG, EFFECTS
from quoit.quorum.members import decode_members
from quoit.runtime.disk import PatientDisk, RealDisk
from quoit.runtime.nesting import has_log
from quoit.runtime.own_records import read_log, voters_of
from quoit.runtime.record_file import RECORD_FILE, read_record
from quoit.runtime.spares import read_own
from quoit.shard.state import decode_state, state_key
from quoit.storage.api import Recovery
from quoit.storage.peer_marks import PeerMarks, read_peer_marks

__all__ = ["check_founders", "has_log", "has_served"]


def has_served(place: Path) -> bool:
    """Whether the engine or the log of the directory is from a cluster that has begun. Changes no data."""
    engine = read_own(place / "data")
    return RECORD_KEY in engine or _has_applied(engine) or _has_term(_log_in(place))


def check_founders(place: Path, config: NodeConfig) -> None:
    """Raise BadRequest if the node of this directory, which has no `nodes.json`, has been in a cluster with
    others, and would lead their shards alone with these settings, or if it had another number. Changes no
    data."""
    engine = read_own(place / "data")
    if not (has_log(place) or engine):
        return
    files, log = PatientDisk(str(place)), _log_in(place)
    records = _records(files, engine, log)
    if records and not any(record.node(config.node_id) for record in records):
        raise BadRequest(
            f"this data directory has the data of a cluster without node {config.node_id}; nothing was "
            "changed; give this node its own directory"
        )
    invents_shard = any(
        shard.replicas == (config.node_id,)
        and shard.id not in log.shards
        and state_key(shard.id) not in engine
        for shard in first_places(config)
    )
    if len(config.nodes) > 1 and not invents_shard:
        return
    others = sorted(_former_nodes(files, engine, log, records) - {0, config.node_id})
    if others:
        raise BadRequest(
            "this data directory has no nodes.json, but it was in a cluster with "
            f"node{'s' * (len(others) > 1)} {', '.join(map(str, others))}, and would lose writes if it "
            "began one of its own; nothing was changed; rename nodes.json.copy to nodes.json if it exists, "
            "or else copy nodes.json from another node of the cluster"
        )


def _log_in(place: Path) -> Recovery:
    return read_log(PatientDisk(str(place / "log"))) if has_log(place) else Recovery({})


def _has_applied(engine: dict[bytes, bytes]) -> bool:
    return any(decode_state(raw).applied_index for key, raw in engine.items() if key[:1] == b"!")


def _has_term(log: Recovery) -> bool:
    return any(shard.hard_state.term for shard in log.shards.values())


def _former_nodes(
    files: RealDisk, engine: dict[bytes, bytes], log: Recovery, records: list[ClusterState]
) -> set[int]:
    """The nodes of which the directory knows, unless they were removed. May contain 0."""
    nodes = {node for voters in voters_of(engine) for node in voters}
    for shard in log.shards.values():
        nodes.add(shard.hard_state.vote)
        for entry in shard.entries:
            if entry.kind == CONFIG:
                nodes.update(decode_members(entry.data).voters)
    # Founders that have only met have promised each other nothing.
    if records or _has_term(log):
        nodes.update((read_peer_marks(files) or PeerMarks()).marks)
    newest = max(records, key=lambda record: record.version, default=ClusterState())
    nodes.update(node.id for node in newest.nodes if node.state != JOINING)
    return nodes - {node.id for node in newest.nodes if node.state == REMOVED}


def _records(files: RealDisk, engine: dict[bytes, bytes], log: Recovery) -> list[ClusterState]:
    """The versions of the cluster's record in the engine, the log and the small files."""
    stored = [engine.get(RECORD_KEY)]
    meta = log.shards.get(META_SHARD)
    for entry in meta.entries if meta is not None else ():
        if entry.kind == EFFECTS and entry.data:
            stored.append(decode_effects(entry.data).items.get(RECORD_KEY))
    records = [decode_cluster(data) for data in map(record_in, stored) if data is not None]
    with suppress(Corruption):  # The node reports that later.
        if record := read_record(files):
            records.append(record)
    if copy := RECORD_FILE.left_behind(files):
        records.append(msgspec.json.decode(copy, type=ClusterState))
    return records

"""`nodes.json` in a data directory: the cluster as the node knows it, so that it finds the others after a
restart. A node that joins gets the same from the admin port.

The directory's identity (storage/identity.py) never changes, but this file grows with the cluster.
"""

from collections.abc import Iterable
from pathlib import Path
from typing import Any

import msgspec

from quoit.base.errors import BadRequest, Corruption
from quoit.base.seams import Disk
from quoit.cluster.state import REMOVED, ClusterState
from quoit.node.config import NodeConfig, PeerAddress
from quoit.runtime.disk import PatientDisk
from quoit.runtime.paths import exists, may_exist
from quoit.runtime.record_file import RECORD_FILE
from quoit.storage.identity import IDENTITY_FILE
from quoit.storage.kept_file import KeptFile

__all__ = [
    "NODES_FILE",
    "ClusterView",
    "completed",
    "config_of",
    "read_view",
    "view_file",
    "view_of",
    "with_recorded_moves",
    "without_removed",
    "write_view",
]


class ClusterView(msgspec.Struct, kw_only=True, forbid_unknown_fields=True):
    """What all nodes of a cluster have in common, and their addresses."""

    cluster_id: str
    founders: tuple[int, ...]
    """The nodes among which the shards were placed at creation."""
    founder_zones: tuple[str, ...] = ()
    """Their zones at creation, in the same order."""
    shards: int
    """The number of shards at creation."""
    replication_factor: int
    consensus: str
    quorum: str
    election_timeout_us: int
    heartbeat_us: int
    lease_enabled: bool
    lease_us: int
    """Length of leases, fixed at creation."""
    drift_ppm: int
    nodes: tuple[PeerAddress, ...]
    own: int = 0
    """The number of the node whose directory this is; 0 in older files."""


def view_of(config: NodeConfig, nodes: Iterable[PeerAddress]) -> ClusterView:
    """The cluster of the node with these settings, which now consists of `nodes`."""
    fields: dict[str, Any] = {
        "nodes": tuple(sorted(nodes, key=lambda node: node.id)),
        "own": config.node_id,
    }
    shared = [name for name in ClusterView.__struct_fields__ if name not in fields]
    return ClusterView(**fields, **{name: getattr(config, name) for name in shared})


def config_of(view: ClusterView, own: PeerAddress) -> NodeConfig:
    """The settings of the node `own` as far as its directory says them."""
    shared = {name: getattr(view, name) for name in view.__struct_fields__ if name != "own"}
    return NodeConfig(**shared, node_id=own.id)


def completed(config: NodeConfig, view: ClusterView | None) -> NodeConfig:
    """The settings of a node, completed with what its directory says of the cluster: the founders, the length
    of leases, and the nodes that joined after the settings were written. Without a view the cluster is new,
    and its founders are the nodes in `config`.

    Raises BadRequest if this node might vote for another leader before a lease ends."""
    lease_us = config.election_timeout_us if view is None else view.lease_us
    if config.election_timeout_us < lease_us:
        raise BadRequest(
            f"election_timeout_ms must be at least {lease_us // 1000}, as when the cluster was "
            "created: leaders hold leases for so long, and no other may be elected before they end"
        )
    config = msgspec.structs.replace(config, lease_us=lease_us)
    if view is None:
        if config.founders:
            return config
        founders = sorted(config.nodes, key=lambda node: node.id)
        return msgspec.structs.replace(
            config,
            founders=tuple(node.id for node in founders),
            founder_zones=tuple(node.zone for node in founders),
        )
    known = {node.id: node for node in view.nodes}
    given = [_updated(node, known.pop(node.id, None), config.node_id) for node in config.nodes]
    return msgspec.structs.replace(
        config,
        nodes=(*given, *known.values()),
        founders=view.founders,
        founder_zones=view.founder_zones,
    )


def without_removed(config: NodeConfig, view: ClusterView, record: ClusterState) -> NodeConfig:
    """The settings without the peers that the cluster has removed since the settings were written. The last
    node of a cluster must not count on them to repair its log (alone.py). Either file may be older than a
    peer's return, so both have to agree."""
    gone = {node.id for node in record.nodes if node.state == REMOVED}
    gone -= {config.node_id, *(node.id for node in view.nodes)}
    nodes = tuple(node for node in config.nodes if node.id not in gone)
    return msgspec.structs.replace(config, nodes=nodes)


def with_recorded_moves(config: NodeConfig, record: ClusterState) -> NodeConfig:
    """The settings with at least as many moves of this node as the record has. This file may have been lost
    or replaced, and peers prefer the address with more moves."""
    own, recorded = config.own, record.node(config.node_id)
    if recorded is None or recorded.moves <= own.moves:
        return config
    own = _updated(own, msgspec.convert(recorded, PeerAddress, from_attributes=True), own.id)
    nodes = tuple(own if node.id == own.id else node for node in config.nodes)
    return msgspec.structs.replace(config, nodes=nodes)


def _updated(given: PeerAddress, known: PeerAddress | None, own: int) -> PeerAddress:
    """A node as the settings describe it, with what else the directory knows of it."""
    if known is None:
        return given
    if given.id == own:
        # Only the settings say where this node is now.
        return msgspec.structs.replace(given, moves=known.moves + (known.place != given.place))
    return msgspec.structs.replace(
        given,
        name=known.name,
        zone=given.zone or known.zone,
        weight=known.weight,
        moves=known.moves,
    )


def _decode(data: bytes) -> ClusterView:
    try:
        return msgspec.json.decode(data, type=ClusterView)
    except msgspec.MsgspecError as error:
        raise Corruption(
            f"{NODES_FILE.name} cannot be read: {error}; take it from another node of the cluster, or "
            "remove it and start this one with the --peers with which the cluster was created"
        ) from None


NODES_FILE = KeptFile("nodes.json", _decode)


def read_view(disk: Disk) -> ClusterView | None:
    """The view in the directory, or None if there is none yet. Raises Corruption if it cannot be read."""
    if copy := _copy_that_counts(disk):
        return _decode(copy)
    return NODES_FILE.read(disk)


def view_file(directory: str | Path) -> Path | None:
    """The file that has the directory's view, or None if `read_view` would find none. Does not create the
    directory."""
    file, copy = Path(directory, NODES_FILE.name), Path(directory, f"{NODES_FILE.name}.copy")
    if may_exist(file):
        return file
    return copy if exists(copy) and _copy_that_counts(PatientDisk(str(directory))) else None


def _copy_that_counts(disk: Disk) -> bytes | None:
    """Once the node has been a part of a cluster, the copy counts instead of a missing file. Otherwise a
    member that starts without a list of peers would take itself for the only founder."""
    copy = NODES_FILE.left_behind(disk)
    is_member = copy is not None and {IDENTITY_FILE.name, RECORD_FILE.name} <= set(disk.list())
    return copy if is_member else None


def write_view(disk: Disk, view: ClusterView) -> None:
    """Replace the file atomically and durably."""
    NODES_FILE.write(disk, msgspec.json.format(msgspec.json.encode(view), indent=1))

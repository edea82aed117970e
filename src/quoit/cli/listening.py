"""Opens the ports of a new node before it writes anything and before it registers with a cluster.

The servers get the open sockets. If the sockets were closed and opened again, two nodes that start on one
machine at the same time could find the same free ports, and one of them would fail after it had received its
number.
"""

import errno
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

import msgspec

from quoit.base.errors import BadRequest, QuoitError
from quoit.cli.config import STRIDE, ServeConfig, is_exposed
from quoit.gateways.admin.access import is_loopback
from quoit.runtime.directory import check_unused
from quoit.runtime.disk import PatientDisk
from quoit.runtime.former_peers import has_log
from quoit.runtime.nodes_file import ClusterView, read_view, view_file
from quoit.runtime.paths import exists
from quoit.runtime.ports import Sockets, bind
from quoit.storage.identity import IDENTITY_FILE

__all__ = [
    "PORTS",
    "Unusable",
    "bind_ports",
    "close_all",
    "first_known",
    "known_cluster",
    "known_name",
    "open_ports",
    "ports_before",
]

PORTS = ("resp_port", "admin_port", "peer_port")
_TRIES = 100


class Unusable(QuoitError):
    """A port that the node needs is in use or cannot be opened. It may be free at the next start."""


def known_cluster(data_dir: str | Path) -> ClusterView | None:
    """The cluster to which the node with this data directory belongs, or None if the directory is new."""
    if view_file(data_dir) is None:
        return None
    # After a failed read, the copy would count, and it may be outdated.
    view = read_view(PatientDisk(str(data_dir)))
    with suppress(QuoitError):  # The node reports that when it opens the directory.
        # Somebody may have replaced a lost file with that of another node.
        if view is not None and view.own:
            own = _owner(Path(data_dir))
            if any(node.id == own for node in view.nodes):
                return msgspec.structs.replace(view, own=own)
    return view


def known_name(data_dir: str | Path, number: int) -> str:
    """The name with which this directory's node started last; "" if the directory is new or unreadable."""
    with suppress(QuoitError, OSError):
        if view := known_cluster(data_dir):
            return next((node.name for node in view.nodes if node.id == number), "")
    return ""


def _owner(directory: Path) -> int:
    """The number of the node in `node.json`, or in its copy if the node would restore that; otherwise 0."""
    disk = PatientDisk(str(directory))
    if stored := IDENTITY_FILE.read(disk):
        return stored.identity.node_id
    copy = IDENTITY_FILE.left_behind(disk) if has_log(directory) else None
    return int(msgspec.json.decode(copy)["identity"]["node_id"]) if copy else 0


def first_known(data_dir: str | Path, workers: int) -> tuple[int, ClusterView | None]:
    """The place, from 0, and the cluster of the first worker that belongs to one. Any of them may have failed
    to join, or have lost its directory."""
    for place in range(workers):
        if view := known_cluster(Path(data_dir, f"worker-{place + 1}")):
            return place, view
    return 0, None


def open_ports(
    config: ServeConfig, given: Collection[str], workers: int = 1
) -> tuple[ServeConfig, Sockets]:
    """Choose the node's ports. Returns the settings with these ports, and the open sockets if the node is
    new. Only nodes that join, or have joined, a cluster may get other ports than those in `config`, and only
    for ports that the user did not choose. `given` are the names of the settings that the user gave; a list
    of peers names all ports. Raises Unusable as `bind_ports` does."""
    if workers > 1:
        place, view = first_known(config.data_dir, workers)
        first = Path(config.data_dir, f"worker-{place + 1}")
    else:
        place, view, first = 0, known_cluster(config.data_dir), Path(config.data_dir)
    founds = not config.join if view is None else (config.node_id or view.own or 1) in view.founders
    if view is not None:
        _check_stopped(first)
        # A machine goes on without a worker that was stopped or removed.
        for number in range(place + 2, workers + 1):
            later = Path(config.data_dir, f"worker-{number}")
            with suppress(OSError):  # The worker reports that.
                if exists(later / "lock"):
                    _check_stopped(later)
    # Workers open their ports themselves if they found a cluster or are listed as peers.
    if workers > 1 and (founds or config.peers):
        return config, {}
    named = [name for name in PORTS if name in given or config.peers or founds]
    config, sockets = bind_ports(ports_before(config, named, view, place), named, workers)
    if view is not None:
        # A known node does not register again. While it reads its log, clients should connect to other nodes.
        # But it must not open its log for nothing: each start writes a record, and the peers compare how many
        # there are (node/rollback_guard.py).
        close_all(sockets)
        sockets = {}
    return config, sockets


def _check_stopped(data_dir: Path) -> None:
    """Raise Unusable while another process of this node runs, because that one still has the node's ports."""
    try:
        check_unused(data_dir)
    except BadRequest as error:
        raise Unusable(str(error)) from None


def ports_before(
    config: ServeConfig, named: Collection[str], view: ClusterView | None, place: int = 0
) -> ServeConfig:
    """The settings with the ports that the node had in its last run, except for those that are `named`. If
    `view` is that of the worker at `place`, they are the ports of the first worker."""
    own = next((node for node in view.nodes if node.id == view.own), None) if view else None
    if own is None:
        return config
    before = {name: getattr(own, name) - STRIDE * place for name in PORTS if name not in named}
    return msgspec.structs.replace(config, **before)


def bind_ports(
    config: ServeConfig, named: Collection[str], count: int = 1
) -> tuple[ServeConfig, Sockets]:
    """Open the first free ports. Returns the settings with these ports, and the sockets that listen on them.

    A port may differ from `config` only if the node listens on loopback and the user has not `named` the
    port, because users and firewalls rely on the ports that they know. The ports of worker k of `count` are
    10 * (k - 1) higher than those of the first. Raises Unusable if a port is in use that must not differ."""
    local = not is_exposed(config) and is_loopback(config.admin_host)
    free = [name for name in PORTS if local and name not in named]
    fixed = [name for name in PORTS if name not in free]
    if config.cluster_port:
        fixed.append("cluster_port")
    for shift in range(0, _TRIES * STRIDE, STRIDE):
        moved = {name: getattr(config, name) + shift for name in free}
        shifted = msgspec.structs.replace(config, **moved)
        sockets: Sockets = {}
        if all(
            _bind(shifted, name, place * STRIDE, sockets, must=name in fixed)
            for name in (*fixed, *free)
            for place in range(count)
        ):
            return shifted, sockets
        close_all(sockets)
    raise Unusable(
        f"there are no free ports from {config.resp_port}, {config.admin_port} and {config.peer_port} up; "
        "choose three with --resp-port, --admin-port and --peer-port"
    )


def close_all(sockets: Sockets) -> None:
    """Close the sockets and so release their ports."""
    for group in sockets.values():
        for one in group:
            one.close()


def _bind(config: ServeConfig, name: str, above: int, sockets: Sockets, *, must: bool) -> bool:
    """Open one port and add its sockets to `sockets`. Returns False if another process uses the port, or
    raises Unusable if it `must` be free."""
    host = config.admin_host if name == "admin_port" else config.listen or config.host
    port = getattr(config, name) + above
    try:
        sockets[port] = bind(host, port)
    except (OSError, OverflowError, UnicodeError) as error:
        taken = isinstance(error, OSError) and error.errno == errno.EADDRINUSE
        if taken and not must:
            return False
        flag = f"--{name.replace('_', '-')}"
        why = "is in use" if taken else f"cannot be used: {error}"
        other = "" if config.join else "; to join the cluster of a node that runs here, use --join"
        raise Unusable(
            f"port {port} of {host} {why}; nothing was changed; choose another one with {flag}{other}"
        ) from None
    return True

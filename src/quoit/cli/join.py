"""`quoit serve --join`. A new node gets its number and the cluster's settings from any node of the cluster.
It stores them in its data directory (runtime/nodes_file.py) for later starts."""

import os
import secrets
import sys
import time
from collections.abc import Collection, Iterable, Iterator
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from quoit.base.errors import BadRequest, QuoitError
from quoit.base.version import VERSION
from quoit.base.words import url_host
from quoit.cli import credentials
from quoit.cli.admin_client import AdminError, ask, fetch_status
from quoit.cli.config import WORKER, ServeConfig, parse_peer, peer_entry, secret_of
from quoit.cli.listening import known_cluster, known_name
from quoit.cli.password import without_password
from quoit.cli.trust import ask_as_newcomer, ask_own_cluster, own_authorities
from quoit.cluster.changes import EXPIRED_TOKEN
from quoit.cluster.record import WAS_REMOVED
from quoit.cluster.state import DEAD, JOINING, OBSERVERS_LEVEL, REMOVED, ClusterState
from quoit.node.config import PeerAddress
from quoit.runtime.directory import take_over
from quoit.runtime.disk import PatientDisk
from quoit.runtime.former_peers import has_served
from quoit.runtime.nodes_file import ClusterView, view_file, write_view
from quoit.runtime.output import write_now
from quoit.runtime.paths import exists
from quoit.runtime.record_file import RECORD_FILE, read_record, write_record
from quoit.storage.peer_marks import PeerMark, PeerMarks, read_peer_marks, write_peer_marks
from quoit.storage.small_file import read_file, replace_file
from quoit.wire.handshake import join_proof, secrets_in

__all__ = [
    "NotNow",
    "check_new",
    "failure_kind",
    "is_removed",
    "is_shut_out",
    "joined",
    "must_refuse_plain",
    "recorded_zone",
]

_PATIENCE_S = 15.0
_RETRY_S = 0.3
_ANSWER_S = 10.0
_REPLACING_S = 2 * _ANSWER_S
"""A join that removes a predecessor takes four proposals instead of two. After each one, the asked node may
wait seconds for its copy of the record."""
_NONCE = "join.nonce"
_TIMING = ("election_timeout_ms", "heartbeat_ms", "lease")
"""The settings that a node gets from the cluster only if it has none of its own."""


class NotNow(BadRequest):
    """The node could not join, because no node answered or the cluster's record had no leader."""


def failure_kind(error: AdminError | OSError | ValueError) -> type[BadRequest]:
    """The exception to raise for a failed request to the node at `--join`: NotNow if a later attempt may
    succeed, and BadRequest after a refusal or for a malformed address."""
    if isinstance(error, AdminError):
        return NotNow if error.status in (503, 504) else BadRequest
    return BadRequest if isinstance(error, PermissionError | ValueError) else NotNow


def joined(config: ServeConfig, given: Collection[str] = ()) -> ServeConfig:
    """The settings, completed with those of the cluster if the node joins one, or has joined one. `given` are
    the names of the settings that the user gave. Raises BadRequest if no node of the cluster answers, or if
    it refuses this node."""
    view = known_cluster(config.data_dir)
    known = view is not None
    own = {name: getattr(config, name) for name in _TIMING if name in given}
    if config.observer:
        _check_observer(config, view)
    if view is None:
        if not config.join:
            return msgspec.structs.replace(config, node_id=config.node_id or 1)
        check_new(Path(config.data_dir), config.node_id)
        view, name = _ask_for_number(config)
        config = msgspec.structs.replace(config, node_id=view.own, name=name)
    elif not config.node_id:
        config = msgspec.structs.replace(config, node_id=view.own or 1)
    if known:
        name = config.name or known_name(config.data_dir, config.node_id)
        config = msgspec.structs.replace(config, name=name)
        _return_if_recommissioned(config, view)
    if known and config.node_id in view.founders:
        if config.join and not config.peers and _was_always_alone(config.data_dir, view):
            raise BadRequest(
                f"{config.data_dir} holds the data of another cluster, and two clusters cannot be merged; to "
                "join a cluster, give this node an empty --data-dir; to use this data, leave out --join"
            )
        return _with_timing(_with_own_entry(_with_original_settings(config, view)), view, own)
    if config.cluster_id not in (ServeConfig().cluster_id, view.cluster_id):
        raise BadRequest(f"the cluster is {view.cluster_id!r}, not {config.cluster_id!r}")
    return _with_timing(_with_cluster_settings(config, view), view, own)


def must_refuse_plain(config: ServeConfig) -> bool:
    """Whether this node has no record yet, and the node at `join` says that the setting `plain` is off.
    False if that node does not answer: refusing could then cut this one off from peers without TLS."""
    if not config.join or _record_in(config.data_dir).nodes:
        return False
    try:
        status = ask_as_newcomer(config, partial(fetch_status, config.join))
    except (OSError, ValueError):
        return False
    # Older releases report no TLS, and a node without a record reports only its own settings.
    return bool(status.get("record_version")) and (status.get("tls") or {}).get("plain") is False


def _was_always_alone(data_dir: str, view: ClusterView) -> bool:
    """Whether the cluster never had another node. The record keeps those that were removed."""
    return max(len(view.nodes), len(view.founders), len(_record_in(data_dir).nodes)) == 1


def check_new(directory: Path, number: int = 0) -> None:
    """Raise BadRequest if this directory without nodes.json belongs to a node, and so cannot take a new
    number. One that has no data yet may ask again for the `number` that it had."""
    if (not number and exists(directory / "node.json")) or has_served(directory):
        raise BadRequest(
            f"{directory} has the data of a node, but no nodes.json; nothing was changed; copy "
            "nodes.json.copy, or nodes.json of another node, to that name, or empty the directory to join "
            "under a new number"
        )


def _with_timing(config: ServeConfig, view: ClusterView, own: dict[str, Any]) -> ServeConfig:
    """The settings with the timing that the user gave to this node (`own`) in place of that of the cluster.
    An election time-out that is shorter than the leases does not count."""
    election_ms = own.get("election_timeout_ms", 0)
    if election_ms * 1000 < view.lease_us:
        election_ms = config.election_timeout_ms
    return msgspec.structs.replace(
        config,
        election_timeout_ms=election_ms,
        heartbeat_ms=min(own.get("heartbeat_ms", config.heartbeat_ms), election_ms // 3),
        lease=own.get("lease", config.lease),
    )


def _check_observer(config: ServeConfig, view: ClusterView | None) -> None:
    """Raise BadRequest if this node cannot be an observer."""
    if view is None:
        if not config.join:
            raise BadRequest(
                "an observer needs a cluster; add --join with the admin address of a node"
            )
        return
    if view.own in view.founders or _has_joined_as_voter(config, view):
        raise BadRequest(
            f"{config.data_dir} belongs to a node that votes, which cannot become an observer; leave out "
            "--observer, or decommission the node (remove it, if it has never connected) and join with an "
            "empty --data-dir"
        )


def _has_joined_as_voter(config: ServeConfig, view: ClusterView) -> bool:
    """A node that has stopped before it got the cluster's record has to ask the others. If none answers, this
    warns and returns False, because an observer must be able to start before them."""
    record = read_record(PatientDisk(config.data_dir))
    if record is not None and (node := record.node(view.own)):
        return not node.observer
    for known in _ask_about(view.own, config, view):
        if _is_own_entry(known, config.data_dir, view):
            return not known.get("observer")
    write_now(
        sys.stderr,
        "quoit: warning: no node has confirmed that this one is an observer; if its first start lacked "
        "--observer, it will vote (see `quoit node ls`)\n",
    )
    return False


def _is_own_entry(entry: dict[str, Any], data_dir: str, view: ClusterView) -> bool:
    """Whether this entry of a cluster's record describes this node. `--join` may name another cluster, which
    has its own node with this number. An entry has the nonce until its node connects."""
    nonce = read_file(PatientDisk(data_dir), _NONCE)
    if nonce and nonce.decode(errors="replace") == entry.get("request"):
        return True
    place = (entry["id"], entry["host"], entry["peer_port"])
    return any((node.id, node.host, node.peer_port) == place for node in view.nodes)


def _ask_about(own: int, config: ServeConfig, view: ClusterView) -> Iterator[dict[str, Any]]:
    """This node's entry in the cluster's record, from each other node that answers."""
    others = [_admin_of(one) for one in view.nodes if one.id != own and one.admin_port]
    authorities = partial(own_authorities, config, view.cluster_id)
    for admin in filter(None, (config.join, *others)):
        request = partial(ask, admin, f"/v1/nodes/{own}?number")
        # The log is not set up yet. A line would go to standard output, and a worker would count as started.
        with suppress(AdminError, OSError, ValueError):
            yield ask_own_cluster(request, authorities)["record"]


def is_shut_out(data_dir: str, machine: Iterable[str]) -> bool:
    """Whether the cluster has removed this directory's node, or has refused it for good. False if that cannot
    be read. `machine` are the directories of all workers, because one that cannot start never hears of its
    removal."""
    with suppress(QuoitError, OSError):
        if view := known_cluster(data_dir):
            if is_removed(view.own, machine):
                return True
            disk = PatientDisk(data_dir)
            marks = read_peer_marks(disk)
            return bool(marks and marks.refused) or _knows_removal(disk, view.own)
    return False


def is_removed(number: int, directories: Iterable[str]) -> bool:
    """Whether the newest copy of the record in these directories says that the node was removed."""
    node = _newest_record(directories).node(number)
    return node is not None and node.state == REMOVED


def recorded_zone(directories: Collection[str]) -> str:
    """The zone that the cluster's record gives to the first of these workers that is still a member; "" if
    there is none, or if that cannot be read."""
    record = _newest_record(directories)
    for directory in directories:
        with suppress(QuoitError, OSError):
            view = known_cluster(directory)
            if view and (node := record.node(view.own)) and node.state != REMOVED:
                return node.zone
    return ""


def _newest_record(directories: Iterable[str]) -> ClusterState:
    return max(map(_record_in, directories), key=lambda one: one.version, default=ClusterState())


def _record_in(data_dir: str) -> ClusterState:
    """The directory's copy of the cluster's record; an empty one if it has none that can be read."""
    with suppress(QuoitError, OSError):
        if Path(data_dir, RECORD_FILE.name).exists():
            return read_record(PatientDisk(data_dir)) or ClusterState()
    return ClusterState()


def _knows_removal(disk: PatientDisk, own: int) -> bool:
    record, marks = read_record(disk), read_peer_marks(disk)
    node = record.node(own) if record is not None else None
    removed = node is not None and node.state == REMOVED
    return removed or (marks is not None and WAS_REMOVED in marks.refused)


def _return_if_recommissioned(config: ServeConfig, view: ClusterView) -> None:
    """Forget that the cluster has removed this node, if `quoit node recommission` has taken it back since.

    The directory remembers a removal, because the other nodes refuse a removed node. If none of them answers
    here, or none knows that the node was taken back, the start fails as before."""
    disk, own = PatientDisk(config.data_dir), config.node_id
    if not _knows_removal(disk, own):
        return
    record, marks = read_record(disk), read_peer_marks(disk)
    node = record.node(own) if record is not None else None
    entries = _ask_about(own, config, view)
    if node is not None and node.state == REMOVED:
        # The cluster has the address from the removal, or that of a later start which ended when it found the
        # removal in the log. Any other one belongs to a node of another cluster, which `--join` may name.
        places = [(one.host, one.peer_port) for one in view.nodes if one.id == own]
        places.append((node.host, node.peer_port))
        entries = (one for one in entries if (one["host"], one["peer_port"]) in places)
    known = None
    for known in entries:
        if known["state"] == REMOVED:
            continue  # It may not have the newest record.
        if record is not None and node is not None and node.state == REMOVED:
            back = msgspec.structs.replace(node, state=DEAD)
            nodes = tuple(back if one is node else one for one in record.nodes)
            write_record(disk, msgspec.structs.replace(record, nodes=nodes))
        if marks is not None and WAS_REMOVED in marks.refused:
            write_peer_marks(disk, msgspec.structs.replace(marks, refused=""))
        return
    if known is None:
        write_now(
            sys.stderr,
            "quoit: warning: no node has answered whether this one was taken back; if it was, give --join "
            "an admin address that this machine can reach (see the setting admin_host)\n",
        )


def _admin_of(node: PeerAddress) -> str:
    host = url_host(node.host)
    return f"{host}:{node.admin_port}"


def _with_original_settings(config: ServeConfig, view: ClusterView) -> ServeConfig:
    """The settings of a founder that starts again. Those with default values are replaced by the values with
    which the cluster was created."""
    default = ServeConfig()
    begun = {
        "cluster_id": view.cluster_id, "shards": view.shards, "consensus": view.consensus,
        "replication_factor": view.replication_factor, "quorum": view.quorum,
        "election_timeout_ms": view.election_timeout_us // 1000, "drift_ppm": view.drift_ppm,
    }  # fmt: skip
    left_out = {
        name: value
        for name, value in begun.items()
        if getattr(config, name) == getattr(default, name)
    }
    return msgspec.structs.replace(config, **left_out)


def _with_own_entry(config: ServeConfig) -> ServeConfig:
    """Add this node to the list of peers if that names only others. The list may be older than the node."""
    if not config.peers or any(parse_peer(text).id == config.node_id for text in config.peers):
        return config
    return msgspec.structs.replace(config, peers=[*config.peers, _own_entry(config)])


def _own_entry(config: ServeConfig) -> str:
    ports = (config.peer_port, config.resp_port, config.admin_port)
    return peer_entry(PeerAddress(config.node_id, config.name, config.host, *ports, config.zone))


def _ask_for_number(config: ServeConfig) -> tuple[ClusterView, str]:
    """Ask the cluster for this node's number and name, and store them so that a restart does not lose them.
    Returns the cluster's view and the name."""
    try:
        answer = ask_as_newcomer(config, partial(ask, config.join, "/v1/cluster"))
        view = msgspec.convert(answer, ClusterView)
        if config.node_id:
            _check_number(config.node_id, fetch_status(config.join))
        if config.cluster_id not in (ServeConfig().cluster_id, view.cluster_id):
            raise BadRequest(f"the cluster is {view.cluster_id!r}, not {config.cluster_id!r}")
        replaced = _predecessor(config, view)
        assigned = _register(config, view.cluster_id, replaced)
    except PermissionError as error:
        raise BadRequest(str(error)) from None
    except AdminError as error:
        # After an unknown outcome (504), the stored nonce gives the next attempt the same number.
        raise failure_kind(error)(f"the cluster does not let this node join: {error}") from None
    except (OSError, ValueError) as error:
        raise failure_kind(error)(
            f"no node of a cluster answers at {without_password(config.join)}: {error}; give --join the "
            "admin address of a running node, such as 127.0.0.1:7400"
        ) from None
    # Store the address as well. If this start fails and the next one uses another address, the node then
    # knows that it has moved.
    ports = (config.peer_port, config.resp_port, config.admin_port)
    own = PeerAddress(assigned["id"], assigned["name"], config.host, *ports, config.zone)
    others = [node for node in view.nodes if node.id not in (own.id, replaced)]
    mine = msgspec.structs.replace(view, own=own.id, nodes=(*others, own))
    _store(config, mine, assigned.get("directories", {}))  # Older releases send none.
    return mine, assigned["name"]


def _store(config: ServeConfig, view: ClusterView, directories: dict[str, int]) -> None:
    """Make the directory that of a member. Raises BadRequest if a `file:` client has created a store there
    while the cluster was asked. With this view, that store would pass for the cluster's node 1."""
    data_dir = config.data_dir
    with take_over(Path(data_dir)) as lock, ExitStack() as stack:
        stack.callback(lock.release)
        # Without `node_id`, the directory had no node.json before. A killed server may have left only that.
        is_claimed = not config.node_id and exists(Path(data_dir, "node.json"))
        if is_claimed or view_file(data_dir) is not None:
            raise BadRequest(
                f"a store has appeared in {data_dir} during the start, so node {view.own} cannot use it; if "
                "the disk was mounted late, start the node again; otherwise stop the programs that open the "
                "directory, and move its files away"
            )
        disk = PatientDisk(data_dir)
        _note_directories(disk, directories)
        write_view(disk, view)


def _note_directories(disk: PatientDisk, directories: dict[str, int]) -> None:
    """Store which data directories the members have. Otherwise this node would trust a member that returns
    without its disk, and refuse the real directory afterwards (node/rollback_guard.py).

    This replaces all earlier marks, which an attempt to join another cluster may have left."""
    marks = {int(node): PeerMark(number, life=0, synced=0) for node, number in directories.items()}
    before = read_peer_marks(disk) or PeerMarks()
    write_peer_marks(disk, msgspec.structs.replace(before, marks=marks))


def _own_nonce(data_dir: str) -> str:
    """The random text that identifies this directory's request to join. It is durable before the request is
    sent. If the answer is lost, the node gets the same number again, and nobody else does."""
    disk = PatientDisk(data_dir)
    nonce = (read_file(disk, _NONCE) or b"").decode(errors="replace")
    if not nonce:
        nonce = secrets.token_hex(16)
        replace_file(disk, _NONCE, nonce.encode())
    return nonce


def _predecessor(config: ServeConfig, view: ClusterView) -> int:
    """With `auto_join`, the number of the node that had this host and peer port before; otherwise 0. A node
    that is still joining may be this one, after a start that has failed. Of several nodes, the last one here
    is most likely the newest that is not dead yet."""
    found = []
    for node in view.nodes if config.auto_join else ():
        if (node.host, node.peer_port) == (config.host, config.peer_port):
            state = ask(config.join, f"/v1/nodes/{node.id}?number")["record"]["state"]
            if state != JOINING:
                found.append((state not in (DEAD, REMOVED), node.id))
    return max(found)[1] if found else 0


def _register(config: ServeConfig, cluster_id: str, replaces: int) -> dict[str, Any]:
    """Register with the cluster and return the number and name that it assigns. Waits while the cluster's
    record has no leader."""
    disk = PatientDisk(config.data_dir)
    may_be_recorded = bool(read_file(disk, _NONCE))
    body = {
        "id": config.node_id, "name": config.name, "host": config.host, "version": VERSION,
        "peer_port": config.peer_port, "resp_port": config.resp_port,
        "admin_port": config.admin_port, "token": config.join_token, "zone": config.zone,
        "weight": config.weight, "nonce": _own_nonce(config.data_dir),
    }  # fmt: skip
    if WORKER in os.environ and "." in config.join_token:
        if not (config.join.startswith("https://") or credentials.known.authorities()):
            body["token"] = ""  # It gives access to the secret, which this machine has already.
    if replaces:
        body["replaces"] = replaces
    if config.observer:
        body["observer"] = True  # Older releases refuse a request with this field.
    # While the secret is changed, the files of the nodes differ, but each has this one's first line.
    all_lines = secret_of(config, cluster_id)
    secret = secrets_in(all_lines)[0]
    timeout_s = _REPLACING_S if replaces else _ANSWER_S
    deadline = time.monotonic() + _PATIENCE_S
    while True:
        body["proof"] = join_proof(secret, cluster_id, body)
        try:
            assigned: dict[str, Any] = ask(config.join, "/v1/nodes", body, timeout_s)
            return assigned
        except AdminError as error:
            # An error without a code comes from a proxy, which may have lost the node's answer.
            may_be_recorded |= not error.code
            if error.code == "WRONG_SECRET" and secret != all_lines:
                secret = all_lines  # Releases before protocol 8 take them for one secret.
                continue
            if WORKER in os.environ and body["token"] and EXPIRED_TOKEN in str(error):
                # The machine may have joined with this token long ago. The cluster's secret is enough.
                body["token"] = ""
                continue
            if config.observer and error.status == 400 and "observer" in str(error):
                raise BadRequest(
                    f"an observer needs level {OBSERVERS_LEVEL}, but the node at {config.join} runs an older "
                    "release; upgrade the cluster first"
                ) from None
            if error.status == 503 and time.monotonic() <= deadline:
                time.sleep(_RETRY_S)
                continue
            if not may_be_recorded and (error.status < 500 or error.status == 503):
                # The cluster has not recorded it. Copies of this machine would share it, and get one number.
                disk.remove(_NONCE)
                disk.sync_directory()
            raise


def _check_number(number: int, status: dict[str, Any]) -> None:
    """Raise BadRequest if another node has this number. Two nodes with one number would break each other's
    promises."""
    free = "leave --node-id out, and the cluster gives this node a free one"
    for peer in status["peers"]:
        if peer["id"] == number and peer["connected"]:
            raise BadRequest(
                f"node {number} runs already ({peer['name']} at {peer['host']}); {free}"
            )
    for shard in status["shards"]:
        if number in shard["replicas"]:
            raise BadRequest(
                f"node {number} keeps shard {shard['id']}, but this data directory is empty; give it "
                f"its own directory, or {free}"
            )


def _with_cluster_settings(config: ServeConfig, view: ClusterView) -> ServeConfig:
    peers = list(config.peers)
    named = {parse_peer(text).id for text in peers}
    if config.node_id not in named:
        peers.insert(0, _own_entry(config))
    others = [one for one in view.nodes if one.id != config.node_id and one.id not in named]
    for entry in map(peer_entry, others):
        # Another node's invalid host must not keep this one from starting. It stays known from nodes.json.
        with suppress(BadRequest):
            parse_peer(entry)
            peers.append(entry)
    return msgspec.structs.replace(
        config,
        cluster_id=view.cluster_id,
        peers=peers,
        shards=view.shards,
        replication_factor=view.replication_factor,
        consensus=view.consensus,
        quorum=view.quorum,
        election_timeout_ms=view.election_timeout_us // 1000,
        heartbeat_ms=view.heartbeat_us // 1000,
        lease=view.lease_enabled,
        drift_ppm=view.drift_ppm,
    )

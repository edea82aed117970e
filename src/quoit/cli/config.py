"""Settings of `quoit serve`. Flags take precedence over QUOIT_* variables, these over a TOML file, and that
over the defaults. An unknown key is an error, because a misspelt safety setting must not be ignored.

Secrets can be given as files (`password_file`, `secret_file`, QUOIT_PASSWORD_FILE), so that they appear
neither in `ps` nor in the environment of child processes. If one source has both, the file takes precedence.
"""

import codecs
import io
import os
import re
import tomllib
from collections.abc import Callable
from pathlib import Path
from typing import Annotated, Any, Literal

import msgspec
from typer import Option

from quoit.base.errors import BadRequest
from quoit.base.limits import REPLICAS_MAX
from quoit.cli.nearest import did_you_mean
from quoit.detector.settings import DetectorSettings
from quoit.gateways.admin.access import is_loopback
from quoit.node.config import NodeConfig, PeerAddress
from quoit.placement.ring import WEIGHT_MAX
from quoit.quorum.members import MODES
from quoit.runtime.options import NodeOptions
from quoit.runtime.paths import expanded

__all__ = [
    "SECRET_CHARACTERS_MIN", "STRIDE", "WORKER", "ServeConfig", "is_exposed", "load", "merged",
    "node_options", "parse_peer", "peer_entry", "secret_of", "settled", "typed",
]  # fmt: skip

WORKER = "QUOIT_WORKER"
"""This variable marks a process that `quoit serve --workers` has started (cli/workers.py)."""
STRIDE = 10
"""The distance between the ports of neighbouring nodes on one machine."""
NOT_SETTINGS = (
    "QUOIT_ADMIN",
    "QUOIT_CA",
    "QUOIT_COLOR",
    "QUOIT_CONFIG",
    "QUOIT_URL",
    "QUOIT_USER",
    WORKER,
)
"""QUOIT_ variables that are not settings of a node."""
_OF_A_SERVICE = re.compile(
    r"QUOIT_(.+_)?(SERVICE_HOST|SERVICE_PORT(_.+)?|PORT_\d+_(TCP|UDP|SCTP)(_(PROTO|PORT|ADDR))?)"
)
"""Kubernetes describes each service in the environment of every pod. A service named `quoit` or `quoit-admin`
gets these variables, and also QUOIT_PORT or QUOIT_ADMIN_PORT, with a URL as its value."""
_ZONE = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,63}")
_TLS_NAME = re.compile(
    r"(\*\.)?([\w-]{1,63}\.)*[\w-]{1,63}\.?|[0-9A-Fa-f]*:[0-9A-Fa-f.]*:[0-9A-Fa-f:.]*"
)
SECRET_CHARACTERS_MIN = 16
_VITAL = (
    ("password", "password_file"),
    ("secret", "secret_file"),
    ("key", "key_file", "key_command"),
    ("data_dir",),
)
"""Settings that must not get lost unnoticed, each with all of its forms."""


class ServeConfig(msgspec.Struct, kw_only=True, forbid_unknown_fields=True):
    """All settings of `quoit serve`. Each one is declared only here: its `Option` makes the flag and its line
    in `quoit serve --help`, and the text under it goes into docs/reference/settings.md."""

    name: Annotated[str, Option(help="Name of the node. [default: nID]")] = ""
    """The node's name in the output of commands. By default it is `n` and the node's number."""
    node_id: Annotated[int, Option(help="Number of the node. [default: 1]")] = 0
    """The node's number in the cluster, from 1. With 0, a node that joins gets a free number, and any other
    node is 1."""
    workers: Annotated[int, Option(help="Run this many nodes, numbered from --node-id up.")] = 1
    """The number of processes to start. Each one is a node, and their numbers begin at `node_id`."""
    zone: Annotated[
        str, Option(help="Failure domain, such as a rack. Replicas avoid sharing one.")
    ] = ""
    """The node's [zone](../how-to/change-a-cluster.md#zones-and-weights), such as its rack. By default each
    node is a zone of its own, and the workers of a machine are one zone."""
    weight: Annotated[
        float, Option(help="Share of the data, relative to other nodes. [default: 1]")
    ] = 1.0
    """The node's share of the data, relative to the weights of the other nodes. It does not count when the
    cluster is created."""
    data_dir: Annotated[str, Option(help="[default: quoit-data]")] = "quoit-data"
    """The directory for the node's data. It always belongs to the same node of the same cluster."""
    key: str = ""
    """The master key, of at least 32 characters, that
    [encrypts the data directory](../how-to/audit-and-erase.md#encrypt-a-data-directory)."""
    key_file: Annotated[str, Option(help="File with the key that encrypts the data.")] = ""
    """A file that contains the master key."""
    key_command: Annotated[str, Option(help="Shell command that prints that key.")] = ""
    """A shell command that prints the master key."""
    cluster_id: Annotated[str, Option(help="Cluster name. [default: local]")] = "local"
    """The cluster's name, which must be the same on every node."""
    secret: str = ""
    """The secret with which nodes prove that they belong to the cluster, the same on every node. It needs at
    least 16 characters if `host` is not a loopback address, and 32 for TLS. If it is empty, `cluster_id`
    takes its place, unless the node [secures itself](../how-to/encrypt-connections.md)."""
    secret_file: Annotated[str, Option(help="File with the cluster secret.")] = ""
    """A file that contains the secret. It has several lines while you
    [change the secret](../how-to/encrypt-connections.md#change-the-secret)."""
    host: Annotated[str, Option(help="Node address. [default: 127.0.0.1]")] = "127.0.0.1"
    """The address at which clients and other nodes reach this node. If it is not a loopback address and
    there is no password, the node [secures itself](../how-to/encrypt-connections.md). With 0.0.0.0, such a
    node tells the others its machine's host name."""
    listen: Annotated[str, Option(help="Address to listen on. [default: the host]")] = ""
    """The address on which the node listens for clients and other nodes. By default it is `host`, but a node
    that has secured itself listens on all addresses."""
    admin_host: Annotated[str, Option(help="Address for the admin API. [default: 127.0.0.1]")] = (
        "127.0.0.1"
    )
    """The address of the admin port. If it is not a loopback address, or once the user `default` has been
    changed, requests need a [log-in](../how-to/users.md#the-admin-port): a user and its password, or the
    password of `default` as a bearer token. `/livez` and `/readyz` need none. On a node that has secured
    itself, it is `listen` by default."""
    resp_port: Annotated[int, Option(help="Port for clients. [default: 7379]")] = 7379
    """The port for Redis clients."""
    admin_port: Annotated[int, Option(help="Port for HTTP. [default: 7400]")] = 7400
    """The HTTP port for the `quoit` command, health probes and Prometheus."""
    peer_port: Annotated[int, Option(help="Port for nodes. [default: 7401]")] = 7401
    """The port for the other nodes."""
    cluster_port: Annotated[
        int, Option(help="Port for clients of Redis Cluster, such as 7402. [default: none]")
    ] = 0
    """The port for [clients of Redis Cluster](../how-to/connect-redis-clients.md#cluster-mode). Give it to
    all nodes of a cluster or to none. With 0, the node has none."""
    peers: Annotated[
        list[str],
        Option(help="A node, as ID=HOST:PEER/RESP/ADMIN[@ZONE]. Repeat this for each node."),
    ] = []
    """`ID=HOST:PEERPORT[/RESPPORT[/ADMINPORT]][@ZONE]` for every node, including this one, with the address
    at which the others reach it. This node takes its own ports and its zone from the list, unless you also
    set them separately."""
    join: Annotated[str, Option(help="Join the cluster of the node with this admin address.")] = ""
    """The admin address of any node of a running cluster that this node should join. The node gets the
    cluster's settings from there. You need it only once, but a node that was away for long can use it again
    to find the others. If a default port is in use, a node on a loopback address takes the next free one."""
    join_token: Annotated[
        str,
        Option(
            "--join-token", "--token", help="Token from `quoit node token`, for another machine."
        ),
    ] = ""
    """A token from `quoit node token`. You need it only if the node that `join` names is on another
    machine, and this one does not have the cluster's secret."""
    auto_join: Annotated[
        bool, Option(help="Take the number of the host in --peers, or else join. [default: off]")
    ] = False
    """All nodes have [the same settings](../how-to/run-a-cluster.md#start-all-nodes-at-once), except `host`.
    A node whose `host` is in `peers` has the number of that entry. Any other node joins with the secret
    alone, and so does one that has lost its disk. A new cluster accepts only TLS, unless you set `plain`."""
    observer: Annotated[bool, Option(help="Join as a node that has all data but never votes.")] = (
        False
    )
    """Join as an [observer](../how-to/far-sites.md), which follows every shard but never votes or leads. The
    node stays one for good."""
    shards: Annotated[int, Option(help="Shards to create. [default: 1]")] = 1
    """At creation: the number of shards, up to 1024. Shards split by themselves, so there is seldom a reason
    to begin with more than one."""
    replication_factor: Annotated[
        int, Option(help="Replicas of each shard in a new cluster. [default: 3]")
    ] = 3
    """At creation: the [setting of the cluster](#settings-of-the-cluster) with this name."""
    password: Annotated[str, Option(help="Password that clients need.")] = ""
    """The password that clients must send with AUTH."""
    password_file: Annotated[str, Option(help="File with that password.")] = ""
    """A file that contains the password."""
    plain: Annotated[
        bool, Option(help="Use no TLS, for instance behind a proxy. [default: off]")
    ] = False
    """The node has no TLS, so everybody on the network can read passwords and data. It still needs a
    password. Give it to all nodes of a cluster or to none."""
    tls_cert_file: Annotated[str, Option(help="Your own certificate for clients and browsers.")] = (
        ""
    )
    """A file with [your own certificate](../how-to/encrypt-connections.md#use-your-own-certificate) and its
    chain, for clients and the admin port. The node reads it again when it changes."""
    tls_key_file: Annotated[str, Option(help="File with the key of that certificate.")] = ""
    """The file with its private key, unless that is in the same file."""
    tls_names: Annotated[
        list[str], Option(help="A further name for the node's certificate. Repeat this for each.")
    ] = []
    """Further host names and addresses at which clients reach the node, such as that of a load balancer. The
    node's own certificate always has `host` and the machine's name and addresses."""
    election_timeout_ms: Annotated[
        int, Option(help="Shortest silence that starts an election. [default: 300]")
    ] = 300
    """A follower that hears from no leader starts an election after one to two times this time. It must be
    at least three times `heartbeat_ms`, and not less than when the cluster was created."""
    heartbeat_ms: Annotated[
        int, Option(help="Time between a leader's heartbeats. [default: 60]")
    ] = 60
    """How often a leader sends a heartbeat. An idle node waits up to twice as long, but at most
    two fifths of `election_timeout_ms`."""
    lease: Annotated[
        bool, Option(help="Let leaders with a lease answer reads alone. [default: on]")
    ] = True
    """Leaders answer reads alone while they hold a lease. If this is off, each read waits for a majority."""
    drift_ppm: Annotated[
        int, Option(help="Largest clock drift, in millionths. [default: 10000]")
    ] = 10_000
    """At creation: how much faster or slower than real time a node's clock may run, in millionths. Leases
    rely on this."""
    digest_interval_s: Annotated[
        int, Option(help="Time between comparisons of replicas. [default: 600]")
    ] = 600
    """How often the replicas of a shard compare digests of their data. A node whose data differ stops."""
    dead_after_s: Annotated[
        int, Option(help="Declare a node dead after this silence. [default: 600]")
    ] = 600
    """At creation: the [setting of the cluster](#settings-of-the-cluster) with this name."""
    suspect_phi: Annotated[
        float, Option(help="Suspicion at which a silent node is probed. [default: 8]")
    ] = 8.0
    """How [surprising](../explanation/failure-detection.md#from-silence-to-a-verdict) a node's silence must
    be before this node asks others about it. A lower value finds failures faster, and is wrong more often."""
    cache_bytes: Annotated[int, Option(help="Memory for hot records. [default: 134217728]")] = (
        128 * 1024 * 1024
    )
    """The size of the cache for records that are used often."""
    consensus: Annotated[
        str, Option(help="Protocol of a new cluster: raft or paxos. [default: raft]")
    ] = "raft"
    """At creation: the [protocol](../explanation/raft-paxos-write-all.md), `raft` or `paxos`."""
    quorum: Annotated[
        str, Option(help="Who must accept a write, with paxos: majority or all replicas.")
    ] = "majority"
    """At creation: the replicas that must accept a write, `majority` or `all` (only with `paxos`)."""
    hold_level: Annotated[
        bool, Option(help="Keep the way back to the last release open. [default: off]")
    ] = False
    """As long as a node has this setting after an upgrade, the cluster writes nothing that the last release
    cannot read, so [you can go back](../how-to/upgrade.md#take-more-time)."""
    log_level: Annotated[
        Literal["debug", "info", "warning", "error"], Option(help="debug, info, warning or error")
    ] = "info"
    """The least severe messages to log: `debug`, `info`, `warning` or `error`."""
    log_format: Annotated[Literal["auto", "text", "json"], Option(help="auto, text or json")] = (
        "auto"
    )
    """`text`, `json` or `auto`, which means text on a terminal and JSON elsewhere."""
    stop_wait_s: Annotated[
        int, Option(help="After SIGTERM, stay this long while others need the node. [default: 0]")
    ] = 0
    """After SIGTERM, the node [goes on](../how-to/run-a-cluster.md#restart-nodes) for at most this time while
    a shard would accept no writes without it. With `workers`, nobody waits."""
    ready_file: Annotated[str, Option(help="Write this file once clients can connect.")] = ""
    """A file that the node writes when every shard has a leader, and removes when it stops."""


def load(
    flags: dict[str, Any], environment: dict[str, str] | None = None, file: str | None = None
) -> ServeConfig:
    """The settings from all sources. Raises BadRequest if they are invalid."""
    return settled(merged(flags, environment, file))


def merged(
    flags: dict[str, Any],
    environment: dict[str, str] | None = None,
    file: str | None = None,
    warn: Callable[[str], object] = lambda text: None,
) -> dict[str, Any]:
    """The values from all sources, without defaults. Raises BadRequest for unknown settings. Calls `warn` if
    an empty variable cancels a vital setting of the file, as happens when a template lacks a value."""
    values = _from_file(expanded(file)) if file else {}
    in_file = dict(values)
    variables = _from_environment(dict(os.environ if environment is None else environment))
    given = {key: value for key, value in flags.items() if value is not None}
    _override(values, variables)
    _override(values, given)
    for names in _VITAL:
        cancelled = any(map(in_file.get, names)) and not any(map(values.get, names))
        if cancelled and given.keys().isdisjoint(names):
            empty = next(name for name in names if name in variables)
            warn(f"QUOIT_{empty.upper()} is empty, which cancels the {names[0]} in {file}")
    return values


def settled(given: dict[str, Any]) -> ServeConfig:
    """The settings for the given values, with defaults for all others. Raises BadRequest if they are
    invalid."""
    config = typed(given)
    _check(config)
    return config


def typed(given: dict[str, Any]) -> ServeConfig:
    """Like `settled`, but it checks only the types of the values."""
    values = dict(given)
    files = ("secret_file", "password_file", "ready_file", "tls_cert_file", "tls_key_file")
    for key in ("data_dir", *files):
        if isinstance(values.get(key), str):
            values[key] = expanded(values[key])
    for key in ("secret", "password"):
        if values.get(f"{key}_file"):
            values[key] = _read(str(values[f"{key}_file"])).strip()
    _fill_from_own_entry(values)
    for key in ("name", "cluster_id"):
        if not _is_utf8(str(values.get(key, ""))):
            raise BadRequest(f"{key} must be UTF-8")
    try:
        return msgspec.convert(values, ServeConfig, strict=False)
    except (msgspec.ValidationError, UnicodeError) as error:
        raise BadRequest(f"a setting is invalid: {error}") from None


def _is_utf8(text: str) -> bool:
    return text.encode("utf-8", "replace").decode() == text


def _override(values: dict[str, Any], by: dict[str, Any]) -> None:
    # A password also replaces the password file of a source with lower precedence.
    for key in ("secret", "password"):
        if key in by or f"{key}_file" in by:
            values.pop(f"{key}_file", None)
    values.update(by)


def _from_file(path: str) -> dict[str, Any]:
    try:
        values = tomllib.loads(_read(path, marked=True))
    except tomllib.TOMLDecodeError as error:
        raise BadRequest(f"{path} is not TOML: {error}") from None
    for key in values:
        if key not in ServeConfig.__struct_fields__:
            near = did_you_mean(key, ServeConfig.__struct_fields__)
            raise BadRequest(f"{path}: there is no setting {key!r}.{near}")
    return values


def _is_of_a_service(key: str, text: str) -> bool:
    """Whether Kubernetes has set the variable, and not the user."""
    return bool(_OF_A_SERVICE.fullmatch(key)) or (key.endswith("_PORT") and "://" in text)


def _from_environment(environment: dict[str, str]) -> dict[str, Any]:
    values: dict[str, Any] = {}
    for key, text in sorted(environment.items()):
        if not key.startswith("QUOIT_") or key in NOT_SETTINGS or _is_of_a_service(key, text):
            continue
        name = key[6:].lower()
        if name not in ServeConfig.__struct_fields__:
            known = [f"QUOIT_{field.upper()}" for field in ServeConfig.__struct_fields__]
            raise BadRequest(f"there is no setting {key}.{did_you_mean(key, known)}")
        is_list = name in ("peers", "tls_names")
        values[name] = [part.strip() for part in text.split(",")] if is_list else text
    return values


def _read(path: str, *, marked: bool = False) -> str:
    """The text of a file. A `marked` one is UTF-8, or what its byte order mark says. In a secret such a mark
    stays, because clusters have derived their certificates from it."""
    try:
        data = Path(path).read_bytes()
        wide = data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
        encoding = ("utf-16" if wide else "utf-8-sig") if marked else None
        text = io.TextIOWrapper(io.BytesIO(data), encoding).read()
    except (OSError, UnicodeDecodeError) as error:
        raise BadRequest(f"{path} cannot be read: {error}") from None
    if not text and Path(path).is_fifo():
        # After damage to its disk, a node starts again by itself with the same command. It must not do so
        # without its password, or in the default directory.
        raise BadRequest(
            f"{path} is an empty pipe; what was in it can be read only once: use a file"
        )
    return text


def _fill_from_own_entry(values: dict[str, Any]) -> None:
    for text in values.get("peers") or []:
        peer = parse_peer(str(text))
        if str(peer.id) == str(values.get("node_id", 1)):
            values.setdefault("peer_port", peer.peer_port)
            values.setdefault("resp_port", peer.resp_port)
            values.setdefault("admin_port", peer.admin_port)
            if peer.zone and not values.get("zone"):
                values["zone"] = peer.zone


def _check(config: ServeConfig) -> None:
    _check_exposure(config)
    if config.tls_key_file and not config.tls_cert_file:
        raise BadRequest("tls_key_file needs its certificate; set tls_cert_file as well")
    if config.plain and (config.tls_cert_file or config.tls_names):
        raise BadRequest("plain means no TLS; leave it out, or tls_cert_file and tls_names")
    for name in config.tls_names:
        if not _TLS_NAME.fullmatch(name):
            raise BadRequest(f"{name!r} in tls_names is neither a host name nor an address")
    if config.consensus not in ("raft", "paxos"):
        raise BadRequest(f"consensus must be raft or paxos, not {config.consensus!r}")
    if config.quorum not in MODES:
        raise BadRequest(f"quorum must be {' or '.join(MODES)}, not {config.quorum!r}")
    if config.quorum != "majority" and config.consensus != "paxos":
        raise BadRequest(
            f"quorum {config.quorum!r} needs another protocol: quoit serve --consensus paxos "
            f"--quorum {config.quorum}"
        )
    if config.heartbeat_ms < 1 or config.heartbeat_ms * 3 > config.election_timeout_ms:
        raise BadRequest("election_timeout_ms must be at least three times heartbeat_ms")
    bounds = {
        "node_id": (0, 65_535), "workers": (1, 64), "shards": (1, 1024),
        "replication_factor": (1, REPLICAS_MAX), "drift_ppm": (0, 500_000),
        "digest_interval_s": (1, 1_000_000), "dead_after_s": (1, 1_000_000), "suspect_phi": (0.5, 100),
        "cache_bytes": (0, 1 << 40), "stop_wait_s": (0, 1_000_000), "resp_port": (1, 65_535),
        "admin_port": (1, 65_535), "peer_port": (1, 65_535), "cluster_port": (0, 65_535),
    }  # fmt: skip
    for name, (low, high) in bounds.items():
        if not low <= getattr(config, name) <= high:
            raise BadRequest(f"{name} must be between {low} and {high}")
    if not 0 < config.weight <= WEIGHT_MAX:
        raise BadRequest(f"weight must be above 0 and at most {WEIGHT_MAX}")
    if config.zone and not _ZONE.fullmatch(config.zone):
        raise BadRequest(
            f"a zone must be a short name of letters, digits and . _ -, not {config.zone!r}"
        )
    ports = [config.resp_port, config.admin_port, config.peer_port]
    if config.cluster_port:
        ports.append(config.cluster_port)
    if len(dict.fromkeys(ports)) < len(ports):
        raise BadRequest(f"the ports must differ from one another, not {ports}")


def is_exposed(config: ServeConfig) -> bool:
    """Whether other machines may reach the ports for clients and nodes."""
    return not (is_loopback(config.host) and is_loopback(config.listen or config.host))


def _check_exposure(config: ServeConfig) -> None:
    for name in ("host", "listen", "admin_host"):
        address = config.listen or config.host if name == "listen" else getattr(config, name)
        if not is_loopback(address) and not config.password:
            flag = f"--{name.replace('_', '-')}"
            raise BadRequest(
                f"other machines can reach {name} {address}, but no password is set; "
                "use one of these:\n"
                f"  quoit serve {flag} 127.0.0.1\n"
                f"  quoit serve {flag} {address} --password-file FILE\n"
                f"  QUOIT_PASSWORD_FILE=FILE quoit serve {flag} {address}"
            )
    exposed = is_exposed(config) and (
        len(config.peers) > 1 or config.workers > 1 or bool(config.join)
    )
    if exposed and len(config.secret) < SECRET_CHARACTERS_MIN:
        raise BadRequest(
            f"nodes that other machines can reach need a cluster secret of at least "
            f"{SECRET_CHARACTERS_MIN} characters:\n"
            "  openssl rand -hex 32 > quoit.secret    (once; the same file on every node)\n"
            "  quoit serve --secret-file quoit.secret ..."
        )


def parse_peer(text: str) -> PeerAddress:
    """Parse `ID=HOST:PEERPORT[/RESPPORT[/ADMINPORT]][@ZONE]`. An IPv6 address needs brackets. Raises
    BadRequest."""
    try:
        number, _, address = text.partition("=")
        address, at, zone = address.partition("@")
        place, *others = address.split("/")
        host, _, port = place.rpartition(":")
        defaults = [str(ServeConfig().resp_port), str(ServeConfig().admin_port)]
        resp, admin = others + defaults[len(others) :]
        if not host or int(number) < 1 or (at and not _ZONE.fullmatch(zone)):
            raise ValueError(text)
        return PeerAddress(
            int(number), f"n{int(number)}", host.strip("[]"), int(port), int(resp), int(admin), zone
        )
    except ValueError:
        raise BadRequest(
            f"{text!r} is not a valid peer; write ID=HOST:PEERPORT/RESPPORT/ADMINPORT, "
            "such as 1=10.0.0.1:7401/7379/7400; @ZONE may follow"
        ) from None


def peer_entry(peer: PeerAddress) -> str:
    """`peer` in the format that `parse_peer` reads."""
    host = f"[{peer.host}]" if ":" in peer.host else peer.host
    zone = f"@{peer.zone}" if peer.zone else ""
    return f"{peer.id}={host}:{peer.peer_port}/{peer.resp_port}/{peer.admin_port}{zone}"


def secret_of(config: ServeConfig, cluster_id: str) -> bytes:
    """The secret that the cluster's nodes share. A cluster without one must be on a single machine. Its name
    then takes the place of the secret, and keeps its nodes from talking to those of another cluster."""
    return (config.secret or cluster_id).encode("utf-8", "surrogateescape")


def node_options(config: ServeConfig) -> NodeOptions:
    """The options for the runtime. `peers` has the addresses that other nodes use, so this node's own entry
    may differ from the address on which it listens (0.0.0.0, or a mapped port)."""
    config = msgspec.structs.replace(config, node_id=config.node_id or 1)
    name = config.name or f"n{config.node_id}"
    peers = [parse_peer(text) for text in config.peers]
    numbers = [peer.id for peer in peers]
    if len(dict.fromkeys(numbers)) < len(numbers):
        raise BadRequest(f"a node is listed twice among the peers: {sorted(numbers)}")
    if peers and config.node_id not in numbers:
        raise BadRequest(f"node {config.node_id} is not among its own peers {sorted(numbers)}")
    if not peers:
        ports = (config.peer_port, config.resp_port, config.admin_port)
        peers = [PeerAddress(config.node_id, name, config.host, *ports, config.zone)]
    own = next(peer for peer in peers if peer.id == config.node_id)
    if own.zone != config.zone:
        entry = peer_entry(msgspec.structs.replace(own, zone=config.zone))
        raise BadRequest(
            f"node {config.node_id} is in zone {config.zone!r}, but the list of peers does not say so; write "
            f"{entry} in the list of every node"
        )
    own = msgspec.structs.replace(own, name=name, weight=config.weight)
    peers = [own, *(peer for peer in peers if peer.id != own.id)]
    node = NodeConfig(
        node_id=config.node_id,
        cluster_id=config.cluster_id,
        nodes=tuple(sorted(peers, key=lambda peer: peer.id)),
        shards=config.shards,
        consensus=config.consensus,
        quorum=config.quorum,
        replication_factor=config.replication_factor,
        election_timeout_us=config.election_timeout_ms * 1000,
        heartbeat_us=config.heartbeat_ms * 1000,
        lease_enabled=config.lease,
        drift_ppm=config.drift_ppm,
        digest_interval_us=config.digest_interval_s * 1_000_000,
        hold_level=config.hold_level,
        cluster_port=config.cluster_port,
        detector=DetectorSettings(
            dead_after_us=config.dead_after_s * 1_000_000, phi_threshold=config.suspect_phi
        ),
    )
    return NodeOptions(
        node=node,
        secret=secret_of(config, config.cluster_id),
        data_dir=config.data_dir,
        host=config.listen or config.host,
        peer_port=config.peer_port,
        cache_bytes=config.cache_bytes,
    )

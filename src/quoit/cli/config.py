"""Loads and checks the settings of `quoit serve`, which serve_config.py declares. Flags take precedence over
QUOIT_* variables, these over a TOML file, and that over the defaults. An unknown key is an error, because a
misspelt safety setting must not be ignored.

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
from typing import Any

import msgspec

from quoit.base.choices import wanted_choices
from quoit.base.errors import BadRequest
from quoit.base.limits import REPLICAS_MAX
from quoit.base.words import url_host
from quoit.cli.nearest import did_you_mean
from quoit.cli.serve_config import ServeConfig
from quoit.detector.settings import DetectorSettings
from quoit.gateways.admin.access import is_loopback
from quoit.node.config import NodeConfig, PeerAddress
from quoit.placement.ring import WEIGHT_MAX
from quoit.quorum.members import MODES
from quoit.runtime.options import NodeOptions
from quoit.runtime.paths import expanded

__all__ = [
    "JOINER", "SECRET_CHARACTERS_MIN", "STRIDE", "WORKER", "ServeConfig", "is_exposed", "load", "merged",
    "node_options", "parse_peer", "peer_entry", "secret_of", "settled", "typed",
]  # fmt: skip

WORKER = "QUOIT_WORKER"
"""This variable marks a process that `quoit serve --workers` has started (cli/workers.py)."""
JOINER = "joiner"
"""The value of that variable for a worker that must not create a store (`may_found` in workers.py)."""
STRIDE = 10
"""The distance between the ports of neighbouring nodes on one machine."""
NOT_SETTINGS = (
    "QUOIT_ADMIN",
    "QUOIT_CA",
    "QUOIT_COLOR",
    "QUOIT_CONFIG",
    "QUOIT_SOURCE_PASSWORD",
    "QUOIT_TARGET_PASSWORD",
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
    an empty variable cancels a vital setting of the file, as happens when a template lacks a value, or if
    a variable replaces its directory, as those of the files in deploy/ do."""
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
    wanted, used = in_file.get("data_dir"), variables.get("data_dir")
    if wanted and used and "data_dir" not in given and Path(str(wanted)) != Path(used):
        warn(
            f"the data are in {used}, because QUOIT_DATA_DIR overrules the data_dir {wanted} in {file}"
        )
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
        if wanted := wanted_choices(ServeConfig, error):
            name, choices = wanted
            raise BadRequest(f"{name} must be {choices}, not {values[name]!r}") from None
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
        # Flags and variables cannot contain one.
        if key.endswith(("_dir", "_file", "_command")) and "\0" in str(values[key]):
            raise BadRequest(f"{path}: {key} must not contain a null character")
    return values


def _is_of_a_service(key: str, text: str) -> bool:
    """Whether Kubernetes has set the variable, and not the user."""
    return bool(_OF_A_SERVICE.fullmatch(key)) or (key.endswith("_PORT") and "://" in text)


def _is_for_others(key: str, text: str) -> bool:
    """Whether the variable has another purpose than a setting. If WORKER has a value that no supervisor gives
    it, the user has misspelled QUOIT_WORKERS, and the node would ignore its key and its stored password."""
    if key == WORKER:
        return text in ("1", JOINER)
    return key in NOT_SETTINGS or _is_of_a_service(key, text)


def _from_environment(environment: dict[str, str]) -> dict[str, Any]:
    values: dict[str, Any] = {}
    for key, text in sorted(environment.items()):
        if not key.startswith("QUOIT_") or _is_for_others(key, text):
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
    peers = values.get("peers")
    for text in peers if isinstance(peers, list | tuple) else ():  # `typed` reports other types.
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
        "replication_factor": (1, REPLICAS_MAX), "drift_ppm": (0, 499_999),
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
    host = url_host(peer.host)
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

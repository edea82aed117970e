"""Derives the settings of a machine's workers from those of the machine.

Worker k (1 to N) has the number `node_id` + k - 1, the directory DATA_DIR/worker-k, and the machine's zone.
Its ports are 10 * (k - 1) higher than the machine's, unless a list of peers names other ones.
"""

import hashlib
import os
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from itertools import zip_longest
from pathlib import Path
from socket import gethostname
from typing import Any

import msgspec

from quoit.base.errors import BadRequest, Corruption, QuoitError
from quoit.cli.config import STRIDE, ServeConfig, node_options, parse_peer, peer_entry, settled
from quoit.cli.join import is_removed, recorded_zone
from quoit.cli.listening import (
    PORTS,
    Unusable,
    bind_ports,
    close_all,
    first_known,
    known_cluster,
    known_name,
    open_ports,
)
from quoit.cluster.fields import unfit_zone
from quoit.node.config import PeerAddress
from quoit.runtime.directory import take_over
from quoit.runtime.disk import RealDisk
from quoit.runtime.nodes_file import ClusterView
from quoit.runtime.paths import exists, expanded, may_exist
from quoit.runtime.record_file import RECORD_FILE
from quoit.storage.small_file import replace_file

__all__ = [
    "Worker",
    "as_words",
    "check_directory",
    "check_files",
    "check_free",
    "remember_workers",
    "workers_of",
]

_NAME = "workers.json"
_FILES = ("config", "secret_file", "password_file", "tls_cert_file", "tls_key_file")
"""The settings that name a file which each worker reads."""
_DESCRIPTORS = ("/dev/stdin", "/dev/fd/", "/proc/self/fd/")


class Worker(msgspec.Struct, kw_only=True):
    """One worker process."""

    config: ServeConfig
    words: list[str]
    """The arguments with which `quoit serve` gets these settings."""
    place: int = 0
    """How many of the machine's workers come before this one, including those that are left out."""
    is_joiner: bool = False
    """Whether it is no founder of the machine's cluster, or the machine has started with `join`."""
    is_new: bool = True
    """Whether its directory had no data when the machine's start was checked."""

    @property
    def name(self) -> str:
        """The name in messages. A worker that has not joined yet is called after its directory."""
        return self.config.name or Path(self.config.data_dir).name


def workers_of(
    flags: Mapping[str, Any],
    values: Mapping[str, Any],
    warn: Callable[[str], object] = lambda text: None,
) -> list[Worker]:
    """The machine's workers. `flags` are the values from the command line, and `values` those from all
    sources (config.merged). Calls `warn` for each worker that is left out. Raises BadRequest if the workers
    cannot run side by side."""
    base = settled(dict(values))
    if not base.node_id:
        stored = _stored(Path(base.data_dir))
        # A start that has failed before any worker had a number decides nothing.
        names = _directories(stored)[: base.workers]
        used = any(_is_a_node(_parent_of_workers(base.data_dir) / name) for name in names)
        first = stored.node_id if stored is not None and used else int(not base.join)
        base = msgspec.structs.replace(base, node_id=first)
    base, sockets = open_ports(base, values, base.workers)
    # Each worker opens its own ports.
    close_all(sockets)
    listed = {peer.id: peer for peer in map(parse_peer, base.peers)}
    # A worker with the number 0 asks the cluster for its number.
    ours = [base.node_id + place if base.node_id else 0 for place in range(base.workers)]
    machine = f"n{base.node_id}" if base.node_id else _zone_of_host(base.peer_port)
    # A list of peers that has one of the workers must match the settings.
    is_listed = listed.keys() & (ours if base.node_id else _assigned(base))
    recorded = "" if base.zone or is_listed else _known_zone(base)
    zone = base.zone or recorded or base.name or machine
    known = check_directory(base)
    if listed:
        _check_listed(listed, ours, zone, partly=bool(base.join) or known)
    configs = []
    for place, number in enumerate(ours):
        directory = _unambiguous(Path(base.data_dir, f"worker-{place + 1}"), warn)
        usual = (known_name(directory, number) or f"n{number}") if number else ""
        own = {
            **values, "node_id": number, "workers": 1, "zone": zone,
            "name": f"{base.name}-{place + 1}" if base.name else usual,
            "data_dir": str(directory), "ready_file": f"{directory}.ready",
        }  # fmt: skip
        for port in PORTS:
            if port in values or number not in listed:
                own[port] = getattr(base, port) + STRIDE * place
        if base.cluster_port:
            own["cluster_port"] = base.cluster_port + STRIDE * place
        configs.append(settled(own))
    _check_ports(configs)
    joiners = _joiners(base, configs)
    strangers = [config for config in joiners if not _is_a_node(Path(config.data_dir))]
    peers: list[str] = []
    # Workers that got their numbers from the cluster have the list of nodes in their directories.
    if not listed and base.node_id and (known or not base.join):
        peers = [peer_entry(_address(config)) for config in configs if config not in strangers]
    copies = base.replication_factor if "replication_factor" in values else _usual_copies(base)
    begun = [config.data_dir for config in configs if _is_a_node(Path(config.data_dir))]
    # An emptied founder that has waited for the others has a new directory, but no record yet.
    empty = {one.node_id for one in configs if not may_exist(Path(one.data_dir, RECORD_FILE.name))}
    has_others = any(one.data_dir in begun and one.node_id not in listed for one in configs)
    # Founders wait only for each other, and would serve an empty store until another worker refuses them.
    would_found = (
        has_others and listed.keys() <= empty and not base.join and base.if_empty != "create"
    )
    workers = []
    for place, config in enumerate(configs):
        if config.data_dir not in begun and is_removed(config.node_id, begun):
            # The cluster refuses its number, and a failed start would stop the other workers.
            warn(f"{config.name} was removed from the cluster, so it is not started")
            continue
        if config in strangers and not base.join:
            # It would found a cluster of its own, and could never join this one.
            warn(f"{config.data_dir} has not joined the cluster, so it is not started; give --join")
            continue
        if would_found and config.node_id in listed and config.data_dir not in begun:
            warn(
                f"{config.data_dir} has no data, but the machine belongs to a cluster, so it is not started; "
                f"bring the directory back, or decommission {config.name}"
            )
            continue
        # The worker reads the file of settings at each restart, and `join` may be gone from it by then.
        is_joiner = bool(base.join) or config in joiners
        alone = bool(peers) and config not in strangers
        if alone:
            config = msgspec.structs.replace(config, peers=peers, replication_factor=copies)
        if not base.join and (alone or config.node_id in listed):
            node_options(config)
        is_new = config.data_dir not in begun
        words = _words({**flags, **_own_cluster(base)} if is_new else flags, config, alone)
        workers.append(
            Worker(config=config, words=words, place=place, is_joiner=is_joiner, is_new=is_new)
        )
    return workers


def _zone_of_host(peer_port: int) -> str:
    """The default zone of a machine without a name or number. A digest stands for a host name that is too
    long for a zone, or has other characters."""
    host = gethostname()
    if unfit_zone(f"{host}-{peer_port}"):
        host = hashlib.sha256(os.fsencode(host)).hexdigest()[:16]
    return f"{host}-{peer_port}"


def _unambiguous(directory: Path, warn: Callable[[str], object]) -> Path:
    """A worker's directory in a form that `expanded` leaves alone. Below a directory called `~`, a new worker
    would otherwise go to the home directory, away from the machine's password and encryption. One that an
    earlier release has put there stays, because it would start without its data."""
    if not str(directory).startswith("~"):
        return directory
    found = Path(expanded(str(directory)))
    if found == directory or not _is_a_node(found):
        return directory.absolute()
    warn(
        f"a worker has its data in {found}, where the password, secret and encryption of the machine's "
        f"directory do not apply; stop quoit serve, and move them to {directory.absolute()}"
    )
    return found


def _parent_of_workers(data_dir: str) -> Path:
    """DATA_DIR, unless an earlier release has put the workers into the home directory (see `_unambiguous`).
    That release may have created a single node in DATA_DIR afterwards, which must still start."""
    place = Path(data_dir)
    first = Path(expanded(str(place / "worker-1")))
    is_elsewhere = first.parent != place and _is_a_node(first) and not _is_a_node(place)
    return first.parent if is_elsewhere else place


def _cluster_of(base: ServeConfig) -> ClusterView | None:
    """The cluster to which the machine's workers belong, or None if all of them are new."""
    return first_known(_parent_of_workers(base.data_dir), base.workers)[1]


def _own_cluster(base: ServeConfig) -> dict[str, str]:
    """The flag that keeps a new worker from joining a cluster other than that of its machine."""
    if not base.join or base.cluster_id != ServeConfig().cluster_id:
        return {}
    view = _cluster_of(base)
    return {"cluster_id": view.cluster_id} if view else {}


def _assigned(base: ServeConfig) -> list[int]:
    """The numbers that the cluster has given to the machine's workers, as far as they can be read."""
    numbers = []
    for name in _directories(_Machine(base.node_id, base.workers)):
        with suppress(QuoitError, OSError):  # The worker reports that.
            if view := known_cluster(Path(base.data_dir, name)):
                numbers.append(view.own)
    return numbers


def _known_zone(base: ServeConfig) -> str:
    """The zone that the machine has in its cluster. A new worker in another one could get a second copy of a
    shard. Returns "" if the settings have to decide: a founder that has lost its nodes.json needs the zone
    with which the cluster was created."""
    names = _directories(_Machine(base.node_id, base.workers))
    directories = [str(Path(base.data_dir, name)) for name in names]
    has_views = all(exists(Path(one, "nodes.json")) for one in directories)
    return recorded_zone(directories) if base.join or has_views else ""


def _usual_copies(base: ServeConfig) -> int:
    """The replication factor with which the machine's cluster was created. That of a new one is 1, because
    all workers are on one machine, so more copies would not survive more failures."""
    view = _cluster_of(base)
    return 1 if view is None else view.replication_factor


def _joiners(base: ServeConfig, configs: list[ServeConfig]) -> list[ServeConfig]:
    """The workers that can get into the machine's cluster only by joining it, or have done so."""
    view = _cluster_of(base)
    if view is None:
        return [] if base.node_id else configs
    founders = _possible_founders(view, base.node_id)
    return [config for config in configs if config.node_id not in founders]


def _possible_founders(view: ClusterView, first: int) -> list[int]:
    """The founders that may be workers of the machine whose first number is `first`. A machine's founders all
    began in one zone."""
    zones = dict(zip_longest(view.founders, view.founder_zones))
    return [one for one in view.founders if first not in zones or zones[one] == zones[first]]


def check_files(values: Mapping[str, Any], warn: Callable[[str], object]) -> None:
    """Raise BadRequest if a setting names a descriptor of this process, as a shell's `<(...)` does. Workers
    do not inherit it, and would wait for ever for their own standard input. Call `warn` for a named pipe,
    which works only if its writer serves one reader after the other."""
    for name in _FILES:
        if str(values.get(name)).startswith(_DESCRIPTORS):
            raise BadRequest(f"workers cannot read {values[name]}; give {name} an ordinary file")
        with suppress(OSError):  # Whoever reads the file reports that.
            if values.get(name) and Path(expanded(values[name])).is_fifo():
                warn(
                    f"{values[name]} is a pipe, and each worker that starts waits until something is "
                    f"written to it; give {name} an ordinary file"
                )


def check_free(workers: list[Worker]) -> None:
    """Raise Unusable if a port of a new worker is in use. The others would found a cluster before that worker
    stops them, and the directory could then not join the one that has the port."""
    for worker in workers:
        if not _is_a_node(Path(worker.config.data_dir)):
            close_all(bind_ports(worker.config, PORTS)[1])


def _check_listed(
    listed: Mapping[int, PeerAddress], ours: Iterable[int], zone: str, *, partly: bool
) -> None:
    here = [number for number in ours if number in listed]
    absent = [number for number in ours if number not in listed]
    if absent and not partly:
        raise BadRequest(
            f"the workers are nodes {list(ours)}, but the list of peers lacks {absent}; list every "
            "worker of every machine"
        )
    if any(listed[number].zone != zone for number in here):
        entries = [peer_entry(msgspec.structs.replace(listed[one], zone=zone)) for one in here]
        raise BadRequest(
            "the list of peers must name one zone for all workers of a machine, or it could keep several "
            "copies of a shard; write on every node:\n  " + "\n  ".join(entries)
        )


def _check_ports(configs: list[ServeConfig]) -> None:
    taken: dict[int, str] = {}
    for config in configs:
        for name in (*PORTS, *(["cluster_port"] if config.cluster_port else [])):
            port = getattr(config, name)
            if port in taken:
                raise BadRequest(
                    f"{name} {port} of {config.name} is also {taken[port]}; worker k has ports "
                    f"{STRIDE} * (k - 1) above the first one's; choose others, or list the workers as peers"
                )
            taken[port] = f"the {name} of {config.name}"


def _address(config: ServeConfig) -> PeerAddress:
    return PeerAddress(
        config.node_id, config.name, config.host,
        config.peer_port, config.resp_port, config.admin_port, config.zone,
    )  # fmt: skip


def _words(flags: Mapping[str, Any], config: ServeConfig, alone: bool) -> list[str]:
    own = ["node_id", "name", "zone", "data_dir", "ready_file", "workers", *PORTS]
    # A worker may return with a release that does not know this flag. Without it, workers open no such port.
    if config.cluster_port:
        own.append("cluster_port")
    if alone:
        own += ["peers", "replication_factor"]
    return as_words({**flags, **{key: getattr(config, key) for key in own}})


def as_words(flags: Mapping[str, Any]) -> list[str]:
    """The flags as arguments of a command line."""
    words: list[str] = []
    for key, value in flags.items():
        flag = f"--{key.replace('_', '-')}"
        if value is True or value is False:
            words.append(flag if value else f"--no-{flag[2:]}")
        elif isinstance(value, list):
            for one in value:
                words += [flag, str(one)]
        else:
            words += [flag, str(value)]
    return words


# The machine's directory


class _Machine(msgspec.Struct, forbid_unknown_fields=True):
    """The content of workers.json: the workers whose data are in the directory."""

    node_id: int
    workers: int


def check_directory(config: ServeConfig) -> bool:
    """Whether DATA_DIR already has data of these workers. Raises BadRequest if it belongs to other workers or
    to a single node. Starting would then leave out nodes that have data, or create new ones beside them."""
    if not config.data_dir and config.workers == 1:
        raise BadRequest("data_dir is empty; name a directory, or leave the setting out")
    place = Path(config.data_dir)
    if config.workers > 1 and exists(place / "node.json"):
        raise BadRequest(
            f"{place} holds the data of a single node; start it without --workers, or give the workers "
            "another --data-dir"
        )
    found = _stored(place)
    parent = _parent_of_workers(config.data_dir)
    begun = any(may_exist(parent / name / "node.json") for name in _directories(found))
    if found is None or not begun:
        return False
    wanted = _Machine(config.node_id, config.workers)
    if found != wanted:
        if found.node_id == wanted.node_id and (
            config.join if found.workers < wanted.workers else _can_shrink(parent, found, wanted)
        ):
            return True
        if found.node_id:
            numbers = f" from node {found.node_id} up"
            flags = f"--node-id {found.node_id} --workers {found.workers}"
        else:  # The cluster has numbered them.
            numbers, flags = "", f"--workers {found.workers} and without --node-id"
        raise BadRequest(
            f"{place} holds the data of {found.workers} workers{numbers}; start them with {flags}; "
            "to add workers, also give --join with the address of another machine"
        )
    return True


def _can_shrink(place: Path, found: _Machine, wanted: _Machine) -> bool:
    """Whether the workers that `wanted` lacks are no part of the cluster, as after a failure to add them."""
    if wanted.workers == 1:
        return False  # A single node would use the machine's directory itself.
    if any(_is_a_node(place / name) for name in _directories(found)[wanted.workers :]):
        return False
    _, view = first_known(place, wanted.workers)
    if view is None:
        return False
    # A new cluster waits for all of its founders.
    founders = _possible_founders(view, found.node_id)
    numbers = range(found.node_id + wanted.workers, found.node_id + found.workers)
    return not (found.node_id and any(n in founders for n in numbers))


def _is_a_node(directory: Path) -> bool:
    """Whether the worker with this directory has run, or has got its number from the cluster."""
    return any(exists(directory / name) for name in ("node.json", "nodes.json"))


def _directories(machine: _Machine | None) -> list[str]:
    count = machine.workers if machine is not None else 0
    return [f"worker-{number}" for number in range(1, count + 1)]


def _stored(place: Path) -> _Machine | None:
    try:
        return msgspec.json.decode((place / _NAME).read_bytes(), type=_Machine)
    except (FileNotFoundError, NotADirectoryError):
        return None
    except msgspec.MsgspecError as error:
        raise Corruption(
            f"{place / _NAME} cannot be read: {error}; delete it, then start with the same --workers, and "
            "with --node-id and --join as at the machine's first start"
        ) from None
    except OSError as error:
        raise BadRequest(f"{place / _NAME} cannot be read: {error}") from None


def remember_workers(config: ServeConfig) -> None:
    """Store in DATA_DIR which workers it belongs to, before the first one starts. Raises DiskFault, or
    Unusable if other data have appeared there since `check_directory`."""
    place, machine = Path(config.data_dir), _Machine(config.node_id, config.workers)
    before = _stored(place)
    if before == machine:
        return
    _check_again(config)
    replace_file(RealDisk(config.data_dir), _NAME, msgspec.json.encode(machine) + b"\n")
    if before is None and exists(place / "lock"):
        # The server of a `file:` client may have looked for the file already. It has the lock since then.
        with suppress(OSError), take_over(place) as lock:
            lock.release()
    _check_again(config)


def _check_again(config: ServeConfig) -> None:
    try:
        check_directory(config)
    except BadRequest as error:
        raise Unusable(f"the directory has changed during the start: {error}") from None

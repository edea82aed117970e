"""Builds the directory of a new store from those of a cluster's remaining nodes, whose data it only reads."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from itertools import permutations
from pathlib import Path
from typing import TypeVar

import msgspec
from msgspec.structs import replace

from quoit.backup.create import Progress
from quoit.backup.errors import BackupError, Conflict, Incomplete, NoStore
from quoit.backup.new_store import build_store
from quoit.backup.survivors import Remains, Survivor, newest_record
from quoit.base.errors import BadRequest, Corruption, EngineDamaged
from quoit.base.seams import Disk
from quoit.base.slots import META_SHARD
from quoit.base.words import count
from quoit.cluster.state import ClusterState
from quoit.node.first_placement import first_places
from quoit.node.rollback_guard import HAD_REACHED, set_back_to
from quoit.runtime.descriptors import raise_limit
from quoit.runtime.directory import DirectoryLock
from quoit.runtime.disk import PatientDisk
from quoit.runtime.former_peers import has_log
from quoit.runtime.linked_engine import linked_engine
from quoit.runtime.manifest import check_current, check_manifest
from quoit.runtime.newest_tables import before_torn_record, has_marked_replica
from quoit.runtime.nodes_file import ClusterView, config_of, read_view, view_file
from quoit.runtime.own_records import is_behind, read_log
from quoit.runtime.paths import matching, may_exist, unambiguous
from quoit.runtime.quarantine import lacks_salvaged_data
from quoit.runtime.record_file import read_record
from quoit.runtime.sealed_directory import is_encrypted, is_sealed
from quoit.runtime.spares import read_own
from quoit.storage.engine import RocksEngine
from quoit.storage.identity import IDENTITY_FILE
from quoit.storage.peer_marks import PeerMarks, read_peer_marks

__all__ = ["Rescued", "Share", "rescue"]

_SHOWN = 8
_MARKS = "peers.json"
_T = TypeVar("_T")


class Share(msgspec.Struct):
    """How many slots came from a directory, and the Unix time of the newest write to them, or 0."""

    directory: str
    slots: int = 0
    newest_ms: int = 0


class Rescued(msgspec.Struct, frozen=True):
    """keys           the number of keys, including those that have expired since
    losses         what is known to be missing, for people
    needed_tls     whether `plain` was off in the old store; it is on in the new one
    was_encrypted  whether an old directory is encrypted, and the new one is not
    """

    keys: int
    shares: list[Share]
    losses: list[str]
    needed_tls: bool
    was_encrypted: bool


def rescue(
    sources: list[Path],
    directory: Path,
    *,
    accept_loss: bool = False,
    progress: Progress = lambda part, size: None,
) -> Rescued:
    """Build the store in a directory that is empty or missing. Raises QuoitError or OSError, and then the
    directory is as it was, except after NotDurable."""
    sources = [unambiguous(one) for one in sources]
    paths = list({path.resolve(): path for one in sources for path in _nodes_in(one)}.values())
    views = [_view(path) for path in paths]
    for path, view in zip(paths, views, strict=True):
        if view.cluster_id != views[0].cluster_id:
            raise Conflict(f"{paths[0]} and {path} belong to different clusters")
    raise_limit()  # The engine of each directory keeps hundreds of tables open.
    with ExitStack() as opened:
        survivors = [_open(*pair, opened) for pair in zip(paths, views, strict=True)]
        # Only these files show that a directory is an older copy, so a failed read is repeated.
        read = {node: read_peer_marks(PatientDisk(node.name)) for node in survivors}
        notes = {node: marks or PeerMarks() for node, marks in read.items()}
        _check_numbers(notes)
        remains = Remains(survivors, _witnesses(notes))
        if not remains.claims:
            raise BackupError("no directory has the whole data of any shard; restore a backup")
        sound = [node for node in survivors if node not in remains.forked]
        records = _records(sound) or _records(survivors)
        saved = max(records, key=lambda one: one.version, default=ClusterState())
        record = newest_record(sound, saved)
        found = _losses(remains, has_record=bool(records or record.nodes))
        losses = list(dict.fromkeys([*found, *_refusals(remains, read)]))
        if losses and not accept_loss:
            raise Incomplete("; ".join(losses))
        # The replacement of the first lost node may have switched this off. New nodes would get no data.
        record = replace(record, settings=replace(record.settings, rebalance=True))
        moment = max(claim.replica.end.moment for claim in remains.claims)
        keys = build_store(directory, lambda to: remains.write(to, progress), moment, record)
    shares = {str(path): Share(str(path)) for path in paths}
    for low, high, _, _, replica in remains.claims:
        share = shares[replica.node.name]
        share.slots += high + 1 - low
        share.newest_ms = max(share.newest_ms, replica.stamp_ms)
    was_encrypted = any(map(is_encrypted, paths)) and not is_encrypted(directory)
    return Rescued(keys, list(shares.values()), losses, not record.settings.plain, was_encrypted)


def _nodes_in(path: Path) -> list[Path]:
    """The directories of the nodes that were started with this data directory."""
    inner = path / "sealed" if is_sealed(path) else path
    places = matching(inner, "worker-*")
    workers = [one for one in places if is_sealed(one) or view_file(one) or has_log(one)]
    if is_sealed(path) and not (workers or view_file(inner) or has_log(inner)):
        raise NoStore(f"{path} is encrypted; start and stop its node once, which opens it")
    return [node for worker in workers for node in _nodes_in(worker)] or [inner]


def _read(read: Callable[[Disk], _T], directory: Path | str) -> _T:
    """Read a small file. An error names the directory, because all nodes have files of that name."""
    try:
        return read(PatientDisk(str(directory)))
    except (BadRequest, Corruption) as error:
        error.args = (f"{directory}: {error}",)
        raise


def _view(path: Path) -> ClusterView:
    view = _read(read_view, path) if view_file(path) else None
    if view is None and has_log(path):
        raise NoStore(
            f"{path} has the log of a node, but no nodes.json; nothing was built. Copy that file from "
            "another node of the cluster, or move the directory elsewhere to go on without its data"
        )
    if view is None:
        raise NoStore(f"{path} is not the data directory of a node")
    _read(IDENTITY_FILE.read, path)  # This refuses the directory of a newer release.
    return view


def _origins(node: Survivor) -> set[int]:
    """The origins of the users' shards, as far as the engine has them."""
    return {one.origin for shard, one in node.states.items() if one.origin and shard != META_SHARD}


def _check_numbers(notes: dict[Survivor, PeerMarks]) -> None:
    """Raise Conflict if one directory knows the node of another by a different directory's number, as
    node/rollback_guard.py would. A node that has lost its disk may have begun a store with the same
    `cluster_id`, and the origins of shards show that only after writes and a flush.

    Two directories with a common origin pass. One may have got a new number after losing `node.json`."""
    nodes = {Path(one.name): one for one in notes if one.states}
    origins = {path: _origins(one) for path, one in nodes.items()}
    owners: dict[Path, int] = {}
    numbers: dict[Path, dict[int, int]] = {}
    for path in origins:
        if stored := IDENTITY_FILE.read(PatientDisk(str(path))):
            marks = notes[nodes[path]].marks
            owners[path] = stored.identity.node_id
            numbers[path] = {node: mark.directory for node, mark in marks.items()}
            numbers[path][owners[path]] = stored.directory
    for path, other in permutations(owners, 2):
        node = owners[path]
        is_other = numbers[other].get(node) not in (None, numbers[path][node])
        if is_other and origins[path].isdisjoint(origins[other]):
            raise Conflict(
                f"{path} and {other} know different directories of node {node}, so one was created anew or "
                "belongs to another cluster; nothing was built. Leave that one out"
            )


def _open(path: Path, view: ClusterView, opened: ExitStack) -> Survivor:
    try:
        opened.callback(DirectoryLock(path).release)
    except BadRequest:
        raise Conflict(f"a node uses {path}; stop it first") from None
    if lacks_salvaged_data(path):
        raise BackupError(
            f"the data in {path} cannot be opened, because the node stopped while it was salvaging them. "
            "Start that node alone, so that it completes the salvage, and then stop it again"
        )
    data, log = path / "data", PatientDisk(str(path / "log"))
    engine = opened.enter_context(before_torn_record(data, lambda: read_log(log)))
    if engine is None:
        _check_newest(data, log)
        try:
            engine = opened.enter_context(linked_engine(data))
        except OSError:  # There may be no temporary directory.
            check_manifest(data)
            engine = opened.enter_context(closing(RocksEngine(str(data), read_only=True)))
    first = first_places(config_of(view, view.nodes[0]))
    return Survivor(str(path), engine, log, first)


def _check_newest(data: Path, log: PatientDisk) -> None:
    """Raise EngineDamaged if an earlier manifest has taken the place of the newest one, and the log cannot
    repeat the flushes that it lacks."""
    try:
        check_manifest(data, must_be_newest=True)
        check_current(data)
    except EngineDamaged:
        if has_marked_replica(data) or is_behind(read_log(log), read_own(data)):
            raise


def _witnesses(notes: dict[Survivor, PeerMarks]) -> dict[Survivor, list[Survivor]]:
    """Each survivor that was refused for a shorter log -> the unrefused ones that know of a longer one."""
    found = {}
    for node in notes:
        if point := set_back_to(notes[node].refused):
            number, last = point
            found[node] = [
                other
                for other, noted in notes.items()
                if not noted.refused and number in noted.marks and noted.marks[number].synced > last
            ]
    return found


def _records(survivors: list[Survivor]) -> list[ClusterState]:
    return [record for node in survivors if (record := _read(read_record, node.name))]


def _losses(remains: Remains, *, has_record: bool) -> Iterator[str]:
    if remains.missing:
        runs = [f"{low}-{high}" for low, high in remains.missing]
        more = f" and {count(len(runs) - _SHOWN, 'more range')}" if len(runs) > _SHOWN else ""
        yield f"no directory has the slots {', '.join(runs[:_SHOWN])}{more}"
    for claim in remains.claims:
        if claim.is_outdated:
            yield f"the slots {claim.low}-{claim.high} have only their data from before a split"
    for node in remains.damaged:
        yield f"the log of {node.name} is damaged or incomplete"
    for node, witness in remains.forked.items():
        yield (
            f"{node.name} may have gone on from an older copy, so {witness.name} counts, and the writes that "
            f"only {node.name} has are missing (to keep those instead, leave out {witness.name})"
        )
    for node in remains.ahead:
        yield f"the log of {node.name} goes further than the rescued data, but its own data cannot be used"
    for replica in (claim.replica for claim in remains.claims):
        kept = matching(Path(replica.node.name), "data.damaged-*")
        if any(may_exist(one / "lost.json") for one in kept):
            yield f"{replica.node.name} has lost keys to earlier damage"
    if not has_record:
        yield "no directory has record.json, with the users and the settings"


def _refusals(remains: Remains, read: dict[Survivor, PeerMarks | None]) -> Iterator[str]:
    """The losses that only the peers' marks show, because a refused start leaves a sound log. `read` has None
    for a file that is missing or damaged."""
    for node, marks in read.items():
        file = Path(node.name, _MARKS)
        if marks is None and may_exist(file):
            yield f"{file} cannot be read, so an older copy of a directory may pass for the newest"
    for node in (claim.replica.node for claim in remains.claims):
        if HAD_REACHED in (read[node] or PeerMarks()).refused:
            yield f"{node.name} was refused because it has lost the end of its log"

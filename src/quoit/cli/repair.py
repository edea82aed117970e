"""`quoit repair` opens the data directory of a node that has no peers and does not start after damage. It
says what is missing, and goes on without it if asked to."""

import os
import shutil
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager, redirect_stdout, suppress
from pathlib import Path
from stat import S_ISDIR, S_ISREG
from typing import TYPE_CHECKING, Annotated

import typer

from quoit.base.errors import BadRequest, Corruption, DataLost, DiskFault, EngineDamaged, QuoitError
from quoit.cli.shared import CONFLICT, FAILED, NOT_FOUND, fail, new_app, print_json, run_app
from quoit.runtime.paths import exists, expanded, may_exist, unambiguous

if TYPE_CHECKING:
    from quoit.cluster.state import ClusterState
    from quoit.node.config import NodeConfig
    from quoit.runtime.partial_flush import Versions
    from quoit.shard.bridging import Bridged
    from quoit.storage.api import Engine, Recovery

__all__ = ["main"]

app = new_app()

_KEPT = "before-repair"
"""The files as they were before a loss was accepted. It is a directory in the data directory."""
_NAMES = "collections.txt"
"""The file in it that names all collections that are in doubt."""
_PARTS = ("log", "data")
_FILES = ("lock", "start", "damage.json", "damage.json.new")
"""The files that a repair may create beside these folders."""
_OF_FSCK = "lost+found"
"""`log` or `data` has this folder if it is a whole disk. Only root may read it."""
_SHOWN = 10
_READERS = "The store begins a new history, so consumers of changes get GONE, and backups need a new place."


@app.command()
def repair(
    directory: Annotated[Path, typer.Argument(help="The node's data directory.")],
    accept_loss: Annotated[
        bool, typer.Option("--accept-loss", help="Go on without the changes that are missing.")
    ] = False,
    stop_at_gap: Annotated[
        bool,
        typer.Option(
            "--stop-at-gap",
            help="With --accept-loss: also give up all later changes of each shard that has a gap.",
        ),
    ] = False,
    json: Annotated[bool, typer.Option("--json", help="Machine-readable output.")] = False,
    read_data: Annotated[
        bool,
        typer.Option(
            "--read-data", help="First read all stored data, and fail if any are damaged."
        ),
    ] = False,
) -> None:
    """Check the log of a node without peers, and repair it. Example: quoit repair ./data

    \b
    Without --accept-loss, no acknowledged write is given up: the command only says what is missing.
    A node with peers needs no repair. Start it, and the others bring it up to date."""
    from quoit.runtime.process import private_files

    directory = unambiguous(Path(expanded(str(directory))))
    owned = _view_file(directory)
    if owned is None:
        from quoit.runtime.sealed_directory import why_no_node

        fail(NOT_FOUND, "NO_DIRECTORY", why_no_node(directory), as_json=json)
    _warn_of_links(directory)
    try:
        # The engine logs warnings, which structlog prints to standard output by default.
        with _for_owner(directory, owned), private_files(), redirect_stdout(sys.stderr):
            text = _repair(directory, accept_loss, stop_at_gap, read_data=read_data)
    except DataLost as error:
        fail(CONFLICT, "DATA_LOST", str(error), as_json=json)
    except EngineDamaged as error:
        hint = (
            "if you have just made this copy, make another one; otherwise restore a backup, or start the "
            "node, which salvages what it can when it reads the damaged part"
        )
        fail(FAILED, "NOT_REPAIRED", str(error), hint, as_json=json)
    except (QuoitError, OSError) as error:
        fail(FAILED, "NOT_REPAIRED", str(error), as_json=json)
    if json:
        print_json("Repair", {"directory": str(directory), "result": text})
    else:
        print(text)


def _warn_of_links(directory: Path) -> None:
    """People check their copies with this command."""
    for part in (directory / name for name in _PARTS):
        if os.path.islink(part):
            print(
                f"quoit: warning: {part} is a link to {os.path.realpath(part)}; if {directory} is a copy, "
                "opening it or using --accept-loss can damage the original, so copy again with cp -RL",
                file=sys.stderr,
            )
    mark = directory / "log" / "synced.mark"
    with suppress(OSError):
        if mark.stat().st_nlink > 1:
            print(
                f"quoit: warning: {mark} has another hard link, so writes to one of these directories keep "
                "the other from starting; make copies without hard links",
                file=sys.stderr,
            )


def _view_file(directory: Path) -> Path | None:
    from quoit.runtime.nodes_file import view_file

    try:
        return view_file(directory)
    except (QuoitError, OSError):
        return None


@contextmanager
def _for_owner(directory: Path, owned: Path) -> Iterator[None]:
    """Give the files that root has made to the node's user, who has the file `owned`. The node could not open
    them."""
    owner = owned.stat()
    # A killed repair leaves files of root, and `_give` would skip them once `_keep` has linked them.
    _give_all(directory, owner)
    try:
        yield
    finally:
        _give_all(directory, owner)


def _give_all(directory: Path, owner: os.stat_result) -> None:
    if os.geteuid() == 0 and owner.st_uid != 0:
        for place, folders, files, descriptor in os.fwalk(directory.resolve()):
            if Path(place) == directory.resolve():
                folders[:] = [n for n in folders if n in _PARTS or n.startswith(_KEPT)]
                files = [name for name in files if name in _FILES]
            for name in folders + files:
                _give(name, descriptor, owner, is_folder=name in folders)


def _give(name: str, place: int, owner: os.stat_result, *, is_folder: bool) -> None:
    """Change the owner of a file of root, but never that of a file elsewhere to which a link leads."""
    with suppress(FileNotFoundError):  # A node may be running already.
        found = os.stat(name, dir_fd=place, follow_symlinks=False)
        if found.st_uid == 0 and (is_folder or found.st_nlink == 1):
            os.chown(name, owner.st_uid, owner.st_gid, dir_fd=place, follow_symlinks=False)


def _repair(
    directory: Path, accept_loss: bool, stop_at_gap: bool, *, read_data: bool = False
) -> str:
    """Repair the directory, and return what happened as text for people."""
    from quoit.node.first_placement import first_places
    from quoit.runtime.alone import open_log
    from quoit.runtime.directory import take_over
    from quoit.runtime.disk import PatientDisk, RealDisk
    from quoit.runtime.manifest import check_manifest
    from quoit.runtime.nodes_file import config_of, read_view
    from quoit.runtime.quarantine import lacks_salvaged_data
    from quoit.runtime.record_file import RECORD_FILE, read_record
    from quoit.runtime.spares import SparedEngine
    from quoit.shard.bridging import Bridged
    from quoit.storage.history_files import read_wanted
    from quoit.storage.identity import IDENTITY_FILE

    bridged = Bridged()
    with take_over(directory) as lock:
        with suppress(Corruption):  # The node reports that. The log can be repaired all the same.
            # This refuses the directory of a newer release, whose records might pass for damage.
            IDENTITY_FILE.read(PatientDisk(str(directory)))
        view = read_view(PatientDisk(str(directory)))
        if view is None or len(view.nodes) > 1:
            raise BadRequest(
                "this command is only for a node without peers. If a majority of each shard's voters still "
                "have their data, the node needs no repair: start it, and they bring it up to date. If not, "
                "or if it is the only voter of a shard that stays damaged, it cannot go on alone: bring back "
                "a lost disk, or begin a new cluster from this directory (quoit rescue) or from a backup "
                "(quoit backup restore)"
            )
        if lacks_salvaged_data(directory):
            raise BadRequest(
                "the node stopped while it was salvaging damaged data; nothing was changed. Start it, so "
                "that it completes the salvage. It says so if it still needs a repair"
            )
        config = config_of(view, view.nodes[0])
        has_log = any(directory.glob("log/[0-9]*.log"))
        data = directory / "data"
        check_manifest(data, must_be_newest=True)
        versions = _read_all(data) if read_data and exists(data / "CURRENT") else None
        missing = _search_index(data) if read_data or accept_loss else {}
        has_readers = accept_loss and read_wanted(PatientDisk(str(directory / "log"))) > 0
        copy, outlook = None, "The node can be started."
        try:
            copy = read_record(PatientDisk(str(directory)))
        except (Corruption, DiskFault):
            outlook = f"{RECORD_FILE.name} cannot be read; delete it, and the node can be started."
        kept = _keep(directory) if accept_loss else None
        try:
            # RocksDB would create a missing folder without syncing its parent.
            disk = RealDisk(str(data))
            # RocksDB begins a new manifest, which needs its spare copy.
            with closing(SparedEngine(str(data), disk.free_bytes)) as engine:
                log, recovery = open_log(
                    PatientDisk(str(directory / "log")), config, engine,
                    str(directory), has_run=may_exist(directory / RECORD_FILE.name),
                    accept_loss=accept_loss, bridged=None if stop_at_gap else bridged, copy=copy,
                )  # fmt: skip
                log.close()
                needs_peers = recovery.damaged or _needs_peers(config, engine, recovery, copy)
                if recovery.lost:
                    _close_after_loss(directory, engine)
            if missing:
                _complete_index(data, missing)
        except (QuoitError, OSError) as error:
            if kept is None:
                raise
            reason = (
                _ask_for_salvage(directory, error) if isinstance(error, EngineDamaged) else error
            )
            raise BadRequest(f"{reason}.{_where(kept)}") from error
        finally:
            lock.release()
    if needs_peers:
        raise BadRequest(
            "the log is damaged or does not fit the data, and other nodes had a part of the data, so it "
            f"cannot be repaired alone; restore a copy of the directory.{_where(kept)}"
        )
    if versions and not recovery.lost and versions.are_ahead_of(recovery, first_places(config)):
        raise BadRequest(
            "the data contain a part of writes that the log lacks, so transactions and large values may be "
            "incomplete. If you have just made this copy, the store was saving its data meanwhile: make "
            f"another one. Otherwise the node can be started, but prefer a backup.{_where(kept)}"
        )
    found = "the log is sound" if has_log else "there was no log, so writes may be missing"
    text = f"{recovery.mended or found}. {outlook}"
    if kept is not None and recovery.lost:
        text += _where(kept)
        warnings = [_READERS] if has_readers else []
        return "\n".join([text, *_doubts(bridged, kept / _NAMES), *warnings])
    if kept is not None:
        shutil.rmtree(kept)
    return text


def _needs_peers(
    config: "NodeConfig", engine: "Engine", recovery: "Recovery", record: "ClusterState | None"
) -> bool:
    """Whether a replica would start damaged or without its data, and so wait for a leader. The log can also
    name shards that have no replica here any more, and these do no harm. Nor do those that `record` knows to
    be merged, because the node removes their replicas. If the log has a record, the node goes by that
    one instead."""
    from quoit.node.inventory import find_replicas, stored_states
    from quoit.storage.api import ShardRecovery

    record = _logged_record(recovery) or record
    stored = stored_states(engine)
    for place, state in find_replicas(config, stored, recovery.shards, (), ()):
        if state.removed or (record is not None and record.has_ended(place.id)):
            continue
        log = recovery.shards.get(place.id) or ShardRecovery.empty(place.id)
        index, term = log.compacted
        # The log of a shard that was merged with another one ends without a term. Without a state record,
        # the node would begin that replica again.
        has_ended = index > 0 and not term and place.id in stored
        lacks_data = not has_ended and (state.incomplete or state.applied_index < index)
        if log.damaged or lacks_data:
            return True
    return False


def _logged_record(recovery: "Recovery") -> "ClusterState | None":
    """The newest record of the cluster among the loaded entries of the log."""
    from quoit.base.slots import META_SHARD
    from quoit.cluster.command import RECORD_KEY, record_in
    from quoit.cluster.state import decode_cluster
    from quoit.data.effects import decode_effects
    from quoit.quorum.agreement import EFFECTS

    log = recovery.shards.get(META_SHARD)
    for entry in reversed(log.entries if log else []):
        if entry.kind == EFFECTS and entry.data:
            if data := record_in(decode_effects(entry.data).items.get(RECORD_KEY)):
                return decode_cluster(data)
    return None


def _close_after_loss(directory: Path, engine: "Engine") -> None:
    """Close the engine. A compaction may have failed meanwhile, often one that the flush of the new history
    has set off. That is only a warning, because the log is already repaired, and a second run could name
    neither the loss nor the values that are in doubt."""
    try:
        engine.close()
    except EngineDamaged as error:
        print(f"quoit: warning: {_ask_for_salvage(directory, error)}", file=sys.stderr)
    except DiskFault as error:
        print(f"quoit: warning: {error}; check the disk before you start the node", file=sys.stderr)


def _search_index(data: Path) -> dict[bytes, bytes | None]:
    """The entries that the expiry index lacks. This can take minutes, so the engine is only opened for
    reading. Otherwise a compaction could meet a bad block meanwhile, which would make the repair fail."""
    from quoit.runtime.partial_flush import missing_index
    from quoit.runtime.spares import forget_options
    from quoit.storage.engine import RocksEngine

    if exists(data / "CURRENT"):
        forget_options(data)
        with suppress(EngineDamaged), closing(RocksEngine(str(data), read_only=True)) as engine:
            return missing_index(engine)
    return {}


def _complete_index(data: Path, missing: dict[bytes, bytes | None]) -> None:
    """Add entries to the expiry index. A failure is only a warning, because the log is already repaired, and
    a second run could not name the values that are in doubt."""
    from quoit.runtime.disk import RealDisk
    from quoit.runtime.spares import SparedEngine

    try:
        with closing(SparedEngine(str(data), RealDisk(str(data)).free_bytes)) as engine:
            engine.fill(missing)
            engine.flush()
    except (QuoitError, OSError) as error:
        print(
            f"quoit: warning: the expiry index could not be completed ({error}), so some expired keys may "
            "stay on the disk until they are read; to try again, run this command with --read-data",
            file=sys.stderr,
        )


def _where(kept: Path | None) -> str:
    """Sentences to append to a message if files were kept, because nothing deletes these by itself."""
    if kept is None:
        return ""
    return f" The files as they were are in {kept}. Delete them when you no longer need them."


def _ask_for_salvage(directory: Path, error: EngineDamaged) -> str:
    """Let the next start salvage the engine, and return what people should do. A node that refuses its log
    would never read the bad block itself."""
    from quoit.runtime.quarantine import Quarantine

    try:
        Quarantine(str(directory), alone=True).ask_for_salvage(error)
    except DiskFault as fault:
        return f"the data are damaged ({error}), and that could not be noted for the node: {fault}"
    return (
        f"the data are damaged ({error}). Start the node, which salvages what it can. If it then reports "
        "missing changes, run this command again. If you put back intact files instead, delete "
        f"{directory / 'damage.json'}, which asks for the salvage"
    )


def _read_all(data: Path) -> "Versions":
    """Raises BadRequest if a table is damaged. RocksDB checks every block that it reads."""
    from quoit.runtime.partial_flush import Versions
    from quoit.runtime.spares import forget_options
    from quoit.storage.engine import RocksEngine

    forget_options(data)
    try:
        with closing(RocksEngine(str(data), read_only=True)) as engine:
            return Versions(engine.scan(b"", b"\xff"))
    except EngineDamaged as error:
        raise BadRequest(
            f"the data are damaged ({error}); they were not changed. If you have just made this copy, "
            "make another one; if that fails too, the original may be damaged. For a damaged store, restore "
            "a backup, or let its node run. The node salvages what it can only when it reads the damaged "
            "part. It begins to read all values after ten minutes (digest_interval_s). If it does not start "
            "because changes are missing, first run this command without --read-data"
        ) from None


def _doubts(bridged: "Bridged", path: Path) -> list[str]:
    """Lines that name the collections that are in doubt. If there are many, all of them are written to
    `path`."""
    lines, whole = [], []
    for title, keys in (
        (
            "These large values are as they were before the gap, because their later changes rest on "
            "missing ones:",
            bridged.set_back,
        ),
        (
            "These large values have their later changes. If they were also changed in the gap, some of "
            "their elements may be as they were before it:",
            bridged.merged,
        ),
    ):
        if keys:
            names = [f"  {repr(key)[1:]} in database {db}" for db, key in sorted(keys)]
            whole += [title, *names]
            lines += [title, *names[:_SHOWN]]
            if len(names) > _SHOWN:
                lines.append(f"  and {len(names) - _SHOWN:,} more; {path} names all")
    if lines != whole:
        try:
            path.write_text("\n".join([*whole, ""]))
            _sync(path, path.parent)
        except OSError:
            lines = whole
    if bridged.merged:
        lines.append(
            "A SQLite database that has its later changes can be corrupt. Run PRAGMA integrity_check on it."
        )
    if bridged.libraries_set_back:
        lines.append("The function libraries are as they were before the gap. Load them again.")
    return lines


def _keep(directory: Path) -> Path:
    """Keep the log and the data as they are, and return where. Hard links suffice, because a node never
    changes files of an earlier life, except for the mark. It writes the log's next records to the reserved
    segment, so that is left out. The folders can have symbolic links of other programs, which stay links."""
    from quoit.storage.log_format import SPARE

    # People may have deleted earlier folders, and the highest number has to be the newest.
    ends = [one.name.removeprefix(f"{_KEPT}-") for one in directory.glob(f"{_KEPT}-*")]
    last = max((int(end) for end in ends if end.isdecimal()), default=0)
    kept = directory / _KEPT
    if last or kept.exists():
        kept = directory / f"{_KEPT}-{max(last, 1) + 1}"
    kept.mkdir(0o700)
    try:
        for name in _PARTS:
            if exists(directory / name):
                shutil.copytree(
                    directory / name, kept / name, symlinks=True,
                    ignore=shutil.ignore_patterns(SPARE, _OF_FSCK), copy_function=_link,
                )  # fmt: skip
        _sync(*filter(_can_sync, kept.rglob("*")), kept, directory)
    except BaseException as error:
        shutil.rmtree(kept, ignore_errors=True)  # A part of the files would pass for all.
        if isinstance(error, shutil.Error):
            source, _, reason = error.args[0][0]  # It lists every file that failed.
            raise OSError(f"cannot keep a copy of {source} before the repair: {reason}") from error
        raise
    return kept


def _can_sync(path: Path) -> bool:
    """A link may lead nowhere, and opening a named pipe would wait for a writer."""
    mode = path.lstat().st_mode
    return S_ISREG(mode) or S_ISDIR(mode)


def _sync(*paths: Path) -> None:
    """Make these files and folders durable."""
    for path in paths:
        descriptor = os.open(path, os.O_RDONLY)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)


def _link(source: str, target: str) -> None:
    if source.endswith(".mark"):
        _copy(source, target)
        return
    try:
        os.link(source, target)
    except OSError:
        # The file system has no hard links.
        _copy(source, target)


def _copy(source: str, target: str) -> None:
    """Copy a file, with zeros in place of unreadable blocks. One of them may be why the repair runs."""
    from quoit.runtime.disk import is_io_error
    from quoit.runtime.spares import read_around

    try:
        shutil.copy2(source, target)
    except OSError as error:
        if not is_io_error(error):
            raise
        Path(target).write_bytes(read_around(Path(source), may_replace=False))
        shutil.copystat(source, target)


def main(argv: list[str]) -> int:
    """Run the command and return its exit code."""
    return run_app(app, argv, "repair")

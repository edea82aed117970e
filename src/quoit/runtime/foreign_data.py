"""Protects a folder `data` that a new node finds in its directory, as with `--data-dir .` or `file:.`.

A file such as `2024.log` makes that folder look like a damaged engine, and a start deletes one such as
`20240101.blob` as a leftover. So such a folder is renamed at once. Other files stay beside those of the
engine, and must outlast its deletion after damage (quarantine.py).

Another program's RocksDB database is refused instead, because that program may be using it. So is a
directory in which a new store would mix its files with those of another, as `file:.` beside `file:./data`.
"""

import os
import re
import shutil
from collections.abc import Callable
from pathlib import Path

import msgspec

from quoit.base.errors import BadRequest, WorldFault
from quoit.node.inventory import stored_states
from quoit.runtime.former_peers import has_log
from quoit.runtime.linked_engine import linked_engine
from quoit.runtime.paths import matching, unused_path

__all__ = ["check_not_inside", "delete_engine", "keep_foreign_data"]

_LIKE_AN_ENGINE = (
    "data/[0-9]*.log", "data/*.sst", "data/[0-9]*.blob", "data/[0-9]*.dbtmp", "data/OPTIONS-*", "data/LOG",
    "data/LOG.old*", "data/spare", "data/MANIFEST-*", "data/IDENTITY", "data/rocksdict-config.json",
    "data/[0-9]*.ldb", "data/METADB-[0-9]*", "data/archive?[0-9]*.log",
)  # fmt: skip
_FOLDERS = ("data", "log")
_MANIFEST = re.compile(r"MANIFEST-\d{6,}")
_OF_A_NODE = ("node.json", "node.json.copy", "nodes.json", "nodes.json.copy")
_OF_A_STORE = (*_OF_A_NODE, "workers.json", "key.json", "key.json.copy")
_OF_AN_ENGINE = re.compile(
    r"(\d{6,}\.(sst|log|dbtmp)|(MANIFEST|OPTIONS)-\d+|CURRENT|IDENTITY|LOCK|LOG(\.old\.\d+)?"
    r"|rocksdict-config\.json|spare|older|beside|lost\.json(\.copy)?|unreadable-.+\.orig)(\.new|\.dbtmp)?"
)
"""The names that RocksDB, spares.py and a salvage create in the folder of an engine."""


def keep_foreign_data(directory: Path, warn: Callable[[str], object]) -> None:
    """Rename such a folder, and call `warn` to say so. Raises OSError, and BadRequest for another store or
    the database of another program."""
    data = directory / "data"
    if _has(directory, _OF_A_NODE):
        return
    _check_not_nested(directory)
    if matching(data, "CURRENT"):
        if not (_has_run(directory) or _has_shards(data)):
            raise BadRequest(
                f"{data} seems to be the database of another program, or a damaged one without the node's "
                "other files, and was not changed; give the node a directory of its own"
            )
    elif _is_at_risk(directory) and not _has_lost_current(directory):
        kept = _keep(data)
        warn(f"the node needs the name {data}, so that folder is now {kept}")


def _check_not_nested(directory: Path) -> None:
    """Raise BadRequest if a folder of a new node in `directory` is a store, or the other way round."""
    for folder in (directory / name for name in _FOLDERS):
        if _is_store(folder) or _has_nodes_below(folder):
            raise _would_mix(directory, folder)
    check_not_inside(directory)


def check_not_inside(directory: Path) -> None:
    """Raise BadRequest if `directory` has no store yet, and is a folder of another store's node. That node
    would set the new store aside with its engine after damage. Raises OSError."""
    # The node's folder may be a link, or `directory` may be a link to it.
    for path in (Path(os.path.realpath(directory)), directory.absolute()):
        if path.name in _FOLDERS and _is_store(path.parent) and not _has_store(directory):
            raise _would_mix(directory, path.parent)


def _has_store(directory: Path) -> bool:
    """Whether a store has begun in this directory, even if its nodes have not run yet."""
    workers = (re.fullmatch(r"worker-\d+", one.name) for one in matching(directory, "worker-*"))
    return any(workers) or _has(directory, _OF_A_STORE)


def _would_mix(directory: Path, other: Path) -> BadRequest:
    return BadRequest(
        f"a new store in {directory} would mix its files with those of the store {other}, so none "
        "was created; open that store, or choose another directory"
    )


def _has_nodes_below(folder: Path) -> bool:
    """Whether this is a store with workers or an encrypted one."""
    workers = matching(folder, "worker-*")
    return any(map(_is_store, workers)) or os.path.exists(folder / "key.json.copy")


def _is_store(other: Path) -> bool:
    """Whether a node has run in this directory, as far as this one may look into it. A name is no proof,
    because a program can have a nodes.json of its own."""
    try:
        return any(os.path.exists(other / name) for name in _OF_A_NODE) and _has_run(other)
    except PermissionError:
        return False


def _has_run(directory: Path) -> bool:
    """Whether a node has left its log or the copy of a manifest."""
    return has_log(directory) or _has(directory, ("data/spare/MANIFEST-*",))


def _is_at_risk(directory: Path) -> bool:
    """Whether an engine would take files in `data` for its own. RocksDB deletes each file `*.trash` when it
    opens a folder, and counts one such as `LOGO.png` among its old messages, which it deletes, too."""
    found = matching(directory / "data", "*.trash") + matching(directory / "data", "LOG*")
    return any(not path.is_dir() for path in found) or _has(directory, _LIKE_AN_ENGINE)


def _has_lost_current(directory: Path) -> bool:
    """Whether `data` is an engine without CURRENT. The name of a manifest alone does not prove that, because
    its number may be a date."""
    has_manifest = any(_MANIFEST.fullmatch(path.name) for path in matching(directory / "data", "*"))
    return has_manifest and (_has(directory, ("data/*.sst",)) or _has_run(directory))


def _has_shards(folder: Path) -> bool:
    """Whether the database can be read and has the state of a shard."""
    try:
        with linked_engine(folder) as engine:
            return bool(stored_states(engine))
    except (WorldFault, msgspec.DecodeError):
        return False


def delete_engine(folder: Path, *, ignore_errors: bool = False) -> None:
    """Delete the folder of an engine. If it has other files, too, they stay, and the folder is renamed.
    Raises OSError. With `ignore_errors`, what cannot be deleted stays where it is."""
    found = matching(folder, "*")
    own = [path for path in found if _OF_AN_ENGINE.fullmatch(path.name)]
    if own == found or folder.is_symlink():
        shutil.rmtree(folder, ignore_errors=ignore_errors)  # This refuses a link.
        return
    for path in own:
        try:
            if path.is_dir() and not path.is_symlink():
                shutil.rmtree(path, ignore_errors=ignore_errors)
            else:
                path.unlink()
        except OSError:
            if not ignore_errors:
                raise
    if not any(map(os.path.lexists, own)):
        _keep(folder)


def _keep(folder: Path) -> Path:
    """Give the folder a name that no node uses, and return its new path."""
    kept = unused_path(folder.parent, "data.before-quoit-")
    folder.rename(kept)
    return kept


def _has(directory: Path, patterns: tuple[str, ...]) -> bool:
    return any(matching(directory / one.parent, one.name) for one in map(Path, patterns))

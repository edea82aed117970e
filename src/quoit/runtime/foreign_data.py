"""Protects a folder `data` that a new node finds in its directory, as with `--data-dir .` or `file:.`.

A file such as `2024.log` makes that folder look like a damaged engine, and a start deletes one such as
`20240101.blob` as a leftover. So such a folder is renamed at once. Other files stay beside those of the
engine, and must outlast its deletion after damage (quarantine.py).

Another program's RocksDB database is refused instead, because that program may be using it. So is a
directory in which a new store would mix its files with those of another (nesting.py).
"""

import os
import re
import shutil
from collections.abc import Callable
from pathlib import Path

import msgspec

from quoit.base.errors import BadRequest, WorldFault
from quoit.node.inventory import stored_states
from quoit.runtime.linked_engine import linked_engine
from quoit.runtime.nesting import check_not_inside, check_not_nested, has_node, has_run
from quoit.runtime.paths import has_any, matching, unused_path

__all__ = ["check_not_inside", "delete_engine", "keep_foreign_data"]

_LIKE_AN_ENGINE = (
    "data/[0-9]*.log", "data/*.sst", "data/[0-9]*.blob", "data/[0-9]*.dbtmp", "data/OPTIONS-*", "data/LOG",
    "data/LOG.old*", "data/spare", "data/MANIFEST-*", "data/IDENTITY", "data/rocksdict-config.json",
    "data/[0-9]*.ldb", "data/METADB-[0-9]*", "data/archive?[0-9]*.log",
)  # fmt: skip
_MANIFEST = re.compile(r"MANIFEST-\d{6,}")
_OF_AN_ENGINE = re.compile(
    r"(\d{6,}\.(sst|log|dbtmp)|(MANIFEST|OPTIONS)-\d+|CURRENT|IDENTITY|LOCK|LOG(\.old\.\d+)?"
    r"|rocksdict-config\.json|spare|older|beside|lost\.json(\.copy)?|unreadable-.+\.orig)(\.new|\.dbtmp)?"
)
"""The names that RocksDB, spares.py and a salvage create in the folder of an engine."""


def keep_foreign_data(directory: Path, warn: Callable[[str], object]) -> None:
    """Rename such a folder, and call `warn` to say so. Raises OSError, and BadRequest for another store or
    the database of another program."""
    data = directory / "data"
    if has_node(directory):
        return
    check_not_nested(directory)
    if matching(data, "CURRENT"):
        if not (has_run(directory) or _has_shards(data)):
            raise BadRequest(
                f"{data} seems to be the database of another program, or a damaged one without the node's "
                "other files, and was not changed; give the node a directory of its own"
            )
    elif _is_at_risk(directory) and not _has_lost_current(directory):
        kept = _keep(data)
        warn(f"the node needs the name {data}, so that folder is now {kept}")


def _is_at_risk(directory: Path) -> bool:
    """Whether an engine would take files in `data` for its own. RocksDB deletes each file `*.trash` when it
    opens a folder, and counts one such as `LOGO.png` among its old messages, which it deletes, too."""
    found = matching(directory / "data", "*.trash") + matching(directory / "data", "LOG*")
    return any(not path.is_dir() for path in found) or has_any(directory, _LIKE_AN_ENGINE)


def _has_lost_current(directory: Path) -> bool:
    """Whether `data` is an engine without CURRENT. The name of a manifest alone does not prove that, because
    its number may be a date."""
    has_manifest = any(_MANIFEST.fullmatch(path.name) for path in matching(directory / "data", "*"))
    return has_manifest and (has_any(directory, ("data/*.sst",)) or has_run(directory))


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

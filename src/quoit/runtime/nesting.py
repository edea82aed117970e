"""Keeps a new store from mixing its files with those of another one, as `file:.` beside `file:./data` would.

Clients check this before they create any file, so this module must not import the engine.
"""

import os
import re
from pathlib import Path

from quoit.base.errors import BadRequest
from quoit.runtime.paths import has_any, matching
from quoit.storage.log_format import segment_number

__all__ = ["check_not_inside", "check_not_nested", "has_log", "has_node", "has_run"]

_FOLDERS = ("data", "log")
_OF_A_NODE = ("node.json", "node.json.copy", "nodes.json", "nodes.json.copy")
_OF_A_STORE = (*_OF_A_NODE, "workers.json", "key.json", "key.json.copy")


def check_not_nested(directory: Path) -> None:
    """Raise BadRequest if a folder of a new node in `directory` is a store, or the other way round.
    Raises OSError."""
    if has_node(directory):
        return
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
    return any(workers) or has_any(directory, _OF_A_STORE)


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
        return any(os.path.exists(other / name) for name in _OF_A_NODE) and has_run(other)
    except PermissionError:
        return False


def has_run(directory: Path) -> bool:
    """Whether a node has left its log or the copy of a manifest."""
    return has_log(directory) or has_any(directory, ("data/spare/MANIFEST-*",))


def has_node(directory: Path) -> bool:
    """Whether the directory has one of the files that name its node."""
    return has_any(directory, _OF_A_NODE)


def has_log(place: Path) -> bool:
    """Whether the data directory has a segment of a log."""
    return any(segment_number(path.name) is not None for path in matching(place / "log", "*.log"))

"""Protects a folder `data` that a new node finds in its directory, as with `--data-dir .` or `file:.`.

A file such as `2024.log` makes that folder look like a damaged engine, which a node with peers deletes as a
whole (quarantine.py).
"""

import itertools
import os
from collections.abc import Callable
from pathlib import Path

from quoit.runtime.paths import matching

__all__ = ["keep_foreign_data"]

_LIKE_AN_ENGINE = ("data/[0-9]*.log", "data/*.sst")
_OF_A_NODE = ("data/CURRENT", "data/MANIFEST-*", "node.json*", "nodes.json*")


def keep_foreign_data(directory: Path, warn: Callable[[str], object]) -> None:
    """Rename such a folder, and call `warn` to say so. Raises OSError."""
    if not _has(directory, _LIKE_AN_ENGINE) or _has(directory, _OF_A_NODE):
        return
    places = (directory / f"data.before-quoit-{number}" for number in itertools.count(1))
    kept = next(place for place in places if not os.path.lexists(place))
    (directory / "data").rename(kept)
    warn(f"the node needs the name {directory / 'data'}, so that folder is now {kept}")


def _has(directory: Path, patterns: tuple[str, ...]) -> bool:
    return any(matching(directory / one.parent, one.name) for one in map(Path, patterns))

"""A file system that does not clear new blocks can leave an earlier manifest at the end of the newest one."""

import shutil
from contextlib import closing
from pathlib import Path

import pytest

from quoit.base.errors import EngineDamaged
from quoit.runtime.damaged_engine import open_damaged
from quoit.runtime.manifest import check_manifest
from quoit.runtime.spares import SparedEngine

BLOCK = 4096


def two_lives(data: Path) -> tuple[Path, bytes]:
    """The manifest of an engine whose key has the value `new`, and the content of the one before."""
    contents = []
    for value in (b"old", b"new"):
        with closing(SparedEngine(str(data))) as engine:
            engine.write([([], {b"key": value})])
            engine.flush()
        (manifest,) = data.glob("MANIFEST-*")
        contents.append(manifest.read_bytes())
    return manifest, contents[0]


@pytest.mark.parametrize("start", [0, BLOCK])
def test_an_earlier_manifest_behind_the_end_costs_nothing(tmp_path: Path, start: int) -> None:
    manifest, earlier = two_lives(tmp_path)
    manifest.write_bytes(manifest.read_bytes().ljust(start, b"\0") + earlier)
    with pytest.raises(EngineDamaged):
        check_manifest(tmp_path)
        SparedEngine(str(tmp_path)).close()
    with closing(open_damaged(tmp_path)) as engine:
        assert engine.get(b"key") == b"new"


@pytest.mark.parametrize("has_copy", [False, True])
def test_an_earlier_manifest_that_may_hide_records_is_not_cut_off(
    tmp_path: Path, has_copy: bool
) -> None:
    """Either no copy says how long the manifest was, or records follow in a later block."""
    manifest, earlier = two_lives(tmp_path)
    whole = manifest.read_bytes()
    content = whole.ljust(BLOCK, b"\0") + earlier
    if has_copy:
        content = content.ljust(2 * BLOCK, b"\0") + whole[100:]
    else:
        shutil.rmtree(tmp_path / "spare")
    manifest.write_bytes(content)
    with pytest.raises(EngineDamaged):
        open_damaged(tmp_path)
    assert manifest.read_bytes() == content


def test_an_earlier_manifest_that_rocksdb_would_accept_does_not_hide_keys(tmp_path: Path) -> None:
    """It names no table, but sets the engine's sequence number back."""
    SparedEngine(str(tmp_path)).close()
    empty = max(tmp_path.glob("MANIFEST-*")).read_bytes()
    manifest, _ = two_lives(tmp_path)
    manifest.write_bytes(manifest.read_bytes() + empty)
    with pytest.raises(EngineDamaged):
        check_manifest(tmp_path)
    with closing(open_damaged(tmp_path)) as engine:
        assert engine.get(b"key") == b"new"

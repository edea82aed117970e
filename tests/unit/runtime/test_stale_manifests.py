"""A file system that does not clear new blocks can leave an earlier manifest at the end of the newest one."""

import shutil
from contextlib import closing
from pathlib import Path

import pytest

from quoit.base.errors import EngineDamaged
from quoit.cli.repair import main as repair
from quoit.runtime.damaged_engine import open_damaged
from quoit.runtime.directory import DirectoryLock
from quoit.runtime.manifest import _FIRST, _FULL, _LAST, _record, check_manifest
from quoit.runtime.opening import DataDirectory
from quoit.runtime.seams import RealClock
from quoit.runtime.spares import SparedEngine
from quoit.storage import rocks
from tests.unit.runtime.test_driver import options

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


@pytest.mark.parametrize("garbage", [b"", b"the rest of a record"])
def test_the_later_records_of_an_earlier_manifest_cost_nothing(
    tmp_path: Path, garbage: bytes
) -> None:
    manifest, earlier = two_lives(tmp_path)
    starts = [0]
    while (at := starts[-1]) < len(earlier):
        starts.append(at + 7 + int.from_bytes(earlier[at + 4 : at + 6], "little"))
    manifest.write_bytes(manifest.read_bytes() + garbage + earlier[starts[-2] :])
    with pytest.raises(EngineDamaged):
        check_manifest(tmp_path)
    with closing(open_damaged(tmp_path)) as engine:
        assert engine.get(b"key") == b"new"


@pytest.mark.slow
@pytest.mark.parametrize("replaces", [False, True])
def test_the_first_manifest_of_an_engine_does_not_pass_for_the_newest(
    tmp_path: Path, replaces: bool
) -> None:
    """Its only record has the identity and the file numbers. RocksDB would hide or delete all keys."""
    manifest, _ = two_lives(tmp_path)
    first = b"\x81\x40\x24" + (tmp_path / "IDENTITY").read_bytes() + b"\x02\0\x03\x02\x04\0"
    manifest.write_bytes((b"" if replaces else manifest.read_bytes()) + _record(_FULL, first))
    with pytest.raises(EngineDamaged):
        check_manifest(tmp_path, must_be_newest=True)
    with closing(open_damaged(tmp_path)) as engine:
        assert engine.get(b"key") == b"new"


def change(next_file: int) -> bytes:
    """The payload of a record with a file number of two bytes."""
    return b"\x09\0\x03" + bytes((next_file & 0x7F | 0x80, next_file >> 7)) + b"\x04\0"


def write_two_blocks(data: Path, numbers: tuple[int, int], split: int, torn: int = 0) -> None:
    """Write manifest 300 with two changes. The second has `split` bytes in the first block."""
    one, other = map(change, numbers)
    content = _record(_FULL, one.ljust(8 * BLOCK - 2 * 7 - split, b"x"))
    content += _record(_FIRST, other[:split]) + _record(_LAST, other[split:])
    (data / "MANIFEST-000300").write_bytes(content[: len(content) - torn])
    (data / "CURRENT").write_text("MANIFEST-000300\n")


@pytest.mark.parametrize("split", range(7))
def test_a_change_that_spans_two_blocks_shows_its_age(tmp_path: Path, split: int) -> None:
    for numbers, torn in (((300, 301), 0), ((301, 302), 1)):
        write_two_blocks(tmp_path, numbers, split, torn)
        check_manifest(tmp_path, must_be_newest=True)
    for numbers, torn in (((299, 300), 0), ((299, 300), 1), ((301, 299), 0)):
        write_two_blocks(tmp_path, numbers, split, torn)
        with pytest.raises(EngineDamaged):
            check_manifest(tmp_path, must_be_newest=True)


def start_node(tmp_path: Path) -> bytes | None:
    """Open the directory of a lone node, and return the key's value."""
    settings = options(tmp_path, engine="rocks", replication_factor=1, meta_shard=False)
    directory = DataDirectory(settings, DirectoryLock(tmp_path / "n1"), RealClock())
    try:
        directory.open()
        with closing(directory.log), closing(directory.engine):
            return directory.engine.get(b"key")
    except EngineDamaged as error:
        directory.quarantine.found(error, 0)
        raise
    finally:
        directory.lock.release()


@pytest.mark.slow
@pytest.mark.parametrize("has_copy", [False, True])
def test_an_earlier_manifest_in_place_of_the_newest_deletes_no_table(
    tmp_path: Path, has_copy: bool
) -> None:
    """Without a copy, the salvage keeps the older data, which the log may complete."""
    start_node(tmp_path)
    data = tmp_path / "n1" / "data"
    manifest, earlier = two_lives(data)
    manifest.write_bytes(earlier)
    newest = max(data.glob("*.sst"))
    if not has_copy:
        shutil.rmtree(data / "spare")
    assert repair([str(shutil.copytree(data.parent, tmp_path / "copy"))]) != 0
    with pytest.raises(EngineDamaged, match="earlier"):
        start_node(tmp_path)
    assert start_node(tmp_path) == (b"new" if has_copy else b"old")
    assert (data.with_name("data.damaged-1") / newest.name).exists()


@pytest.mark.slow
def test_healthy_manifests_pass_while_rocksdb_begins_new_ones(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A manifest contains keys, which can look like its records."""
    monkeypatch.setattr(rocks, "_MANIFEST_BYTES", 2 * BLOCK)
    _, earlier = two_lives(tmp_path)
    for flushes in range(8):
        with closing(SparedEngine(str(tmp_path))) as engine:
            for _ in range(flushes):
                engine.write([([], {b"m" + earlier: b"value"})])
                engine.flush()
                engine.erase()
        check_manifest(tmp_path, must_be_newest=True)

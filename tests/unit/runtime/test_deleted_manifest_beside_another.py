"""The manifest of a node without peers is deleted, and a crash has left traces of another one."""

import shutil
from contextlib import closing

import pytest

from quoit.runtime.spares import SparedEngine
from tests.known_limits import limit
from tests.unit.runtime.test_damage_alone import short
from tests.unit.runtime.test_driver import run
from tests.unit.runtime.test_manifest import records
from tests.unit.runtime.test_outdated_spares import VALUES, data, delete_manifest, overwrite, read
from tests.unit.runtime.test_outdated_spares import start_with_salvage as salvage

__all__ = ["data"]

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("written", ["nothing", "first records"])
def test_a_deleted_manifest_returns_beside_one_that_was_never_finished(tmp_path, data, written):
    later = shutil.copytree(data, tmp_path / "later")
    with closing(SparedEngine(str(later))):
        name = (later / "CURRENT").read_text().strip()
        content = (later / name).read_bytes()
    (data / name).write_bytes(content[: 0 if written == "nothing" else records(content)[3]])
    delete_manifest(data)
    run(salvage, tmp_path)
    values, status = read(tmp_path)
    assert values == VALUES
    assert not status.lost


@pytest.mark.parametrize("left", ["MANIFEST-*", "spare/MANIFEST-*"])
def test_a_deleted_manifest_returns_beside_an_earlier_one(tmp_path, data, left):
    """RocksDB deletes the earlier one in the background, and its copy can stay ten seconds longer."""
    (earlier,) = data.glob(left)
    content = earlier.read_bytes()
    overwrite(short(tmp_path), shortens_log=True)
    earlier.write_bytes(content)
    delete_manifest(data)
    run(salvage, tmp_path)
    values, status = read(tmp_path)
    assert values == ["new", "$-1", *VALUES[2:]]
    assert not status.lost


@limit("the salvage believes a CURRENT that names a manifest which still exists")
def test_an_outdated_current_does_not_hide_the_newest_manifest(tmp_path, data):
    (earlier,) = data.glob("MANIFEST-*")
    content = earlier.read_bytes()
    tables = set(data.glob("*.sst"))
    overwrite(short(tmp_path), shortens_log=True)
    # RocksDB may or may not have merged the earlier manifest's table by itself. A start deletes it.
    with closing(SparedEngine(str(data))) as engine:
        engine.erase()
    SparedEngine(str(data)).close()
    if not tables.isdisjoint(data.glob("*.sst")):
        pytest.fail("the earlier manifest's table is still there")
    earlier.write_bytes(content)
    (data / "CURRENT").write_text(f"{earlier.name}\n")
    run(salvage, tmp_path)
    assert read(tmp_path)[0] == ["new", "$-1", *VALUES[2:]]

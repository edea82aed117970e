"""A node without peers crashes while RocksDB begins a manifest, and CURRENT is damaged or lost."""

import shutil
from contextlib import closing

import pytest

from quoit.runtime.damaged_engine import open_damaged
from quoit.runtime.spares import SparedEngine
from quoit.storage.engine import RocksEngine
from tests.unit.runtime.test_manifest import records

pytestmark = pytest.mark.slow


def two_manifests(place):
    """Returns an engine that has the value `old`, and a later copy of it with `new` and a new manifest."""
    data = place / "data"
    with closing(SparedEngine(str(data))) as engine:
        engine.write([([], {b"key": b"old"})])
        engine.flush()
    later = shutil.copytree(data, place / "later")
    with closing(RocksEngine(str(later))) as engine:
        engine.write([([], {b"key": b"new"})])
        engine.flush()
    return data, later


@pytest.mark.parametrize("written", ["nothing", "zeros", "first records"])
@pytest.mark.parametrize("current", ["missing", "garbage"])
def test_a_salvage_passes_over_a_manifest_that_was_never_finished(tmp_path, written, current):
    data, later = two_manifests(tmp_path)
    (manifest,) = later.glob("MANIFEST-*")
    content = manifest.read_bytes()
    begun = {"nothing": b"", "zeros": bytes(200), "first records": content[: records(content)[3]]}
    (data / manifest.name).write_bytes(begun[written])
    (data / "CURRENT").unlink()
    if current == "garbage":
        (data / "CURRENT").write_bytes(b"garbage")
    with closing(open_damaged(data)) as engine:
        assert engine.get(b"key") == b"old"


def test_a_salvage_takes_the_newest_of_two_finished_manifests(tmp_path):
    data, later = two_manifests(tmp_path)
    shutil.copy(*data.glob("MANIFEST-*"), later)
    (later / "CURRENT").unlink()
    with closing(open_damaged(later)) as engine:
        assert engine.get(b"key") == b"new"

"""`quoit rescue` meets a manifest that has the content of an earlier one."""

import shutil
from contextlib import closing

import pytest

from quoit.backup.rescue import rescue
from quoit.base.errors import EngineDamaged
from quoit.runtime.spares import SparedEngine
from quoit.shard.state import decode_state, encode_state, state_key
from tests.unit.runtime.test_damage_alone import KEYS, fill, long
from tests.unit.runtime.test_driver import run
from tests.unit.runtime.test_outdated_spares import overwrite

pytestmark = pytest.mark.slow


def put_back_manifest(tmp_path):
    """Delete a key, and give the newest manifest the content of the one before. Returns an older log."""
    run(fill, long(tmp_path))
    older = shutil.copytree(tmp_path / "n1" / "log", tmp_path / "older log")
    earlier = next(tmp_path.glob("n1/data/MANIFEST-*")).read_bytes()
    overwrite(long(tmp_path))
    (manifest,) = tmp_path.glob("n1/data/MANIFEST-*")
    manifest.write_bytes(earlier)
    return older


def test_a_rescue_does_not_bring_back_a_key_that_only_the_newest_manifest_deletes(tmp_path):
    """The log is an older copy, so it can neither repeat the last flush nor show that it is missing."""
    older = put_back_manifest(tmp_path)
    shutil.rmtree(tmp_path / "n1" / "log")
    older.rename(tmp_path / "n1" / "log")
    with pytest.raises(EngineDamaged, match="earlier manifest"):
        rescue([tmp_path / "n1"], tmp_path / "new")


def test_a_rescue_takes_from_the_log_what_an_earlier_manifest_lacks(tmp_path):
    put_back_manifest(tmp_path)
    # `fill` has also written a list.
    assert rescue([tmp_path / "n1"], tmp_path / "new").keys == KEYS


def test_a_rescue_does_not_use_data_that_only_the_newest_manifest_marks_as_wrong(tmp_path):
    """No entry of the log repeats the mark of a digest."""
    run(fill, long(tmp_path))
    data = tmp_path / "n1" / "data"
    earlier = next(data.glob("MANIFEST-*")).read_bytes()
    with closing(SparedEngine(str(data))) as engine:
        state = decode_state(engine.get(state_key(0)))
        state.incomplete = True
        engine.write([([], {state_key(0): encode_state(state)})])
        engine.flush()
    (manifest,) = data.glob("MANIFEST-*")
    manifest.write_bytes(earlier)
    with pytest.raises(EngineDamaged, match="earlier manifest"):
        rescue([tmp_path / "n1"], tmp_path / "new")


@pytest.mark.parametrize("is_log_older", [False, True])
def test_a_rescue_does_not_bring_back_a_key_because_current_was_set_back(tmp_path, is_log_older):
    """RocksDB deletes the earlier manifest in the background, so a crash can leave it."""
    run(fill, long(tmp_path))
    node = tmp_path / "n1"
    older = shutil.copytree(node, tmp_path / "older")
    overwrite(long(tmp_path))
    for path in (older / "data" / "CURRENT", *older.glob("data/MANIFEST-*")):
        shutil.copy(path, node / "data")
    if is_log_older:
        shutil.rmtree(node / "log")
        (older / "log").rename(node / "log")
        with pytest.raises(EngineDamaged, match="earlier manifest"):
            rescue([node], tmp_path / "new")
    else:
        assert rescue([node], tmp_path / "new").keys == KEYS

"""`quoit rescue` meets a manifest that lacks its last flush, which only the spare copy shows."""

import shutil

import pytest

from quoit.backup.rescue import rescue
from quoit.base.errors import EngineDamaged
from tests.unit.runtime.test_damage_alone import fill, long
from tests.unit.runtime.test_driver import run
from tests.unit.runtime.test_manifest import records
from tests.unit.runtime.test_outdated_spares import overwrite


@pytest.mark.slow
@pytest.mark.parametrize("end", ["cut", "zeros"])
def test_a_rescue_does_not_bring_back_a_key_that_the_last_flush_has_deleted(tmp_path, end):
    """The log is an older copy, so it can neither repeat that flush nor show that it is missing."""
    run(fill, long(tmp_path))
    log = tmp_path / "n1" / "log"
    older = shutil.copytree(log, tmp_path / "older log")
    overwrite(long(tmp_path))
    shutil.rmtree(log)
    older.rename(log)
    (manifest,) = tmp_path.glob("n1/data/MANIFEST-*")
    content = manifest.read_bytes()
    # A flush writes the record of its table, and then a short one.
    kept = content[: records(content)[-2]]
    manifest.write_bytes(kept.ljust(len(content) if end == "zeros" else 0, b"\0"))
    with pytest.raises(EngineDamaged, match=f"{manifest.name} is damaged"):
        rescue([tmp_path / "n1"], tmp_path / "new")

"""`quoit rescue` gets a path with `..` after a symbolic link."""

import shutil

import pytest

from quoit.backup.rescue import rescue
from tests.unit.runtime.test_damage_alone import KEYS, fill, long
from tests.unit.runtime.test_driver import run
from tests.unit.runtime.test_outdated_spares import overwrite

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("has_namesake", [False, True])
def test_a_rescue_reads_all_files_from_the_directory_to_which_a_link_leads(tmp_path, has_namesake):
    """Without the link and the dots, the path names nothing, or a copy with a key that was deleted since."""
    run(fill, long(tmp_path))
    node, here = tmp_path / "n1", tmp_path / "here"
    here.mkdir()
    (here / "link").symlink_to(node)
    if has_namesake:
        shutil.copytree(node, here / "n1")
    older = shutil.copytree(node / "data", tmp_path / "older data")
    overwrite(long(tmp_path))
    # Only the log has the deletion now, as after a crash.
    shutil.rmtree(node / "data")
    older.rename(node / "data")
    # `fill` has also written a list.
    assert rescue([here / "link" / ".." / "n1"], tmp_path / "new").keys == KEYS
    assert (here / "n1").exists() == has_namesake

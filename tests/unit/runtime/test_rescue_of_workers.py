"""`quoit rescue` gets the directory of a machine on which one worker has lost some small files."""

import shutil

import pytest

from quoit.backup.errors import NoStore
from quoit.backup.rescue import rescue
from quoit.base.errors import Corruption
from tests.unit.runtime.test_former_peers import lose, run_cluster

pytestmark = pytest.mark.slow


@pytest.fixture
def workers(tmp_path):
    run_cluster(tmp_path, 2, engine="rocks")
    (tmp_path / "machine").mkdir()
    return [(tmp_path / f"n{n}").rename(tmp_path / "machine" / f"worker-{n}") for n in (1, 2)]


def used(tmp_path):
    return [share.directory for share in rescue([tmp_path / "machine"], tmp_path / "new").shares]


def test_a_rescue_does_not_overlook_a_worker_without_its_list(tmp_path, workers):
    """It may have the newest writes, or the only copy of a shard."""
    lose(workers[1], "nodes.json*")
    with pytest.raises(NoStore, match=r"worker-2 has the log of a node, but no nodes\.json"):
        used(tmp_path)
    shutil.copy(workers[0] / "nodes.json", workers[1])
    assert used(tmp_path) == list(map(str, workers))


def test_a_rescue_leaves_out_an_emptied_worker(tmp_path, workers):
    lose(workers[1], "*")
    assert used(tmp_path) == [str(workers[0])]


def test_a_rescue_names_the_directory_of_a_damaged_small_file(tmp_path, workers):
    """The error tells people to replace the file, or to leave its directory out."""
    for name in ("record.json", "node.json", "nodes.json"):  # A rescue reads them in reverse order.
        for file in (name, f"{name}.copy"):
            (workers[1] / file).write_bytes(bytes(100))
        with pytest.raises(Corruption, match=f"worker-2: {name} cannot be read"):
            used(tmp_path)

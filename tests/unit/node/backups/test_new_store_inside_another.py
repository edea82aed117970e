"""A restore or rescue into the folder that a store has lost, as if that brought its data back."""

import pytest

from quoit.backup.errors import Conflict
from quoit.backup.new_store import build_store
from quoit.cluster.state import ClusterState
from quoit.storage.log_format import segment_name


@pytest.mark.slow
@pytest.mark.parametrize(
    ("lost", "left"), [("data", f"log/{segment_name(1)}"), ("log", "data/spare/MANIFEST-000005")]
)
def test_no_store_is_built_in_the_place_of_the_engine_or_log_of_another(tmp_path, lost, left):
    (tmp_path / left).parent.mkdir(parents=True)
    (tmp_path / left).touch()
    (tmp_path / "node.json").touch()
    before = set(tmp_path.iterdir())
    with pytest.raises(Conflict, match="would mix its files"):
        build_store(tmp_path / lost, lambda engine: 0, 0, ClusterState())
    assert set(tmp_path.iterdir()) == before

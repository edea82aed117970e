"""The cluster's record adopts moves by hand only after some quiet seconds."""

import pytest

from quoit.cli.main import dispatch
from quoit.cli.shared import CONFLICT
from tests.unit.cli.served import Served
from tests.unit.cli.test_ring_plan import Quoit, quoit, served

__all__ = ["quoit", "served"]

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(("pause_s", "action"), [(7, "remove"), (0, "decommission")])
def test_a_node_cannot_be_removed_right_after_its_last_replica_was_moved_by_hand(
    served: Served, quoit: Quoit, capsys: pytest.CaptureFixture[str], pause_s: int, action: str
) -> None:
    """This pins a limit of docs/how-to/change-a-cluster.md."""
    quoit("shard move 0 n3 n5")
    served.sleep(7)
    assert "keeps     0 replicas" in quoit("shard move 0 n5 n4", "node info n5")
    assert "n5" in quoit("ring show").partition("2 shards")[2]
    assert dispatch(["node", "remove", "n5", "--admin", served.admins[1]]) == CONFLICT
    assert "n5 has replicas of 1 shard" in capsys.readouterr().err
    served.sleep(pause_s)
    assert "n5 is removed" in quoit(f"node {action} n5")

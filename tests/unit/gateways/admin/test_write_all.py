"""With write-all, the cluster's record keeps its leader while it cannot be changed."""

from unittest.mock import Mock

import pytest

from quoit.client import simulated
from quoit.cluster.changes import Refused
from quoit.gateways.admin.preview import Action, _Planner
from quoit.sim.options import Options


@pytest.mark.slow
def test_a_preview_promises_no_change_while_a_voter_of_the_record_is_away(monkeypatch):
    own = {"meta_shard": True, "consensus": "paxos", "quorum": "all"}
    monkeypatch.setattr(simulated, "Options", lambda **given: Options(**{**given, **own}))
    cluster = simulated.SimulatedCluster()
    cluster.run(3)
    leader = cluster.served[1].member.status().record.leader

    def preview():
        planner = _Planner(cluster.served[leader].member, Mock())
        return list(planner.preview(Action("set", name="dead_after_s", value=700))[1]())

    assert "to 700" in preview()[0]
    cluster.kill(leader % 3 + 1)
    cluster.run(3)
    with pytest.raises(Refused, match="record has 2 of 3 voters and needs 3"):
        preview()

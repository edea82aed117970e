"""Messages name nodes and the cluster's record as operators know them, and use the singular for one."""

import pytest

from quoit.base.errors import Diverged
from quoit.base.slots import META_SHARD
from quoit.cli.main import dispatch
from quoit.cluster.changes import SetNode
from quoit.cluster.command import RECORD_KEY
from tests.unit.cli.served import Served
from tests.unit.cluster.site import Site

pytestmark = pytest.mark.slow


@pytest.fixture
def served():
    found = Served()
    yield found
    found.stop()


@pytest.fixture
def quoit(served, capsys):
    def output_of(command):
        assert dispatch([*command.split(), "--admin", served.admins[1]]) == 0
        return capsys.readouterr().out

    return output_of


def test_a_job_with_one_step_is_told_in_the_singular(quoit):
    quoit("shard merge 1")
    quoit("node decommission n3")
    text = quoit("job show")
    assert "1 step, 1 copy" in text and "1 steps" not in text and "1 are" not in text


@pytest.mark.parametrize("led", [False, True])
def test_an_error_names_the_record_without_its_number(led):
    site = Site()
    leader = site.cluster.leader(META_SHARD)
    left = leader if led else leader % 3 + 1
    for node in sorted({1, 2, 3} - {left}):
        site.cluster.stop(node)
    site.wait(3)
    outcomes = []
    site.cluster.members[left].cluster.propose(SetNode(1, "a", None), outcomes.append)
    site.until(lambda: outcomes)
    assert outcomes[0].startswith("CLUSTERDOWN the cluster's record has no leader; nothing was")


@pytest.mark.parametrize("leads", [False, True])
def test_a_node_whose_record_differs_gives_advice_that_works(leads):
    site = Site(digest_interval_us=1_000_000)
    site.settings(rebalance=False)
    site.wait(3)
    leader = site.cluster.leader(META_SHARD)
    wrong = leader if leads else leader % 3 + 1
    site.cluster.engines[wrong].write([([], {RECORD_KEY + b"x": b"damage"})])
    with pytest.raises(Diverged, match=f"cluster's record.*`quoit node decommission {wrong}`"):
        site.wait(5)
    site.cluster.stop(wrong)
    site.wait(5)
    site.join(4)
    site.insist("decommission", str(wrong))
    site.until(lambda: site.state.node(wrong).state == "removed")
    site.check_whole()


def test_the_ring_names_a_dead_or_removed_node_that_has_replicas(served, quoit):
    quoit("settings dead_after_s 3")
    served.cluster.stop(3)
    served.sleep(12)
    assert quoit("ring show").count("n3") == 3
    quoit("node remove n3")
    assert quoit("ring show").count("n3") == 3


def test_the_ring_shows_a_node_whose_share_is_too_small_to_divide_by(quoit):
    quoit("node set n3 --weight 1e-320")
    assert "n3" in quoit("ring show")

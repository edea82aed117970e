"""Messages name nodes and the cluster's record as operators know them, and use the singular for one."""

import pytest

from quoit.base.slots import META_SHARD
from quoit.cli.main import dispatch
from quoit.cluster.changes import SetNode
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

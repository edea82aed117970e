"""Messages name nodes and the cluster's record as operators know them, and use the singular for one."""

import pytest

from quoit.cli.main import dispatch
from tests.unit.cli.served import Served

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

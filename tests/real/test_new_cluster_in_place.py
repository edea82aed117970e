"""All machines lose their disks, and one of them starts while the others still run."""

import pytest

from tests.real import test_auto_join
from tests.real.nodes import sure

pytestmark = [pytest.mark.real, pytest.mark.long]
machines = test_auto_join.machines


def test_a_machine_that_has_joined_the_old_cluster_refuses_the_new_ones(machines):
    """docs/how-to/kubernetes.md states this limit."""
    machines.lose(3)
    machines.start(3)
    machines.wait_whole(1, 2, 4)
    assert sure(lambda: machines.client(3).get("key")) == b"value"
    machines.lose(1, 2)
    machines.start(1, 2)
    for one in (1, 2):
        machines.wait_for(one, "refused by node 4")

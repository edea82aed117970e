"""A frozen node keeps its connections, but cannot vote for the new half of a split."""

import pytest

from tests.unit.node.disk.test_room_for_splits import ONE, epochs, split_beside
from tests.unit.node.harness import Cluster


@pytest.mark.slow
def test_a_split_does_not_count_on_a_frozen_voter_in_place_of_a_full_one():
    cluster = Cluster()
    frozen = cluster.nodes.pop(3)
    client = split_beside(cluster, [2], [2])
    cluster.pass_s(4)
    assert client.ask("GET", "a") == ONE
    assert epochs(cluster) == {0}

    cluster.nodes[3] = frozen
    cluster.pass_s(5)
    assert epochs(cluster) == {1}
    assert client.ask("GET", "a") == ONE


def test_a_split_goes_on_if_its_quorum_does_not_need_the_frozen_voter():
    cluster = Cluster()
    del cluster.nodes[3]
    client = split_beside(cluster, [2], [])
    assert epochs(cluster) == {1}
    assert client.ask("GET", "a") == ONE

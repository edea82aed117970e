"""A three-node cluster of real processes, which the tests of a runner share."""

from collections.abc import Iterator

import pytest

from tests.real.nodes import Cluster, client_at, patience, port_of, sure, unused_ports

__all__ = ["patience", "unused_ports"]


@pytest.fixture(autouse=True)
def independent_of_luck(unused_ports: None, patience: None) -> None:
    """All tests in this folder need these fixtures."""


@pytest.fixture(scope="package", params=["raft", pytest.param("paxos", marks=pytest.mark.long)])
def shared_cluster(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory, unused_ports: None
) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("shared")).started(consensus=request.param) as found:
        yield found


@pytest.fixture
def cluster(shared_cluster: Cluster) -> Cluster:
    """All nodes run, and the cluster is empty."""
    shared_cluster.revive()
    with client_at(port_of(shared_cluster.nodes[0])) as client:
        sure(client.flushall)
        sure(client.function_flush)
    return shared_cluster

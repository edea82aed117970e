"""A three-node cluster of real processes, which the tests of a runner share."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.real.nodes import Cluster, client_at, patience, port_of, sure, unused_ports

__all__ = ["patience", "unused_ports"]


@pytest.hookimpl(trylast=True)  # after pytest has grouped the tests by their fixtures
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """The tests of the shared cluster come last in this folder. Its nodes run until the folder ends, and idle
    nodes use processor time, too."""
    places = [at for at, item in enumerate(items) if item.path.parent == Path(__file__).parent]
    ordered = sorted((items[at] for at in places), key=_shares_the_cluster)
    for at, item in zip(places, ordered, strict=True):
        items[at] = item


def _shares_the_cluster(item: pytest.Item) -> bool:
    return "shared_cluster" in getattr(item, "fixturenames", ())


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

"""The simulated cluster of the tests of users, once its level allows contracts."""

import pytest

from quoit.data.scripts.contracts import LEVEL
from tests.users.conftest import new_cluster

__all__ = ["new_cluster"]


@pytest.fixture
def cluster(new_cluster, request):
    cluster = new_cluster(seed=getattr(request, "param", 1))
    while any(one.member.node.commands.level < LEVEL for one in cluster.served.values()):
        assert cluster.now < 60
        cluster.run(0.1)
    return cluster

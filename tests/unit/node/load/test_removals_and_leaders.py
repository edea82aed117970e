"""The count of a removal in several batches is kept only by the leader that runs it."""

import pytest

from tests.known_limits import beyond
from tests.unit.node.harness import Client
from tests.unit.node.load import test_large_removals
from tests.unit.node.load.test_large_removals import GONE, MEMBERS, remove_a_part

make_cluster = test_large_removals.make_cluster


@pytest.mark.slow
@pytest.mark.parametrize("moves", [False, beyond("a new leader counts only the rest", True)])
def test_a_large_removal_counts_all_of_its_parts(make_cluster, moves):
    cluster = make_cluster()
    client = Client(cluster, cluster.follower())
    ticket = remove_a_part(cluster, client)
    if moves:
        cluster.move_leader()
    cluster.pass_ms(500)
    assert client.ask("ZCARD", "z") == b":%d\r\n" % (MEMBERS - GONE)
    assert client.replies[ticket] == b":%d\r\n" % GONE

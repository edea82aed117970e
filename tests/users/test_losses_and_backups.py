"""A backup warns of lost keys only if the node that answers tells it (docs/how-to/back-up-and-restore.md)."""

import pytest

from quoit.backup.source import Source
from tests.known_limits import beyond


@pytest.mark.parametrize("node", [1, beyond("a node tells only of its own losses", 2)])
def test_a_backup_learns_that_a_node_has_lost_keys(cluster, node):
    cluster.member(1).lost = "a bad block"
    assert Source(cluster.client(node)).has_lost_keys()

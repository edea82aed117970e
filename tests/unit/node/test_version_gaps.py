"""Clients trust cached SQL pages by their version alone, so splits and merges must not repeat versions."""

import pytest

from quoit.base.slots import DATABASES
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.test_splitting import split

GAPS = [0x0123_4567, 0x1F2E_3D4C, 0x9ABC_DEF1, 0xC0FF_EE00]


def written_version(cluster, key, db=0):
    client = Client(cluster, 1)
    client.session.db = db
    client.ask("SET", key, "v")
    return int(client.ask("SQL.PULL", key, "0").split()[1][1:])


@pytest.mark.parametrize("gap", GAPS)
def test_the_children_of_two_shards_begin_with_different_versions(gap):
    """Each child adds its gap to that of its parent, and both pairs have the same sum of ids."""
    cluster = Cluster(1, shards=2, skipped_versions=gap)
    for key in "ab":
        written_version(cluster, key)
    split(cluster, shard=1, at=12288, child=2)
    split(cluster, shard=0, at=4096, child=3)
    homes = cluster.nodes[1].commands.router.home
    dbs = {homes[db]: db for db in range(1, DATABASES)}
    one, other = (written_version(cluster, "shop", dbs[child]) for child in (2, 3))
    assert abs(one - other) > 1000

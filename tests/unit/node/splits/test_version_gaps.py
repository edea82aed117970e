"""Clients trust cached SQL pages by their version alone, so splits and merges must not repeat versions."""

import pytest

from quoit.base.slots import DATABASES
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.splits.test_splitting import merge, split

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


def test_a_store_that_was_set_back_repeats_no_version_after_a_merge():
    """The taker has left its gap already, and then goes on from the greater counter of the giver."""
    original, copy = (Cluster(1, shards=2, skipped_versions=GAPS[0]) for _ in range(2))
    copied = written_version(copy, "a")
    assert written_version(original, "a") == copied
    lost = written_version(original, "a")
    copy.stop(1)
    copy.settings["skipped_versions"] = 5000
    copy.start(1)
    copy.settle()
    assert written_version(copy, "b") < copied
    merge(copy)
    assert written_version(copy, "a") > lost + 1000

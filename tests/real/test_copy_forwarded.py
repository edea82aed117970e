"""`quoit copy` through a follower, which cannot pass on a reply of any size."""

import contextlib
import sys

import pytest

from tests.real.nodes import SteadyCluster
from tests.real.test_copy import Side, copy, old, servers, snapshot, state  # noqa: F401  (fixtures)
from tests.real.test_copy_target import limited

# ruff: noqa: F811  (Tests name the fixtures that are imported.)

pytestmark = [pytest.mark.real, pytest.mark.slow]

NARROW = """
import runpy
from quoit.base import limits
limits.FORWARDED_REPLY_BYTES_MAX = 1024 * 1024
runpy.run_module("quoit", run_name="__main__")
"""
ELEMENTS = [b"%04d" % n * 1250 for n in range(240)]


class NarrowCluster(SteadyCluster):
    """Its nodes forward replies of up to 1 MiB."""

    def command(self, node):
        words = super().command(node)
        return [sys.executable, "-c", NARROW, *words[words.index("serve") :]]


@pytest.fixture(scope="module")
def follower(tmp_path_factory):
    with NarrowCluster(tmp_path_factory.mktemp("cluster")).started(2) as cluster:
        leader = cluster.leading()
        (node,) = (one for one in cluster.nodes if one["id"] != leader["id"])
        with contextlib.closing(Side(f"redis://{node['resp']}")) as side:
            yield side


def test_collections_that_exceed_a_forwarded_reply_go_there_and_back(old, follower):
    old.play("MSET a 1 z 2 | RPUSH small 1")
    old.all([("RPUSH", "list", *ELEMENTS), ("SADD", "set", *ELEMENTS)])
    old.all(("HSET", "hash", one[:4], one) for one in ELEMENTS)
    old.all(("ZADD", "zset", 1, one) for one in ELEMENTS)
    old.all(("XADD", "stream", "*", "job", one) for one in ELEMENTS)
    old.play("XGROUP CREATE stream g 0 | XREADGROUP GROUP g ann COUNT 3 STREAMS stream >")
    before = snapshot(old)
    assert copy(f"{old.url}/0", follower.url) == 0
    old.play("FLUSHALL")
    assert copy(f"{follower.url}/0", old.url) == 0
    assert snapshot(old) == before


@pytest.mark.parametrize(("db", "rights", "pending"), [(1, "~* -watch", 1), (2, "~*", 240)])
def test_a_key_that_needs_one_huge_reply_is_named_and_the_others_are_copied(
    old, follower, capsys, db, rights, pending
):
    """move-from-redis.md states this limit."""
    follower.all((("XADD", "jobs", "*", "job", one) for one in ELEMENTS), db)
    follower.play(f"SELECT {db} | SET other 1 | XGROUP CREATE jobs g 0")
    take = ("XREADGROUP", "GROUP", "g", "ann", "COUNT", 1, "STREAMS", "jobs", ">")
    follower.all([take] * pending, db)
    assert copy(f"{limited(follower, rights)}/{db}", f"{old.url}/0") == 1
    assert "the node that leads its shard" in capsys.readouterr().out
    assert old.call("KEYS", "*") == [b"other"]

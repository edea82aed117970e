"""What the manual says about blocking commands whose keys are in several shards."""

import pytest

from quoit.base import limits
from tests.known_limits import beyond
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import another_leaders_shard, key_in

pytestmark = pytest.mark.slow

_ONE_BY_ONE = "readers of several shards lock their streams one after the other"
_LOOKS_AGAIN = "a move that looks at its source again needs room, even if the list is empty"


def two_keys(cluster, spans):
    return key_in(cluster, 0), key_in(cluster, another_leaders_shard(cluster) if spans else 0, "to")


@pytest.mark.parametrize(
    ("spans", "readers"), [(False, 30), (True, 1), beyond(_ONE_BY_ONE, True, 30)]
)
def test_a_write_does_not_wait_for_each_reader_that_the_last_one_has_woken(spans, readers):
    cluster = Cluster(shards=4)
    cluster.turns_max = 5000
    keys = two_keys(cluster, spans)
    for number in range(readers):
        Client(cluster, 1 + number % 3).ask("XREAD", "BLOCK", "0", "STREAMS", *keys, "9-0", "9-0")
    writer = Client(cluster, cluster.leader(0))
    for entry in ("1-0", "2-0"):
        ticket = writer.send("XADD", keys[0], entry, "field", "value")
        for _ in range(30):
            cluster.step()
    was_prompt = ticket in writer.replies
    cluster.run()
    if writer.replies.get(ticket) != b"$3\r\n2-0\r\n":
        pytest.fail("the write must succeed in the end")
    assert was_prompt


@pytest.mark.parametrize(
    "line", ["BLPOP {} {} 0", beyond(_LOOKS_AGAIN, "BLMOVE {} {} LEFT LEFT 0")]
)
def test_a_worker_waits_on_while_all_disks_are_full(line):
    cluster = Cluster(shards=4)
    keys = two_keys(cluster, spans=True)
    worker = Client(cluster, 1)
    worker.ask(*line.format(*keys).split())
    for disk in cluster.disks.values():
        disk.free_bytes = lambda: limits.DISK_RESERVE_BYTES - 1
    cluster.pass_s(12)
    for disk in cluster.disks.values():
        del disk.free_bytes
    cluster.pass_s(3)
    Client(cluster, 2).ask("RPUSH", keys[0], "job")
    cluster.pass_s(1)
    assert b"job" in worker.replies[1]

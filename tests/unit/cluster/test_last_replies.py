"""A removed node finishes the commands that it has accepted, so it still needs the leaders' replies."""

import pytest

from quoit.base.slots import META_SHARD
from quoit.cluster.changes import SetState
from quoit.cluster.state import REMOVED
from tests.unit.cluster.site import Site
from tests.unit.node.harness import Client


@pytest.mark.parametrize("leads_record", [False, True])
def test_a_removal_discards_no_reply_to_the_removed_node(leads_record: bool) -> None:
    site = Site(shards=1)
    site.settings(rebalance=False)
    site.join(4)
    site.wait(2)
    cluster = site.cluster
    keeper = cluster.leader(META_SHARD)
    leader = keeper if leads_record else cluster.follower(META_SHARD)
    if cluster.leader(0) != leader:
        site.operate("leader", 0, leader)
    Client(cluster, 4).ask("RPUSH", "jobs", *"abcdefghijklmnop")

    clients = []
    for turn in range(12):
        if turn == 4:
            cluster.members[keeper].cluster.propose(SetState(4, REMOVED), lambda outcome: None)
        for command in (("LPOP", "jobs"), ("GET", "other")):
            clients.append(Client(cluster, 4))
            clients[-1].send(*command)
        for node in sorted(cluster.nodes, reverse=True):  # Commands arrive before the new record.
            cluster.turn(node)
        cluster.step()
    cluster.run()

    assert cluster.members[4].cluster.removed
    replies = [client.replies.get(1) for client in clients]
    assert replies[::2] == [b"$1\r\n%c\r\n" % job for job in b"abcdefghijkl"]
    assert replies[1::2] == [b"$-1\r\n"] * 12

"""Replies that a connection has lost, between nodes of two releases."""

import pytest

from tests.upgrade.releases import cluster_of


@pytest.mark.slow
def test_an_older_node_takes_replies_that_are_sent_again(old, new):
    cluster = cluster_of({1: new, 2: old, 3: new}, way_back_us=1 << 50)
    cluster.lead(1)
    client = cluster.client(2)
    tickets = [client.send("INCR", "n"), client.send("GET", "n")]
    cluster.cut = {(1, 2)}
    cluster.run()
    assert not client.replies
    cluster.cut = set()
    for _ in range(2):
        cluster.nodes[1].on_peer(2, False)
        cluster.nodes[1].on_peer(2, True)
        cluster.run()
        assert [client.replies[ticket] for ticket in tickets] == [b":1\r\n", b"$1\r\n1\r\n"]
    # Nor does its next process take them for replies to its own commands.
    cluster.replace(2, old)
    assert cluster.client(2).ask("INCR", "n") == b":2\r\n"
    assert cluster.idle()

"""More transactions want the same keys of several shards than can have them within their second."""

from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import key_in


def test_a_crowd_of_transactions_makes_progress():
    cluster = Cluster(shards=2)
    a, b = key_in(cluster, 0), key_in(cluster, 1)
    clients, committed = [], []
    for _ in range(100):
        clients.append(Client(cluster, cluster.leader(0)))
        clients[-1].send("MSET", a, str(len(clients)), b, str(len(clients)))
        cluster.clock.us += 20_000
        for node in cluster.nodes.values():
            node.tick()
        cluster.step()
        committed.append(sum(b"+OK\r\n" in one.replies.values() for one in clients))
    at_first, at_last = committed[35], committed[-1] - committed[-36]
    assert at_last >= at_first - 1 > 0
    cluster.turns_max = 5000
    cluster.pass_s(2)
    assert all(one.replies for one in clients)
    assert clients[0].ask("GET", a) == clients[0].ask("GET", b)
    assert cluster.idle()

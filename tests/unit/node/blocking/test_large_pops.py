"""A large job reaches its worker although the reply of the old leader comes too late, or never."""

import pytest

from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import another_leaders_shard, key_in

JOB = "x" * 500_000


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "steps"), [("LPOP A", 2), ("BLPOP A 0", 2), ("BLPOP A B 0", 9)]
)
@pytest.mark.parametrize("is_lost", [False, True])
def test_a_job_survives_a_hand_over(command, steps, is_lost):
    for delay in range(steps - 1, steps + 2):
        cluster = Cluster(shards=4)
        keys = {"A": key_in(cluster, 0), "B": key_in(cluster, another_leaders_shard(cluster))}
        leader, (own, next_leader) = cluster.leader(0), cluster.followers(0)
        Client(cluster, leader).ask("RPUSH", keys["A"], JOB)
        worker = Client(cluster, own)
        ticket = worker.send(*(keys.get(word, word) for word in command.split()))
        for _ in range(delay):
            cluster.step()
        cluster.slow.add((leader, own))
        replica = cluster.nodes[leader].replicas[0]
        replica.core.transfer(next_leader, cluster.clock.us)
        replica.wake()
        cluster.pass_ms(30)
        if is_lost:
            cluster.disconnect(leader, own)
        cluster.release()
        if is_lost:
            cluster.connect(leader, own)
        cluster.pass_ms(1500)
        reply = worker.replies[ticket]
        assert len(reply) > len(JOB), (delay, reply)
        assert Client(cluster, next_leader).ask("LLEN", keys["A"]) == b":0\r\n"

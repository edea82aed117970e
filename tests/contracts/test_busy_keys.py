"""Writes whose contracts use keys that transactions lock again and again."""

import pytest

from tests.contracts.shop import library
from tests.contracts.test_batches import load
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import key_in
from tests.unit.node.transactions.test_spanning import OK


def pass_step(cluster, milliseconds):
    """Every message and log write that is under way takes this long."""
    cluster.step()
    cluster.clock.us += milliseconds * 1000
    for node in cluster.nodes.values():
        node.tick()


def is_ready(client):
    return len(client.replies) == client.ticket


@pytest.mark.slow
def test_they_do_not_starve_a_plain_write():
    cluster = Cluster(shards=2)
    near, far = key_in(cluster, 0), key_in(cluster, 1)
    body = f"redis.call('GET', '{near}') redis.call('INCR', '{far}')"
    load(Client(cluster, 1), library("*:order*", body))
    writers = [Client(cluster, 1 + number % 3) for number in range(4)]
    client = Client(cluster, cluster.follower(0))
    for steps in range(700):
        for writer in filter(is_ready, writers):
            writer.send("SET", f"{{{near}}}:order{writer.session.id}", "1")
        if steps == 400:
            client.send("SET", near, "1")
        pass_step(cluster, 2)
    assert client.replies == {1: OK}


@pytest.mark.slow
def test_their_pipeline_does_not_wait_at_the_leader_until_its_node_gives_up():
    cluster = Cluster(shards=2)
    totals = [key_in(cluster, 1, name) for name in "ab"]
    others = [key_in(cluster, 0, name) for name in "cd"]
    load(Client(cluster, 1), library("*:order*", "redis.call('INCR', key:match('{(.*)}'))"))
    lockers = [Client(cluster, cluster.leader(0)) for _ in range(4)]
    client = Client(cluster, cluster.follower(1))
    for steps in range(600):
        for number, locker in enumerate(lockers):
            if steps > 5 * number and is_ready(locker):
                locker.send_exec(f"INCR {others[number % 2]}", f"INCR {totals[number % 2]}")
        if steps == 50:
            for number in range(100):
                client.send("SET", f"{{{totals[number % 2]}}}:order{number}", "1")
        pass_step(cluster, 10)
    assert set(client.replies.values()) == {OK}

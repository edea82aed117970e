"""Clients that find another node by themselves, while nodes are killed and restarted."""

from functools import partial

import pytest
import redis
from redis.cluster import RedisCluster
from redis.exceptions import RedisClusterException
from redis.sentinel import Sentinel

import quoit
from tests.real.nodes import (
    PATIENCE_S,
    Cluster,
    Repeating,
    port_of,
    sure,
    until,
)

pytestmark = [pytest.mark.real, pytest.mark.slow]

THREADS = 4
ROUNDS = 2


def url(cluster: Cluster) -> str:
    return "redis://" + ",".join(node["resp"] for node in cluster.nodes)


@pytest.mark.long
def test_a_counter_is_exact_up_to_the_unknown_outcomes(cluster: Cluster) -> None:
    db = quoit.connect(url(cluster))
    unknown: list[quoit.OutcomeUnknown] = []

    def count() -> None:
        try:
            db.incr("n")
        except quoit.OutcomeUnknown as error:
            unknown.append(error)

    with Repeating(*[count] * THREADS) as counting:
        for _ in range(ROUNDS):
            victim = cluster.leading()
            cluster.kill(victim)
            counting.progress(15)
            cluster.revive()
            counting.progress(15)
    sent = sum(counting.rounds)
    assert sent - len(unknown) <= int(db.get("n")) <= sent


def test_a_cluster_client_gets_each_key_once_although_the_leader_is_killed(
    cluster: Cluster,
) -> None:
    host, _, port = cluster.nodes[0]["resp"].rpartition(":")
    errors = (redis.RedisError, RedisClusterException)
    db = sure(lambda: RedisCluster(host=host, port=int(port), socket_timeout=PATIENCE_S), errors)
    keys = {b"k%d" % number for number in range(50)}
    for key in keys:
        sure(partial(db.set, key, "v"), errors)

    def check() -> None:
        assert db.dbsize(target_nodes=RedisCluster.PRIMARIES) == len(keys)
        assert sorted(db.scan_iter(count=7)) == sorted(keys)
        assert sorted(db.keys(target_nodes=RedisCluster.PRIMARIES)) == sorted(keys)

    sure(check, errors)
    assert {f"127.0.0.1:{node.port}" for node in db.get_primaries()} <= {
        node["cluster"] for node in cluster.nodes
    }
    cluster.kill(cluster.leading())
    sure(check, errors)
    db.close()


def test_the_sentinel_client_of_redis_py_finds_another_node(cluster: Cluster) -> None:
    nodes = [
        (host, int(port)) for host, _, port in (n["resp"].rpartition(":") for n in cluster.nodes)
    ]
    sentinels = [
        Sentinel(
            nodes, sentinel_kwargs={"protocol": version, "socket_timeout": 60}, protocol=version
        )
        for version in (2, 3)
    ]
    clients = [one.master_for("quoit", socket_timeout=60) for one in sentinels]
    for db in clients:
        sure(partial(db.set, "k", "v"))

    def master(sentinel: Sentinel) -> int:
        return int(sure(lambda: sentinel.discover_master("quoit"))[1])

    port = master(sentinels[0])
    cluster.kill(next(node for node in cluster.nodes if port_of(node) == port))
    for db in clients:
        assert sure(partial(db.get, "k")) == b"v"
    until(lambda: port not in map(master, sentinels), "another master")

"""Real nodes: the bank keeps its total while the cluster grows, shrinks, splits and loses nodes."""

import random
import subprocess
from pathlib import Path

import pytest

from quoit.cli.bank import Bank
from quoit.cli.cluster_client import ask_cluster
from quoit.cli.growing import shards_of, wait_for_shards, wait_until_settled
from quoit.cli.ports import choose
from tests.real.nodes import (
    Cluster,
    Repeating,
    client_at,
    demo_command,
    port_of,
    until,
)

pytestmark = pytest.mark.real


@pytest.mark.long
def test_a_cluster_grows_while_clients_write() -> None:
    done = subprocess.run(
        [*demo_command(), "--grow", "--seconds", "0.5"],
        capture_output=True, text=True, timeout=600,
    )  # fmt: skip
    assert done.returncode == 0, done.stdout + done.stderr
    assert "12 shards after" in done.stdout
    assert ", 0 lost" in done.stdout


@pytest.mark.long
def test_the_bank_keeps_its_total(tmp_path: Path) -> None:
    """20 kills, two joins, a decommission and ten splits."""
    rng = random.Random(1)
    cluster = Cluster(tmp_path)
    try:
        cluster.create(3, base_port=choose(3, 0)[0][0])
        cluster.start()
        ports = [port_of(node) for node in cluster.members]
        bank = Bank(ports)
        bank.start()
        for step in range(20):
            if step in (4, 9):
                node = cluster.add()
                cluster.launch(node)
                cluster.wait_ready([node["name"]])
            if step == 14:
                ask_cluster(cluster.members[0]["admin"], "/v1/nodes/2/decommission", {})
                wait_until_settled(cluster.members[0]["admin"])
                cluster.reload()
            if step % 2:
                admin = cluster.members[0]["admin"]
                shard, count = shards_of(admin)[0]["id"], len(shards_of(admin))
                ask_cluster(admin, f"/v1/shards/{shard}/split", {})
                wait_for_shards(admin, count + 1)
            victim = rng.choice(cluster.members)
            cluster.kill(victim)
            cluster.launch(victim)
            cluster.wait_ready([victim["name"]])
        until(lambda: bank.transfers > 100 and bank.audits > 100, "transfers and audits")
        bank.stop()
        assert not bank.wrong
        assert len(shards_of(cluster.members[0]["admin"])) >= 11
    finally:
        cluster.stop_all()


COUNT = "redis.call('INCR', KEYS[1]) return redis.call('INCR', KEYS[2])"


@pytest.mark.long
def test_a_fourth_node_gets_its_share_and_applications_do_not_notice(tmp_path: Path) -> None:
    with Cluster(tmp_path).started() as cluster:
        clients = [client_at(port_of(node)) for node in cluster.nodes]
        script = clients[0].register_script(COUNT)

        def count_locked() -> None:
            with clients[1].lock("lock", timeout=3600):
                clients[1].set("count", int(clients[1].get("count") or 0) + 1)

        def use_cache() -> None:
            with clients[2].pipeline() as pipe:
                pipe.set("cache:page", "x" * 100, ex=3600).get("cache:page").ttl("cache:page")
                assert pipe.execute()[1] == b"x" * 100

        with Repeating(lambda: script(keys=["a", "b"]), count_locked, use_cache) as programs:
            programs.progress(20)
            node = cluster.add()
            cluster.launch(node)
            cluster.wait_ready([node["name"]])
            admin = cluster.nodes[0]["admin"]
            wait_for_shards(admin, 2)
            until(
                lambda: any(node["id"] in shard["replicas"] for shard in shards_of(admin)),
                "a replica on the new node",
            )
            wait_until_settled(admin)
            programs.progress(20)
        scripts, locks, _ = programs.rounds
        assert clients[0].mget("a", "b", "count") == [b"%d" % scripts] * 2 + [b"%d" % locks]

"""A ring that looks after itself: while clients write and read, two nodes join, one is decommissioned and one
dies for good. The replicas end where they should be, and nothing acknowledged is missing."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from quoit.cli.cluster_client import ask_cluster
from quoit.cli.main import dispatch
from quoit.cli.shared import fetch_status
from tests.real.load import Load, check_all
from tests.real.nodes import Cluster, port_of, until

pytestmark = [pytest.mark.real, pytest.mark.long]

SHARDS = 4


@pytest.fixture(params=["raft", "paxos"])
def cluster(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Cluster]:
    with Cluster(tmp_path).started(3, SHARDS, request.param) as found:
        yield found


def _state(admin: str, name: str) -> Any:
    nodes = ask_cluster(admin, "/v1/nodes?all")
    return next((one["record"]["state"] for one in nodes if one["record"]["name"] == name), None)


def _keepers(admin: str) -> set[int]:
    return {node for shard in fetch_status(admin)["shards"] for node in shard["replicas"]}


def test_nodes_come_and_go_and_nothing_is_lost(cluster: Cluster) -> None:
    stays = cluster.nodes[1]
    admin = stays["admin"]
    with Load([port_of(stays)], clients=4) as load:
        load.progress(100)
        for node in (cluster.add(), cluster.add()):
            cluster.launch(cluster.node(node["name"]))
        until(lambda: {4, 5} <= _keepers(admin), "replicas on the new nodes")
        load.progress(100)
        load.rotate_keys()
        assert dispatch(["node", "decommission", "n1", "--admin", admin]) == 0
        until(lambda: _state(admin, "n1") == "removed", "the removal of n1")
        until(lambda: not cluster.running(cluster.nodes[0]), "the end of the removed node")
        load.progress(100)
        load.rotate_keys()
        cluster.kill(cluster.nodes[2])
        # Not earlier or for longer: on a busy machine, a node may need that much time to start.
        assert dispatch(["settings", "dead_after_s", "3", "--admin", admin]) == 0
        until(lambda: _state(admin, "n3") == "dead", "the death of n3")
        until(lambda: _keepers(admin) == {2, 4, 5}, "the rebuilding of what n3 kept")
        assert dispatch(["settings", "dead_after_s", "600", "--admin", admin]) == 0
        load.progress(100)
    # Those that are left come back without the founders, and without anybody telling them where they are.
    left = [cluster.node(name) for name in ("n2", "n4", "n5")]
    for node in left:
        cluster.kill(node)
    for node in left:
        cluster.launch(node)
    cluster.wait_ready([node["name"] for node in left])
    check_all(load, [port_of(node) for node in left])

"""A node's directory is put back to an older copy, or emptied: the others refuse the node, it
says what to do, and a node that joins takes its replicas. Nothing acknowledged is missing."""

import json
import shutil
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from quoit.cli.main import dispatch
from tests.real.nodes import (
    PATIENCE_S,
    Cluster,
    Node,
    client_at,
    log_of,
    port_of,
    sure,
    until,
)

pytestmark = pytest.mark.real


@pytest.fixture(params=["raft", "paxos"])
def cluster(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Cluster]:
    with Cluster(tmp_path / "cluster").started(3, 2, request.param) as found:
        yield found


def _write(cluster: Cluster, low: int, high: int) -> None:
    client = client_at(port_of(cluster.nodes[0]))
    for number in range(low, high):
        assert sure(partial(client.set, f"k{number}", f"v{number}"))


def _remembered(node: Node) -> int:
    """How far the third node's log was, as this one wrote it down."""
    body = json.loads((Path(node["data"]) / "peers.json").read_text())["body"]
    return int(body["marks"].get("3", {"synced": 0})["synced"])


def _write_until_remembered(cluster: Cluster) -> None:
    """Write until the first two nodes have noted that the third one's log has grown."""
    told = [_remembered(node) for node in cluster.nodes[:2]]

    def is_remembered() -> bool:
        _write(cluster, 0, 5)
        pairs = zip(cluster.nodes[:2], told, strict=True)
        return all(_remembered(node) > before + 20 for node, before in pairs)

    until(is_remembered, "a note of the third node's log")


def _stops_itself(cluster: Cluster, node: Node) -> str:
    """Start the node, which is to be refused; what it says."""
    cluster.launch(node)
    until(lambda: not cluster.running(node), "the end of the refused node")
    return log_of(node)


def _replace(cluster: Cluster, gone: str) -> None:
    admin = cluster.nodes[0]["admin"]
    assert dispatch(["settings", "rebalance", "off", "--admin", admin]) == 0
    cluster.launch(cluster.add())
    cluster.wait_ready(["n1", "n2", "n4"])
    for shard in range(2):
        assert dispatch(["shard", "move", str(shard), gone, "n4", "--admin", admin]) == 0


def _read_all(cluster: Cluster, count: int) -> None:
    for node in cluster.nodes:
        if cluster.running(node):
            client = client_at(port_of(node))
            assert sure(partial(client.mget, [f"k{number}" for number in range(count)])) == [
                b"v%d" % number for number in range(count)
            ]


@pytest.mark.long
def test_an_older_copy_is_refused_and_a_new_node_takes_over(
    cluster: Cluster, tmp_path: Path
) -> None:
    third = cluster.nodes[2]
    data = Path(third["data"])
    _write(cluster, 0, 50)
    cluster.kill(third)
    shutil.copytree(data, tmp_path / "copy", ignore=shutil.ignore_patterns("sock"))
    cluster.launch(third)
    cluster.wait_ready()
    _write(cluster, 50, 150)
    # The first note may be from before the copy, and the second from the node's start.
    for _ in range(3):
        _write_until_remembered(cluster)
    cluster.kill(third)
    shutil.rmtree(data)
    shutil.copytree(tmp_path / "copy", data)
    # The others were restarted since they heard it: they wrote it down.
    for node in cluster.nodes[:2]:
        cluster.kill(node)
        cluster.launch(node)
    cluster.wait_ready(["n1", "n2"])
    said = _stops_itself(cluster, third)
    assert "restored from an older copy" in said
    assert "\n    3. Run `quoit serve --join" in said
    # Once refused, it does not try again.
    assert "the cluster refused this node" in _stops_itself(cluster, third)
    _replace(cluster, "n3")
    _write(cluster, 150, 200)
    _read_all(cluster, 200)


@pytest.mark.long
def test_an_emptied_directory_is_refused(cluster: Cluster) -> None:
    third = cluster.nodes[2]
    data = Path(third["data"])
    _write(cluster, 0, 50)
    cluster.kill(third)
    for name in ("log", "data"):
        shutil.rmtree(data / name)
    for name in ("node.json", "peers.json"):
        (data / name).unlink()
    assert "emptied or replaced" in _stops_itself(cluster, third)
    _write(cluster, 50, 60)
    _read_all(cluster, 60)


@pytest.mark.slow
def test_a_node_returns_with_its_disk_after_a_start_without_it(tmp_path: Path) -> None:
    with Cluster(tmp_path / "cluster").started() as cluster:
        cluster.wait_connected(cluster.nodes[2])
        cluster.kill(cluster.nodes[2])
        cluster.launch(cluster.add())
        first, second, third, new = cluster.nodes
        cluster.wait_ready(["n1", "n2", "n4"], PATIENCE_S)
        cluster.kill(first)
        cluster.kill(second)

        def is_connected() -> bool:
            peers = (cluster.status(new) or {}).get("peers", ())
            return any(peer["id"] == third["id"] and peer["connected"] for peer in peers)

        place = Path(third["data"])
        disk = place.rename(tmp_path / "disk")
        place.mkdir()
        cluster.launch(third)
        until(lambda: is_connected() or "emptied or replaced" in log_of(new), "the handshake")
        assert not is_connected()
        if cluster.running(third):
            cluster.kill(third)
        shutil.rmtree(place)
        disk.rename(place)
        cluster.launch(third)
        until(is_connected, "the connection with the real directory")

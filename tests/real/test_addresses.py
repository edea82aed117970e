"""All nodes of a cluster restart at once at other ports, and know only where one of them is."""

from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from quoit.cli.ports import choose
from tests.real.nodes import (
    Cluster,
    client_at,
    port_of,
    sure,
)

pytestmark = [pytest.mark.real, pytest.mark.long]


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    with Cluster(tmp_path).started(shards=4) as found:
        yield found


def test_all_nodes_at_other_ports_find_each_other(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    client = client_at(port_of(cluster.nodes[0]))
    keys = {f"k{number}": b"%d" % number for number in range(50)}
    for key, value in keys.items():
        sure(partial(client.set, key, value))
    cluster.stop_all()
    for node, (resp, admin, peer) in zip(cluster.nodes, choose(3, 0), strict=True):
        node["resp"], node["admin"] = f"127.0.0.1:{resp}", f"127.0.0.1:{admin}"
        node["peer"] = f"127.0.0.1:{peer}"
    first = cluster.nodes[0]["admin"]
    own = cluster.command

    def command(node: dict[str, str]) -> list[str]:
        """No list of peers, only where the first node will be: it may answer last."""
        words = own(node)
        return [*words[: words.index("--peer-port") + 2], "--join", first]

    monkeypatch.setattr(cluster, "command", command)
    for node in reversed(cluster.nodes):
        cluster.launch(node)
    cluster.wait_ready()
    for node in cluster.nodes:
        cluster.wait_connected(node)
        assert sure(partial(client_at(port_of(node)).mget, list(keys))) == list(keys.values())

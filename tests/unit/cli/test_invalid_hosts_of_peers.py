"""One node has had a mistake in `--host`, such as an address with the length of its network's prefix."""

from pathlib import Path

import pytest

from quoit.cli.config import ServeConfig, node_options
from quoit.cli.join import joined
from quoit.node.config import NodeConfig, PeerAddress
from quoit.runtime.disk import RealDisk
from quoit.runtime.nodes_file import completed, view_of, write_view


@pytest.mark.parametrize("host", ["10.0.0.1", "10.0.0.1/24", "root@db1", ""])
def test_a_node_that_has_joined_starts_whatever_host_another_one_has_announced(
    host: str, tmp_path: Path
) -> None:
    nodes = (PeerAddress(1, "n1", host, 7401), PeerAddress(2, "n2", "127.0.0.1", 7411))
    view = view_of(NodeConfig(node_id=2, cluster_id="local", nodes=nodes, founders=(1,)), nodes)
    write_view(RealDisk(str(tmp_path)), view)
    options = node_options(joined(ServeConfig(data_dir=str(tmp_path))))
    known = {node.id: node.host for node in completed(options.node, view).nodes}
    assert known == {1: host, 2: "127.0.0.1"}

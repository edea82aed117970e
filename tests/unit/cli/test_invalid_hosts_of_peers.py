"""One node has had a mistake in `--host`, such as an address with the length of its network's prefix."""

import socket
from pathlib import Path
from unittest.mock import Mock

import pytest

from quoit.cli.config import ServeConfig, node_options
from quoit.cli.join import joined
from quoit.cli.main import dispatch
from quoit.node.config import NodeConfig, PeerAddress
from quoit.runtime.disk import RealDisk
from quoit.runtime.nodes_file import ClusterView, completed, view_of, write_view


@pytest.fixture(autouse=True)
def no_network(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(socket, "getaddrinfo", Mock(side_effect=socket.gaierror("unknown host")))


def has_joined(directory: Path, host: str) -> ClusterView:
    """Leave the list of nodes of node 2, to which node 1 has announced this host."""
    nodes = (PeerAddress(1, "n1", host, 7401, 7379, 7400), PeerAddress(2, "n2", "127.0.0.1", 7411))
    view = view_of(NodeConfig(node_id=2, cluster_id="local", nodes=nodes, founders=(1,)), nodes)
    write_view(RealDisk(str(directory)), view)
    return view


@pytest.mark.parametrize("host", ["10.0.0.1", "10.0.0.1/24", "root@db1", ""])
def test_a_node_that_has_joined_starts_whatever_host_another_one_has_announced(
    host: str, tmp_path: Path
) -> None:
    view = has_joined(tmp_path, host)
    options = node_options(joined(ServeConfig(data_dir=str(tmp_path))))
    known = {node.id: node.host for node in completed(options.node, view).nodes}
    assert known == {1: host, 2: "127.0.0.1"}


@pytest.mark.parametrize("host", ["db1", "db1/24", "root@db1", "db1 ", "db1\n"])
def test_a_node_that_asks_the_others_at_its_start_passes_over_an_invalid_host(
    host: str, tmp_path: Path
) -> None:
    """The output of `hostname -I` ends with a space."""
    has_joined(tmp_path, host)
    assert joined(ServeConfig(data_dir=str(tmp_path), observer=True)).node_id == 2


@pytest.mark.parametrize("command", [["status"], ["node", "ls"]])
def test_a_command_reports_a_space_in_an_admin_address(
    command: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    assert dispatch([*command, "--admin", "db1 :7400"]) != 0
    assert "not an address" in capsys.readouterr().err

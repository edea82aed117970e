"""A node prints its banner before it hears from the others (docs/how-to/run-a-cluster.md)."""

import pytest

from quoit.base.version import VERSION
from quoit.cli.cluster_client import ask_cluster
from quoit.cli.ports import choose
from tests.known_limits import beyond
from tests.real.nodes import PATIENCE_S, until
from tests.real.test_joining import Nodes, nodes, port_flags

__all__ = ["nodes"]

pytestmark = [pytest.mark.real, pytest.mark.long]


class BannerShown(Exception):
    """The removed node has announced itself as a member."""


@pytest.mark.parametrize(
    "was_away", [False, beyond("only a peer can tell it of its removal", True, raises=BannerShown)]
)
def test_a_removed_node_prints_no_banner(nodes: Nodes, was_away: bool) -> None:
    first, second = choose(2, 0)
    admin, output = f"127.0.0.1:{first[1]}", nodes.place / "second.out"
    banner = f"quoit {VERSION}  node n2"
    nodes.launch("first", *port_flags(first))
    nodes.wait_ready("first")
    nodes.launch("second", "--observer", "--join", admin, *port_flags(second))
    nodes.wait_ready("second")
    until(lambda: banner in output.read_text(), "the banner of the first start")
    if was_away:
        nodes.running["second"].terminate()
        nodes.running["second"].wait(PATIENCE_S)
    ask_cluster(admin, "/v1/nodes/n2/remove", {})
    nodes.running["second"].wait(PATIENCE_S)

    # The refusal would end the process at once, perhaps before its thread has written the banner.
    nodes.running["first"].terminate()
    nodes.running["first"].wait(PATIENCE_S)
    output.unlink()
    nodes.launch("second", *port_flags(second))
    until(lambda: banner in output.read_text() or nodes.running["second"].poll() is not None)
    nodes.launch("first", *port_flags(first))
    nodes.running["second"].wait(PATIENCE_S)
    assert "was removed from" in output.read_text()
    if banner in output.read_text():
        raise BannerShown

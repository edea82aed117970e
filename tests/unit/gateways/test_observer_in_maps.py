"""No node sends clients to an observer, which may be far away or frozen."""

from typing import Any

import msgspec
import pytest

from quoit.gateways.resp.gateway import RespGateway
from tests.unit.gateways.harness import Place
from tests.unit.gateways.test_cluster_map import decoded
from tests.unit.gateways.test_cluster_port import halves

replace = msgspec.structs.replace
RESP_PORT, CLUSTER_PORT = 7777, 7778


class Site:
    """The gateway of node `at`, in a cluster whose node 9 leads nothing."""

    def __init__(
        self, monkeypatch: pytest.MonkeyPatch, cluster_port: int = CLUSTER_PORT, at: int = 1
    ) -> None:
        place = Place()
        status = place.host.commands.status()
        peers = [replace(peer, cluster_port=7500 + peer.id) for peer in status.peers]
        far = replace(peers[1], id=9, name="far", resp_port=RESP_PORT, cluster_port=cluster_port)
        self.status = replace(status, node_id=at, peers=[*peers, far], shards=halves(2))
        monkeypatch.setattr(RespGateway, "status", lambda *args: self.status)
        self.client = place.client()

    def learn_of_observer(self) -> None:
        *near, far = self.status.peers
        self.status = replace(self.status, peers=[*near, replace(far, observer=True)])

    def ask(self, command: str) -> Any:
        return decoded(self.client.run(*command.split()))

    def names_node_9(self, command: str) -> bool:
        return any(str(port) in str(self.ask(command)) for port in (RESP_PORT, CLUSTER_PORT))


@pytest.mark.parametrize("cluster_port", [0, CLUSTER_PORT])
@pytest.mark.parametrize(
    "command", ["CLUSTER SLOTS", "CLUSTER SHARDS", "CLUSTER NODES", "SENTINEL SENTINELS quoit"]
)
def test_other_nodes_do_not_name_an_observer(
    monkeypatch: pytest.MonkeyPatch, command: str, cluster_port: int
) -> None:
    site = Site(monkeypatch, cluster_port)
    assert site.names_node_9(command)
    site.learn_of_observer()
    assert not site.names_node_9(command)


def test_an_observer_shows_the_same_slots_and_itself_as_a_replica(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    slots = []
    for at in (1, 9):
        site = Site(monkeypatch, at=at)
        site.learn_of_observer()
        slots.append(site.ask("CLUSTER SLOTS"))
    assert slots[0] == slots[1]
    assert "myself,slave" in site.ask("CLUSTER NODES")

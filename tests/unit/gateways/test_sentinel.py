"""SENTINEL: all nodes name the same master, and none while they cannot serve every key."""

from collections.abc import Callable
from typing import Any

import msgspec
import pytest

from quoit.cluster.status import NodeStatus, ShardStatus
from tests.unit.gateways.harness import Client, Place, encode
from tests.unit.gateways.test_cluster_map import SHARD, decoded


def client_of(shard: ShardStatus = SHARD, **changes: Any) -> Client:
    """Of a node with one shard, reached at [::1]:7379."""
    place = Place()
    status: NodeStatus = msgspec.structs.replace(
        place.host.commands.status(), **{"shards": [shard], **changes}
    )
    place.host.commands.status = lambda: status  # type: ignore[method-assign]
    client = place.client()
    client.transport.get_extra_info = {"sockname": ("::1", 7379, 0, 0)}.get  # type: ignore[method-assign]
    return client


def test_all_nodes_name_the_leader_of_the_first_shard() -> None:
    """Jedis asks every sentinel again after five seconds, and moves to whichever master it hears of."""
    first = msgspec.structs.replace(SHARD, slot_high=99)
    second = msgspec.structs.replace(SHARD, id=1, slot_low=100, leader=1)
    peer = Place().host.commands.status().peers[0]
    peers = [
        msgspec.structs.replace(peer, id=one, host=f"h{one}", resp_port=one) for one in (1, 2, 3)
    ]
    for number in (1, 3):
        client = client_of(shards=[first, second], peers=peers, node_id=number)
        assert decoded(client.run("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "any")) == ["h2", "2"]
    peers[1].connected = False
    assert client.run("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "any") == b"*-1\r\n"


def test_the_master_answers_with_the_address_at_which_it_was_reached() -> None:
    client = client_of(msgspec.structs.replace(SHARD, leader=1))
    assert decoded(client.run("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "any")) == ["::1", "7379"]
    [facts] = decoded(client.run("SENTINEL", "MASTERS"))
    assert facts[:6] == ["name", "quoit", "ip", "::1", "port", "7379"]
    assert client.run("SENTINEL", "CKQUORUM", "any").startswith(b"+OK")


@pytest.mark.parametrize("host", ["0.0.0.0", "::"])
def test_workers_that_listen_everywhere_name_one_another_by_the_address_that_the_client_uses(
    host: str,
) -> None:
    """With their own password and secret, the workers of `--host 0.0.0.0` know no other address."""
    peers = [msgspec.structs.replace(one, host=host) for one in Place().host.member.status().peers]
    client = client_of(peers=peers)
    assert decoded(client.run("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "any")) == ["::1", "7002"]
    assert [one[3] for one in decoded(client.run("SENTINEL", "SENTINELS", "any"))] == ["::1"] * 2
    [(_, _, *nodes)] = decoded(client.run("CLUSTER", "SLOTS"))
    assert [node[:2] for node in nodes] == [["::1", 7002], ["::1", 7001]]


@pytest.mark.parametrize(
    "client",
    [client_of(isolated=True), client_of(msgspec.structs.replace(SHARD, leader=0))],
    ids=["cut off", "without a leader"],
)
def test_a_node_that_cannot_serve_every_key_names_nobody(client: Client) -> None:
    assert client.run("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "quoit") == b"*-1\r\n"
    assert client.run("SENTINEL", "MASTERS") == b"*0\r\n"
    assert client.run("SENTINEL", "MASTER", "quoit").startswith(b"-ERR")
    assert client.run("SENTINEL", "CKQUORUM", "quoit").startswith(b"-NOQUORUM")


def test_a_client_that_asks_during_an_election_hears_of_the_new_leader() -> None:
    """redis-py asks each node once, and then raises an error."""
    client = client_of(msgspec.structs.replace(SHARD, leader=0))
    gateway, node = client.connection.gateway, client.host.commands
    later: list[Callable[[], None]] = []
    gateway.events.later = lambda delay, call: later.append(call) or call  # type: ignore[func-returns-value]
    assert client.run("SENTINEL", "MASTERS") == b""
    while later:
        later.pop()()
    assert client.taken() == b"*0\r\n", "it does not wait for ever"
    assert client.run("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "quoit") == b""
    later.pop()()
    assert client.taken() == b""
    node.status().shards[0].leader = 1
    later.pop()()
    assert decoded(client.taken()) == ["::1", "7379"]


def test_an_answer_that_waits_for_an_election_keeps_the_protocol_of_its_question() -> None:
    client = client_of(msgspec.structs.replace(SHARD, leader=0))
    later: list[Callable[[], None]] = []
    client.connection.gateway.events.later = lambda delay, call: later.append(call) or call  # type: ignore[func-returns-value]
    client.send(encode("SENTINEL", "MASTER", "quoit") + encode("HELLO", 3))
    client.host.commands.status().shards[0].leader = 1
    later.pop()()
    assert client.taken().startswith(b"*16\r\n")

"""CLUSTER SLOTS and SHARDS: who is listed for a shard, and as what."""

from typing import Any

import msgspec
import pytest

from quoit.cluster.status import ShardStatus
from quoit.gateways.resp import gateway
from quoit.gateways.resp.commands import cluster
from quoit.gateways.resp.splice import elements
from tests.unit.gateways.harness import Place

SHARD = ShardStatus(0, 0, 16383, [1, 2, 3], 2, "follower", 5, 9, 9, 9, 1, {}, 0)


def decoded(reply: bytes) -> Any:
    """A RESP2 reply of arrays, bulk strings and integers."""
    if reply[:1] == b"*":
        return [decoded(part) for part in elements(reply)]
    head, _, body = reply.partition(b"\r\n")
    return int(head[1:]) if head[:1] == b":" else body[:-2].decode()


def answers(shard: ShardStatus, **states: dict[str, Any]) -> tuple[list[int], dict[int, Any]]:
    """(ports in CLUSTER SLOTS, port -> (role, health) in CLUSTER SHARDS) for a cluster of four nodes
    with this one shard; `states` are changes of a node's status: `n3={"connected": False}`."""
    place = Place()
    status = place.host.commands.status()
    first = status.peers[0]
    status.peers = [
        msgspec.structs.replace(
            first, id=node, resp_port=node, **{"connected": True} | states.get(f"n{node}", {})
        )
        for node in (1, 2, 3, 4)
    ]
    status.shards = [shard]
    place.host.commands.status = lambda: status  # type: ignore[method-assign]
    client = place.client()
    [(low, high, *nodes)] = decoded(client.run("CLUSTER", "SLOTS"))
    assert (low, high) == (0, 16383)
    [(_, slots, _, rows)] = decoded(client.run("CLUSTER", "SHARDS"))
    assert slots == [0, 16383]
    facts = [dict(zip(row[::2], row[1::2], strict=True)) for row in rows]
    return [node[1] for node in nodes], {one["port"]: (one["role"], one["health"]) for one in facts}


def test_the_leader_comes_first_and_a_node_without_a_replica_not_at_all() -> None:
    slots, shards = answers(SHARD)
    assert slots == [2, 1, 3]
    assert list(shards.items()) == [
        (2, ("master", "online")),
        (1, ("replica", "online")),
        (3, ("replica", "online")),
    ]


def test_a_learner_is_loading_and_is_not_offered_for_reads() -> None:
    slots, shards = answers(msgspec.structs.replace(SHARD, learners=[4]))
    assert slots == [2, 1, 3]
    assert shards[4] == ("replica", "loading")


@pytest.mark.parametrize(
    "state", [{"connected": False}, {"state": "unreachable"}, {"state": "dead"}]
)
def test_a_replica_that_is_offline_is_not_offered_for_reads(state: dict[str, Any]) -> None:
    slots, shards = answers(SHARD, n3=state)
    assert slots == [2, 1]
    assert shards[3] == ("replica", "fail")


def test_a_leader_that_is_offline_stays_the_master_until_another_one_is_elected() -> None:
    slots, shards = answers(SHARD, n2={"connected": False})
    assert slots == [2, 1, 3]
    assert shards[2] == ("master", "fail")


def test_nobody_is_called_master_while_there_is_no_leader() -> None:
    without = msgspec.structs.replace(SHARD, leader=0)
    slots, shards = answers(without, n1={"connected": False})
    assert slots == [2, 3], "clients need somebody to ask: replicas forward once there is a leader"
    assert {role for role, _ in shards.values()} == {"replica"}


def test_a_voted_out_leader_is_listed_while_it_leads() -> None:
    slots, shards = answers(msgspec.structs.replace(SHARD, leader=4))
    assert slots == [4, 1, 2, 3]
    assert shards[4] == ("master", "online")


def _masters(shards: list[ShardStatus]) -> dict[str, str]:
    """Address -> flags in CLUSTER NODES, for a cluster of four nodes. Checks that its replicas are those of
    CLUSTER REPLICAS."""
    place = Place()
    status = place.host.commands.status()
    first = status.peers[0]
    status.peers = [
        msgspec.structs.replace(first, id=node, resp_port=node) for node in (1, 2, 3, 4)
    ]
    status.shards = shards
    place.host.commands.status = lambda: status  # type: ignore[method-assign]
    client = place.client()
    rows = [line.split(" ") for line in decoded(client.run("CLUSTER", "NODES")).splitlines()]
    for row in rows:
        followers = [
            line.split(" ")[0] for line in decoded(client.run("CLUSTER", "REPLICAS", row[0]))
        ]
        assert followers == [other[0] for other in rows if other[3] == row[0]]
    return {row[1].partition("@")[0].rpartition(":")[2]: row[2] for row in rows}


def test_only_nodes_that_lead_slots_are_masters() -> None:
    """Lettuce sends DBSIZE, KEYS and SCAN to every master, and every node answers them for all keys."""
    assert _masters([SHARD]) == {"1": "myself,slave", "2": "master", "3": "slave", "4": "slave"}
    halves = [
        msgspec.structs.replace(SHARD, slot_high=99),
        msgspec.structs.replace(SHARD, id=1, slot_low=100, leader=3),
    ]
    assert _masters(halves) == {"1": "myself,slave", "2": "master", "3": "master", "4": "slave"}


def test_a_node_that_listens_everywhere_shows_the_address_at_which_it_was_reached() -> None:
    place = Place()
    status = place.host.commands.status()
    status.peers[0].host = "0.0.0.0"
    status.shards = [msgspec.structs.replace(SHARD, leader=1, replicas=[1])]
    place.host.commands.status = lambda: status  # type: ignore[method-assign]
    client = place.client()
    client.transport.get_extra_info = lambda name: ("10.0.0.7", 7379)  # type: ignore[method-assign]
    [(_, _, node)] = decoded(client.run("CLUSTER", "SLOTS"))
    assert node[0] == "10.0.0.7"
    assert "0.0.0.0" not in decoded(client.run("CLUSTER", "NODES"))
    assert status.peers[0].host == "0.0.0.0", "the status is shared"


@pytest.mark.parametrize("host", ["10.0.0.4", "10.0.0.4 ", "10.0.0.4\n"])
def test_white_space_in_a_host_does_not_shift_the_fields_of_cluster_nodes(host: str) -> None:
    """The cluster checks the host of a new node, but not of one that restarts."""
    place = Place()
    status = place.host.commands.status()
    status.peers[0].host = host
    place.host.commands.status = lambda: status  # type: ignore[method-assign]
    fields = decoded(place.client().run("CLUSTER", "NODES")).split()
    assert fields[1].startswith("10.0.0.4:") and fields[2] == "myself,master"


def test_the_map_is_made_again_only_when_it_changes(monkeypatch: pytest.MonkeyPatch) -> None:
    """With thousands of shards it takes long, and all clients ask for it when they connect."""
    place = Place()
    status = place.host.commands.status()
    place.host.commands.status = lambda: status  # type: ignore[method-assign]
    monkeypatch.setattr(gateway, "_STATUS_MAX_AGE_S", -1.0)
    made: list[bytes] = []
    for name, make in list(cluster._MAPS.items()):
        monkeypatch.setitem(
            cluster._MAPS,
            name,
            lambda status, proto, name=name, make=make: made.append(name) or make(status, proto),
        )

    def ask(**changes: Any) -> list[Any]:
        """What a new client gets when the shard has changed in this way."""
        nonlocal status
        shards = [msgspec.structs.replace(SHARD, leader=1, replicas=[1], **changes)]
        status = msgspec.structs.replace(status, shards=shards)
        client = place.client()
        return [decoded(client.run("CLUSTER", name)) for name in ("SLOTS", "SHARDS", "NODES")]

    before = ask(applied_index=9)
    after = ask(applied_index=10)
    assert made == [b"SLOTS", b"SHARDS", b"NODES"]
    assert before[::2] == after[::2]
    assert before[1][0][3][0][-3] == 9
    assert after[1][0][3][0][-3] == 10, "the replication offset is always the present one"
    ask(learners=[1])
    assert len(made) == 6

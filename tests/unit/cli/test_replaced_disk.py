"""What a node knows of its cluster right after it has joined with `auto_join`."""

import asyncio

import msgspec
import pytest

from quoit.cli import auto_join, join
from quoit.cli.admin_client import AdminError
from quoit.cli.banner import banner
from quoit.cli.config import ServeConfig
from quoit.cli.listening import known_cluster
from quoit.gateways.admin.health import losses
from quoit.node.config import NodeConfig, PeerAddress
from quoit.runtime.nodes_file import view_of
from tests.unit.node.harness import Cluster


@pytest.mark.parametrize(("host", "numbers"), [("m2", [1, 3, 4]), ("m4", [1, 2, 3, 4])])
def test_a_node_does_not_keep_its_predecessor_as_a_peer(host, numbers, tmp_path, monkeypatch):
    nodes = tuple(PeerAddress(one, f"m{one}", f"m{one}", 7401, 7379, 7400) for one in (1, 2, 3))
    founder = NodeConfig(node_id=1, cluster_id="local", nodes=nodes, founders=(1, 2, 3))
    answers = {
        "/v1/cluster": msgspec.to_builtins(view_of(founder, nodes)),
        "/v1/nodes/2?number": {"record": {"state": "live"}},
        "/v1/nodes": {"id": 4, "name": host},
    }
    monkeypatch.setattr(join, "ask", lambda admin, path, *more: answers[path])
    config = ServeConfig(
        data_dir=str(tmp_path), host=host, join="m1:7400", auto_join=True, secret="s" * 32
    )
    join.joined(config)
    view = known_cluster(tmp_path)
    assert [node.id for node in view.nodes] == numbers
    assert f"{len(numbers)} nodes" in banner(view, config)


def test_a_removal_is_credited_to_the_entry_in_peers_whichever_node_answers_there(monkeypatch):
    """All founders were replaced, so the node at m1 says that node 1 is removed, too."""
    answer = {"record": {"state": "removed"}, "cluster_id": "local"}
    monkeypatch.setattr(auto_join, "ask", lambda admin, path: answer)
    monkeypatch.setattr(auto_join, "_WATCH_S", 0)
    config = ServeConfig(node_id=2, peers=[f"{one}=m{one}:7401/7379/7400" for one in (1, 2, 3)])
    assert asyncio.run(auto_join.find_refusal(config, 7, lambda: False))[0] == 1


@pytest.mark.parametrize(
    ("cluster_id", "known", "refusal"),
    [
        ("local", {"directory": "8"}, (1, "node 2's data directory was emptied or replaced")),
        ("local", {"directory": "7"}, None),
        ("local", {"directory": ""}, None),
        ("local", {}, None),
        ("local", {"directory": "8", "rejected": "it has another secret"}, None),
        ("other", {"directory": "8"}, None),
    ],
)
def test_a_founder_gives_up_only_if_its_cluster_knows_another_directory(
    cluster_id, known, refusal, monkeypatch
):
    peers = [{"id": 1, "directory": "1"}, {"id": 2, **known}]
    answers = {
        "/v1/nodes/2?number": {"record": {"state": "live"}},
        "/v1/status": {"cluster_id": cluster_id, "peers": peers},
    }
    monkeypatch.setattr(auto_join, "ask", lambda admin, path: answers[path])
    monkeypatch.setattr(auto_join, "download", lambda admin, path: b"ok")
    monkeypatch.setattr(auto_join, "_WATCH_S", 0)
    config = ServeConfig(node_id=2, peers=[f"{one}=m{one}:7401/7379/7400" for one in (1, 2, 3)])
    has_record = iter([False, False, True])
    assert asyncio.run(auto_join.find_refusal(config, 7, lambda: next(has_record))) == refusal


def test_a_founder_keeps_its_number_beside_the_last_node_of_an_earlier_cluster(monkeypatch):
    answers = {
        "/v1/nodes/2?number": {"record": {"state": "live"}},
        "/v1/status": {"cluster_id": "local", "peers": [{"id": 2, "directory": "8"}]},
    }

    def not_ready(admin, path):
        raise AdminError(503, {})

    monkeypatch.setattr(auto_join, "ask", lambda admin, path: answers[path])
    monkeypatch.setattr(auto_join, "download", not_ready)
    monkeypatch.setattr(auto_join, "_WATCH_S", 0)
    config = ServeConfig(node_id=2, peers=[f"{one}=m{one}:7401/7379/7400" for one in (1, 2, 3)])
    has_record = iter([False, False, True])
    assert asyncio.run(auto_join.find_refusal(config, 7, lambda: next(has_record))) is None


def test_a_founder_keeps_a_number_that_another_cluster_has_removed(monkeypatch):
    answers = {
        "/v1/nodes/2?number": {"record": {"state": "removed"}},
        "/v1/status": {"cluster_id": "earlier", "peers": []},
    }
    monkeypatch.setattr(auto_join, "ask", lambda admin, path: answers[path])
    monkeypatch.setattr(auto_join, "_WATCH_S", 0)
    config = ServeConfig(node_id=2, peers=[f"{one}=m{one}:7401/7379/7400" for one in (1, 2, 3)])
    has_record = iter([False, False, True])
    assert asyncio.run(auto_join.find_refusal(config, 7, lambda: next(has_record))) is None


def test_a_founder_keeps_its_number_although_the_last_write_all_node_elects_itself(monkeypatch):
    """In builds up to 86ac28cd, that node passes /readyz while it leads."""
    cluster = Cluster(consensus="paxos", quorum="all", meta_shard=True)
    cluster.stop(2)
    cluster.stop(3)
    cluster.pass_s(2)
    for _ in range(200):
        cluster.pass_ms(50)
        status = cluster.members[1].status()
        if leads := all(shard.self_elected for shard in status.shards):
            break
    assert leads
    peers = [{"id": 2, "directory": "8"}]
    answers = {
        "/v1/nodes/2?number": {"record": {"state": "live"}},
        "/v1/status": {"cluster_id": "local", "consensus": status.consensus, "peers": peers},
    }

    def probe(admin, path):
        if path == "/healthz/cluster" and losses(status):
            raise AdminError(503, {})

    monkeypatch.setattr(auto_join, "ask", lambda admin, path: answers[path])
    monkeypatch.setattr(auto_join, "download", probe)
    monkeypatch.setattr(auto_join, "_WATCH_S", 0)
    config = ServeConfig(node_id=2, peers=[f"{one}=m{one}:7401/7379/7400" for one in (1, 2, 3)])
    has_record = iter([False, False, True])
    assert asyncio.run(auto_join.find_refusal(config, 7, lambda: next(has_record))) is None


@pytest.mark.parametrize(
    ("states", "replaced"),
    [
        (("live", "live"), 5),
        (("dead", "live"), 5),
        (("dead", "dead"), 5),
        (("live", "dead"), 2),
        (("dead", "joining"), 2),
        (("joining", "joining"), 0),
    ],
)
def test_a_node_replaces_the_last_of_two_that_had_its_address(states, replaced, monkeypatch):
    """Node 2 was not removed when node 5 took its machine, or it has moved to that of the dead node 5."""
    nodes = tuple(PeerAddress(one, f"n{one}", "m2", 7401, 7379, 7400) for one in (2, 5))
    view = view_of(NodeConfig(node_id=2, cluster_id="local", nodes=nodes), nodes)
    answers = {
        f"/v1/nodes/{node.id}?number": {"record": {"state": state}}
        for node, state in zip(nodes, states, strict=True)
    }
    monkeypatch.setattr(join, "ask", lambda admin, path: answers[path])
    config = ServeConfig(host="m2", peer_port=7401, auto_join=True)
    assert join._predecessor(config, view) == replaced

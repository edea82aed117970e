"""Limits of machines with workers, and of lists of peers, that the how-to pages state."""

import msgspec
import pytest

from quoit.cli import worker_settings
from quoit.cli.config import ServeConfig, parse_peer
from quoit.cli.join import joined
from quoit.cli.ports import choose
from quoit.cli.worker_settings import remember_workers, workers_of
from quoit.cluster.state import ClusterState
from quoit.node.config import NodeConfig, PeerAddress
from quoit.runtime.disk import RealDisk
from quoit.runtime.nodes_file import completed, view_of, write_view
from quoit.runtime.record_file import write_record
from tests.known_limits import beyond


def ports() -> dict[str, int]:
    resp, admin, peer = choose(5, 0)[0]
    return {"resp_port": resp, "admin_port": admin, "peer_port": peer}


@pytest.mark.parametrize("host", ["second", beyond("clones share their default zone", "first")])
def test_two_machines_that_join_get_different_zones(tmp_path, monkeypatch, host):
    values = {"workers": 2, "join": "127.0.0.1:1", **ports()}
    zones = []
    for directory, name in (("a", "first"), ("b", host)):
        monkeypatch.setattr(worker_settings, "gethostname", lambda name=name: name)
        machine = workers_of({}, values | {"data_dir": str(tmp_path / directory)})
        zones.append({worker.config.zone for worker in machine})
    assert zones[0].isdisjoint(zones[1])


def test_emptied_founders_without_a_list_of_peers_start_beside_a_worker_that_has_joined(tmp_path):
    first = ports()
    resp, admin, peer = first.values()
    nodes = [
        PeerAddress(
            k + 1, f"n{k + 1}", "127.0.0.1", peer + 10 * k, resp + 10 * k, admin + 10 * k, "a"
        )
        for k in range(3)
    ]
    joiner = NodeConfig(
        node_id=3, cluster_id="local", nodes=tuple(nodes), founders=(1, 2), lease_us=300_000
    )
    remember_workers(ServeConfig(data_dir=str(tmp_path), node_id=1, workers=3))
    disk = RealDisk(str(tmp_path / "worker-3"))
    write_view(disk, view_of(joiner, nodes))
    write_record(disk, ClusterState())
    (tmp_path / "worker-3" / "node.json").touch()
    machine = workers_of({}, {"data_dir": str(tmp_path), "workers": 3, "zone": "a", **first})
    assert [worker.config.node_id for worker in machine] == [1, 2, 3]
    # Each takes the joined worker for a founder, so it serves nothing until that one has answered.
    assert [len(worker.config.peers) for worker in machine] == [3, 3, 3]


@pytest.mark.parametrize("is_listed", [False, beyond("the list of peers comes first", True)])
def test_a_restarted_node_looks_for_a_moved_peer_at_its_new_address(is_listed):
    own, before = PeerAddress(1, "n1", peer_port=7401), PeerAddress(2, "n2", peer_port=7411)
    moved = msgspec.structs.replace(before, peer_port=7421, moves=1)
    created = completed(NodeConfig(node_id=1, cluster_id="local", nodes=(own, before)), None)
    settings = NodeConfig(
        node_id=1, cluster_id="local", nodes=(own, before) if is_listed else (own,)
    )
    restarted = completed(settings, view_of(created, [own, moved]))
    assert [node.peer_port for node in restarted.nodes] == [7401, 7421]


@pytest.mark.parametrize("node_id", [2, beyond("only nodes.json names the other workers", 0)])
def test_the_workers_of_a_moved_machine_know_each_others_new_addresses(tmp_path, node_id):
    nodes = tuple(PeerAddress(k, f"n{k}", "127.0.0.1", k, 10 + k, 20 + k, "a") for k in (1, 2, 3))
    remember_workers(ServeConfig(data_dir=str(tmp_path), node_id=node_id, workers=2))
    for number in (2, 3):
        directory = tmp_path / f"worker-{number - 1}"
        config = NodeConfig(node_id=number, cluster_id="local", nodes=nodes, founders=(1,))
        write_view(RealDisk(str(directory)), view_of(config, nodes))
        (directory / "node.json").touch()
    values = {"data_dir": str(tmp_path), "workers": 2, "zone": "a", **ports()}
    first, second = workers_of({}, values)
    known = {peer.id: peer.peer_port for peer in map(parse_peer, joined(second.config).peers)}
    assert known[2] == first.config.peer_port

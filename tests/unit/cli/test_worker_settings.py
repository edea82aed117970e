"""The settings of workers that join a cluster: each gets its number from the cluster, and finds it again."""

from pathlib import Path
from typing import Any

import msgspec
import pytest

from quoit.base.errors import BadRequest
from quoit.cli.config import ServeConfig, node_options
from quoit.cli.listening import Unusable
from quoit.cli.ports import choose
from quoit.cli.worker_settings import remember_workers, workers_of
from quoit.node.config import NodeConfig, PeerAddress
from quoit.runtime.directory import DirectoryLock
from quoit.runtime.disk import RealDisk
from quoit.runtime.nodes_file import view_of, write_view


def test_workers_that_joined_come_back_under_their_numbers_and_ports(tmp_path: Path) -> None:
    resp, admin, peer = choose(20, 0)[0]
    values: dict[str, Any] = {"data_dir": str(tmp_path), "workers": 2}
    ports = {"resp_port": resp, "admin_port": admin, "peer_port": peer}
    joining = workers_of({}, {**values, **ports, "join": "127.0.0.1:7400"})
    assert [(one.config.node_id, one.config.peer_port) for one in joining] == [
        (0, peer), (0, peer + 10),
    ]  # fmt: skip
    remember_workers(ServeConfig(data_dir=str(tmp_path), node_id=0, workers=2))
    for place, worker in enumerate(joining):
        config = worker.config
        own = PeerAddress(
            place + 4, f"n{place + 4}", "127.0.0.1", config.peer_port, config.resp_port,
            config.admin_port, config.zone,
        )  # fmt: skip
        node = NodeConfig(node_id=own.id, cluster_id="c", nodes=(own,), founders=(1,))
        write_view(RealDisk(config.data_dir), view_of(node, [own]))
        (Path(config.data_dir) / "node.json").touch()
    again = workers_of({}, values)
    # No list of peers: each worker's directory has the cluster's.
    assert [one.config.peers for one in again] == [[], []]
    assert [one.config.peer_port for one in again] == [peer, peer + 10]
    assert [one.config.zone for one in again] == [one.config.zone for one in joining]


def test_each_worker_has_its_own_port_for_cluster_clients_if_the_machine_has_one(
    tmp_path: Path,
) -> None:
    values: dict[str, Any] = {"data_dir": str(tmp_path), "workers": 2}
    without = workers_of({}, values)
    assert [one.config.cluster_port for one in without] == [0, 0]
    assert not any("--cluster-port" in one.words for one in without)
    workers = workers_of({}, {**values, "cluster_port": 7402})
    assert [one.config.cluster_port for one in workers] == [7402, 7412]
    assert "--cluster-port 7412" in " ".join(workers[1].words)
    with pytest.raises(BadRequest, match=r"7411 .*cluster_port of n1"):
        workers_of({}, {**values, "cluster_port": 7411})


def test_a_second_supervisor_is_refused_before_it_can_remove_the_ready_files(
    tmp_path: Path,
) -> None:
    values: dict[str, Any] = {"data_dir": str(tmp_path), "workers": 2}
    first = workers_of({}, values)[0].config
    node = msgspec.structs.replace(node_options(first).node, founders=(1, 2))
    write_view(RealDisk(first.data_dir), view_of(node, node.nodes))
    lock = DirectoryLock(Path(first.data_dir))
    try:
        with pytest.raises(Unusable, match="another process uses"):
            workers_of({}, values)
    finally:
        lock.release()


def test_workers_that_never_joined_found_one_cluster_and_not_one_each(tmp_path: Path) -> None:
    remember_workers(ServeConfig(data_dir=str(tmp_path), node_id=0, workers=2))
    workers = workers_of({}, {"data_dir": str(tmp_path), "workers": 2})
    assert [(one.config.node_id, len(one.config.peers)) for one in workers] == [(1, 2), (2, 2)]


def test_a_worker_that_has_not_joined_does_not_found_a_cluster_beside_the_others(
    tmp_path: Path,
) -> None:
    resp, admin, peer = choose(20, 0)[0]
    remember_workers(ServeConfig(data_dir=str(tmp_path), node_id=0, workers=2))
    own = PeerAddress(4, "n4", "127.0.0.1", peer, resp, admin)
    node = NodeConfig(node_id=4, cluster_id="c", nodes=(own,), founders=(1,))
    write_view(RealDisk(str(tmp_path / "worker-1")), view_of(node, [own]))
    values = {"data_dir": str(tmp_path), "workers": 2}
    assert [one.name for one in workers_of({}, values)] == ["worker-1"]
    assert len(workers_of({}, {**values, "join": "127.0.0.1:7400"})) == 2
    warnings: list[str] = []
    workers_of({}, values, warnings.append)
    assert len(warnings) == 1
    assert "worker-2" in warnings[0]

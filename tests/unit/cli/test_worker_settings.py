"""The settings of workers that join a cluster: each gets its number from the cluster, and finds it again."""

import os
import socket
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec
import pytest

from quoit.base.errors import BadRequest
from quoit.cli import workers as supervisor
from quoit.cli.config import ServeConfig, node_options
from quoit.cli.listening import Unusable
from quoit.cli.main import dispatch
from quoit.cli.ports import choose
from quoit.cli.worker_settings import check_directory, remember_workers, workers_of
from quoit.cluster.state import DEAD, REMOVED, ClusterState, NodeRecord
from quoit.node.config import NodeConfig, PeerAddress
from quoit.runtime.directory import DirectoryLock
from quoit.runtime.disk import RealDisk
from quoit.runtime.nodes_file import view_of, write_view
from quoit.runtime.record_file import write_record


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


def test_no_second_supervisor_starts_while_only_a_later_worker_runs(tmp_path: Path) -> None:
    """It would remove the ready files of the machine that runs."""
    values: dict[str, Any] = {"data_dir": str(tmp_path), "workers": 2}
    for worker in workers_of({}, values):
        node = msgspec.structs.replace(node_options(worker.config).node, founders=(1, 2))
        write_view(RealDisk(worker.config.data_dir), view_of(node, node.nodes))
    lock = DirectoryLock(tmp_path / "worker-2")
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


def has_run(machine: Path, worker: int, own: PeerAddress, founders: tuple[int, ...]) -> None:
    """Give a worker the directory of the node `own`."""
    directory = machine / f"worker-{worker}"
    node = NodeConfig(node_id=own.id, cluster_id="c", nodes=(own,), founders=founders)
    write_view(RealDisk(str(directory)), view_of(node, [own]))
    (directory / "node.json").touch()


@pytest.fixture
def not_added(tmp_path: Path) -> dict[str, Any]:
    """The values of a machine with two founders, after a third worker has failed to join."""
    for number in (1, 2):
        has_run(tmp_path, number, PeerAddress(number, f"n{number}"), (1, 2))
    remember_workers(ServeConfig(data_dir=str(tmp_path), node_id=1, workers=3))
    return {"data_dir": str(tmp_path), "workers": 3}


def test_a_worker_that_was_not_added_does_not_found_a_cluster(not_added: dict[str, Any]) -> None:
    warnings: list[str] = []
    workers = workers_of({}, not_added, warnings.append)
    assert [(one.name, len(one.config.peers)) for one in workers] == [("n1", 2), ("n2", 2)]
    assert "worker-3" in warnings[0]


def test_workers_do_not_list_one_that_has_yet_to_join(not_added: dict[str, Any]) -> None:
    """They would remember it for good, even if it never joins."""
    workers = workers_of({}, {**not_added, "join": "127.0.0.1:7400"})
    assert [one.words.count("--peers") for one in workers] == [2, 2, 0]


def test_the_old_number_of_workers_starts_after_a_failure_to_add_one(
    not_added: dict[str, Any], tmp_path: Path
) -> None:
    assert len(workers_of({}, {**not_added, "workers": 2})) == 2
    has_run(tmp_path, 3, PeerAddress(3, "n3"), (1, 2))
    with pytest.raises(BadRequest, match="3 workers"):
        workers_of({}, {**not_added, "workers": 2})


def test_a_founder_that_has_not_run_yet_cannot_be_left_out(tmp_path: Path) -> None:
    has_run(tmp_path, 1, PeerAddress(1, "n1"), (1, 2, 3))
    remember_workers(ServeConfig(data_dir=str(tmp_path), node_id=1, workers=3))
    assert len(workers_of({}, {"data_dir": str(tmp_path), "workers": 3})) == 3
    with pytest.raises(BadRequest, match="3 workers"):
        workers_of({}, {"data_dir": str(tmp_path), "workers": 2})


@pytest.mark.parametrize("first", [0, 4])
def test_a_machine_keeps_its_ports_and_numbers_without_its_first_worker(
    first: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    resp, admin, peer = choose(20, 0)[0]
    own = PeerAddress(5, "n5", "127.0.0.1", peer + 10, resp + 10, admin + 10)
    has_run(tmp_path, 2, own, (1,))
    settings = ServeConfig(data_dir=str(tmp_path), node_id=first, workers=2)
    remember_workers(settings)
    stored = (tmp_path / "workers.json").read_text()
    (worker,) = workers_of({}, {"data_dir": str(tmp_path), "workers": 2})
    assert (worker.config.resp_port, worker.config.peer_port) == (own.resp_port, own.peer_port)

    async def run(self: Any) -> int:
        return 0

    monkeypatch.setattr(supervisor._Supervisor, "run", run)
    monkeypatch.setattr(supervisor, "configure_logging", lambda settings: None)
    monkeypatch.setattr(supervisor, "ignore_hangup", lambda: None)
    assert supervisor.run_workers([worker], settings) == 0
    assert (tmp_path / "workers.json").read_text() == stored


def test_no_worker_founds_a_cluster_if_the_port_of_another_is_in_use(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """The message recommends --join, which a directory with a founder could not follow."""
    resp, admin, peer = choose(20, 0)[0]
    ports = ["--resp-port", str(resp), "--admin-port", str(admin), "--peer-port", str(peer)]
    monkeypatch.setattr(supervisor, "run_workers", lambda *_: pytest.fail("workers were started"))
    with socket.create_server(("127.0.0.1", resp + 10)):
        assert dispatch(["serve", "--data-dir", str(tmp_path), "--workers", "2", *ports]) == 1
    assert f"port {resp + 10} of 127.0.0.1 is in use" in capsys.readouterr().err
    assert not any(tmp_path.iterdir())


@pytest.mark.parametrize(
    "flag", ["--config", "--password-file", "--secret-file", "--tls-cert-file"]
)
def test_workers_are_not_started_with_a_file_that_only_their_supervisor_can_read(
    flag: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    resp, admin, peer = choose(20, 0)[0]
    ports = ["--resp-port", str(resp), "--admin-port", str(admin), "--peer-port", str(peer)]
    monkeypatch.setattr(supervisor, "run_workers", lambda *_: pytest.fail("workers were started"))
    reading, writing = os.pipe()
    os.write(writing, b"#" * 32)
    os.close(writing)
    words = ["--data-dir", str(tmp_path), "--workers", "2", flag, f"/dev/fd/{reading}"]
    with os.fdopen(reading):
        assert dispatch(["serve", *words, *ports]) == 2
    assert f"workers cannot read /dev/fd/{reading}" in capsys.readouterr().err
    assert not any(tmp_path.iterdir())


@pytest.mark.slow
def test_the_supervisor_says_that_workers_wait_for_a_named_pipe(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    resp, admin, peer = choose(20, 0)[0]
    ports = ["--resp-port", str(resp), "--admin-port", str(admin), "--peer-port", str(peer)]
    monkeypatch.setattr(supervisor, "run_workers", lambda *_: 0)
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    words = ["--data-dir", str(tmp_path / "data"), "--workers", "2", "--tls-cert-file", str(pipe)]
    assert dispatch(["serve", *words, *ports]) == 0
    assert f"{pipe} is a pipe" in capsys.readouterr().err


def test_workers_without_peers_create_a_cluster_with_one_copy(tmp_path: Path) -> None:
    resp, admin, peer = choose(20, 0)[0]
    values: dict[str, Any] = {
        "data_dir": str(tmp_path), "workers": 2, "resp_port": resp, "admin_port": admin, "peer_port": peer,
    }  # fmt: skip
    assert [worker.config.replication_factor for worker in workers_of({}, values)] == [1, 1]


@pytest.mark.parametrize("copies", [1, 2, 3])
def test_workers_start_again_without_the_replication_factor_of_their_creation(
    copies: int, tmp_path: Path
) -> None:
    resp, admin, peer = choose(20, 0)[0]
    values: dict[str, Any] = {
        "data_dir": str(tmp_path), "workers": 2, "resp_port": resp, "admin_port": admin, "peer_port": peer,
    }  # fmt: skip
    for worker in workers_of({}, {**values, "replication_factor": copies}):
        node = msgspec.structs.replace(node_options(worker.config).node, founders=(1, 2))
        write_view(RealDisk(worker.config.data_dir), view_of(node, node.nodes))
    for worker in workers_of({}, values):
        assert f"--replication-factor {copies}" in " ".join(worker.words)


@pytest.mark.parametrize("join", ["", "127.0.0.1:1"])
def test_a_removed_worker_is_left_out_only_if_its_directory_is_gone(
    join: str, tmp_path: Path
) -> None:
    def started(state: str) -> list[str]:
        record = ClusterState(version=5, nodes=(NodeRecord(id=1, name="n1", state=state),))
        write_record(RealDisk(str(tmp_path / "worker-2")), record)
        values = {"data_dir": str(tmp_path), "workers": 2, "join": join}
        return [one.name for one in workers_of({}, values)]

    has_run(tmp_path, 2, PeerAddress(2, "n2"), (1, 2))
    remember_workers(ServeConfig(data_dir=str(tmp_path), node_id=1, workers=2))
    assert started(DEAD) == ["n1", "n2"]
    assert started(REMOVED) == ["n2"]
    has_run(tmp_path, 1, PeerAddress(1, "n1"), (1, 2))
    assert started(REMOVED) == ["n1", "n2"]  # It may have been taken back.


def test_a_removed_worker_that_had_joined_is_replaced_only_with_join(tmp_path: Path) -> None:
    resp, admin, peer = choose(20, 0)[0]
    has_run(tmp_path, 1, PeerAddress(4, "n4", "127.0.0.1", peer, resp, admin), (1,))
    remember_workers(ServeConfig(data_dir=str(tmp_path), node_id=0, workers=2))
    removed = NodeRecord(id=5, name="n5", state=REMOVED, host="127.0.0.1", peer_port=peer + 10)
    write_record(RealDisk(str(tmp_path / "worker-1")), ClusterState(version=5, nodes=(removed,)))
    values = {"data_dir": str(tmp_path), "workers": 2}
    assert [one.name for one in workers_of({}, values)] == ["worker-1"]
    _, new = workers_of({}, {**values, "join": f"127.0.0.1:{admin}"})
    assert new.config.node_id == 0, "it asks for a new number"


def raised_founders(tmp_path: Path, zones: str) -> dict[str, Any]:
    """The former settings of a machine with founders 1 and 2, after it was started with four workers. `zones`
    has a letter for each founder of the cluster."""
    values: dict[str, Any] = {"data_dir": str(tmp_path), "workers": 2}
    for worker in workers_of({}, values):
        node = msgspec.structs.replace(
            node_options(worker.config).node,
            founders=tuple(range(1, len(zones) + 1)),
            founder_zones=tuple(zones),
        )
        write_view(RealDisk(worker.config.data_dir), view_of(node, node.nodes))
        Path(worker.config.data_dir, "node.json").touch()
    remember_workers(ServeConfig(data_dir=str(tmp_path), node_id=1, workers=4))
    return values


def test_a_machine_goes_back_after_it_asked_for_the_number_of_another_founder(
    tmp_path: Path,
) -> None:
    assert len(workers_of({}, raised_founders(tmp_path, "aabb"))) == 2


def test_a_new_worker_does_not_pass_for_the_founder_on_another_machine(tmp_path: Path) -> None:
    raised = raised_founders(tmp_path, "aabb") | {"workers": 4}
    assert [one.config.node_id for one in workers_of({}, raised)] == [1, 2]
    joining = workers_of({}, raised | {"join": "there:1"})
    assert [len(one.config.peers) for one in joining] == [2, 2, 0, 0]


def test_a_founder_in_the_same_zone_bars_the_way_back_until_the_file_is_deleted(
    tmp_path: Path,
) -> None:
    """docs/how-to/change-a-cluster.md states this limit."""
    former = raised_founders(tmp_path, "aaa")
    with pytest.raises(BadRequest, match="data of 4 workers"):
        workers_of({}, former)
    (tmp_path / "workers.json").unlink()
    assert len(workers_of({}, former)) == 2


def test_a_machine_cannot_go_back_if_a_later_worker_has_joined(tmp_path: Path) -> None:
    """docs/how-to/change-a-cluster.md states this limit."""
    former = raised_founders(tmp_path, "aa")
    (tmp_path / "worker-4").mkdir()
    (tmp_path / "worker-4" / "node.json").touch()
    with pytest.raises(BadRequest, match="data of 4 workers"):
        workers_of({}, former)
    assert [one.config.node_id for one in workers_of({}, former | {"workers": 4})] == [1, 2, 4]


def test_new_workers_of_a_founder_ask_for_fixed_numbers_without_a_node_id(tmp_path: Path) -> None:
    """docs/how-to/change-a-cluster.md states this limit."""
    raised = raised_founders(tmp_path, "aa") | {"workers": 4, "join": "there:1"}
    assert "--node-id 3" in " ".join(workers_of({}, raised)[2].words)


@pytest.mark.parametrize(
    ("node_id", "advice"),
    [
        (0, "2 workers; start them with --workers 2 and without --node-id;"),
        (4, "2 workers from node 4 up; start them with --node-id 4 --workers 2;"),
    ],
)
def test_a_start_without_workers_is_told_only_real_numbers(
    tmp_path: Path, node_id: int, advice: str
) -> None:
    first = ServeConfig(data_dir=str(tmp_path), node_id=node_id, workers=2)
    remember_workers(first)
    worker = tmp_path / "worker-1"
    worker.mkdir()
    (worker / "node.json").touch()
    with pytest.raises(BadRequest, match=advice):
        check_directory(ServeConfig(data_dir=str(tmp_path)))
    assert check_directory(first)


def _two_workers(warn: Callable[[str], object] = print, **values: Any) -> list[ServeConfig]:
    resp, admin, peer = choose(20, 0)[0]
    ports = {"resp_port": resp, "admin_port": admin, "peer_port": peer}
    return [worker.config for worker in workers_of({}, {"workers": 2, **ports, **values}, warn)]


@pytest.fixture
def tilde(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The directory `data` in a directory called `~`, which is not the home directory."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    (tmp_path / "~" / "data").mkdir(parents=True)
    return tmp_path / "~" / "data"


@pytest.mark.parametrize("data_dir", ["~/data", "./~/data"])
def test_workers_stay_in_a_directory_called_tilde(tilde: Path, data_dir: str) -> None:
    """A worker looks for the machine's password beside its own directory."""
    (tilde / "worker-1").mkdir()
    for number, config in enumerate(_two_workers(data_dir=data_dir), 1):
        assert Path(config.data_dir).absolute() == tilde / f"worker-{number}"
        assert Path(config.ready_file).absolute() == tilde / f"worker-{number}.ready"


def test_a_worker_keeps_the_data_that_it_has_in_the_home_directory(tilde: Path) -> None:
    used = Path.home() / "data" / "worker-1"
    used.mkdir(parents=True)
    (used / "node.json").touch()
    warnings: list[str] = []
    assert _two_workers(warnings.append, data_dir="~/data")[0].data_dir == str(used)
    assert len(warnings) == 1 and f"move them to {tilde / 'worker-1'}" in warnings[0]


def _put_workers_in_home(machine: ServeConfig) -> None:
    """Leave the directories of this machine as an earlier release did."""
    remember_workers(machine)
    for name in ("worker-1", "worker-2"):
        (Path.home() / "data" / name).mkdir(parents=True)
        (Path.home() / "data" / name / "node.json").touch()


@pytest.mark.usefixtures("tilde")
@pytest.mark.parametrize("workers", [1, 3])
def test_workers_in_the_home_directory_keep_other_nodes_from_starting(workers: int) -> None:
    """A single node would serve an empty store, and a third worker would found another cluster."""
    machine = ServeConfig(data_dir="~/data", node_id=1, workers=2)
    _put_workers_in_home(machine)
    with pytest.raises(BadRequest, match="holds the data of 2 workers"):
        check_directory(ServeConfig(data_dir="~/data", node_id=1, workers=workers))
    assert check_directory(machine)


@pytest.mark.usefixtures("tilde")
def test_founders_in_the_home_directory_keep_their_numbers_if_they_get_join() -> None:
    _put_workers_in_home(ServeConfig(data_dir="~/data", node_id=1, workers=2))
    configs = _two_workers(data_dir="~/data", join="127.0.0.1:1")
    assert [config.node_id for config in configs] == [1, 2]


def _put_founders_in_home(workers: int, copies: int) -> None:
    """Workers 1 and 2 have founded a cluster. The machine was last started with so many `workers`."""
    _put_workers_in_home(ServeConfig(data_dir="~/data", node_id=1, workers=workers))
    peers = [PeerAddress(number, f"n{number}", zone="n1") for number in (1, 2)]
    for peer in peers:
        node = NodeConfig(
            node_id=peer.id, cluster_id="c", nodes=tuple(peers), replication_factor=copies
        )
        write_view(RealDisk(str(Path.home() / "data" / f"worker-{peer.id}")), view_of(node, peers))


@pytest.mark.usefixtures("tilde")
def test_a_worker_that_has_not_joined_founds_no_cluster_beside_those_in_the_home_directory() -> (
    None
):
    _put_founders_in_home(workers=3, copies=1)
    warnings: list[str] = []
    configs = _two_workers(warnings.append, data_dir="~/data", workers=3)
    assert [config.node_id for config in configs] == [1, 2]
    assert "has not joined the cluster" in warnings[-1]


@pytest.mark.usefixtures("tilde")
def test_founders_in_the_home_directory_keep_their_replication_factor() -> None:
    """With another one, they would refuse their directories."""
    _put_founders_in_home(workers=2, copies=2)
    configs = _two_workers(data_dir="~/data", join="127.0.0.1:1")
    assert [config.replication_factor for config in configs] == [2, 2]


def test_a_single_node_still_starts_beside_workers_in_the_home_directory(tilde: Path) -> None:
    _put_workers_in_home(ServeConfig(data_dir="~/data", node_id=1, workers=2))
    (tilde / "node.json").touch()
    assert not check_directory(ServeConfig(data_dir="~/data"))


@pytest.mark.parametrize("host", ["a" * 62, "(none)", "_büro"])
def test_workers_can_join_whatever_the_host_is_called(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, host: str
) -> None:
    zones = []
    for name in (f"{host}1", f"{host}2", f"{host}1"):
        monkeypatch.setattr("quoit.cli.worker_settings.gethostname", lambda name=name: name)
        values = {"data_dir": str(tmp_path), "join": "127.0.0.1:1"}
        (zone,) = {config.zone for config in _two_workers(**values)}
        zones.append(zone.rpartition("-")[0])
    assert zones[0] == zones[2] != zones[1]

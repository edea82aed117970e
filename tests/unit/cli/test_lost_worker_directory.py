"""The supervisor restarts a worker that has joined a cluster, and whose directory has vanished since."""

import asyncio
import io
import shutil
import sys
from pathlib import Path

import pytest

from quoit.cli import workers
from quoit.cli.config import ServeConfig, peer_entry
from quoit.cli.ports import choose
from quoit.cli.shared import FAILED
from quoit.cli.worker_settings import Worker, remember_workers, workers_of
from quoit.cluster.state import ClusterState
from quoit.node.config import NodeConfig, PeerAddress
from quoit.runtime.disk import RealDisk
from quoit.runtime.nodes_file import view_of, write_view
from quoit.runtime.output import Output
from quoit.runtime.record_file import write_record
from tests.known_limits import limit


def machine_in(directory: Path, node_id: int, founders: tuple[int, ...]) -> list[Worker]:
    """The nodes 4 and 5 of a cluster, as the workers of a machine that starts without `--join`."""
    resp, admin, peer = choose(5, 0)[0]
    remember_workers(ServeConfig(data_dir=str(directory), node_id=node_id, workers=2))
    for place in range(2):
        ports = (port + 10 * place for port in (peer, resp, admin))
        own = PeerAddress(place + 4, f"n{place + 4}", "127.0.0.1", *ports, "zone")
        node = NodeConfig(
            node_id=own.id, cluster_id="local", nodes=(own,), founders=founders, lease_us=300_000
        )
        write_view(RealDisk(str(directory / f"worker-{place + 1}")), view_of(node, [own]))
        (directory / f"worker-{place + 1}" / "node.json").touch()
    ports = {"resp_port": resp, "admin_port": admin, "peer_port": peer}
    return workers_of({}, {"data_dir": str(directory), "workers": 2, **ports})


async def serves(worker: Worker) -> bool:
    """Whether the worker begins to serve clients. Otherwise it must fail."""
    process = workers._Process(worker, Output(io.StringIO()))
    running = asyncio.create_task(process.run("json"))
    while not (running.done() or process.up.is_set()):
        await asyncio.sleep(0.02)
    process.kill()
    code = await running
    assert process.up.is_set() or code == FAILED
    return process.up.is_set()


@pytest.mark.slow
@pytest.mark.parametrize("node_id", [0, 4], ids=["numbered by the cluster", "with --node-id"])
def test_it_founds_no_store_of_its_own(tmp_path: Path, node_id: int) -> None:
    worker = machine_in(tmp_path, node_id, founders=(1,))[1]
    shutil.rmtree(worker.config.data_dir)
    assert not asyncio.run(serves(worker))
    assert not Path(worker.config.data_dir).exists()


@pytest.mark.slow
@limit("docs/how-to/upgrade-from-an-early-build.md: a worker goes on serving such a store")
def test_it_does_not_serve_the_store_that_an_older_build_has_founded(tmp_path: Path) -> None:
    config = machine_in(tmp_path, 0, founders=(1,))[1].config
    shutil.rmtree(config.data_dir)
    own = PeerAddress(
        1, "n1", "127.0.0.1", config.peer_port, config.resp_port, config.admin_port, "zone"
    )
    node = NodeConfig(node_id=1, cluster_id="local", nodes=(own,), lease_us=300_000)
    write_view(RealDisk(config.data_dir), view_of(node, [own]))
    ports = {name: getattr(config, name) - 10 for name in ("resp_port", "admin_port", "peer_port")}
    machine = workers_of({}, {"data_dir": str(tmp_path), "workers": 2, **ports})
    assert not any(asyncio.run(serves(worker)) for worker in machine if worker.place == 1)


@pytest.mark.slow
def test_a_founder_still_starts_so_that_the_others_can_refuse_it(tmp_path: Path) -> None:
    first, emptied = (worker.config for worker in machine_in(tmp_path, 4, founders=(4, 5)))
    shutil.rmtree(emptied.data_dir)
    ports = {name: getattr(first, name) for name in ("resp_port", "admin_port", "peer_port")}
    worker = workers_of({}, {"data_dir": str(tmp_path), "workers": 2, **ports})[1]
    assert asyncio.run(serves(worker))


@pytest.mark.slow
def test_but_not_if_its_directory_vanishes_after_the_machine_was_checked(tmp_path: Path) -> None:
    worker = machine_in(tmp_path, 4, founders=(4, 5))[1]
    shutil.rmtree(worker.config.data_dir)
    assert not asyncio.run(serves(worker))


@pytest.mark.slow
def test_nor_does_it_found_one_after_join_was_deleted_from_its_file(tmp_path: Path) -> None:
    """The supervisor has run since the machine's first start, but each worker reads the file anew."""
    resp, admin, peer = choose(5, 0)[0]
    file = tmp_path / "quoit.toml"
    file.write_text('if_empty = "refuse"\n')
    values = {
        "data_dir": str(tmp_path / "data"), "workers": 2, "node_id": 4,
        "resp_port": resp, "admin_port": admin, "peer_port": peer,
        "join": f"127.0.0.1:{admin}",
    }  # fmt: skip
    worker = workers_of({"config": str(file)}, values)[1]
    assert not asyncio.run(serves(worker))
    assert not Path(worker.config.data_dir).exists()


@pytest.mark.slow
def test_nor_does_a_founder_after_peers_were_deleted_from_its_file(tmp_path: Path) -> None:
    resp, admin, peer = choose(5, 0)[0]
    file = tmp_path / "quoit.toml"
    file.write_text('if_empty = "refuse"\n')
    peers = [
        f"{k + 1}=127.0.0.1:{peer + 10 * k}/{resp + 10 * k}/{admin + 10 * k}@a" for k in (0, 1)
    ]
    values = {"data_dir": str(tmp_path / "data"), "workers": 2, "node_id": 1, "peers": peers}
    worker = workers_of({"config": str(file)}, values)[1]
    assert not asyncio.run(serves(worker))
    assert not Path(worker.config.data_dir).exists()


@pytest.mark.parametrize(
    ("kept", "new", "started"),
    [((3,), (), [3]), ((2, 3), (), [1, 2, 3]), ((3,), (1,), [1, 3]), ((), (1,), [1, 2])],
    ids=["all founders are empty", "one founder has data", "one has waited", "nobody has joined"],
)
def test_listed_founders_begin_no_store_beside_a_worker_that_has_joined(
    tmp_path: Path, kept: tuple[int, ...], new: tuple[int, ...], started: list[int]
) -> None:
    """They would not wait for that worker, and acknowledge writes until it has read its log."""
    resp, admin, peer = choose(5, 0)[0]
    nodes = [
        PeerAddress(
            k + 1, f"n{k + 1}", "127.0.0.1", peer + 10 * k, resp + 10 * k, admin + 10 * k, "a"
        )
        for k in range(3)
    ]
    remember_workers(ServeConfig(data_dir=str(tmp_path), node_id=1, workers=3))
    for number in (*kept, *new):
        node = NodeConfig(
            node_id=number,
            cluster_id="local",
            nodes=tuple(nodes),
            founders=(1, 2),
            lease_us=300_000,
        )
        write_view(RealDisk(str(tmp_path / f"worker-{number}")), view_of(node, nodes))
        (tmp_path / f"worker-{number}" / "node.json").touch()
    for number in kept:
        write_record(RealDisk(str(tmp_path / f"worker-{number}")), ClusterState())
    peers = [peer_entry(founder) for founder in nodes[:2]]
    values = {"data_dir": str(tmp_path), "workers": 3, "zone": "a", "peers": peers}
    warnings: list[str] = []
    machine = workers_of({}, values, warnings.append)
    assert [worker.config.node_id for worker in machine] == started
    assert len(warnings) == 3 - len(started)
    assert len(workers_of({}, values | {"if_empty": "create"})) == (3 if kept else 2)


MOVES_ITS_DIRECTORY = """
import os, sys
from quoit.cli import process, serve

step = {step}

def late(*arguments):
    os.rename({directory!r}, {directory!r} + ".moved")
    return step(*arguments)

{step} = late
sys.exit(serve.main(sys.argv[sys.argv.index("serve") + 1 :]))
"""


@pytest.mark.slow
@pytest.mark.parametrize("step", ["serve.joined", "process.run_node", "process.take_over"])
def test_it_creates_no_store_if_its_directory_vanishes_while_it_loads(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, step: str
) -> None:
    worker = machine_in(tmp_path, 0, founders=(1,))[1]
    directory = Path(worker.config.data_dir)
    program = MOVES_ITS_DIRECTORY.format(step=step, directory=str(directory))
    monkeypatch.setattr(workers, "python", lambda: [sys.executable, "-c", program])
    assert not asyncio.run(serves(worker))
    assert directory.with_suffix(".moved").exists()
    assert not list(directory.glob("node*.json"))
    # Taking the lock creates the directory, and `mv` would then put the real one inside it.
    assert step == "process.take_over" or not directory.exists()

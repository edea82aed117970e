"""The data directory changes between two steps of a start. A disk is mounted late or goes away, and a `file:`
client fills the gap."""

import socket
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import msgspec
import pytest

from quoit.base.errors import BadRequest
from quoit.cli import empty_directory, join
from quoit.cli.config import JOINER, WORKER, ServeConfig
from quoit.cli.listening import Unusable, known_cluster
from quoit.cli.ports import choose
from quoit.cli.securing import protect
from quoit.cli.shared import FAILED
from quoit.cli.worker_settings import remember_workers
from quoit.node.config import NodeConfig, PeerAddress
from quoit.runtime.directory import DirectoryLock
from quoit.runtime.disk import RealDisk
from quoit.runtime.nodes_file import ClusterView, view_of, write_view
from quoit.runtime.transport import TLS_START
from quoit.storage.identity import Identity, claim
from tests.unit.cli.test_file_client_of_a_member import write_to

START = """
import os, shutil, signal, sys
import quoit
from quoit.cli import process, serve, workers

step, events, *words = sys.argv[1:]
data = words[words.index("--data-dir") + 1]
module = {"run_node": process, "run_workers": workers}.get(step, serve)
original = getattr(module, step)

def late(*arguments):
    if "unmount" in events.split():
        os.rename(data, data + ".disk")
    if "mount" in events.split():
        shutil.rmtree(data, ignore_errors=True)
        os.rename(data + ".disk", data)
    if "client" in events.split():
        with quoit.connect(f"file:{data}?idle_s=0") as client:
            client.set("key", "value")
    return original(*arguments)

setattr(module, step, late)
process.started = lambda: os._exit(0)
workers.say_ready = lambda file: signal.raise_signal(signal.SIGTERM)
process._Process._end_with_owner = lambda *arguments: None
sys.exit(serve.main(words))
"""


def start(
    words: list[str], events: str = "", step: str = "run_node"
) -> subprocess.CompletedProcess[str]:
    """Start a node, and let `events` happen before that step. It exits with 0 as soon as it serves."""
    command = [sys.executable, "-c", START, step, events, *words]
    return subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)


def founder(data: Path, founders: int) -> list[str]:
    resp, admin, peer = choose(5, 0)[0]
    words = ["--data-dir", str(data), "--node-id", "1"]
    for k in range(founders):
        words += ["--peers", f"{k + 1}=127.0.0.1:{peer + 10 * k}/{resp + 10 * k}/{admin + 10 * k}"]
    return words


def view_with(*nodes: PeerAddress) -> ClusterView:
    """The view of the last of these nodes, which has joined the first."""
    config = NodeConfig(
        node_id=nodes[-1].id, cluster_id="local", nodes=nodes, lease_us=300_000, founders=(1,)
    )
    return view_of(config, nodes)


def claim_for(directory: Path, number: int) -> None:
    claim(RealDisk(str(directory)), Identity("local", number, 1, 3, "raft", 300_000, 0), 7)


@contextmanager
def member_calling(port: int) -> Iterator[None]:
    done = threading.Event()

    def call() -> None:
        while not done.wait(0.1):
            with suppress(OSError), socket.create_connection(("127.0.0.1", port), 1) as one:
                one.sendall(TLS_START)

    thread = threading.Thread(target=call)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()


@pytest.mark.slow
@pytest.mark.parametrize("founders", [1, 2])
def test_a_node_serves_no_store_of_a_client_that_has_replaced_its_data(
    tmp_path: Path, founders: int
) -> None:
    words = founder(tmp_path / "data", founders)
    assert start(words).returncode == 0
    result = start(words, "unmount client")
    assert result.returncode == FAILED
    assert "during the start" in result.stderr


@pytest.mark.slow
def test_a_client_may_open_a_copied_store_during_the_start(tmp_path: Path) -> None:
    write_to(tmp_path)
    (tmp_path / "server.log").unlink()
    result = start(founder(tmp_path, 1), "client")
    assert result.returncode == 0, result.stderr


@pytest.mark.slow
@pytest.mark.parametrize("password", ["", "on the disk"])
def test_a_founder_serves_a_disk_that_is_mounted_late_unless_it_has_missed_its_password(
    tmp_path: Path, password: str
) -> None:
    words = founder(tmp_path / "data", 2)
    assert start(words).returncode == 0
    if password:
        (tmp_path / "data" / "password").write_text(password)
    (tmp_path / "data").rename(tmp_path / "data.disk")
    result = start(words, "mount")
    assert result.returncode == (FAILED if password else 0), result.stderr


@pytest.mark.parametrize("workers", [1, 2])
def test_a_new_secret_does_not_replace_that_of_a_disk_which_is_mounted_late(
    tmp_path: Path, workers: int
) -> None:
    """The node listens for other members between these two steps."""
    protection = protect({"data_dir": str(tmp_path), "host": "0.0.0.0", "workers": workers}, {})
    for name in ("secret", "password"):
        (tmp_path / name).write_text("on the disk\n")
    with pytest.raises(Unusable, match="during the start"):
        protection.save()
    assert {(tmp_path / name).read_text() for name in ("secret", "password")} == {"on the disk\n"}


@pytest.mark.slow
def test_a_node_that_has_joined_by_itself_founds_no_store_if_its_data_vanish(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """`auto_join` has dropped its list of peers by then."""
    resp, admin, peer = choose(5, 0)[0]
    own = PeerAddress(4, "n4", "127.0.0.1", peer, resp, admin)
    write_view(RealDisk(str(tmp_path / "data")), view_with(PeerAddress(1, "n1"), own))
    words = ["--data-dir", str(tmp_path / "data"), "--auto-join", "--host", "127.0.0.1"]
    words += ["--resp-port", str(resp), "--admin-port", str(admin), "--peer-port", str(peer)]
    for k in (1, 2, 3):
        words += ["--peers", f"{k}=127.0.0.{k + 1}:{peer}/{resp}/{admin}"]
    monkeypatch.setenv("QUOIT_SECRET", "s" * 64)
    result = start(words, "unmount", "protect")
    assert result.returncode == FAILED
    assert "during the start" in result.stderr
    assert not (tmp_path / "data" / "node.json").exists()


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["1", JOINER])
def test_a_worker_serves_no_store_of_a_client_while_a_member_calls(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kind: str
) -> None:
    """Only workers.json keeps clients away, and that vanishes with the machine's disk."""
    write_to(tmp_path / "worker-1")
    words = founder(tmp_path / "worker-1", 2)
    words += ["--ready-file", str(tmp_path / "worker-1.ready")]
    monkeypatch.setenv(WORKER, kind)
    with member_calling(int(words[5].partition(":")[2].partition("/")[0])):
        result = start(words)
    assert result.returncode == FAILED
    assert "a file: client has created" in result.stderr


@pytest.mark.slow
def test_workers_found_no_store_if_their_data_vanish_during_the_start(tmp_path: Path) -> None:
    resp, admin, peer = choose(5, 0)[0]
    words = ["--data-dir", str(tmp_path / "data"), "--workers", "2"]
    words += ["--resp-port", str(resp), "--admin-port", str(admin), "--peer-port", str(peer)]
    assert start(words).returncode == 0
    result = start([*words, "--if-empty", "refuse"], "unmount", "run_workers")
    assert result.returncode == FAILED, result.stdout
    assert "no store was created" in result.stderr
    assert not list((tmp_path / "data").glob("*/node.json"))


def test_workers_keep_the_workers_json_of_a_disk_that_is_mounted_late(tmp_path: Path) -> None:
    remember_workers(ServeConfig(data_dir=str(tmp_path), node_id=0, workers=2))
    claim_for(tmp_path / "worker-1", 4)
    before = (tmp_path / "workers.json").read_bytes()
    with pytest.raises(Unusable, match="during the start"):
        remember_workers(ServeConfig(data_dir=str(tmp_path), node_id=1, workers=2))
    assert (tmp_path / "workers.json").read_bytes() == before


@pytest.mark.parametrize("delay_s", [0, 0.3])
def test_workers_do_not_start_beside_a_store_that_a_client_creates(
    tmp_path: Path, delay_s: float
) -> None:
    """Afterwards, the directory could start neither with workers nor without."""
    lock = DirectoryLock(tmp_path, yields=True)

    def create() -> None:
        time.sleep(delay_s)
        claim_for(tmp_path, 1)
        lock.release()

    server = threading.Thread(target=create)
    server.start()
    try:
        with pytest.raises(Unusable, match="during the start"):
            remember_workers(ServeConfig(data_dir=str(tmp_path), node_id=1, workers=2))
    finally:
        server.join()


def test_a_half_created_store_of_a_client_does_not_become_a_member(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its server was killed before it wrote nodes.json. The directory would pass for the cluster's node 1."""
    view = view_with(PeerAddress(1, "n1", "127.0.0.1", 1, 2, 3))

    def register(*arguments: object) -> dict[str, object]:
        claim_for(tmp_path, 1)
        return {"id": 2, "name": "n2"}

    monkeypatch.setattr(join, "ask_as_newcomer", lambda *arguments: msgspec.to_builtins(view))
    monkeypatch.setattr(join, "_register", register)
    with pytest.raises(BadRequest, match="during the start"):
        join.joined(ServeConfig(data_dir=str(tmp_path), join="127.0.0.1:3"))
    assert known_cluster(tmp_path) is None


def test_a_founder_whose_first_start_was_cut_off_does_not_pass_for_a_client(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A client that was refused has left its log. Its store would have the number 1."""
    claim_for(tmp_path, 2)
    (tmp_path / "server.log").touch()
    monkeypatch.setattr(empty_directory, "_listen", lambda *arguments: "node 1")
    empty_directory.check_empty([ServeConfig(data_dir=str(tmp_path), node_id=2)], str(tmp_path), {})

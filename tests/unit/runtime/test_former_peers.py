"""A directory that has lost both `nodes.json` and its copy."""

import os
import shutil
from pathlib import Path
from typing import Any

import msgspec
import pytest

from quoit.base.errors import BadRequest
from quoit.cli import join
from quoit.cli.config import ServeConfig
from quoit.cluster.state import LIVE, REMOVED, ClusterState, NodeRecord
from quoit.runtime.directory import DirectoryLock
from quoit.runtime.disk import RealDisk
from quoit.runtime.driver import Driver
from quoit.runtime.opening import DataDirectory
from quoit.runtime.options import NodeOptions
from quoit.runtime.record_file import write_record
from quoit.runtime.seams import RealClock
from quoit.storage.peer_marks import PeerMark, PeerMarks, write_peer_marks
from tests.sleeping import replace_sleep
from tests.unit.runtime.test_driver import free_ports, options, run, until
from tests.unit.runtime.test_passing_read_errors import Outage, fail_preads


def run_cluster(tmp_path: Path, count: int, **settings: Any) -> None:
    """Found a cluster, and stop it when all nodes have its record and all shards have a leader."""

    async def main() -> None:
        ports = free_ports(count)
        drivers = [Driver(options(tmp_path, n + 1, ports, **settings)) for n in range(count)]
        for driver in drivers:
            await driver.start()
        await until(
            lambda: all(
                one.member.cluster.state.nodes
                and all(shard.leader for shard in one.member.status().shards)
                for one in drivers
            )
        )
        for driver in drivers:
            await driver.stop(0.0)

    run(main)


def lose(directory: Path, *patterns: str) -> None:
    for path in [path for pattern in patterns for path in directory.glob(pattern)]:
        shutil.rmtree(path) if path.is_dir() else path.unlink()


def open_directory(settings: NodeOptions) -> None:
    lock = DirectoryLock(Path(settings.data_dir))
    directory = DataDirectory(settings, lock, RealClock())
    try:
        directory.open()
        directory.log.close()
        directory.engine.close()
    finally:
        lock.release()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("engine", "lost"),
    [
        ("memory", ("nodes.json*",)),
        ("memory", ("*.json",)),
        ("memory", ("*.json*",)),
        ("rocks", ("*.json*", "log")),
    ],
)
def test_a_member_does_not_begin_a_cluster_of_its_own(
    tmp_path: Path, engine: str, lost: tuple[str, ...]
) -> None:
    """It would lead the shards alone, and acknowledge writes that the others never get."""
    run_cluster(tmp_path, 2, engine=engine)
    lose(tmp_path / "n1", *lost)
    before = {path: path.read_bytes() for path in (tmp_path / "n1").glob("*.json*")}
    with pytest.raises(BadRequest, match=r"in a cluster with node 2.*copy nodes.json from"):
        open_directory(options(tmp_path, engine=engine))
    assert {path: path.read_bytes() for path in (tmp_path / "n1").glob("*.json*")} == before


@pytest.mark.slow
def test_a_founder_starts_with_its_first_peers_but_not_with_a_list_that_gives_it_their_shards(
    tmp_path: Path,
) -> None:
    """It would be the only voter of these shards, and serve them without their keys."""
    settings = {"shards": 6, "replication_factor": 1}
    run_cluster(tmp_path, 3, **settings)
    lose(tmp_path / "n1", "nodes.json*")
    with pytest.raises(BadRequest, match="in a cluster with nodes 2, 3"):
        open_directory(options(tmp_path, ports=(0, 0), **settings))
    open_directory(options(tmp_path, ports=(0, 0, 0), **settings))


@pytest.mark.parametrize("met", [(), (2,), (2, 3)])
def test_a_node_that_has_no_peers_left_starts(tmp_path: Path, met: tuple[int, ...]) -> None:
    """Nobody could give it the file. But node 3 has joined since the record was saved."""
    run_cluster(tmp_path, 1)
    files = RealDisk(str(tmp_path / "n1"))
    nodes = (NodeRecord(id=1, name="n1", state=LIVE), NodeRecord(id=2, name="n2", state=REMOVED))
    write_record(files, msgspec.structs.replace(ClusterState(), version=99, nodes=nodes))
    write_peer_marks(files, PeerMarks(dict.fromkeys(met, PeerMark(1, 1, 1))))
    lose(tmp_path / "n1", "nodes.json*")
    if 3 in met:
        with pytest.raises(BadRequest, match="in a cluster with node 3"):
            open_directory(options(tmp_path))
    else:
        open_directory(options(tmp_path))


def test_a_founder_whose_cluster_has_never_begun_can_start_alone(tmp_path: Path) -> None:
    open_directory(options(tmp_path, ports=(0, 0, 0)))
    write_peer_marks(RealDisk(str(tmp_path / "n1")), PeerMarks({2: PeerMark(1, 1, 1)}))
    lose(tmp_path / "n1", "nodes.json*")
    open_directory(options(tmp_path))


@pytest.mark.parametrize(
    ("engine", "lost", "number"),
    [("memory", ("*.json",), 0), ("memory", ("*.json*",), 7), ("rocks", ("*.json*", "log"), 0)],
)
def test_a_store_does_not_join_a_cluster_with_its_data(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, engine: str, lost: tuple[str, ...], number: int
) -> None:
    """Its record would replace that of the cluster if it had a higher version, and with it the users."""
    run_cluster(tmp_path, 1, engine=engine)
    lose(tmp_path / "n1", *lost)
    monkeypatch.setattr(join, "ask", lambda *_: pytest.fail("the cluster was asked"))
    config = ServeConfig(data_dir=str(tmp_path / "n1"), join="127.0.0.1:7400", node_id=number)
    with pytest.raises(BadRequest, match="has the data of a node"):
        join.joined(config)


@pytest.mark.slow
def test_a_directory_without_data_may_join(tmp_path: Path) -> None:
    open_directory(options(tmp_path, ports=(0, 0, 0), engine="rocks"))
    lose(tmp_path / "n1", "*.json")
    join.check_new(tmp_path / "n1")
    run_cluster(tmp_path, 1)
    lose(tmp_path / "n1", "*.json", "log/*", "data")
    (tmp_path / "n1" / "log" / "app.log").write_text("of another program")
    join.check_new(tmp_path / "n1")


def test_a_store_does_not_bring_its_data_to_a_founder_with_another_number(tmp_path: Path) -> None:
    """Its replicas have another history than those of the other founders, and other members."""
    run_cluster(tmp_path, 1)
    lose(tmp_path / "n1", "*.json")
    (tmp_path / "n1").rename(tmp_path / "n2")
    with pytest.raises(BadRequest, match="cluster without node 2"):
        open_directory(options(tmp_path, 2, ports=(0, 0, 0)))


def test_a_failed_read_does_not_hide_a_peer_that_only_the_marks_show(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    run_cluster(tmp_path, 1)
    write_peer_marks(RealDisk(str(tmp_path / "n1")), PeerMarks({3: PeerMark(1, 1, 1)}))
    lose(tmp_path / "n1", "nodes.json*")
    replace_sleep(monkeypatch, (outage := Outage()).sleep)
    fail_preads(tmp_path / "n1" / "peers.json", outage, monkeypatch)
    with pytest.raises(BadRequest, match="in a cluster with node 3"):
        open_directory(options(tmp_path))


def fail_log_reads(
    place: Path, monkeypatch: pytest.MonkeyPatch, segment_bytes: int = 1 << 62
) -> None:
    """For half a second, the disk cannot read the mark and so many bytes at the beginning of each segment."""
    replace_sleep(monkeypatch, (outage := Outage()).sleep)
    fail_preads(place / "log" / "synced.mark", outage, monkeypatch)
    inodes, pread = {path.stat().st_ino for path in place.glob("log/*.log")}, os.pread

    def failing(file: int, size: int, offset: int) -> bytes:
        if os.fstat(file).st_ino in inodes and offset < segment_bytes:
            outage.check()
        return pread(file, size, offset)

    monkeypatch.setattr(os, "pread", failing)


def test_failed_reads_of_the_log_do_not_let_a_store_join_with_its_data(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    run_cluster(tmp_path, 1)
    lose(tmp_path / "n1", "*.json*")
    fail_log_reads(tmp_path / "n1", monkeypatch, 65536)
    with pytest.raises(BadRequest, match="has the data of a node"):
        join.check_new(tmp_path / "n1")


@pytest.mark.slow
def test_failed_reads_of_the_log_do_not_let_a_member_begin_a_cluster_of_its_own(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    run_cluster(tmp_path, 2)
    lose(tmp_path / "n1", "*.json*")
    fail_log_reads(tmp_path / "n1", monkeypatch, 65536)
    with pytest.raises(BadRequest, match="in a cluster with node 2"):
        open_directory(options(tmp_path))


def test_a_node_without_its_list_of_nodes_waits_for_a_log_that_it_cannot_read_yet(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    run_cluster(tmp_path, 1)
    lose(tmp_path / "n1", "nodes.json*")
    fail_log_reads(tmp_path / "n1", monkeypatch)
    open_directory(options(tmp_path))

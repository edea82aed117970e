"""`quoit repair --accept-loss` takes the cluster's record from record.json if that is the newest one left."""

import asyncio
import shutil
from contextlib import closing
from pathlib import Path

import msgspec
import pytest

from quoit.backup.new_store import build_store
from quoit.cli import main
from quoit.cluster.changes import SetSettings
from quoit.cluster.command import RECORD_KEY, record_in
from quoit.cluster.state import ClusterState, Settings, decode_cluster
from quoit.data.users import User
from quoit.node.config import NodeConfig, PeerAddress
from quoit.runtime.disk import RealDisk
from quoit.runtime.driver import Driver
from quoit.runtime.options import NodeOptions
from quoit.runtime.record_file import read_record, write_record
from quoit.storage.engine import RocksEngine
from tests.real.nodes import PATIENCE_S

pytestmark = pytest.mark.slow


def change_record(directory: Path, dead_after_s: int, consensus: str = "raft") -> ClusterState:
    """Run the node until it has changed a setting, and return the record in its engine."""

    async def run() -> None:
        nodes = (PeerAddress(1, "n1"),)
        config = NodeConfig(node_id=1, cluster_id="local", nodes=nodes, consensus=consensus)
        driver = Driver(NodeOptions(node=config, secret=b"", data_dir=str(directory), peer_port=0))
        await driver.start()
        try:
            cluster = driver.member.cluster
            while not (cluster.leads and cluster.is_heard):
                await asyncio.sleep(0.005)
            settings = msgspec.structs.replace(cluster.state.settings, dead_after_s=dead_after_s)
            outcome = asyncio.get_running_loop().create_future()
            cluster.propose(SetSettings(settings), outcome.set_result)
            assert await outcome == ""
        finally:
            await driver.stop()

    asyncio.run(asyncio.wait_for(run(), PATIENCE_S))
    with closing(RocksEngine(str(directory / "data"), read_only=True)) as engine:
        record = decode_cluster(record_in(engine.get(RECORD_KEY)))
    assert record.settings.dead_after_s == dead_after_s
    return record


def repair_without(directory: Path, parts: list[str], *options: str) -> None:
    for part in parts:
        shutil.rmtree(directory / part)
    assert main.dispatch(["repair", str(directory), "--accept-loss", *options]) == 0


@pytest.fixture
def restored(tmp_path: Path) -> Path:
    """A store whose users and settings are in its engine and in record.json, but in no entry of its log."""
    old = ClusterState(users={"alice": User()}, settings=Settings(rebalance=False))
    build_store(tmp_path / "new", lambda engine: 0, 0, old)
    return tmp_path / "new"


@pytest.mark.parametrize("options", [[], ["--stop-at-gap"]])
def test_a_restored_store_keeps_its_users_and_settings(restored: Path, options: list[str]) -> None:
    repair_without(restored, ["data"], *options)
    record = change_record(restored, 77)
    assert "alice" in record.users
    assert not record.settings.rebalance


@pytest.mark.parametrize("consensus", ["raft", "paxos"])
@pytest.mark.parametrize("parts", [["log", "data"], ["log"]])
def test_the_record_can_change_after_the_loss_of_all_its_entries(
    tmp_path: Path, parts: list[str], consensus: str
) -> None:
    before = change_record(tmp_path, 77, consensus)
    repair_without(tmp_path, parts)
    assert change_record(tmp_path, 78, consensus).version > before.version


def test_a_newer_file_replaces_the_record_in_the_engine(restored: Path) -> None:
    record = change_record(restored, 77)
    newer = msgspec.structs.replace(record, version=record.version + 1, users={"bob": User()})
    write_record(RealDisk(str(restored)), newer)
    repair_without(restored, ["log"])
    assert list(change_record(restored, 78).users) == ["bob"]


def test_an_older_file_does_not_replace_the_record_in_the_log(restored: Path) -> None:
    disk = RealDisk(str(restored))
    older = msgspec.structs.replace(read_record(disk), users={"bob": User()})
    change_record(restored, 77)
    write_record(disk, older)
    repair_without(restored, ["data"])
    assert list(change_record(restored, 78).users) == ["alice"]


def test_an_unreadable_file_does_not_stop_the_repair(restored: Path) -> None:
    for path in restored.glob("record.json*"):
        path.write_bytes(b"{")
    repair_without(restored, ["data"])

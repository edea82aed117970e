"""`quoit repair --accept-loss` completes the cluster's record from a newer record.json."""

import asyncio
import errno
import os
import shutil
from contextlib import closing
from pathlib import Path

import msgspec
import pytest

from quoit.backup.new_store import build_store
from quoit.cli import main
from quoit.cluster.changes import BeginSplit, SetSettings
from quoit.cluster.command import RECORD_KEY, record_in
from quoit.cluster.state import ClusterState, NodeRecord, Settings, decode_cluster
from quoit.data.users import User
from quoit.node.config import NodeConfig, PeerAddress
from quoit.placement.shard_map import ShardRange
from quoit.runtime.disk import RealDisk
from quoit.runtime.driver import Driver
from quoit.runtime.options import NodeOptions
from quoit.runtime.record_file import read_record, write_record
from quoit.storage.engine import RocksEngine
from tests.real.nodes import PATIENCE_S
from tests.sleeping import replace_sleep
from tests.unit.runtime.test_driver import OK, Client, until

pytestmark = pytest.mark.slow


def change_record(
    directory: Path, dead_after_s: int, consensus: str = "raft", *, splits: bool = False
) -> ClusterState:
    """Run the node until it has changed a setting, and return the record in its engine. With `splits`, it
    first writes a key and splits its shard."""

    async def run() -> None:
        nodes = (PeerAddress(1, "n1"),)
        config = NodeConfig(node_id=1, cluster_id="local", nodes=nodes, consensus=consensus)
        driver = Driver(NodeOptions(node=config, secret=b"", data_dir=str(directory), peer_port=0))
        await driver.start()
        try:
            cluster = driver.member.cluster
            while not (cluster.leads and cluster.is_heard):
                await asyncio.sleep(0.005)
            if splits:
                assert await Client(driver).insist("SET", "a", "before the split") == OK
                cluster.propose(BeginSplit(0, 8192), lambda outcome: None)
                await until(lambda: len(cluster.state.shards) == 2)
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


@pytest.mark.parametrize("options", [[], ["--stop-at-gap"]])
@pytest.mark.parametrize("parts", [["log"], ["log", "data"]])
def test_a_split_that_the_repair_undoes_stays_out_of_the_record(
    tmp_path: Path, parts: list[str], options: list[str]
) -> None:
    record = change_record(tmp_path, 77)
    halves = (ShardRange(0, 0, 8191, (1,)), ShardRange(1, 8192, 16383, (1,)))
    newer = msgspec.structs.replace(
        record, version=record.version + 2, shards=halves, next_shard=2, users={"bob": User()}
    )
    write_record(RealDisk(str(tmp_path)), newer)
    repair_without(tmp_path, parts, *options)
    after = change_record(tmp_path, 78)
    assert after.shards == record.shards
    assert list(after.users) == ["bob"]


@pytest.mark.parametrize("parts", [["log", "data"], ["data"]])
def test_the_record_loses_a_split_behind_a_gap_in_the_shard(
    tmp_path: Path, parts: list[str]
) -> None:
    change_record(tmp_path, 77, splits=True)
    for path in tmp_path.glob("log/[0-9]*.log"):
        path.write_bytes(path.read_bytes().replace(b"before the split", b"BEFORE THE SPLIT"))
    repair_without(tmp_path, parts)
    assert len(change_record(tmp_path, 78).shards) == 1


def test_the_file_of_another_store_does_not_replace_the_users(restored: Path) -> None:
    record = change_record(restored, 77)
    nodes = (msgspec.structs.replace(record.nodes[0], since_ms=1),)
    foreign = msgspec.structs.replace(record, version=99, nodes=nodes, users={"bob": User()})
    write_record(RealDisk(str(restored)), foreign)
    repair_without(restored, ["log"])
    assert list(change_record(restored, 78).users) == ["alice"]


def test_a_file_with_other_nodes_does_not_become_the_record(tmp_path: Path) -> None:
    record = change_record(tmp_path, 77)
    nodes = (*record.nodes, NodeRecord(id=2, name="n2"))
    write_record(RealDisk(str(tmp_path)), msgspec.structs.replace(record, nodes=nodes))
    repair_without(tmp_path, ["log", "data"])
    for path in tmp_path.glob("record.json*"):
        path.unlink()
    assert [node.id for node in change_record(tmp_path, 78).nodes] == [1]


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


@pytest.mark.parametrize("code", [errno.EIO, errno.ENOMEM])
def test_a_read_error_that_passes_costs_no_user(
    restored: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], code: int
) -> None:
    def pread(fd, size, offset, real=os.pread):
        if "record.json" in os.readlink(f"/proc/self/fd/{fd}") and not pauses:
            raise OSError(code, os.strerror(code))
        return real(fd, size, offset)

    pauses: list[float] = []
    with monkeypatch.context() as patch:
        replace_sleep(patch, pauses.append)
        patch.setattr(os, "pread", pread)
        repair_without(restored, ["data"])
    if "record.json cannot be read; delete it" in capsys.readouterr().out:
        (restored / "record.json").unlink()
    assert "alice" in change_record(restored, 77).users

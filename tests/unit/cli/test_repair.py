"""`quoit repair`, and what a `file:` client hears, after damage to the log of a node without peers."""

import asyncio
import errno
import io
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import structlog

from quoit.base.limits import SLOTS
from quoit.base.slots import META_SHARD
from quoit.cli import main
from quoit.client import directory_server
from quoit.cluster.command import RECORD_KEY
from quoit.cluster.state import ClusterState, NodeRecord, encode_cluster
from quoit.data.effects import Effects, encode_effects
from quoit.data.record import STRING, encode_record
from quoit.node.config import NodeConfig, PeerAddress
from quoit.placement.shard_map import ShardRange
from quoit.quorum.agreement import EFFECTS, EMPTY, Entry, SnapshotMeta
from quoit.quorum.members import Members
from quoit.runtime.disk import RealDisk
from quoit.runtime.nodes_file import view_of, write_view
from quoit.runtime.record_file import write_record
from quoit.shard.state import ShardState, encode_state, state_key
from quoit.storage.api import ShardUpdate
from quoit.storage.engine import RocksEngine
from quoit.storage.identity import Identity, claim, seal
from quoit.storage.log import Log
from quoit.storage.log_format import segment_name
from quoit.wire.handshake import PROTOCOL
from tests.known_limits import beyond
from tests.unit.storage.helpers import write

OWN = PeerAddress(1, "n1")


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    """A directory whose log has three entries, which the engine lacks."""
    config = NodeConfig(node_id=1, cluster_id="local", nodes=(OWN,), founders=(1,))
    write_view(RealDisk(str(tmp_path)), view_of(config, config.nodes))
    log, _ = Log.open(RealDisk(str(tmp_path / "log")), 1 << 16)
    for index in range(1, 4):
        write(log, ShardUpdate(0, None, [Entry(index, 1, EMPTY, b"")], None, None))
    log.close()
    (tmp_path / "data").mkdir()
    return tmp_path


def damage(directory: Path) -> None:
    """Change the last byte of the log."""
    path = directory / "log" / "0000000000000001.log"
    data = path.read_bytes()
    end = len(data.rstrip(b"\0")) - 1
    path.write_bytes(data[:end] + bytes([data[end] ^ 1]) + data[end + 1 :])


@pytest.mark.slow
def test_a_sound_log_needs_no_repair(directory: Path, capsys: pytest.CaptureFixture[str]) -> None:
    for more in ([], ["--accept-loss"]):
        assert main.dispatch(["repair", str(directory), *more]) == 0
        assert capsys.readouterr().out == "the log is sound. The node can be started.\n"
    assert not (directory / "before-repair").exists()


@pytest.mark.slow
def test_other_users_cannot_read_the_files_that_a_repair_writes(directory: Path) -> None:
    before = os.umask(0o022)
    try:
        assert main.dispatch(["repair", str(directory)]) == 0
    finally:
        assert os.umask(before) == 0o022
    assert (directory / "data" / "CURRENT").exists()
    assert [one.name for one in directory.glob("data/*") if one.stat().st_mode & 0o077] == []


def test_a_repair_allows_no_merge_of_tables_on_a_nearly_full_disk(
    directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    RocksEngine(str(directory / "data")).close()
    monkeypatch.setattr(RealDisk, "free_bytes", lambda disk: 4 << 20)
    assert main.dispatch(["repair", str(directory)]) == 0
    logged = (directory / "data" / "LOG").read_text()
    assert set(re.findall(r"disable_auto_compactions: (\d)", logged)) == {"1"}


def test_a_directory_can_be_named_as_for_the_node(
    directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The path may come from a file such as `.env`, so that no shell has replaced the `~`."""
    monkeypatch.setenv("HOME", str(directory.parent))
    assert main.dispatch(["repair", f"~/{directory.name}"]) == 0


@pytest.mark.parametrize("name", ["link", beyond("rocksdict needs a path in UTF-8", "caf\udce9")])
def test_a_directory_whose_name_is_not_utf_8_can_be_repaired(
    directory: Path, tmp_path_factory: pytest.TempPathFactory, name: str
) -> None:
    """A node opens it through /proc/self/fd, so it never passes that name to RocksDB."""
    parent = tmp_path_factory.mktemp("parent")
    (parent / "link").symlink_to(directory.rename(parent / "caf\udce9"))
    assert main.dispatch(["repair", str(parent / name)]) == 0


@pytest.mark.slow
def test_a_loss_is_named_and_has_to_be_accepted(
    directory: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    damage(directory)
    before = (directory / "log" / "0000000000000001.log").read_bytes()
    assert main.dispatch(["repair", str(directory)]) == 5
    assert "up to 1 of the newest changes are missing" in capsys.readouterr().err
    assert (directory / "log" / "0000000000000001.log").read_bytes() == before

    assert main.dispatch(["repair", str(directory), "--accept-loss"]) == 0
    assert "The node can be started" in capsys.readouterr().out
    kept = directory / "before-repair"
    assert (kept / "log" / "0000000000000001.log").read_bytes() == before
    assert main.dispatch(["repair", str(directory)]) == 0
    assert "the log is sound" in capsys.readouterr().out


def store_states(directory: Path, states: dict[int, ShardState]) -> None:
    with closing(RocksEngine(str(directory / "data"))) as engine:
        engine.write([([], {state_key(shard): encode_state(one) for shard, one in states.items()})])
        engine.flush()


@pytest.mark.slow
@pytest.mark.parametrize("has_data", [True, False])
def test_a_log_that_cannot_be_repaired_is_not_called_sound_at_the_second_attempt(
    directory: Path, capsys: pytest.CaptureFixture[str], has_data: bool
) -> None:
    """Only the damaged record could have said that the other voter has left."""
    config = NodeConfig(node_id=1, cluster_id="local", nodes=(OWN,), founders=(1, 2))
    write_view(RealDisk(str(directory)), view_of(config, config.nodes))
    if has_data:
        store_states(directory, {0: ShardState(members=Members((1, 2)))})
    damage(directory)
    for _ in range(2):
        assert main.dispatch(["repair", str(directory)]) == 1
        assert "cannot be repaired alone" in capsys.readouterr().err


@pytest.mark.slow
@pytest.mark.parametrize("others", [{}, {7: ShardState(removed=True)}])
def test_a_damaged_shard_without_a_replica_needs_no_repair(
    directory: Path, others: dict[int, ShardState]
) -> None:
    log, _ = Log.open(RealDisk(str(directory / "log")), 1 << 16)
    write(log, ShardUpdate(7, None, [], None, None, damaged=(5, 1)))
    log.close()
    store_states(directory, {0: ShardState(members=Members((1,))), **others})
    assert main.dispatch(["repair", str(directory)]) == 0


@pytest.mark.slow
@pytest.mark.parametrize("data", ["deleted", "older", "incomplete"])
def test_a_node_that_would_wait_for_a_snapshot_is_not_called_ready(
    directory: Path, capsys: pytest.CaptureFixture[str], data: str
) -> None:
    """The engine is from before the other voter left, and the log has shed the entries since then."""
    config = NodeConfig(node_id=1, cluster_id="local", nodes=(OWN,), founders=(1, 2))
    write_view(RealDisk(str(directory)), view_of(config, config.nodes))
    if data != "deleted":
        state = ShardState(members=Members((1, 2)), incomplete=data == "incomplete")
        store_states(directory, {0: state})
    if data != "incomplete":
        begin_log_at(directory, 5, 1)
    for more in ([], ["--accept-loss"]):
        assert main.dispatch(["repair", str(directory), *more]) == 1
        assert "cannot be repaired alone" in capsys.readouterr().err


@pytest.mark.slow
def test_a_shard_that_has_ended_needs_no_snapshot(directory: Path) -> None:
    store_states(directory, {0: ShardState(members=Members((1, 2)))})
    begin_log_at(directory, 5, 0)
    assert main.dispatch(["repair", str(directory)]) == 0


@pytest.mark.slow
@pytest.mark.parametrize("is_merged", [True, False])
def test_a_damaged_replica_of_a_merged_shard_needs_no_repair(
    directory: Path, is_merged: bool
) -> None:
    """A start without the engine begins the ended log of shard 1 again, as a damaged one. The node was killed
    before it had saved the removal of that replica, so the next start removes it again."""
    config = NodeConfig(node_id=1, cluster_id="local", nodes=(OWN,), founders=(1, 2), shards=2)
    write_view(RealDisk(str(directory)), view_of(config, config.nodes))
    log, _ = Log.open(RealDisk(str(directory / "log")), 1 << 16)
    write(log, ShardUpdate(1, None, [], SnapshotMeta(0, 0, Members((1, 2))), None, damaged=(5, 1)))
    log.close()
    ranges = [(0, SLOTS - 1)] if is_merged else [(0, SLOTS // 2 - 1), (SLOTS // 2, SLOTS - 1)]
    shards = tuple(ShardRange(shard, *slots, (1,)) for shard, slots in enumerate(ranges))
    write_record(RealDisk(str(directory)), ClusterState(shards=shards, next_shard=2))
    assert main.dispatch(["repair", str(directory)]) == (0 if is_merged else 1)


@pytest.mark.slow
@pytest.mark.parametrize("record_in", ["file", "log", "log and an older file", None])
def test_an_ended_log_is_not_enough_to_know_that_its_shard_was_merged(
    directory: Path, record_in: str | None
) -> None:
    """Without the engine and any record, the node would begin shard 1 again, as a damaged replica."""
    config = NodeConfig(node_id=1, cluster_id="local", nodes=(OWN,), founders=(1, 2), shards=2)
    write_view(RealDisk(str(directory)), view_of(config, config.nodes))
    log, _ = Log.open(RealDisk(str(directory / "log")), 1 << 16)
    write(log, ShardUpdate(1, None, [], SnapshotMeta(5, 0, Members((1,))), None))
    record = ClusterState(shards=(ShardRange(0, 0, SLOTS - 1, (1,)),), next_shard=2)
    if record_in in ("log", "log and an older file"):
        items = {RECORD_KEY: encode_record(STRING, 1, 0, encode_cluster(record))}
        data = encode_effects(Effects(1, 1, {}, [], dict(items), False))
        entries = [Entry(1, 1, EFFECTS, data), Entry(2, 1, EMPTY, b"")]
        write(log, ShardUpdate(META_SHARD, None, entries, None, None))
    log.close()
    if record_in == "file":
        write_record(RealDisk(str(directory)), record)
    if record_in == "log and an older file":
        halves = ShardRange(0, 0, SLOTS // 2 - 1, (1,)), ShardRange(1, SLOTS // 2, SLOTS - 1, (1,))
        write_record(RealDisk(str(directory)), ClusterState(shards=halves, next_shard=2))
    assert main.dispatch(["repair", str(directory)]) == (0 if record_in else 1)


def begin_log_at(directory: Path, index: int, term: int) -> None:
    log, _ = Log.open(RealDisk(str(directory / "log")), 1 << 16)
    write(log, ShardUpdate(0, None, [], SnapshotMeta(index, term, Members((1,))), None))
    log.close()


@pytest.mark.slow
def test_files_from_before_a_repair_do_not_contain_later_writes(directory: Path) -> None:
    """Whoever puts them back and repairs them again must not see what happened after the first repair."""
    log, _ = Log.open(RealDisk(str(directory / "log")), 1 << 16)
    assert log.reserve()
    log.close()
    damage(directory)
    repair = ["repair", str(directory), "--accept-loss"]
    assert main.dispatch(repair) == 0
    segment = directory / "log" / segment_name(3)
    end = len(segment.read_bytes().rstrip(b"\0"))
    with segment.open("r+b") as file:
        file.seek(end)
        file.write(b"later")
    assert not any(b"later" in one.read_bytes() for one in directory.glob("before-repair/log/*"))
    (directory / "log").rename(directory / "unwanted")
    (directory / "before-repair" / "log").rename(directory / "log")
    assert main.dispatch(repair) == 0
    assert b"later" not in segment.read_bytes()


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can use the files of another user")
@pytest.mark.parametrize("more", [[], ["--accept-loss"]])
def test_the_files_still_belong_to_the_user_of_the_node_after_root_has_repaired_them(
    directory: Path, tmp_path_factory: pytest.TempPathFactory, more: list[str]
) -> None:
    damage(directory)
    for path in (directory, *directory.rglob("*")):
        os.chown(path, 1234, 5678)
    foreign = tmp_path_factory.mktemp("outside") / "file"
    foreign.touch()
    (directory / "data" / "soft").symlink_to(foreign)
    os.link(foreign, directory / "data" / "hard")
    assert main.dispatch(["repair", str(directory), *more]) == (0 if more else 5)
    own = [path.stat() for path in directory.rglob("*") if path.name not in ("soft", "hard")]
    assert {(found.st_uid, found.st_gid) for found in own} == {(1234, 5678)}
    assert foreign.stat().st_uid == 0


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can use the files of another user")
@pytest.mark.parametrize("part", ["data", "log"])
def test_root_gives_no_files_away_behind_a_link(directory: Path, part: str) -> None:
    """The node's user decides where the link leads. See docs/explanation/storage-and-damage.md."""
    target = (directory / part).rename(directory / "elsewhere")
    (directory / part).symlink_to(target)
    for path in (directory, *directory.rglob("*")):
        os.chown(path, 1234, 5678)
    assert main.dispatch(["repair", str(directory)]) == 0
    assert 0 in {path.stat().st_uid for path in target.iterdir()}


def test_a_node_with_peers_is_left_alone(
    directory: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    nodes = (OWN, PeerAddress(2, "n2"))
    config = NodeConfig(node_id=1, cluster_id="local", nodes=nodes, founders=(1, 2))
    write_view(RealDisk(str(directory)), view_of(config, nodes))
    damage(directory)
    assert main.dispatch(["repair", str(directory), "--accept-loss"]) == 1
    said = capsys.readouterr().err
    assert "start it, and they bring it up to date" in said
    assert "majority" in said and "quoit backup restore" in said
    assert main.dispatch(["repair", str(directory / "log")]) == 4


@pytest.mark.parametrize("more", [[], ["--accept-loss"]])
def test_a_salvage_that_ended_between_its_renames_is_left_to_the_node(
    directory: Path, capsys: pytest.CaptureFixture[str], more: list[str]
) -> None:
    """An empty engine in `data` would keep the node from renaming the copy."""
    (directory / "data").rename(directory / "data.new")
    assert main.dispatch(["repair", str(directory), *more]) == 1
    assert "while it was salvaging" in capsys.readouterr().err
    assert not (directory / "data").exists()
    assert not (directory / "before-repair").exists()


def test_the_server_of_a_directory_says_at_once_what_is_missing(
    directory: Path, capfd: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(directory_server.structlog, "configure", lambda **settings: None)
    damage(directory)
    assert directory_server.main(directory, 1.0) == 1
    assert f"quoit repair {directory} --accept-loss" in capfd.readouterr().out


@pytest.mark.slow
def test_the_server_of_a_directory_does_not_wait_for_a_voter_that_has_left(
    tmp_path: Path, capfd: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(directory_server.structlog, "configure", lambda **settings: None)
    config = NodeConfig(node_id=1, cluster_id="local", nodes=(OWN,), founders=(1, 2))
    write_view(RealDisk(str(tmp_path)), view_of(config, config.nodes))
    assert directory_server.main(tmp_path, 1.0) == 1
    assert "no shard can serve the keys in slots 0 to 16383" in capfd.readouterr().out


def test_the_server_gives_its_reason_if_the_name_of_the_directory_is_not_utf_8(
    tmp_path: Path, capfd: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(directory_server.structlog, "configure", lambda **settings: None)
    monkeypatch.setattr(directory_server, "is_sealed", lambda directory: True)
    assert directory_server.main(tmp_path / "caf\udce9", 1.0) == 1
    assert "it is encrypted" in capfd.readouterr().out


@pytest.mark.parametrize(("whole", "is_merged"), [(True, False), (False, False), (False, True)])
def test_a_server_that_cannot_serve_yet_can_be_stopped(
    whole: bool, is_merged: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The server waits for the damaged replica of a merged shard, because its node removes that."""
    calls: list[str] = []
    waits = whole or is_merged
    record = ClusterState(shards=(ShardRange(int(is_merged), 0, SLOTS - 1, (1,)),))

    class Driver:
        def __init__(self, options: Any) -> None:
            core = SimpleNamespace(damaged=not whole, incomplete=False)
            replicas = {0: SimpleNamespace(id=0, core=core)}
            self.node = SimpleNamespace(serving={}, replicas=replicas)
            self.member = SimpleNamespace(
                unserved=SimpleNamespace(text=""), cluster=SimpleNamespace(state=record)
            )
            self.failed = asyncio.get_running_loop().create_future()

        async def start(self, lock: Any) -> None:
            if waits:
                os.kill(os.getpid(), signal.SIGTERM)

        async def stop(self) -> None:
            calls.append("stop")

    monkeypatch.setattr(directory_server, "Driver", Driver)
    nothing: Any = None
    work = directory_server._serve(nothing, nothing, 1.0, nothing)
    if waits:
        asyncio.run(asyncio.wait_for(work, 60))
        assert calls == ["stop"]
    else:
        with pytest.raises(directory_server.BadRequest, match="no other node can repair them"):
            asyncio.run(asyncio.wait_for(work, 60))


@pytest.mark.parametrize("meta", ["starts", "serves", "damaged"])
def test_a_server_gives_up_only_if_no_newer_record_can_end_its_damaged_replica(meta: str) -> None:
    def replica(shard: int, *, damaged: bool) -> SimpleNamespace:
        return SimpleNamespace(id=shard, core=SimpleNamespace(damaged=damaged, incomplete=False))

    own = replica(META_SHARD, damaged=meta == "damaged")
    node = SimpleNamespace(
        replicas={1: replica(1, damaged=True), META_SHARD: own},
        serving={META_SHARD: own} if meta == "serves" else {},
    )
    member = SimpleNamespace(cluster=SimpleNamespace(state=ClusterState()))
    driver: Any = SimpleNamespace(node=node, member=member)
    assert directory_server._needs_peers(driver) == (meta != "starts")


@pytest.mark.slow
def test_a_server_does_not_wait_for_a_peer_that_only_its_old_data_name(tmp_path: Path) -> None:
    """The data are from before node 2 left, and record.json is missing."""
    config = NodeConfig(node_id=1, cluster_id="local", nodes=(OWN,), founders=(1, 2))
    write_view(RealDisk(str(tmp_path)), view_of(config, config.nodes))
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        peer = NodeRecord(id=2, name="n2", state="live", peer_port=closed.getsockname()[1])
        record = ClusterState(
            version=1,
            nodes=(NodeRecord(id=1, name="n1", state="live"), peer),
            shards=(ShardRange(0, 0, SLOTS - 1, (1, 2)),),
        )
        with closing(RocksEngine(str(tmp_path / "data"))) as engine:
            engine.fill({RECORD_KEY: encode_record(STRING, 1, 0, encode_cluster(record))})
            engine.flush()
        code = "from quoit.client.directory_server import *; import pathlib; main(pathlib.Path.cwd(), 1)"
        ended = subprocess.run(
            [sys.executable, "-c", code], cwd=tmp_path, capture_output=True, timeout=60, check=False
        )
    assert b"no shard can serve the keys in slots 0 to 16383" in ended.stdout


def test_a_server_whose_log_is_on_a_full_disk_goes_on() -> None:
    class Full(io.StringIO):
        def write(self, text: str) -> int:
            raise OSError(errno.ENOSPC, "No space left on device")

    before = structlog.get_config()
    try:
        output = directory_server.log_to(Full())
        structlog.get_logger("quoit").warning("disk_full")
        output.finish()
    finally:
        structlog.configure(**before)


def test_the_directory_of_a_newer_release_is_left_alone(
    directory: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """What this release cannot read would pass for damage."""
    claim(RealDisk(str(directory)), Identity("local", 1, 1, 3), 1)
    seal(RealDisk(str(directory)), PROTOCOL + 1)
    damage(directory)
    before = {one: one.read_bytes() for one in (directory / "log").iterdir()}
    assert main.dispatch(["repair", str(directory), "--accept-loss"]) == 1
    assert f"has format {PROTOCOL + 1}" in capsys.readouterr().err
    assert {one: one.read_bytes() for one in (directory / "log").iterdir()} == before


def test_a_missing_log_is_not_called_sound(
    directory: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    shutil.rmtree(directory / "log")
    assert main.dispatch(["repair", str(directory)]) == 0
    assert capsys.readouterr().out.startswith("there was no log, so writes may be missing")


@pytest.mark.parametrize("name", ["data", "log"])
def test_a_loss_can_be_accepted_without_one_of_the_folders(directory: Path, name: str) -> None:
    shutil.rmtree(directory / name)
    assert main.dispatch(["repair", str(directory), "--accept-loss"]) == 0
    assert not (directory / "before-repair").exists()


def test_a_repair_that_cannot_begin_leaves_no_copy(directory: Path) -> None:
    (directory / "data" / "000001.sst").touch()
    assert main.dispatch(["repair", str(directory), "--accept-loss"]) == 1
    assert not any(directory.glob("before-repair*"))


def test_a_repair_on_a_full_disk_says_so_once_and_leaves_no_copy(
    directory: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def is_full(*_: Any) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr("quoit.cli.repair._link", is_full)
    assert main.dispatch(["repair", str(directory), "--accept-loss"]) == 1
    assert not any(directory.glob("before-repair*"))
    message = capsys.readouterr().err.splitlines()[-1]
    assert "cannot keep a copy of" in message and message.count("No space left") == 1


@pytest.mark.parametrize(("name", "has_links"), [("synced.mark", True), (segment_name(1), False)])
def test_an_unreadable_block_in_a_file_that_must_be_copied_does_not_prevent_a_repair(
    directory: Path, monkeypatch: pytest.MonkeyPatch, name: str, has_links: bool
) -> None:
    damage(directory)
    bad = directory / "log" / name
    before, inode = bad.read_bytes(), bad.stat().st_ino
    pread, copyfile = os.pread, shutil.copyfile

    def read(descriptor: int, size: int, offset: int) -> bytes:
        if os.fstat(descriptor).st_ino == inode and offset < 4096:
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        return pread(descriptor, size, offset)

    def copy(source: str, target: str, **more: Any) -> str:
        if os.stat(source).st_ino == inode:
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        return copyfile(source, target, **more)

    def has_no_links(*_: Any) -> None:
        raise OSError(errno.EPERM, "Operation not permitted")

    monkeypatch.setattr("quoit.runtime.disk._READ_PAUSES_S", ())
    monkeypatch.setattr(os, "pread", read)
    monkeypatch.setattr(shutil, "copyfile", copy)
    if not has_links:
        monkeypatch.setattr(os, "link", has_no_links)
    assert main.dispatch(["repair", str(directory), "--accept-loss"]) == 0
    kept = directory / "before-repair" / "log" / name
    assert kept.read_bytes() == bytes(4096) + before[4096:]
    assert kept.stat().st_mode & 0o777 == 0o600


def test_the_old_files_are_durable_before_a_repair_changes_the_log(
    directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def has_no_links(*_: Any) -> None:
        raise OSError(errno.EPERM, "Operation not permitted")

    def note(descriptor: int) -> None:
        if not (directory / "log" / segment_name(2)).exists():
            synced.add(os.fstat(descriptor).st_ino)

    synced: set[int] = set()
    damage(directory)
    monkeypatch.setattr(os, "link", has_no_links)
    monkeypatch.setattr(os, "fsync", note)
    assert main.dispatch(["repair", str(directory), "--accept-loss"]) == 0
    kept = directory / "before-repair"
    paths = [directory, kept, *kept.rglob("*")]
    assert [path for path in paths if path.stat().st_ino not in synced] == []


@pytest.mark.slow
def test_a_repair_follows_a_link_before_two_dots(
    directory: Path, tmp_path_factory: pytest.TempPathFactory
) -> None:
    elsewhere = tmp_path_factory.mktemp("elsewhere")
    (elsewhere / "link").symlink_to(directory / "log")
    assert main.dispatch(["repair", f"{elsewhere}/link/.."]) == 0
    assert [one.name for one in elsewhere.iterdir()] == ["link"]

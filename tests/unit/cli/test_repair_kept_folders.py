"""Which of several folders `before-repair*` has the files from before the last repair. The manual says to use
the one with the highest number (docs/explanation/storage-and-damage.md)."""

import errno
import os
import shutil
import subprocess
import sys
from contextlib import closing, suppress
from pathlib import Path

import pytest

from quoit.cli import main
from quoit.quorum.agreement import EMPTY, Entry
from quoit.runtime.disk import RealDisk
from quoit.storage.api import ShardUpdate
from quoit.storage.engine import RocksEngine
from quoit.storage.log import Log
from quoit.storage.log_format import segment_name
from tests.unit.cli.test_repair import damage, directory
from tests.unit.storage.helpers import write

__all__ = ["directory"]

pytestmark = pytest.mark.slow


def repair(directory: Path) -> None:
    assert main.dispatch(["repair", str(directory), "--accept-loss"]) == 0


def kept(directory: Path) -> list[Path]:
    return sorted(directory.glob("before-repair*"))


def segments(directory: Path) -> dict[str, bytes]:
    return {path.name: path.read_bytes().rstrip(b"\0") for path in directory.glob("log/*.log")}


def lose_a_new_entry(directory: Path) -> None:
    log, _ = Log.open(RealDisk(str(directory / "log")), 1 << 16)
    entry = Entry(log.last_indexes()[0] + 1, 1, EMPTY, b"intact")
    write(log, ShardUpdate(0, None, [entry], None, None))
    log.close()
    path = directory / "log" / segment_name(log.segment)
    path.write_bytes(path.read_bytes().replace(b"intact", b"broken"))


def test_a_repair_takes_the_next_number_after_an_incomplete_folder(directory: Path) -> None:
    """A repair that is killed while it links the files cannot remove its folder."""
    (directory / "before-repair" / "log").mkdir(parents=True)
    damage(directory)
    before = segments(directory)
    repair(directory)
    assert [one.name for one in kept(directory)] == ["before-repair", "before-repair-2"]
    assert [segments(one) for one in kept(directory)] == [{}, before]


def test_a_repair_that_finds_nothing_missing_adds_no_number(directory: Path) -> None:
    damage(directory)
    before = segments(directory)
    repair(directory)
    repair(directory)
    assert [segments(one) for one in kept(directory)] == [before]


@pytest.mark.parametrize("deleted", [None, "before-repair-2", "before-repair"])
def test_the_highest_number_has_the_files_from_before_the_last_repair(
    directory: Path, deleted: str | None
) -> None:
    for _ in range(2):
        lose_a_new_entry(directory)
        repair(directory)
    if deleted:
        shutil.rmtree(directory / deleted)
    lose_a_new_entry(directory)
    before = segments(directory)
    repair(directory)
    assert segments(kept(directory)[-1]) == before


def test_the_highest_number_has_the_repaired_log_if_the_second_run_was_interrupted_too(
    directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupted(*_: object, **__: object) -> None:
        raise KeyboardInterrupt

    damage(directory)
    before = segments(directory)
    repair(directory)
    repaired = segments(directory)
    with monkeypatch.context() as patch, suppress(KeyboardInterrupt):
        patch.setattr("quoit.runtime.alone.open_log", interrupted)
        main.dispatch(["repair", str(directory), "--accept-loss"])
    repair(directory)
    assert [segments(one) for one in kept(directory)] == [before, repaired]


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can use the files of another user")
@pytest.mark.parametrize("option", ["-a", "-R"])
def test_the_user_of_the_node_owns_the_files_that_root_has_put_back_and_repaired(
    directory: Path, option: str
) -> None:
    damage(directory)
    for path in (directory, *directory.rglob("*")):
        os.chown(path, 1234, 5678)
    repair(directory)
    for name in ("log", "data"):
        shutil.rmtree(directory / name)
        subprocess.run(["cp", option, directory / "before-repair" / name, directory], check=True)
    repair(directory)
    assert {path.stat().st_uid for path in directory.glob("log/*")} == {1234}


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can use the files of another user")
def test_the_user_of_the_node_owns_the_files_after_root_has_repeated_a_killed_repair(
    directory: Path,
) -> None:
    damage(directory)
    for path in (directory, *directory.rglob("*")):
        os.chown(path, 1234, 5678)
    program = (
        "import os, sys; from quoit.cli import main; from quoit.storage.segments import Segments;"
        "Segments.write = lambda *_: os._exit(9); main.dispatch(sys.argv[1:])"
    )
    killed = [sys.executable, "-c", program, "repair", directory, "--accept-loss"]
    assert subprocess.run(killed, check=False).returncode == 9
    repair(directory)
    assert [path for path in directory.rglob("*") if path.stat().st_uid != 1234] == []


@pytest.mark.parametrize("part", ["data", "log"])
@pytest.mark.parametrize("target", ["../file", "../folder", "nothing"])
def test_a_link_of_another_program_is_kept_as_a_link(
    directory: Path, part: str, target: str
) -> None:
    """A store that was created with `file:.` can share its folders with other files."""
    (directory / "file").touch()
    (directory / "folder").mkdir()
    (directory / part / "link").symlink_to(target)
    damage(directory)
    repair(directory)
    link = directory / "before-repair" / part / "link"
    assert link.is_symlink() and os.readlink(link) == target


def test_a_repair_does_not_open_a_named_pipe(directory: Path) -> None:
    pipe = directory / "log" / "pipe"
    os.mkfifo(pipe)
    damage(directory)
    # Without a writer, the test would hang instead of failing.
    with open(pipe, "r+b", buffering=0):
        repair(directory)


def test_copying_a_table_with_a_bad_block_leaves_no_second_name_in_the_engine(
    directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """That name would keep deleted data on the disk. Tables are copied if `data` is on another disk."""
    with closing(RocksEngine(str(directory / "data"))) as engine:
        engine.fill({b"#": b""})
        engine.flush()
    (table,) = directory.glob("data/*.sst")
    size, inode = table.stat().st_size, table.stat().st_ino
    pread, link = os.pread, os.link

    def read(descriptor: int, size: int, offset: int) -> bytes:
        if os.fstat(descriptor).st_ino == inode:
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        return pread(descriptor, size, offset)

    def copy(source: str, target: str) -> None:
        with open(source, "rb") as file:
            Path(target).write_bytes(read(file.fileno(), os.stat(source).st_size, 0))

    def link_nearby(source: str, target: str) -> None:
        if Path(source).parent != Path(target).parent:
            raise OSError(errno.EXDEV, os.strerror(errno.EXDEV))
        link(source, target)

    monkeypatch.setattr("quoit.runtime.disk._READ_PAUSES_S", ())
    monkeypatch.setattr(os, "pread", read)
    monkeypatch.setattr(os, "link", link_nearby)
    monkeypatch.setattr(shutil, "copy2", copy)
    damage(directory)
    repair(directory)
    assert (directory / "before-repair" / "data" / table.name).read_bytes() == bytes(size)
    assert list(directory.glob("data/unreadable-*")) == []


@pytest.mark.parametrize("part", ["data", "log"])
def test_a_repair_does_not_look_into_the_folder_of_fsck(
    directory: Path, monkeypatch: pytest.MonkeyPatch, part: str
) -> None:
    """A folder that is a whole disk has `lost+found`, which only root may read."""
    (directory / part / "lost+found").mkdir()
    scandir = os.scandir

    def refusing(path: str | Path | int) -> object:
        if str(path).endswith("lost+found"):
            raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), path)
        return scandir(path)

    monkeypatch.setattr(os, "scandir", refusing)
    damage(directory)
    before = segments(directory)
    repair(directory)
    assert segments(directory / "before-repair") == before

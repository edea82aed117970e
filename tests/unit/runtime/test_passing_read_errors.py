"""A disk fails to read intact files for a while."""

import errno
import os
from contextlib import closing
from pathlib import Path

import msgspec
import pytest

from quoit.base.errors import BadRequest, DiskFault, EngineDamaged
from quoit.cluster.state import ClusterState
from quoit.runtime import spares
from quoit.runtime.directory import DirectoryLock
from quoit.runtime.lost import open_engine
from quoit.runtime.manifest import check_manifest
from quoit.runtime.opening import DataDirectory
from quoit.runtime.quarantine import Quarantine
from quoit.runtime.record_file import read_record, write_record
from quoit.runtime.seams import RealClock
from quoit.runtime.spares import SparedEngine, mend
from quoit.storage import rocks
from quoit.storage.api import Recovery
from quoit.storage.peer_marks import PeerMarks, write_peer_marks
from tests.sleeping import replace_sleep
from tests.unit.runtime.test_driver import options

RECORDS = {b"m\x00%03d" % number: b"value %d" % number for number in range(20)}
"""They lie in database 0, because a salvage reports no gap outside the databases."""


class Outage:
    """Reads fail until the node has waited for `left_s` seconds."""

    left_s = 0.5

    def sleep(self, seconds):
        self.left_s -= seconds

    def check(self):
        if self.left_s > 0:
            raise OSError(errno.EIO, os.strerror(errno.EIO))


@pytest.fixture
def outage(monkeypatch):
    made = Outage()
    replace_sleep(monkeypatch, made.sleep)
    return made


@pytest.fixture
def data(tmp_path):
    """An intact engine, which the next start salvages."""
    with closing(SparedEngine(str(tmp_path / "data"))) as engine:
        engine.write([([], dict(RECORDS))])
        engine.flush()
    assert Quarantine(str(tmp_path), alone=True).found(EngineDamaged("block 7"), 1)
    return tmp_path / "data"


def repair(data: Path):
    Quarantine(str(data.parent), alone=True).repair(lambda: Recovery({}), 1)


def assert_whole(data):
    engine, _, lost = open_engine(str(data), 0, 1_000_000)
    with closing(engine):
        assert {key: engine.read(key) for key in RECORDS} == RECORDS
    assert not lost


@pytest.mark.parametrize("is_long", [False, True])
def test_a_salvage_leaves_out_no_key_that_can_be_read_later(data, outage, monkeypatch, is_long):
    pairs = rocks._pairs

    def failing(*args):
        for key, value in pairs(*args):
            if key == b"m\x00007" and outage.left_s > 0:
                raise EngineDamaged(f"While pread: {os.strerror(errno.EIO)}")
            yield key, value

    monkeypatch.setattr(rocks, "_pairs", failing)
    if is_long:
        outage.left_s = 60
        with pytest.raises(DiskFault, match="start it again"):
            repair(data)
        outage.left_s = 0
    repair(data)
    outage.left_s = 0
    assert_whole(data)


def fail_preads(path, outage, monkeypatch):
    inode, pread = path.stat().st_ino, os.pread

    def failing(file, *args):
        if os.fstat(file).st_ino == inode:
            outage.check()
        return pread(file, *args)

    monkeypatch.setattr(os, "pread", failing)


def test_a_salvage_waits_before_it_puts_zeros_into_a_table(data, outage, monkeypatch):
    fail_preads(max(data.glob("*.sst")), outage, monkeypatch)
    repair(data)
    assert_whole(data)


def test_the_original_stays_if_the_disk_fails_after_the_first_look(data, outage, monkeypatch):
    table = max(data.glob("*.sst"))
    content, outage.left_s = table.read_bytes(), 60
    monkeypatch.setattr(spares, "_is_readable", lambda path: True)
    monkeypatch.setattr(spares, "_is_same", lambda path, *copy: path != table)
    fail_preads(table, outage, monkeypatch)
    mend(data)
    assert (data / f"unreadable-{table.name}.orig").read_bytes() == content


@pytest.mark.parametrize(
    ("unreadable", "seconds"),
    [
        ("CURRENT", 0.5),
        ("data/MANIFEST-*", 0.5),
        ("data/MANIFEST-*", 60),
        ("spare/MANIFEST-*", 0.5),
    ],
)
def test_a_failed_read_does_not_hide_that_the_manifest_is_cut(
    data, outage, monkeypatch, unreadable, seconds
):
    manifest, opened = max(data.glob("MANIFEST-*")), Path.open
    os.truncate(manifest, manifest.stat().st_size - 60)
    outage.left_s = seconds

    def failing(path, *args, **named):
        if path.match(unreadable):
            outage.check()
        return opened(path, *args, **named)

    monkeypatch.setattr(Path, "open", failing)
    with pytest.raises(EngineDamaged):
        check_manifest(data)


@pytest.mark.slow
def test_a_failed_read_of_the_note_does_not_leave_a_salvage_unfinished(data, outage, monkeypatch):
    rename = Quarantine._rename

    def crashing(*args):
        rename(*args)
        raise DiskFault("crash")

    with monkeypatch.context() as patch, pytest.raises(DiskFault, match="crash"):
        patch.setattr(Quarantine, "_rename", crashing)
        repair(data)
    fail_preads(data.parent / "damage.json", outage, monkeypatch)
    repair(data)
    assert_whole(data)


@pytest.mark.parametrize("name", ["peers.json", "node.json.copy"])
def test_a_failed_read_costs_a_node_neither_its_identity_nor_its_refusal(
    tmp_path, outage, monkeypatch, name
):
    place = tmp_path / "n1"
    directory = DataDirectory(options(tmp_path), DirectoryLock(place), RealClock())
    directory.open()
    directory.log.close()
    write_peer_marks(directory.files, PeerMarks(refused="it is an old copy"))
    identity = (place / "node.json").read_bytes()
    (place / "node.json").unlink()
    fail_preads(place / name, outage, monkeypatch)
    with pytest.raises(BadRequest, match="an old copy"):
        directory.open()
    directory.lock.release()
    assert (place / "node.json").read_bytes() == identity


@pytest.mark.slow
@pytest.mark.parametrize(("seconds", "name"), [(0.5, "IDENTITY"), (60, "unreadable-IDENTITY.orig")])
def test_a_salvage_does_without_an_identity_that_stays_unreadable(
    data, outage, monkeypatch, seconds, name
):
    identity, read = (data / "IDENTITY").read_text(), Path.read_bytes

    def failing(path):
        if path == data / "IDENTITY" and path.exists():
            outage.check()
        return read(path)

    outage.left_s = seconds
    monkeypatch.setattr(Path, "read_bytes", failing)
    repair(data)
    assert_whole(data)
    kept = data.with_name("data.damaged-1").glob("*IDENTITY*")
    assert {path.name: path.read_text() for path in kept} == {name: identity}


def test_a_failed_read_does_not_put_an_outdated_copy_in_the_place_of_the_record(
    tmp_path, outage, monkeypatch
):
    place = tmp_path / "n1"
    directory = DataDirectory(options(tmp_path), DirectoryLock(place), RealClock())
    directory.open()
    directory.log.close()
    write_record(directory.files, ClusterState(version=1))
    # The oldest releases write neither a checksum nor the copy.
    (place / "record.json").write_bytes(msgspec.json.encode(ClusterState(version=2)))
    with monkeypatch.context() as patch:
        fail_preads(place / "record.json", outage, patch)
        directory.open()
    directory.log.close()
    record = read_record(directory.files)
    directory.lock.release()
    assert record.version == 2

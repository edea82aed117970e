"""The system lacks memory or descriptors for longer than a start waits. The start may stop, but it must not
take any file for damaged or missing."""

import errno
import os
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from quoit.base.errors import Corruption, WorldFault
from quoit.runtime.disk import PatientDisk, RealDisk
from quoit.runtime.spares import SparedEngine, read_around
from quoit.storage.history_files import Chores, OldSegment, load
from quoit.storage.log import Log
from quoit.storage.log_format import segment_name
from tests.unit.runtime.test_each_failed_operation import (
    bad_block,
    earlier_loss,
    hurry,
    intact,
    outcome,
    power_cut,
    started,
    suspected,
)
from tests.unit.storage.helpers import SEGMENT_BYTES, entries, update, write


@pytest.fixture(autouse=True)
def _hurried(monkeypatch):
    hurry(monkeypatch)


def failure(code):
    return OSError(code, os.strerror(code))


@contextmanager
def shortage(pattern, code=errno.ENOMEM, bad_offset=-1):
    """Files with such a path cannot be read in this block, which may stop but must report no damage. At
    `bad_offset`, they have a bad sector instead."""

    def pread(fd, size, offset, real=os.pread):
        if Path(os.readlink(f"/proc/self/fd/{fd}")).match(pattern):
            raise failure(errno.EIO if offset == bad_offset else code)
        return real(fd, size, offset)

    def read_bytes(path, real=Path.read_bytes):
        if path.match(pattern):
            raise failure(code)
        return real(path)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "pread", pread)
        patch.setattr(Path, "read_bytes", read_bytes)
        try:
            yield
        except WorldFault as error:
            if isinstance(error, Corruption):
                pytest.fail(f"the shortage counts as damage: {error}")


def bad_manifest(place):
    suspected(place)
    manifest = max((place / "data").glob("MANIFEST-*"))
    manifest.write_bytes(b"\xff" * 20 + manifest.read_bytes()[20:])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("prepare", "pattern", "code"),
    [
        (intact, "data/MANIFEST-*", errno.ENFILE),
        (intact, "history.wanted", errno.ENOMEM),
        (intact, "peers.json", errno.ENOMEM),
        (bad_manifest, "spare/MANIFEST-*", errno.ENFILE),
        (bad_block, "damage.json", errno.ENOMEM),
        (power_cut, "data/*.sst", errno.ENOMEM),
    ],
)
def test_a_start_that_goes_on_has_all_that_it_would_have_had(tmp_path, prepare, pattern, code):
    def start(place):
        with started(place) as directory:
            return outcome(directory, directory.open())

    place, other, found = tmp_path / "n1", tmp_path / "other" / "n1", None
    prepare(place)
    prepare(other)
    with shortage(pattern, code):
        found = start(place)
    assert (found or start(place)) == start(other)


@pytest.mark.slow
def test_the_files_of_an_earlier_loss_do_not_stop_a_start(tmp_path):
    earlier_loss(tmp_path / "n1")
    found = None
    with shortage("data.damaged-1/CURRENT"), started(tmp_path / "n1") as directory:
        found = directory.open()
    assert found


def test_a_start_deletes_no_segment_of_the_history(tmp_path):
    disk = PatientDisk(str(tmp_path))
    (tmp_path / segment_name(1)).write_bytes(b"entries")
    Chores({1: OldSegment(1, 7, 0, [], [])}, frozenset({1}), 0).retire(disk, 1)
    with shortage("*.index"):
        load(disk, 2)
    assert [one.number for one in load(disk, 2)] == [1]


@pytest.mark.parametrize("bad_offset", [-1, 0])
def test_the_mark_still_shows_that_the_end_of_the_log_is_missing(tmp_path, bad_offset):
    with closing(Log.open(RealDisk(str(tmp_path)), SEGMENT_BYTES)[0]) as log:
        write(log, update(0, entries(1, 3), hard=(1, 1)))
        before = (tmp_path / segment_name(1)).read_bytes()
        write(log, update(0, entries(3, 4)))
        write(log, update(0, entries(4, 5)))
    (tmp_path / segment_name(1)).write_bytes(before)
    found = None
    with shortage("synced.mark", bad_offset=bad_offset):
        found = Log.open(PatientDisk(str(tmp_path)), SEGMENT_BYTES)
    log, recovery = found or Log.open(RealDisk(str(tmp_path)), SEGMENT_BYTES)
    log.close()
    assert recovery.shards[0].damaged


def test_only_a_bad_sector_turns_into_zeros(tmp_path):
    (tmp_path / "table").write_bytes(b"x" * 8192)
    content = None
    with shortage("table", bad_offset=0):
        content = read_around(tmp_path / "table")
    assert content is None


def test_a_running_engine_copies_its_manifest_if_the_old_copy_cannot_be_read(tmp_path):
    with closing(SparedEngine(str(tmp_path))) as engine:
        engine.keep()
        (copy,) = tmp_path.glob("spare/MANIFEST-*")
        engine.write([([], {b"key": b"value"})])
        with shortage("spare/MANIFEST-*"):
            engine.flush()
        assert copy.read_bytes().endswith((tmp_path / copy.name).read_bytes())

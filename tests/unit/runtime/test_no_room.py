"""What a real file does, and says, when it finds no room."""

import errno
import os
import random
import resource
from contextlib import closing

import pytest

from quoit.base.errors import DiskFault, DiskFull
from quoit.runtime.disk import RealDisk, RealFile, fault
from quoit.storage.engine import RocksEngine
from quoit.storage.log import Log
from tests.unit.storage.helpers import SEGMENT_BYTES, entries, update, write


@pytest.mark.parametrize(
    ("code", "words"),
    [(errno.ENOSPC, "the disk is full"), (errno.EDQUOT, "quota"), (errno.EFBIG, "ulimit -f")],
)
def test_the_error_names_the_limit(code, words):
    """A write can find no room although `df` shows plenty."""
    error = fault("writing the log", OSError(code, os.strerror(code)))
    assert isinstance(error, DiskFull)
    assert words in str(error)


def fill_xfs(monkeypatch, free=0):
    """XFS wants free space for the whole range, even for the part that the file has already."""
    fallocate = os.posix_fallocate

    def reserve(descriptor, offset, size):
        if size > free:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        fallocate(descriptor, offset, size)

    monkeypatch.setattr(os, "posix_fallocate", reserve)


def test_the_log_goes_on_in_its_spare_segment_on_a_full_xfs(tmp_path, monkeypatch):
    log, _ = Log.open(RealDisk(str(tmp_path)), SEGMENT_BYTES)
    with closing(log):
        assert log.reserve()
        fill_xfs(monkeypatch)
        log.end_segment()
        made = write(log, update(0, entries(1, 2)))
        assert made.new_segment
        assert log.left_bytes == SEGMENT_BYTES - len(made.data)


def test_a_file_needs_room_only_for_its_growth_on_xfs(tmp_path, monkeypatch):
    with closing(RealDisk(str(tmp_path)).open("a", create=True)) as file:
        file.allocate(8192)
        fill_xfs(monkeypatch, free=4096)
        file.allocate(12288)
        assert file.size() == 12288


def test_the_length_of_a_sparse_file_does_not_count_as_reserved(tmp_path, monkeypatch):
    """A copy of the directory can have holes in place of the reserved room."""
    with closing(RealDisk(str(tmp_path)).open("a", create=True)) as file:
        file.truncate(1 << 20)
        fill_xfs(monkeypatch)
        with pytest.raises(DiskFull):
            file.allocate(1 << 20)


@pytest.mark.xfail(strict=True, raises=DiskFull, reason="the reserve does not cover shared blocks")
def test_the_log_goes_on_if_a_copy_shares_its_blocks_on_a_full_xfs(tmp_path, monkeypatch):
    """After `cp`, XFS needs a new block for each one that had data and is written again."""
    pwrite = RealFile.pwrite

    def write_shared(file, offset, data):
        if any(file.pread(offset - offset % 4096, 4096)):
            raise DiskFull("the disk is full")
        pwrite(file, offset, data)

    log, _ = Log.open(RealDisk(str(tmp_path)), SEGMENT_BYTES)
    with closing(log):
        monkeypatch.setattr(RealFile, "pwrite", write_shared)
        write(log, update(0, entries(1, 2)))


@pytest.mark.xfail(
    strict=True, raises=pytest.fail.Exception, reason="some quotas cannot be read, as on NFS"
)
def test_the_engine_begins_no_flush_when_a_hidden_quota_is_used_up(tmp_path, monkeypatch):
    """RocksDB refuses all writes after a flush without room, so the node would stop."""

    def reserve(descriptor, offset, size):
        raise OSError(errno.EDQUOT, os.strerror(errno.EDQUOT))

    with closing(RocksEngine(str(tmp_path), RealDisk(str(tmp_path)).free_bytes)) as engine:
        monkeypatch.setattr(os, "posix_fallocate", reserve)
        engine.fill({b"mkey": b"value"})
        with pytest.raises(DiskFull):
            engine.flush()


@pytest.mark.slow
@pytest.mark.xfail(strict=True, raises=DiskFault, reason="RocksDB goes on only after ENOSPC")
def test_the_engine_goes_on_after_a_quota_has_ended_a_compaction(tmp_path):
    """A limit on the size of files stands in for the quota. RocksDB treats both errors alike."""
    before = resource.getrlimit(resource.RLIMIT_FSIZE)
    with closing(RocksEngine(str(tmp_path))) as engine:
        engine.fill({b"mkey": random.Random(1).randbytes(2 << 20)})
        engine.flush()
        resource.setrlimit(resource.RLIMIT_FSIZE, (1 << 20, before[1]))
        try:
            engine.erase()
        finally:
            resource.setrlimit(resource.RLIMIT_FSIZE, before)
        engine.fill({b"mkey": b"value"})

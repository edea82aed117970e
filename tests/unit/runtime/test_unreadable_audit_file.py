"""A node starts although the disk cannot read a block of its audit log."""

import errno
import os
from pathlib import Path

import pytest

from quoit.runtime.audit import NotAudited
from tests.unit.runtime.test_audit import AtOnce, Log, problems

BLOCK_BYTES = 4096


def spoil(patch, path, offset):
    """Let each read of the block with this byte fail."""
    start = offset - offset % BLOCK_BYTES
    pread, read_bytes = os.pread, Path.read_bytes

    def read_part(descriptor, size, at):
        is_same = os.path.samestat(os.fstat(descriptor), path.stat())
        if is_same and start - size < at < start + BLOCK_BYTES:
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        return pread(descriptor, size, at)

    def read_all(other):
        if other == path:
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        return read_bytes(other)

    patch.setattr(os, "pread", read_part)
    patch.setattr(Path, "read_bytes", read_all)


def long_log(directory):
    """A log with 10 lines in three blocks, and its file."""
    log = Log(directory).fill(10, by="a" * 900)
    return log, log.place / log.files()[0]


@pytest.mark.parametrize("offset", [0, BLOCK_BYTES])
def test_a_bad_block_in_old_lines_refuses_no_change(tmp_path, monkeypatch, offset):
    log, path = long_log(tmp_path)
    with monkeypatch.context() as patch:
        spoil(patch, path, offset)
        Log(tmp_path).fill(1)
    assert len(log.lines()) == 11
    assert not problems(log)


def test_a_bad_block_in_an_older_file_refuses_no_change(tmp_path, monkeypatch):
    """The newest file has only a witness, so the start also looks at the one before it."""
    log = Log(tmp_path, 1).fill(1)
    log.witness(2, (1, "f" * 32))
    log.tick(AtOnce())
    with monkeypatch.context() as patch:
        spoil(patch, log.place / log.files()[0], 0)
        Log(tmp_path).fill(1)
    assert [event["n"] for event in log.events()] == [1, 2, 3]
    assert not problems(log)


def test_newest_lines_that_cannot_be_read_are_not_replaced(tmp_path, monkeypatch):
    log, path = long_log(tmp_path)
    with monkeypatch.context() as patch, pytest.raises(NotAudited):
        spoil(patch, path, path.stat().st_size - 1)
        Log(tmp_path).fill(1)
    assert len(log.lines()) == 10

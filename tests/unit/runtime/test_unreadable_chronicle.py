"""The disk cannot read a block of the chronicle."""

import errno
import io
import os

import pytest

from quoit.runtime import chronicle_files
from tests.unit.runtime.test_chronicle import files, ids, note
from tests.unit.runtime.test_unreadable_audit_file import BLOCK_BYTES, spoil

__all__ = ["files"]


class Unreadable(io.FileIO):
    def read(self, size=-1):
        raise OSError(errno.EIO, os.strerror(errno.EIO))


@pytest.mark.parametrize("block", [0, 1])
def test_an_unreadable_block_costs_only_its_records(files, tmp_path, monkeypatch, block):
    files.append([note(number) for number in range(1, 401)])
    path = tmp_path / "chronicle" / "events"
    whole = path.read_bytes()
    start = block * BLOCK_BYTES
    path.write_bytes(whole[:start] + bytes(BLOCK_BYTES) + whole[start + BLOCK_BYTES :])
    others = ids(files.read())
    assert 400 in others and len(others) < 400
    path.write_bytes(whole)
    spoil(monkeypatch, path, start)
    monkeypatch.setattr(chronicle_files, "open", Unreadable, raising=False)
    assert ids(files.read()) == others


class ReadsBeforeWriting(io.FileIO):
    """The kernel has to read a block to write only a part of it."""

    def write(self, data):
        size = os.fstat(self.fileno()).st_size
        if size % BLOCK_BYTES:
            with open(f"/proc/self/fd/{self.fileno()}", "rb") as file:
                os.pread(file.fileno(), 1, size - 1)
        return super().write(data)


def test_a_series_goes_on_although_its_last_block_is_unreadable(files, tmp_path, monkeypatch):
    files.append([note(number) for number in range(1, 401)])
    path = tmp_path / "chronicle" / "events"
    size = path.stat().st_size
    with monkeypatch.context() as patch:
        spoil(patch, path, size - 1)
        patch.setattr(chronicle_files, "open", Unreadable, raising=False)
        readable = ids(files.read())
        assert 1 in readable and 400 not in readable
        patch.setattr(chronicle_files, "open", ReadsBeforeWriting)
        files.append([note(401)])
    assert ids(files.read()) == [*readable, 401]

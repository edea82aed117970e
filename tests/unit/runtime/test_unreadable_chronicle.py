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

"""A line is refused while the newest audit file is away, and then the file is put back."""

import errno
import os

import pytest

from quoit.runtime.audit import NotAudited
from tests.unit.runtime.test_audit import Log, problems


def fail(*args):
    raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


@pytest.mark.slow
def test_the_check_finds_no_gap_when_that_file_is_dropped(tmp_path, monkeypatch):
    log = Log(tmp_path, file_bytes=600).fill(1)
    first = log.place / log.files()[0]
    away = first.rename(tmp_path / "away")
    with monkeypatch.context() as patch, pytest.raises(NotAudited):
        patch.setattr(os, "fdatasync", fail)
        log.fill(1)
    away.replace(first)
    for _ in range(50):
        assert not problems(log.fill(1))
    assert not first.exists()

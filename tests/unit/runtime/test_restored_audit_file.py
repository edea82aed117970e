"""Somebody puts lines back into the audit file of a running node, for example after logrotate emptied it."""

import errno
import os

import pytest

from quoit.runtime.audit import NotAudited
from tests.unit.runtime.test_audit import Log, problems


def restored(directory):
    """A log whose lines 1 to 5 were missing while it wrote lines 6 and 7."""
    log = Log(directory).fill(5)
    taken = log.read(log.files()[0])
    log.rewrite(lambda lines: [])
    log.fill(2).rewrite(lambda lines: [taken, *lines])
    assert not problems(log)
    return log


def test_the_next_line_keeps_the_lines_that_were_put_back(tmp_path):
    log = restored(tmp_path).fill(1)
    assert len(log.lines()) == 8
    assert not problems(log)


def test_a_line_that_was_made_longer_does_not_cost_the_newest_one(tmp_path):
    log = Log(tmp_path).fill(3)
    log.rewrite(lambda lines: [one.replace(b"u1", b"somebody") for one in lines])
    assert problems(log.fill(1)) == ["n1: line 2 was changed"]


@pytest.mark.parametrize("before", ["lines", "restored lines", "nothing"])
def test_a_refused_line_that_could_not_be_removed_is_replaced(tmp_path, monkeypatch, before):
    kept = 0 if before == "nothing" else 7
    log = restored(tmp_path) if before == "restored lines" else Log(tmp_path).fill(kept)

    def fail(*args):
        monkeypatch.setattr(os, "ftruncate", fail)
        raise OSError(errno.EIO, os.strerror(errno.EIO))

    monkeypatch.setattr(os, "fdatasync", fail)
    with pytest.raises(NotAudited):
        log.fill(1, by="refused")
    monkeypatch.undo()
    assert [event["by"] for event in log.fill(1).events()] == ["ada"] * (kept + 1)
    assert not problems(log)


def test_a_start_keeps_a_damaged_last_line_and_drops_a_torn_one(tmp_path):
    Log(tmp_path).fill(2).rewrite(lambda lines: [*lines, b"damaged\n", b'{"n":4'])
    assert problems(Log(tmp_path).fill(1)) == ["n1: the line after line 2 cannot be read"]


def test_a_torn_line_is_replaced_even_if_the_file_cannot_be_read(tmp_path, monkeypatch):
    log = Log(tmp_path).fill(2)
    log.rewrite(lambda lines: [*lines, b'{"n":3'])

    def fail(name):
        raise OSError(errno.EIO, os.strerror(errno.EIO))

    monkeypatch.setattr(log, "read", fail)
    log.fill(1)
    assert not problems(Log(tmp_path))


@pytest.mark.parametrize("missing_bytes", [1, 40, 300])
def test_the_end_of_a_file_that_is_put_back_just_after_a_start_stays(tmp_path, missing_bytes):
    log = Log(tmp_path).fill(5)
    path = log.place / log.files()[0]
    whole = path.read_bytes()
    path.write_bytes(whole[:-missing_bytes])
    log = Log(tmp_path)
    path.write_bytes(whole)
    assert [event["by"] for event in log.fill(1, by="bob").events()] == ["ada"] * 5 + ["bob"]
    assert not problems(log)

"""`data.damaged` can outlast its rebuild. The next damage then finds that name taken."""

import errno
import shutil
from pathlib import Path

import pytest

from quoit.base.errors import Corruption, EngineDamaged
from quoit.runtime.lost import find_losses
from quoit.storage.api import Recovery
from tests.unit.runtime.test_quarantine import fill, kept, opened


def set_aside(directory):
    assert opened(directory).found(EngineDamaged("block 7"), 1000)
    opened(directory).repair(lambda: Recovery({}), 1)


def leave_behind(directory, text):
    fill(directory, text)
    set_aside(directory)
    (directory / "damage.json").unlink()


def tables(directory):
    return {table.parent.name: table.read_text() for table in directory.glob("*/*.sst")}


@pytest.mark.parametrize("loses_note", [False, True])
def test_the_engine_is_kept_after_an_earlier_rebuild_has_ended(tmp_path, loses_note):
    fill(tmp_path, "old")
    set_aside(tmp_path)
    if loses_note:
        (tmp_path / "damage.json").unlink()
    else:
        opened(tmp_path).release()
    fill(tmp_path, "new")
    set_aside(tmp_path)
    assert kept(tmp_path) == "new"


def test_leftovers_are_kept_because_their_rebuilds_may_not_have_ended(tmp_path):
    leave_behind(tmp_path, "first")
    leave_behind(tmp_path, "second")
    fill(tmp_path, "third")
    set_aside(tmp_path)
    opened(tmp_path).release()
    assert tables(tmp_path) == {"data.damaged.old-1": "first", "data.damaged.old-2": "second"}


@pytest.mark.parametrize("has_target", [False, True])
def test_a_link_that_a_rebuild_has_left_does_not_keep_the_next_engine_out(tmp_path, has_target):
    fill(tmp_path, "old")
    (tmp_path / "data").symlink_to((tmp_path / "data").rename(tmp_path / "elsewhere"))
    set_aside(tmp_path)
    opened(tmp_path).release()
    if not has_target:
        shutil.rmtree(tmp_path / "elsewhere")
    fill(tmp_path, "new")
    set_aside(tmp_path)
    assert kept(tmp_path) == "new"
    assert find_losses(tmp_path) == ([], "")


def test_damage_to_the_log_leaves_a_leftover_where_it_is(tmp_path):
    leave_behind(tmp_path, "old")
    assert opened(tmp_path).found(Corruption("entry 3"), 1000)
    assert kept(tmp_path) == "old"


def test_the_engine_stays_if_a_leftover_cannot_be_renamed(tmp_path, monkeypatch):
    def refuse(old, new):
        raise OSError(errno.EIO, "Input/output error")

    leave_behind(tmp_path, "old")
    fill(tmp_path, "new")
    with monkeypatch.context() as patch:
        patch.setattr(Path, "rename", refuse)
        assert not opened(tmp_path).found(EngineDamaged("block 7"), 1000)
    opened(tmp_path).repair(lambda: Recovery({}), 1)
    assert tables(tmp_path) == {"data.damaged": "old", "data": "new"}

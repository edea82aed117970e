"""A file is not missing just because the disk cannot say whether it exists."""

import errno
import os
from contextlib import contextmanager
from pathlib import Path

import pytest

from quoit.backup.errors import BackupError
from quoit.backup.place import open_place
from quoit.runtime.lost import find_losses, note_loss
from quoit.runtime.quarantine import Quarantine
from quoit.runtime.spares import read_around
from quoit.storage.api import Recovery


@contextmanager
def failing(path):
    """The disk cannot look at `path`, and pathlib hides that, as it does in Python 3.14."""
    real_glob = Path.glob

    def spoiled(real):
        def call(name, **options):
            if str(name).rstrip("/") == str(path):
                raise OSError(errno.EIO, os.strerror(errno.EIO))
            return real(name, **options)

        return call

    with pytest.MonkeyPatch.context() as patch:
        for name in ("stat", "listdir", "scandir"):
            patch.setattr(os, name, spoiled(getattr(os, name)))
        patch.setattr(Path, "exists", os.path.exists)
        patch.setattr(Path, "is_file", os.path.isfile)
        patch.setattr(Path, "is_dir", os.path.isdir)
        patch.setattr(Path, "glob", lambda at, names: () if at == path else real_glob(at, names))
        yield


def test_a_place_lists_all_its_objects_or_fails(tmp_path):
    """Otherwise a restore would take an older backup, and --keep would remove what this one needs."""
    place = open_place(str(tmp_path))
    place.create("at-1", b"")
    place.create("0/log", b"")
    (tmp_path / "dangling").symlink_to("nothing")
    (tmp_path / "loop").symlink_to("loop")
    assert list(place.ages()) == ["at-1"] and place.folders() == ["0"] and not place.ages("1")
    for name, look in (
        ("at-1", place.ages),
        ("at-1", lambda: place.has("at-1")),
        ("0", place.folders),
        ("0", lambda: place.ages("0")),
    ):
        with failing(tmp_path / name), pytest.raises(BackupError):
            look()


def test_a_table_is_not_taken_for_empty(tmp_path):
    """A salvage would write that back."""
    (tmp_path / "table").write_bytes(b"data")
    with failing(tmp_path / "table"), pytest.raises(OSError):
        read_around(tmp_path / "table")


def test_a_salvage_does_not_forget_its_copy(tmp_path):
    (tmp_path / "damage.json").write_text('{"salvages":"a bad block","copied":1}')
    (tmp_path / "data.new").mkdir()
    with failing(tmp_path / "data.new"), pytest.raises(OSError):
        Quarantine(str(tmp_path), alone=True).repair(lambda: Recovery({}), 1)
    Quarantine(str(tmp_path), alone=True).repair(lambda: Recovery({}), 1)
    assert (tmp_path / "data").exists()


def test_lost_keys_are_not_forgotten(tmp_path):
    note_loss(tmp_path / "data.damaged-1", "a bad block", [(b"m\0", b"m\1")])
    with failing(tmp_path), pytest.raises(OSError):
        find_losses(tmp_path)

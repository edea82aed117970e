"""A fault that passes must not cost a backup, or make a command say what is not so."""

import errno
import os
from pathlib import Path

import pytest

from quoit.backup.archive import Archive
from quoit.backup.errors import BackupError
from quoit.backup.place import open_place
from tests.unit.node.harness import Cluster
from tests.unit.node.test_history import back_up, write


def test_an_unreadable_backup_does_not_open_the_place_to_another_past(tmp_path, monkeypatch):
    place, read = open_place(str(tmp_path)), Path.read_bytes
    cluster, older_copy = Cluster(1), Cluster(1)
    for one in (cluster, older_copy):
        write(one, "old")
    for _ in range(5):
        write(cluster, "undone")
    made = back_up(cluster, Archive(place))
    older_copy.pass_ms(100)

    def read_bytes(path):
        if path.name.startswith("at-"):
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        return read(path)

    monkeypatch.setattr(Path, "read_bytes", read_bytes)
    with pytest.raises(BackupError, match="--full"):
        back_up(older_copy, Archive(place))
    assert Archive(place).moments() == [made.moment]

"""The command of an older release backs up a store of this code."""

import os
import subprocess
import sys

import pytest

import quoit
from quoit.backup.archive import Archive
from quoit.backup.place import open_place
from tests.known_limits import beyond
from tests.real.nodes import has_ended, until

pytestmark = [pytest.mark.real, pytest.mark.long, pytest.mark.usefixtures("patience")]


@pytest.mark.parametrize(
    "old_commit",
    ["a827ee8f", beyond("aa8a51ee does not know the settings of level 9", "aa8a51ee")],
    indirect=True,
)
def test_a_backup_by_an_older_release_has_the_settings(old_root, tmp_path):
    """docs/how-to/back-up-and-restore.md states this limit."""
    url, place = f"file:{tmp_path / 'data'}?idle_s=0", str(tmp_path / "backups")
    command = [sys.executable, "-P", "-m", "quoit", "backup", "create", place, "--url", url]
    with quoit.connect(url) as db:
        pid = db.info()["process_id"]
        db.set("key", "value")
        db.config_set("acl-pubsub-default", "allchannels")
        subprocess.run(command, env=os.environ | {"PYTHONPATH": str(old_root / "src")}, check=True)
    until(lambda: has_ended(pid))
    archive = Archive(open_place(place))
    assert archive.backup(archive.moments()[-1]).settings.all_channels

"""Programs of several releases use one directory in turn, and all of them find the same data."""

import os
import subprocess
import sys

import pytest

from quoit.wire.handshake import PROTOCOL
from tests.released.record import HERE, unpack
from tests.upgrade.releases import PROJECT

pytestmark = [pytest.mark.real, pytest.mark.long]


def run(root, script, *arguments):
    """The output of a script of tests/released that runs with the code in `root`."""
    environment = os.environ | {"PYTHONPATH": f"{root / 'src'}:{root}"}
    command = [sys.executable, "-P", str(HERE / script), *arguments]
    return subprocess.run(
        command, cwd=root, env=environment, check=True, stdout=subprocess.PIPE
    ).stdout


def test_an_older_release_uses_a_directory_in_between(old_root, tmp_path):
    """Its first user is build 6bffdb3, so that every release can open it."""
    url = f"file:{unpack('6bffdb3', 'raft', tmp_path)}?idle_s=0"
    found = [run(root, "contents.py", url) for root in (PROJECT, old_root, PROJECT, old_root)]
    assert found == found[:1] * 4


def test_an_older_release_opens_what_this_code_wrote_before_it_was_killed(old, old_root, tmp_path):
    if old.protocol < PROTOCOL:
        pytest.skip("a new directory has the newest level, which this release refuses")
    run(PROJECT, "write_directory.py", str(tmp_path), "raft")
    url = f"file:{tmp_path}?idle_s=0"
    found = [run(root, "contents.py", url) for root in (old_root, PROJECT)]
    assert found == found[:1] * 2

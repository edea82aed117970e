"""A worker that crashes after an older release was installed returns with that release, and with the
arguments that this supervisor gives it."""

import re
import subprocess
import sys

import pytest

from quoit.cli.worker_settings import workers_of
from tests.upgrade.test_removed_workers import environment_of

pytestmark = pytest.mark.slow


def test_an_older_worker_knows_each_flag_that_the_supervisor_adds(old_root, tmp_path):
    command = [sys.executable, "-m", "quoit", "serve", "--help"]
    shown = subprocess.check_output(command, env=environment_of(old_root), text=True)
    known = set(re.findall(r"--[\w-]+", shown))
    flags = {"data_dir": str(tmp_path), "workers": 2}
    for worker in workers_of(flags, flags):
        assert {word for word in worker.words if word.startswith("--")} - known == set()

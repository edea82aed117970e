"""The console shows the past that another release has recorded."""

import time
from contextlib import suppress

import pytest

from quoit.cli.admin_client import AdminError, ask
from tests.real.nodes import PATIENCE_S, until
from tests.real.test_command import Serving
from tests.upgrade.releases import PROJECT, RELEASED, unpack

pytestmark = [pytest.mark.real, pytest.mark.long]

_FIRST_WITH_CHRONICLE = "a827ee8f"


def frame_at(node, at_s):
    with suppress(AdminError):
        return ask(f"127.0.0.1:{node.admin}", f"/v1/overview?at={at_s}")
    return None


def stop(node):
    node.process.terminate()
    assert node.process.wait(PATIENCE_S) == 0


@pytest.mark.parametrize("commit", [_FIRST_WITH_CHRONICLE, RELEASED[-1]])
def test_the_frames_of_an_older_release_stay(commit, tmp_path):
    with Serving(tmp_path, PYTHONPATH=str(unpack(commit) / "src")) as old:
        until(lambda: frame_at(old, time.time()), "a frame in the chronicle")
        then = frame_at(old, time.time())
        stop(old)
    with Serving(tmp_path, PYTHONPATH=str(PROJECT / "src")) as new:
        until(lambda: frame_at(new, then["t"]), "the old frame")
        found = frame_at(new, then["t"])
    assert found["t"] == then["t"]
    assert found["nodes"][0].items() >= then["nodes"][0].items()

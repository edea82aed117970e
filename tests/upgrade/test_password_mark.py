"""The file `has-password` in the directory of a node that an older release has run."""

import pytest

from tests.known_limits import beyond
from tests.real.test_command import Serving, quoit
from tests.real.test_open_default import run_and_stop
from tests.upgrade.releases import unpack

pytestmark = [pytest.mark.real, pytest.mark.long, pytest.mark.usefixtures("patience")]


@pytest.mark.parametrize(
    "old_commit",
    ["6c6ca3e6", beyond("c2058407 leaves `has-password` in place", "c2058407")],
    indirect=True,
)
def test_a_node_that_has_last_run_without_a_password_accepts_any_change(old_root, tmp_path):
    """docs/how-to/users.md states this limit. 6c6ca3e6 is the first build that writes the file."""
    for root, words in ((unpack("6c6ca3e6"), ["--password", "word"]), (old_root, [])):
        with Serving(tmp_path, *words, PYTHONPATH=str(root / "src")) as node:
            node.process.terminate()
            node.process.wait()
    changed = quoit("user", "set", "default", "--data-dir", str(node.data), "--", "-flushall")
    run_and_stop(tmp_path)  # This ends the directory's server.
    assert changed.returncode == 0, changed.stderr

"""A child that is forked while another thread imports a module waits for that import for ever."""

import subprocess
import sys
from contextlib import closing

from tests.client.fake import FakeNode

_PROGRAM = """
import sys, quoit
db = quoit.connect(sys.argv[1])
before = set(sys.modules)
db.set("key", 1)
print(*sorted(set(sys.modules) - before))
"""


def _imported_by_first_command(url):
    return subprocess.check_output([sys.executable, "-c", _PROGRAM, url], text=True).split()


def test_the_first_command_for_a_node_imports_nothing():
    with closing(FakeNode()) as node:
        assert _imported_by_first_command(f"redis://{node.address}?socket_connect_timeout=30") == []


def test_the_first_command_for_a_directory_imports_nothing(tmp_path):
    assert _imported_by_first_command(f"file:{tmp_path}?idle_s=1") == []

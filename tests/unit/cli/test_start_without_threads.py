"""Other programs can have used up the threads of a user or a container before `quoit serve` starts."""

import subprocess
import sys

import pytest

from quoit.cli.ports import choose
from quoit.runtime.threads import NO_THREADS
from tests.real.nodes import PATIENCE_S

pytestmark = [pytest.mark.slow, pytest.mark.real]

_SERVE = """
import sys, threading
from quoit.cli.main import run

def start_or_refuse(thread):
    global is_used_up
    is_used_up = is_used_up or thread.name.startswith(first_refused)
    if is_used_up:
        raise RuntimeError("can't start new thread")
    start(thread)

first_refused, is_used_up = sys.argv.pop(1), False
start, threading.Thread.start = threading.Thread.start, start_or_refuse
run()
"""


@pytest.mark.parametrize("thread", ["output", "engine", "log", "pulse", "chronicle"])
def test_a_node_that_gets_no_thread_says_so_in_one_line(tmp_path, thread):
    ((peer, resp, admin),) = choose(1, 0)
    flags = f"--peer-port {peer} --resp-port {resp} --admin-port {admin} --log-level error".split()
    command = [sys.executable, "-c", _SERVE, f"quoit-{thread}", "serve", "--data-dir", tmp_path]
    ended = subprocess.run(
        [*command, *flags], capture_output=True, text=True, timeout=PATIENCE_S, check=False
    )
    assert ended.stderr == f"quoit: the node could not start: {NO_THREADS}\n"
    assert ended.returncode == 1

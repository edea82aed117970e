"""`quoit` as the first process of a container, which ignores every signal that it has no handler for."""

import signal
import subprocess
import sys

STARTING = """
import os, signal
from quoit.cli import main

os.getpid = lambda: 1
signal.signal(signal.SIGTERM, signal.SIG_IGN)
main.dispatch = lambda argv: signal.raise_signal(signal.SIGTERM)
main.run()
"""


def test_sigterm_ends_a_command_that_is_still_starting():
    ended = subprocess.run([sys.executable, "-c", STARTING], check=False)
    assert ended.returncode == 128 + signal.SIGTERM

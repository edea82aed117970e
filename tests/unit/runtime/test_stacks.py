"""SIGQUIT shows the stacks of a node, which then goes on."""

import fcntl
import os
import subprocess
import sys

import pytest

_GETS_SIGQUIT = """
import signal
from quoit.runtime.process import show_stacks_on_sigquit
show_stacks_on_sigquit()
signal.raise_signal(signal.SIGQUIT)
"""


@pytest.mark.slow
@pytest.mark.parametrize("is_full", [False, True])
def test_sigquit_does_not_wait_for_a_pipe_that_nobody_reads(is_full: bool) -> None:
    reading, writing = os.pipe()
    with open(reading, "rb") as pipe:
        with open(writing, "wb", buffering=0) as errors:
            if is_full:
                errors.write(bytes(fcntl.fcntl(writing, fcntl.F_GETPIPE_SZ)))
            command = [sys.executable, "-c", _GETS_SIGQUIT]
            subprocess.run(command, stderr=errors, check=True, timeout=30)
            assert os.get_blocking(writing)  # Other programs may write to it, too.
        assert (b"most recent call first" in pipe.read()) != is_full

"""The limit of `signal.siginterrupt` that docs/how-to/test-your-application.md states."""

import subprocess
import sys

import pytest

_PROGRAM = """
import ctypes, errno, os, signal, quoit
signal.signal(signal.SIGALRM, lambda *facts: None)
signal.siginterrupt(signal.SIGALRM, False)
quoit.connect("memory:").ping()
signal.setitimer(signal.ITIMER_REAL, 0.05, 0.05)
count = ctypes.CDLL(None, use_errno=True).read(os.pipe()[0], ctypes.create_string_buffer(1), 1)
signal.setitimer(signal.ITIMER_REAL, 0)
assert (count, ctypes.get_errno()) == (-1, errno.EINTR)
"""


@pytest.mark.slow
def test_a_command_in_memory_lets_signals_interrupt_system_calls_again():
    subprocess.run([sys.executable, "-c", _PROGRAM], check=True, timeout=120)

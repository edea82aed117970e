"""A child inherits the signal mask of the handler that starts it."""

import signal
import subprocess

import pytest

import quoit
from quoit.client.errors import DirectoryUnusable
from tests.known_limits import limit


@limit("the thread blocks Ctrl-Z while it starts the server of a directory")
def test_a_handler_has_the_usual_signal_mask_during_a_start(tmp_path, monkeypatch):
    class Interrupted(subprocess.Popen):
        def __init__(self, words, **options):
            signal.raise_signal(signal.SIGUSR2)
            raise OSError("no process")

    def mask():
        return signal.pthread_sigmask(signal.SIG_BLOCK, ())

    masks = []
    monkeypatch.setattr(subprocess, "Popen", Interrupted)
    before = signal.signal(signal.SIGUSR2, lambda *_: masks.append(mask()))
    blocked = signal.pthread_sigmask(signal.SIG_SETMASK, ())
    try:
        with pytest.raises(DirectoryUnusable, match="no process"):
            quoit.connect(f"file:{tmp_path}/data").ping()
    finally:
        signal.signal(signal.SIGUSR2, before)
        signal.pthread_sigmask(signal.SIG_SETMASK, blocked)
    assert masks == [set()]

"""Signals that end a command as Ctrl-C does."""

import signal
from unittest.mock import Mock

import pytest

from quoit.cli import copy
from quoit.cli.interruption import interruptible


@pytest.mark.parametrize("second", [signal.SIGHUP, signal.SIGTERM])
@pytest.mark.parametrize(("after_s", "cleans_up"), [(0.001, True), (5, False)])
@pytest.mark.parametrize("command", [interruptible, lambda: copy._signals(Mock())])
def test_signals_that_come_together_interrupt_once(
    monkeypatch, command, second, after_s, cleans_up
):
    """When a terminal closes, both the shell and the kernel send SIGHUP."""
    now_s, has_cleaned_up = 0, False
    monkeypatch.setattr("quoit.cli.interruption.monotonic", lambda: now_s)
    before = signal.signal(signal.SIGHUP, signal.SIG_DFL)
    try:
        with pytest.raises(KeyboardInterrupt), command():
            try:
                signal.raise_signal(signal.SIGHUP)
            finally:
                now_s += after_s
                signal.raise_signal(second)
                has_cleaned_up = True
    finally:
        signal.signal(signal.SIGHUP, before)
    assert has_cleaned_up == cleans_up

"""Signals that end a command as Ctrl-C does."""

import signal
from unittest.mock import Mock

import pytest

from quoit.cli import copy
from quoit.cli.interruption import interrupted_by, interruptible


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


@pytest.mark.parametrize("number", [signal.SIGHUP, signal.SIGTERM])
def test_a_copy_ignores_a_signal_that_its_parent_has_told_it_to_ignore(number):
    with interrupted_by(number, signal.SIG_IGN), copy._signals(Mock()):
        assert signal.getsignal(number) == signal.SIG_IGN


def test_a_copy_goes_on_if_its_terminal_has_closed(monkeypatch):
    monkeypatch.setattr("sys.stderr", Mock(write=Mock(side_effect=OSError)))
    assert not copy._Operator(None, as_json=False).cuts_over(0, 0)


def test_a_signal_that_arrives_in_a_finalizer_has_to_be_repeated_a_second_later(monkeypatch):
    class Garbage:
        def __del__(self):
            signal.raise_signal(signal.SIGTERM)

    now_s, ignored = 0, []
    monkeypatch.setattr("quoit.cli.interruption.monotonic", lambda: now_s)
    monkeypatch.setattr("sys.unraisablehook", lambda error: ignored.append(error.exc_type))
    with pytest.raises(KeyboardInterrupt), interruptible():
        Garbage()
        signal.raise_signal(signal.SIGTERM)
        now_s += 1
        signal.raise_signal(signal.SIGTERM)
    assert KeyboardInterrupt in ignored
    assert now_s == 1


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
@pytest.mark.parametrize("follows", [False, True])
def test_a_copy_ends_after_a_signal_that_arrives_in_a_finalizer(monkeypatch, number, follows):
    class Pipeline:
        def __del__(self):
            signal.raise_signal(number)

    class Broken:
        def __del__(self):
            raise ValueError

    operator, ignored = copy._Operator(None, as_json=True), []
    monkeypatch.setattr("sys.unraisablehook", lambda error: ignored.append(error.exc_type))
    with interrupted_by(signal.SIGINT), pytest.raises(KeyboardInterrupt), copy._signals(operator):
        Broken()
        Pipeline()
        if follows:
            operator.cuts_over(0, 0)
        else:
            with operator.showing("copying") as progress:
                progress(0.5, 1)
    assert ignored == [ValueError]

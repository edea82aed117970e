"""Eventlet's `get_ident` names the greenlet, while `threading.main_thread().ident` still names the thread."""

import signal
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from quoit.client.signals import uninterrupted


@pytest.fixture
def events(monkeypatch):
    """A list in which the handler of SIGUSR1 notes its calls."""

    def get_ident():
        return threading.get_ident() + 1

    get_ident.__module__ = "eventlet.green.thread"
    monkeypatch.setattr("quoit.client.signals.get_ident", get_ident)
    noted = []
    before = signal.signal(signal.SIGUSR1, lambda *_: noted.append("handler"))
    yield noted
    signal.signal(signal.SIGUSR1, before)


def test_a_handler_waits_for_the_command_of_a_greenlet(events):
    def command():
        signal.raise_signal(signal.SIGUSR1)
        events.append("command")

    uninterrupted(command)
    assert events == ["command", "handler"]


def test_a_command_of_another_thread_leaves_the_handlers_alone(events):
    with ThreadPoolExecutor(1) as pool:
        pool.submit(uninterrupted, lambda: events.append(signal.getsignal(signal.SIGUSR1))).result()
    assert events == [signal.getsignal(signal.SIGUSR1)]

"""Two signals arrive shortly after each other, around a command in memory."""

import itertools
import signal
import sys

import pytest

import quoit
from quoit.client import signals
from quoit.client.store import Store


@pytest.fixture(autouse=True)
def usual_handlers():
    numbers = (signal.SIGTERM, signal.SIGUSR1, signal.SIGUSR2, signal.SIGCHLD, signal.SIGWINCH)
    before = {number: signal.getsignal(number) for number in numbers}
    yield
    for number, handler in before.items():
        signal.signal(number, handler)


def signal_after_call(place, sent):
    """A profile function that sends SIGUSR2 when signals.py has called so many built-in functions. Python
    runs handlers after such calls."""
    calls = itertools.count()

    def profile(frame, event, _):
        is_place = event == "c_return" and frame.f_code.co_filename == signals.__file__
        if is_place and next(calls) == place:
            sent.append(place)
            signal.raise_signal(signal.SIGUSR2)

    return profile


def test_a_write_gets_its_reply_although_the_handler_of_a_second_signal_uses_the_store(
    quoit_memory, monkeypatch
):
    db, other = quoit.connect(quoit_memory.url), quoit.connect(quoit_memory.url)
    assert db.ping() and other.ping()
    signal.signal(signal.SIGUSR1, lambda *_: other.incr("first"))
    signal.signal(signal.SIGUSR2, lambda *_: other.incr("second"))
    usual, sent = Store.feed, []

    def feed(store, connection, data):
        if b"writes" in data:
            signal.raise_signal(signal.SIGUSR1)
        return usual(store, connection, data)

    monkeypatch.setattr(Store, "feed", feed)
    for place in itertools.count():
        sys.setprofile(signal_after_call(place, sent))
        try:
            reply = db.incr("writes")
        finally:
            sys.setprofile(None)
        assert reply == int(other.get("first")) == place + 1
        if place not in sent:
            break
    assert int(other.get("second")) == len(sent) > 0


def test_a_signal_waits_for_the_command_of_a_handler_that_runs_while_handlers_are_replaced(
    quoit_memory,
):
    db = quoit.connect(quoit_memory.url)
    assert db.ping()
    events, sent = [], []

    def command():
        signal.raise_signal(signal.SIGUSR1)
        events.append("command")

    def first(*_):
        events.append("handler")

    def second(*_):
        signals.uninterrupted(command)
        # A handler may also turn a signal off for one of its commands.
        before = signal.signal(signal.SIGTERM, signal.SIG_IGN)
        signals.uninterrupted(int)
        signal.signal(signal.SIGTERM, before)

    signal.signal(signal.SIGTERM, first)
    signal.signal(signal.SIGUSR1, first)
    signal.signal(signal.SIGUSR2, second)
    for place in itertools.count():
        assert db.ping()  # Noticing new handlers would shift the places.
        events.clear()
        sys.setprofile(signal_after_call(place, sent))
        try:
            assert db.ping()
        finally:
            sys.setprofile(None)
        if place not in sent:
            break
        assert events == ["command", "handler"], place
        assert signal.getsignal(signal.SIGTERM) is signal.getsignal(signal.SIGUSR1) is first
        assert signal.getsignal(signal.SIGUSR2) is second
    assert sent


def test_a_handler_that_another_handler_has_set_stays(quoit_memory):
    db, sent = quoit.connect(quoit_memory.url), []
    signal.signal(signal.SIGUSR2, lambda *_: signal.signal(signal.SIGCHLD, signal.SIG_DFL))
    for place in itertools.count():
        signal.signal(signal.SIGCHLD, print)
        assert db.ping()  # Noticing new handlers would shift the places.
        sys.setprofile(signal_after_call(place, sent))
        try:
            assert db.ping()
        finally:
            sys.setprofile(None)
        if place not in sent:
            break
        assert signal.getsignal(signal.SIGCHLD) is signal.SIG_DFL, place
    assert sent


@pytest.mark.parametrize("is_in_command", [False, True])
def test_a_handler_can_wait_for_another_signal(quoit_memory, is_in_command):
    """A handler that ends a program may wait until the handler of SIGCHLD has seen its workers end."""
    db, sent, events = quoit.connect(quoit_memory.url), [], []

    def stop(*_):
        if is_in_command:
            signals.uninterrupted(lambda: signal.raise_signal(signal.SIGCHLD))
        else:
            signal.raise_signal(signal.SIGCHLD)
        events.append("stopped")

    signal.signal(signal.SIGUSR2, stop)
    signal.signal(signal.SIGCHLD, lambda *_: events.append("child"))
    assert db.ping()
    for place in itertools.count():
        events.clear()
        sys.setprofile(signal_after_call(place, sent))
        try:
            assert db.ping()
        finally:
            sys.setprofile(None)
        if place not in sent:
            break
        assert events == ["child", "stopped"], place
    assert sent


@pytest.mark.parametrize("before", [signal.SIG_DFL, print])
def test_a_signal_waits_for_the_command_of_a_handler_that_has_set_its_handler(quoit_memory, before):
    """A handler that ends a program may set a time limit for its last commands."""
    db, sent, events = quoit.connect(quoit_memory.url), [], []

    def command():
        signal.raise_signal(signal.SIGUSR1)
        events.append("command")

    def stop(*_):
        signal.signal(signal.SIGUSR1, lambda *_: events.append("handler"))
        signals.uninterrupted(command)

    signal.signal(signal.SIGUSR2, stop)
    for place in itertools.count():
        signal.signal(signal.SIGUSR1, before)
        assert db.ping()  # Noticing new handlers would shift the places.
        events.clear()
        sys.setprofile(signal_after_call(place, sent))
        try:
            assert db.ping()
        finally:
            sys.setprofile(None)
        if place not in sent:
            break
        assert events == ["command", "handler"], place
        assert signal.getsignal(signal.SIGUSR1).__name__ == "<lambda>", place
    assert sent


def test_a_default_action_that_a_handler_has_restored_holds_during_the_command(quoit_memory):
    """A handler may let the next SIGTERM end the program. A substitute would discard that signal."""
    db, sent, found = quoit.connect(quoit_memory.url), [], []
    signal.signal(
        signal.SIGUSR2, lambda *_: found.append(signal.signal(signal.SIGTERM, signal.SIG_DFL))
    )

    def command():
        sys.setprofile(None)
        if found:
            assert signal.getsignal(signal.SIGTERM) is signal.SIG_DFL

    for place in itertools.count():
        signal.signal(signal.SIGTERM, print)
        assert db.ping()  # Noticing new handlers would shift the places.
        found.clear()
        sys.setprofile(signal_after_call(place, sent))
        try:
            signals.uninterrupted(command)
        finally:
            sys.setprofile(None)
        if place not in sent:
            break
        assert signal.getsignal(signal.SIGTERM) is signal.SIG_DFL, place
    assert sent


def test_a_default_action_that_a_handler_has_restored_holds_during_another_handler(quoit_memory):
    """The default action of SIGWINCH is to do nothing, while that of SIGTERM would end the tests."""
    db, sent, restored = quoit.connect(quoit_memory.url), [], []
    signal.signal(
        signal.SIGUSR2, lambda *_: restored.append(signal.signal(signal.SIGWINCH, signal.SIG_DFL))
    )
    signal.signal(signal.SIGUSR1, lambda *_: signal.raise_signal(signal.SIGWINCH))

    def profile(frame, event, function):
        if restored and event == "c_return" and frame.f_code.co_name == "replace":
            signal.raise_signal(signal.SIGUSR1)
        first(frame, event, function)

    for place in itertools.count():
        signal.signal(signal.SIGWINCH, lambda *_: None)
        assert db.ping()  # Noticing new handlers would shift the places.
        restored.clear()
        first = signal_after_call(place, sent)
        sys.setprofile(profile)
        try:
            assert db.ping()
        finally:
            sys.setprofile(None)
        if place not in sent:
            break
        assert signal.getsignal(signal.SIGWINCH) is signal.SIG_DFL, place
    assert sent

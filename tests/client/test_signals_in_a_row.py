"""A signal arrives while an earlier one, which has waited for a command in memory, is being passed on."""

import itertools
import signal
import sys

import pytest

import quoit
from quoit.client import signals
from quoit.client.store import Store


@pytest.fixture(autouse=True)
def usual_handlers():
    before = {number: signal.getsignal(number) for number in (signal.SIGUSR1, signal.SIGUSR2)}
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

"""With gevent, signals wait only for commands of the main greenlet, and reentrant locks are in Python."""

import signal
import threading
from contextlib import suppress

import pytest
import redis

import quoit
from quoit.client.store import store_named
from tests.known_limits import beyond


class _InnerLock:
    """The plain lock inside a reentrant one. A signal comes before that has noted its owner.

    waits  how often somebody would have waited for ever
    """

    def __init__(self):
        self.is_held = self.has_signalled = False
        self.waits = 0

    def acquire(self, *_):
        if self.is_held:
            self.waits += 1
            raise redis.ConnectionError("this would never end")
        self.is_held = True
        if not self.has_signalled:
            self.has_signalled = True
            signal.raise_signal(signal.SIGUSR1)
        return True

    def release(self):
        self.is_held = False


@pytest.mark.parametrize(
    "greenlet", ["main", beyond("the handler waits for the lock of the store", "other")]
)
def test_a_handler_with_a_client_of_its_own_does_not_hang(quoit_memory, monkeypatch, greenlet):
    """Delaying signals in every greenlet would undo `gevent.signal_handler` for SIGINT."""
    db, own = quoit.connect(quoit_memory.url), quoit.connect(quoit_memory.url)
    assert db.ping() and own.ping()
    lock = threading._PyRLock()
    lock._block = inner = _InnerLock()

    def handler(*_):
        with suppress(redis.ConnectionError):
            own.ping()

    before = signal.signal(signal.SIGUSR1, handler)
    try:
        with monkeypatch.context() as patch:
            patch.setattr(store_named(db.connection_pool.connection_kwargs["name"]), "lock", lock)
            if greenlet == "other":
                patch.setattr("quoit.client.signals.get_ident", lambda: threading.get_ident() + 1)
            db.ping()
    finally:
        signal.signal(signal.SIGUSR1, before)
    assert (inner.has_signalled, inner.waits) == (True, 0)

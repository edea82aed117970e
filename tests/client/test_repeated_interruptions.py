"""A finalizer uses a client with a single connection during a pop, and then a signal handler does so."""

import sys
import threading
from contextlib import suppress

import pytest
import redis

import quoit
from tests.known_limits import beyond

pytestmark = pytest.mark.skipif(
    isinstance(getattr(redis.Redis(), "single_connection_lock", None), type(threading.Lock())),
    reason="in this release of redis-py, such a command waits for the client's lock for ever",
)


def get(db):
    with suppress(redis.RedisError):
        db.get("other")


@pytest.mark.parametrize(
    "times", [1, beyond("the second command hides the first", 2, raises=redis.ConnectionError)]
)
def test_an_applied_pop_in_memory_has_an_unknown_outcome(times):
    """The finalizer comes when the store has run the pop, and the handler before the reply is read."""
    db = quoit.connect("memory:interrupted-twice", single_connection_client=True)
    db.delete("jobs")
    db.rpush("jobs", "job")
    get(db)  # If the previous command was a write, it would stand in for the pop.
    places = [("Channel.send", "return"), ("MemoryConnection._respond", "call")][:times]

    def trace(frame, event, argument):
        if places and places[0] == (frame.f_code.co_qualname, event):
            del places[0]
            get(db)
        return trace

    before = sys.gettrace()
    with db:
        sys.settrace(trace)
        try:
            with pytest.raises(quoit.OutcomeUnknown):
                db.blpop("jobs", 0)
        finally:
            sys.settrace(before)
        assert not places and not db.exists("jobs")

"""With gevent or Eventlet, a poll of a socket lets other greenlets run. The loop of `run_in_thread` relies on
that, because its `sleep_time` is 0 by default."""

import select

import pytest

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    ("store", "timeout"),
    [("quoit_cluster", 0.001), ("quoit_cluster", 0), ("quoit_memory", 0)],
)
def test_a_subscriber_that_polls_lets_another_greenlet_publish(
    request, monkeypatch, store, timeout
):
    db = request.getfixturevalue(store).client()
    ready = [lambda: db.publish("news", "hello")]

    def switch(*args):
        if ready:
            ready.pop()()
        return [], [], []

    with db.pubsub() as subscriber:
        subscriber.subscribe("news")
        assert subscriber.get_message(timeout=1)["type"] == "subscribe"
        monkeypatch.setattr(select, "select", switch)
        assert any(subscriber.get_message(timeout=timeout) for _ in range(100))

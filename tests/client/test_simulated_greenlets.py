"""With gevent or Eventlet, other greenlets run only while a call such as `select` waits. A client of
`quoit_cluster` has no socket, so it must make such a call itself."""

import select

import pytest

pytestmark = pytest.mark.slow


def _spawn(monkeypatch, greenlet):
    """Replace `select` as these libraries do. Its first call runs `greenlet`."""
    ready = [greenlet]

    def switch(*args):
        if ready:
            ready.pop()()
        return [], [], []

    monkeypatch.setattr(select, "select", switch)


def test_a_pop_gets_the_element_of_another_greenlet(quoit_cluster, monkeypatch):
    db = quoit_cluster.client()
    db.ping()
    _spawn(monkeypatch, lambda: db.rpush("jobs", "a"))
    assert db.blpop("jobs", 1) == (b"jobs", b"a")


@pytest.mark.parametrize("timeout", [0.001, 1])
def test_a_subscriber_gets_the_message_of_another_greenlet(quoit_cluster, monkeypatch, timeout):
    db = quoit_cluster.client()
    with db.pubsub() as subscriber:
        subscriber.subscribe("news")
        assert subscriber.get_message(timeout=1)["type"] == "subscribe"
        _spawn(monkeypatch, lambda: db.publish("news", "hello"))
        message = subscriber.get_message(timeout=timeout) or subscriber.get_message()
    assert message is not None
    assert message["data"] == b"hello"


def test_a_wait_between_greenlets_ends_at_its_time_out(quoit_cluster, monkeypatch):
    with quoit_cluster.client().pubsub() as subscriber:
        subscriber.subscribe("news")
        subscriber.get_message(timeout=1)
        _spawn(monkeypatch, lambda: None)
        start = quoit_cluster.now
        assert subscriber.get_message(timeout=0.5) is None
        assert quoit_cluster.now - start == pytest.approx(0.5, abs=0.01)

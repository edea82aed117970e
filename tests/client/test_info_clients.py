"""INFO counts the clients that wait, subscribe or keep a cache."""

import quoit


def test_info_counts_subscribers_and_what_they_have_subscribed_to() -> None:
    with quoit.connect("memory:") as client:
        with client.pubsub() as one, client.pubsub() as other:
            one.subscribe("a", "b", "c")
            one.ssubscribe("a")
            other.subscribe("a")
            other.psubscribe("a*", "b*")
            facts = client.info()
            assert facts["pubsub_clients"] == 2
            assert facts["pubsub_channels"] == 3
            assert facts["pubsub_patterns"] == 2
            assert facts["pubsubshard_channels"] == 1
        facts = client.info()
        assert facts["pubsub_clients"] == facts["pubsub_channels"] == 0


def test_info_counts_clients_with_a_cache() -> None:
    with quoit.connect("memory:") as client:
        client.client_tracking_on()
        assert client.info("clients")["tracking_clients"] == 1
        client.client_tracking_off()
        assert client.info("clients")["tracking_clients"] == 0


def test_info_counts_blocked_clients_until_they_are_served() -> None:
    with quoit.connect("memory:") as client:
        waiters = [client.connection_pool.get_connection() for _ in range(2)]
        for waiter, seconds in zip(waiters, (0, 3600), strict=True):
            waiter.send_command("BLPOP", "jobs", seconds)
        facts = client.info("clients")
        assert (facts["blocked_clients"], facts["clients_in_timeout_table"]) == (2, 1)
        client.rpush("jobs", "a", "b")
        assert [waiter.read_response()[1] for waiter in waiters] == [b"a", b"b"]
        assert client.info("clients")["blocked_clients"] == 0

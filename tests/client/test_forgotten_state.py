"""A new connection has the options of its client, and forgets what commands have set (errors.md)."""

import pytest
import redis

from tests.client.test_numbers import cluster, db, losses

__all__ = ["cluster", "db", "losses"]


@pytest.mark.parametrize(
    ("command", "field"),
    [("CLIENT SETNAME shop", "name"), ("READONLY 1000", "flags"), ("CLIENT NO-EVICT ON", "flags")],
)
def test_a_new_connection_forgets_a_setting(db, losses, command, field):
    usual = db.client_info()[field]
    db.execute_command(*command.split())
    assert db.client_info()[field] != usual
    losses.left = 1
    assert (db.incr("n"), db.client_info()[field]) == (1, usual)


@pytest.mark.real
@pytest.mark.slow
def test_a_new_connection_forgets_auth(quoit_server):
    with quoit_server.client() as admin, quoit_server.client(single_connection_client=True) as one:
        admin.execute_command("ACL SETUSER reader on >secret ~* +@read")
        one.auth("secret", "reader")
        with pytest.raises(redis.exceptions.NoPermissionError):
            one.incr("n")
        one.connection.disconnect()
        assert (one.incr("n"), one.acl_whoami()) in ((1, "default"), (1, b"default"))


def test_a_repeated_pipeline_writes_once_but_publishes_twice(cluster, db, losses):
    with cluster.client().pubsub() as subscriber:
        subscriber.subscribe("news")
        assert subscriber.get_message(timeout=1)["type"] == "subscribe"
        losses.left = 1
        assert db.pipeline(transaction=False).publish("news", "m").incr("n").execute()[1] == 1
        assert [subscriber.get_message(timeout=1)["data"] for _ in range(2)] == [b"m", b"m"]

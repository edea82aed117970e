"""The differences of CLIENT PAUSE that docs/reference/commands.md lists."""

import pytest


@pytest.fixture
def admin(cluster):
    """A client of the leader of `key`, where a pause lasts until CLIENT UNPAUSE."""
    line = cluster.line(cluster.leader("key"))
    line.connection.gateway.events.later = lambda *_: object()
    return line


def test_keys_expire_during_a_pause(cluster, admin):
    listener = cluster.line(admin.node)
    admin("CONFIG SET notify-keyspace-events Ex")
    listener("SUBSCRIBE __keyevent@0__:expired")
    admin("SET key 1 PX 1000")
    assert admin("CLIENT PAUSE 100000 WRITE") == b"OK"
    assert listener.take() == [b"message", b"__keyevent@0__:expired", b"key"]


@pytest.mark.slow
def test_a_paused_client_is_neither_denied_nor_counted_as_blocked(cluster, admin):
    cluster.add("shop", "+get")
    shop = cluster.line(admin.node, "shop")
    admin("CLIENT PAUSE 100000 WRITE")
    assert shop("SET key 1") is ...
    assert b"blocked_clients:0" in admin("INFO clients")
    admin("CLIENT UNPAUSE")
    assert shop.take().startswith("NOPERM")


@pytest.mark.parametrize(
    "command", ["AUTH default x", "CLIENT GETNAME", "HELLO 2", "QUIT", "SELECT 1"]
)
def test_some_commands_never_wait(admin, command):
    assert admin("CLIENT PAUSE 100000 ALL") == b"OK"
    assert admin(command) is not ...

"""These limits are in docs/reference/commands.md and docs/explanation/storage-and-damage.md."""

import pytest

from quoit.data.scripts.cache import digest
from quoit.shard.receipts import REPLY_BYTES_MAX
from quoit.storage.log import Log
from tests.unit.gateways.harness import encode
from tests.unit.gateways.test_gone_while_blocked import Host
from tests.unit.gateways.test_read_only_scripts import limited
from tests.unit.node.blocking.test_delayed_pops import hand_over
from tests.unit.node.disk.test_full_disk import fill
from tests.unit.node.harness import Cluster

_SOURCE = b"return 7"
_CALL = ("EVALSHA", digest(_SOURCE), 0)


def _multi(*commands):
    return b"".join(encode(*command) for command in (["MULTI"], *commands, ["EXEC"]))


_READS = pytest.mark.parametrize(
    "read",
    [_multi(("GET", "a")), encode("EVAL_RO", "return redis.call('GET', 'a')", 0)],
    ids=["multi", "script"],
)


@pytest.fixture
def follower():
    host = Host(Cluster())
    hand_over(host.cluster, 2)
    return host


def _lose_large_reply(host, client, commands):
    client.run("SET", "a", "x" * REPLY_BYTES_MAX)
    host.cluster.cut = {(2, 1)}
    client.connection.data_received(encode("INCR", "n") + commands)
    host.turn()
    hand_over(host.cluster, 3)
    host.cluster.pass_s(1)
    host.turn()
    return client.taken()


@_READS
def test_a_read_in_a_transaction_can_lose_a_large_reply(follower, read):
    assert b"-UNKNOWN this was applied" in _lose_large_reply(follower, limited(follower), read)


def test_the_select_of_a_transaction_does_not_last_after_unknown(follower):
    client = follower.client()
    commands = _multi(("GET", "a"), ("SELECT", 1), ("SET", "b", 1))
    assert b"-UNKNOWN this was applied" in _lose_large_reply(follower, client, commands)
    assert client.run("EXISTS", "b") == b":0\r\n"
    client.run("SELECT", 1)
    assert client.run("EXISTS", "b") == b":1\r\n"


@_READS
def test_a_read_in_a_transaction_needs_room_in_the_log(read, monkeypatch):
    host = Host()
    client = limited(host)
    fill(host.cluster)
    assert client.raw(read).endswith(b"$-1\r\n")
    monkeypatch.setattr(Log, "scarce_bytes", 1 << 30)
    host.cluster.pass_s(2)
    assert b"-DISKFULL" in client.raw(read)
    assert client.run("GET", "a") == b"$-1\r\n"


@pytest.mark.parametrize("call", [encode(*_CALL), _multi(_CALL)], ids=["alone", "multi"])
def test_a_forwarding_node_brings_a_flushed_script_back(follower, call):
    client = follower.client()
    client.run("EVAL", _SOURCE, 0)
    client.run("SCRIPT", "FLUSH")
    assert client.run(*_CALL).startswith(b"-NOSCRIPT")
    assert limited(follower).raw(call).endswith(b":7\r\n")
    assert client.run(*_CALL) == b":7\r\n"


def test_a_forwarding_node_remembers_a_script_that_does_not_compile(follower):
    client = limited(follower)
    assert client.run("EVAL", "wrong", 0) == client.run("EVALSHA", digest(b"wrong"), 0)


def test_an_invalid_call_does_not_bring_its_script_to_the_leader(follower):
    client = follower.client()
    client.run("EVAL", _SOURCE, 0)
    hand_over(follower.cluster, 3)
    reply = client.raw(_multi((*_CALL[:2], -1), _CALL, ("INCR", "n")))
    assert b"-NOSCRIPT" in reply and reply.endswith(b":1\r\n")


@_READS
def test_a_read_in_a_transaction_can_run_again_after_a_later_read(follower, read):
    """docs/explanation/what-acknowledged-means.md states this limit."""
    cluster, client = follower.cluster, limited(follower)
    client.run("SET", "a", "x" * 5000)
    cluster.cut = {(2, 1)}
    client.connection.data_received(read + encode("STRLEN", "a"))
    follower.turn()
    cluster.cut = set()
    cluster.nodes[2].on_peer(1, False)
    cluster.nodes[2].on_peer(1, True)
    follower.client().run("SET", "a", "new")
    cluster.pass_s(5)
    follower.turn()
    assert client.taken().endswith(b"$3\r\nnew\r\n:5000\r\n")

"""A script that turns out to need another shard waits for the earlier commands of its pipeline."""

from quoit.base import limits
from tests.unit.node.harness import Client, Cluster


def test_a_script_does_not_overtake_a_command_that_another_shard_has_sent_back():
    cluster = Cluster(1, shards=2)
    client = Client(cluster, 1)
    assert client.node.commands.router.shard(0, b"{a}") == 1
    client.ask("SET", "{a}large", b"x" * (limits.REPLIES_BYTES_MAX + 1))
    # This write changes nothing, so it is answered at once. Its large reply ends the burst.
    client.send("SET", "{a}large", "y", "NX", "GET")
    client.send("APPEND", "{a}order", "1")
    client.send("EVAL", "return redis.call('APPEND', '{a}order', '2')", "0")
    cluster.pass_ms(100)
    assert client.ask("GET", "{a}order") == b"$2\r\n12\r\n"

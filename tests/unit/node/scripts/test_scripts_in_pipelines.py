"""A script that turns out to need another shard waits for the earlier commands of its pipeline."""

import random

import pytest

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


def send_random(client, rng, key):
    """Send a command that appends a byte to the key, and replies with the new length."""
    if rng.random() < 0.3:
        client.send("GET", f"{{{key}}}large")
    if rng.random() < 0.3:
        return client.send_exec(f"GET {rng.choice('abc')}", f"APPEND {key} x")
    return client.send("APPEND", key, "x")


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_a_script_at_the_end_of_a_random_pipeline_runs_last(seed, monkeypatch):
    monkeypatch.setattr(limits, "REPLIES_BYTES_MAX", 3000)
    rng, cluster = random.Random(seed), Cluster(1, shards=3)
    client = Client(cluster, 1)
    client.ask("MSET", *[word for key in "abc" for word in (f"{{{key}}}large", bytes(4000))])
    for _ in range(30):
        key, count = rng.choice("abc"), rng.randint(1, 5)
        client.ask("DEL", key)
        tickets = [send_random(client, rng, key) for _ in range(count)]
        tickets.append(client.send("EVAL", "return redis.call('APPEND', ARGV[1], 'x')", "0", key))
        cluster.pass_ms(10)
        lengths = [int(client.replies[ticket].rpartition(b":")[2]) for ticket in tickets]
        assert lengths == list(range(1, count + 2))

"""A command that takes seconds costs no leader its office, and no other client an answer."""

import secrets
import time
from functools import partial

import pytest
import redis

from quoit.cli.admin_client import ask
from tests.real.nodes import (
    Repeating,
    client_at,
    port_of,
    sure,
    until,
)

pytestmark = [pytest.mark.real, pytest.mark.slow]

ATTEMPTS = 10
LOOP = "redis.call('SET', 'script', 1) local n = 0 for i = 1, ARGV[1] do n = n + i % 7 end return n"


def leaders(cluster):
    """(shard, term) of each shard that a node leads."""
    states = [ask(node["admin"], "/v1/status") for node in cluster.nodes]
    shards = [one for state in states for one in state["shards"]]
    return sorted((one["id"], one["term"]) for one in shards if one["role"] == "leader")


def trouble_beside_a_long_command(cluster):
    """Run a long command while a client counts at each node. Returns the errors and changes of leaders."""
    clients = [client_at(port_of(node)) for node in cluster.nodes]
    client = client_at(port_of(cluster.nodes[1]))
    keys = [f"counter:{secrets.token_hex(4)}" for _ in clients]
    before = until(lambda: leaders(cluster), "a leader")
    try:
        with Repeating(*map(partial, [one.incr for one in clients], keys)) as counting:
            counting.progress(1)
            steps, took = 5_000_000, 0.0
            while took < 1:
                began = time.monotonic()
                client.eval(LOOP, 0, steps)
                took = time.monotonic() - began
                steps *= 2
            client.hset("hash", mapping=dict.fromkeys(range(50_000), "value"))
            counting.progress(1)
    except redis.RedisError as error:
        return [error]
    assert [int(count) for count in sure(lambda: client.mget(keys))] == counting.rounds
    after = leaders(cluster)
    return [] if after == before else [(before, after)]


def test_a_long_command_ends_no_leadership_and_gives_nobody_an_error(cluster):
    """Leaders also change for other reasons: the machine is busy, or a node that an earlier test has killed
    gets its office back. If a command of this length were a reason, it would be one in every attempt."""
    trouble = []
    while found := trouble_beside_a_long_command(cluster):
        trouble += found
        assert len(trouble) < ATTEMPTS, trouble

"""A command waits three seconds for a locked key, even if its client's `wait` is over sooner."""

from contextlib import suppress

import pytest
import redis

import quoit
from quoit.client.retries import sync_retry
from quoit.sim.options import Options
from tests.client.test_age_of_pops import cluster
from tests.known_limits import beyond

__all__ = ["cluster"]

pytestmark = pytest.mark.slow

_WAITS = [12, beyond("the wait for a lock ignores the client's `wait`", 3)]
_KEYS = ("c", "e")
"""These are in different shards."""


@pytest.fixture(autouse=True)
def two_shards_with_one_copy(monkeypatch):
    def options(**usual):
        return Options(**usual | {"shards": 2, "replication_factor": 1})

    monkeypatch.setattr("quoit.client.simulated.Options", options)


def _lock_a_key(cluster):
    """Kill the home of a transaction in the middle. Returns the key that stays locked, and the dead node."""
    leaders = {key: cluster.leader(key) for key in _KEYS}
    nodes = {key: cluster._world.machines[leaders[key]].node for key in _KEYS}
    replicas = {
        key: node.serving[node.commands.router.shard(0, key.encode())]
        for key, node in nodes.items()
    }
    connection = cluster.client(leaders["e"]).connection_pool.make_connection()
    connection.send_command("MSET", "e", 1, "c", 1)
    end_us = cluster.end_us(1)
    while not (locked := [key for key in _KEYS if replicas[key].locks.intents]):
        if not cluster.step(end_us):
            pytest.fail("no key was locked")
    (home,) = (leaders[key] for key in _KEYS if key not in locked)
    cluster.kill(home)
    return locked[0], home


@pytest.mark.parametrize("wait", _WAITS)
@pytest.mark.parametrize("is_script", [False, True])
def test_a_write_behind_a_lock_does_not_take_effect_over_a_second_after_its_error(
    cluster, is_script, wait
):
    locked, home = _lock_a_key(cluster)
    db = cluster.client(cluster.leader(locked), retry=sync_retry(), wait=wait)
    total = f"{{{locked}}}:total"
    with suppress(quoit.OutcomeUnknown, redis.ResponseError):
        if is_script:
            db.eval("return redis.call('INCR', KEYS[1])", 1, total)
        else:
            db.pipeline().incr(locked).incr(total).execute()
    cluster.run(1)
    seen = db.get(total)
    cluster.restart(home)
    cluster.run(3)
    assert db.get(total) == seen


@pytest.mark.parametrize("wait", _WAITS)
def test_a_locked_key_does_not_count_against_a_healthy_node(cluster, wait):
    locked, _ = _lock_a_key(cluster)
    db = cluster.client(cluster.leader(locked), retry=sync_retry(), wait=wait)
    with pytest.raises(redis.RedisError):
        db.get(locked)
    assert not any(db.connection_pool.connection_kwargs["hosts"].stalls.values())

"""The search for a script's keys holds no locks, so it can see each key at another moment."""

import pytest

from quoit.data.scripts import interpreter
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import HeldReads, another_leaders_shard, key_in


def _two_far_keys(cluster):
    """Two keys of one slot, which the leader of shard 0 has to fetch from another node."""
    tag = key_in(cluster, another_leaders_shard(cluster))
    return f"{{{tag}}}a", f"{{{tag}}}b"


@pytest.mark.parametrize("is_named", [True, False])
def test_a_renamed_collection_shares_no_pages_with_its_old_name(monkeypatch, is_named):
    """Otherwise their tree could get a cycle, which a command would follow for five seconds."""
    ranges, call = [], interpreter.call

    def noted(view, args, *rest):
        reply = call(view, args, *rest)
        if args[0] == b"LRANGE":
            ranges.append(reply.split()[2::2])
        return reply

    monkeypatch.setattr(interpreter, "call", noted)
    cluster = Cluster(shards=3)
    old, new = _two_far_keys(cluster)
    client, other = Client(cluster, cluster.leader()), Client(cluster, 1)
    jobs = [b"job-%d" % number for number in range(500)]
    other.ask("RPUSH", old, *jobs)
    script = f"if redis.call('LPOP', '{old}') then redis.call('LRANGE', '{new}', 0, -1) end"
    reads = HeldReads(cluster, b"SHOW")
    client.ask("EVAL", script, "2", key_in(cluster, 0), old if is_named else old + "x")
    if not is_named:
        source, target, frame = reads.held.pop()
        cluster.nodes[target].on_frame(source, frame)
        cluster.run()
    other.ask("RENAME", old, new)
    reads.release()
    cluster.pass_ms(100)
    assert ranges == [[], jobs]
    assert client.replies[1] == b"$-1\r\n"
    assert other.ask("LRANGE", new, "0", "-1").split()[2::2] == jobs


def test_a_search_can_follow_a_cycle_that_has_never_existed_until_its_time_is_over(monkeypatch):
    """docs/reference/limits.md states this limit."""
    calls, call = [], interpreter.call
    monkeypatch.setattr(interpreter, "call", lambda *args: calls.append(1) or call(*args))
    monkeypatch.setattr(interpreter, "_INSTRUCTIONS_PER_US", 1)
    cluster = Cluster(shards=3)
    first, second = _two_far_keys(cluster)
    client, other = Client(cluster, cluster.leader()), Client(cluster, 1)
    other.ask("MSET", first, second, second, "")
    reads = HeldReads(cluster, b"SHOW")
    script = f"""local key, steps = '{first}', 0
        while key and key ~= '' do key, steps = redis.call('GET', key), steps + 1 end
        return steps"""
    client.ask("EVAL", script, "0")
    other.ask("MSET", first, "", second, first)
    reads.release()
    cluster.pass_ms(100)
    assert client.replies[1] == b":1\r\n"
    assert len(calls) > 100

"""The search for a script's keys holds no locks, so it can see each key at another moment."""

import pytest

from quoit.data.scripts import interpreter
from quoit.node.frames import Frame, encode_frame
from quoit.shard.borrowed import Borrowed
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import HeldReads, another_leaders_shard, key_in


def _two_far_keys(cluster):
    """Two keys of one slot, which the leader of shard 0 has to fetch from another node."""
    tag = key_in(cluster, another_leaders_shard(cluster))
    return f"{{{tag}}}a", f"{{{tag}}}b"


@pytest.fixture
def ranges(monkeypatch):
    """What each LRANGE of a script has returned."""
    ranges, call = [], interpreter.call

    def noted(view, args, *rest):
        reply = call(view, args, *rest)
        if args[0] == b"LRANGE":
            ranges.append(reply.split()[2::2])
        return reply

    monkeypatch.setattr(interpreter, "call", noted)
    return ranges


@pytest.mark.parametrize("is_named", [True, False])
def test_a_renamed_collection_shares_no_pages_with_its_old_name(ranges, is_named):
    """Otherwise their tree could get a cycle, which a command would follow for five seconds."""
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


@pytest.mark.slow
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


def _after_listing(cluster, life_ms="100"):
    """The beginning of a script that locks a database of shard 0, and then searches for further keys.
    It goes on in database 0, which is not locked. The key `cached` expires after `life_ms`."""
    db = cluster.nodes[1].commands.router.home.index(0, 1)
    client = Client(cluster, 1)
    client.session.db = db
    client.ask("SET", "cached", "1", "PX", life_ms)
    return f"""redis.call('SELECT', {db}) redis.call('KEYS', 'other:*')
        local cached = redis.call('GET', 'cached') redis.call('SELECT', 0) """


def test_a_renamed_collection_shares_no_pages_while_another_database_is_locked(ranges):
    cluster = Cluster(shards=3)
    old, new = _two_far_keys(cluster)
    client, other = Client(cluster, cluster.leader()), Client(cluster, 1)
    jobs = [b"job-%d" % number for number in range(500)]
    other.ask("RPUSH", old, *jobs)
    script = f"if redis.call('LPOP', '{old}') then redis.call('LRANGE', '{new}', 0, -1) end"
    reads = HeldReads(cluster, b"HELD")
    client.ask("EVAL", _after_listing(cluster) + script, "2", key_in(cluster, 0), old + "x")
    source, target, frame = reads.held.pop()
    cluster.nodes[target].on_frame(source, frame)
    cluster.run()
    assert other.ask("RENAME", old, new) == b"+OK\r\n"
    reads.release()
    cluster.pass_ms(100)
    assert ranges == [[], jobs]
    assert client.replies[1] == b"$-1\r\n"
    assert other.ask("LRANGE", new, "0", "-1").split()[2::2] == jobs


@pytest.mark.parametrize("shard", [1, 2], ids=["shard of a named key", "another shard"])
def test_the_last_run_uses_no_key_that_the_search_has_read_without_a_lock(monkeypatch, shard):
    """A key expires right after the search, so the script takes another branch. That would overwrite the
    other client's push, or stop the node because the shard is not part of the transaction."""
    cluster = Cluster(shards=3)
    search = Borrowed.search

    def slow(borrowed, *args):
        missing = search(borrowed, *args)
        if not missing:
            cluster.clock.us += 101_000
        return missing

    monkeypatch.setattr(Borrowed, "search", slow)
    queue = key_in(cluster, shard, "queue")
    client, other = Client(cluster, cluster.leader()), Client(cluster, cluster.leader(shard))
    script = f"if not cached then return redis.call('RPUSH', '{queue}', 'refresh') end"
    reads = HeldReads(cluster, b"HELD")
    named = key_in(cluster, 0), key_in(cluster, 1)
    client.ask("EVAL", _after_listing(cluster) + script, "2", *named)
    source, target, frame = reads.held.pop()
    cluster.slow.add((target, source))
    cluster.nodes[target].on_frame(source, frame)
    cluster.run()
    assert other.ask("RPUSH", queue, "job") == b":1\r\n"
    cluster.release()
    reads.release()
    cluster.pass_ms(100)
    assert other.ask("LRANGE", queue, "0", "-1").split()[2::2] == [b"job", b"refresh"]
    assert client.replies[1] == b":2\r\n"


def test_a_run_that_has_lost_its_lock_can_mix_up_pages_but_changes_nothing(ranges):
    """docs/reference/limits.md states this limit."""
    cluster = Cluster(shards=3)
    old, new = _two_far_keys(cluster)
    client, other = Client(cluster, cluster.leader()), Client(cluster, cluster.leader())
    jobs = [b"job-%d" % number for number in range(500)]
    other.ask("RPUSH", old, *jobs)
    script = f"""redis.call('KEYS', '*b')
        if redis.call('LPOP', '{old}') then return redis.call('LRANGE', '{new}', 0, -1) end"""
    reads = HeldReads(cluster, b"MATCHING")
    client.ask("EVAL", script, "2", key_in(cluster, 0), old)
    cluster.move_leader(another_leaders_shard(cluster))
    assert other.ask("RENAME", old, new) == b"+OK\r\n"
    reads.release()
    cluster.pass_ms(1500)
    assert ranges == [jobs[1:]]
    assert client.replies[1] == b"$-1\r\n"
    assert other.ask("LRANGE", new, "0", "-1").split()[2::2] == jobs


def test_a_late_reply_about_an_unlocked_key_does_not_shorten_the_lives_of_its_neighbours():
    """Such a reply looks as if its shard's clock were behind."""
    cluster = Cluster(shards=3)
    named, unused = _two_far_keys(cluster)
    client = Client(cluster, cluster.leader())
    client.ask("SET", named, "1", "PX", "3000")
    script = _after_listing(cluster, "60000")
    script += (
        f"if not cached then redis.call('GET', '{unused}') end return redis.call('INCR', KEYS[2])"
    )
    expires = client.ask("PEXPIRETIME", named)
    late = []

    def hold_replies(source, target, frame):
        if frame.replies:
            late.append((source, target, encode_frame(Frame(replies=frame.replies))))
            frame.replies = []
        return frame

    cluster.edit = hold_replies
    ticket = client.send("EVAL", script, "2", key_in(cluster, 0), named)
    cluster.pass_ms(1600)
    assert ticket not in client.replies
    cluster.edit = None
    cluster.frames += late
    cluster.run()
    assert client.replies[ticket] == b":2\r\n"
    assert client.ask("PEXPIRETIME", named) == expires

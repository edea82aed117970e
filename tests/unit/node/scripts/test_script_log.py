"""`redis.log` differs from that of Redis as docs/reference/commands.md says."""

from tests.unit.node import harness
from tests.unit.node.held_letters import key_in


def test_a_script_that_begins_again_logs_again_but_writes_once(monkeypatch):
    events = []
    monkeypatch.setattr(harness, "_quiet", lambda event, /, **facts: events.append(event))
    cluster = harness.Cluster(shards=2)
    client = harness.Client(cluster, 1)
    keys = key_in(cluster, 0), key_in(cluster, 1)
    source = (
        "redis.log(redis.LOG_WARNING, 'hi') redis.call('INCR', KEYS[1]) redis.call('INCR', ARGV[1])"
    )
    client.ask("EVAL", source, "1", *keys)
    assert events.count("script_log") > 1
    assert client.ask("MGET", *keys) == b"*2\r\n$1\r\n1\r\n$1\r\n1\r\n"

"""Cursors and stream IDs have fewer spellings than in Redis (docs/reference/commands.md)."""


def test_a_cursor_takes_no_sign(shard):
    shard.run("HSET", "hash", "field", "value")
    assert shard.run("HSCAN", "hash", "+1").startswith(b"-ERR invalid cursor")
    assert shard.run("SCAN", "+1").startswith(b"-ERR invalid cursor")


def test_a_stream_id_takes_no_leading_space(shard):
    assert shard.run("XADD", "stream", " 1", "field", "value").startswith(b"-ERR Invalid stream ID")

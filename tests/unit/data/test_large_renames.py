"""A collection that does not fit into a batch stays in its slot (docs/reference/limits.md)."""

import pytest

from quoit.wire import resp


@pytest.mark.parametrize(
    ("command", "target"), [("RENAME", "other"), ("COPY", "live"), ("MOVE", 1)]
)
def test_a_collection_larger_than_a_batch_can_only_be_renamed_in_its_slot(shard, command, target):
    shard.run("RPUSH", "{live}:new", *[bytes(1_000)] * 100)
    shard.view.bytes_max = 50_000
    assert shard.run(command, "{live}:new", target).startswith(b"-ERR too much would change")
    assert shard.run("RENAME", "{live}:new", "live") == resp.OK
    assert shard.run("LLEN", "live") == resp.integer(100)

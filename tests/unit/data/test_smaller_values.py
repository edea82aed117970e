"""A hash with long values gets short ones, so it has far more pages than it needs."""

from itertools import islice

import pytest
from tests.unit.data.conftest import Shard

FIELDS = 3000


def _pages(shard: Shard) -> dict[bytes, bytes]:
    return {key: raw for key, raw in shard.engine.items() if key[:1] == b"s"}


@pytest.mark.slow
def test_no_single_command_merges_all_pages(shard: Shard) -> None:
    names = [b"field%d" % number for number in range(FIELDS)]
    for value in (b"x" * 600, b"1"):
        shard.batch([b"HSET", b"h", *[word for name in names for word in (name, value)]])
    rest = iter(names)
    for count in (1, 1, 20, 300):
        before = _pages(shard)
        assert shard.run("HDEL", "h", *islice(rest, count)) == b":%d\r\n" % count
        changed = _pages(shard).items() ^ before.items()
        assert len({address for address, _ in changed}) < 20 * count
    left = list(rest)
    assert len(_pages(shard)) < FIELDS // 3
    assert shard.run("HMGET", "h", *names).count(b"$1\r\n1\r\n") == len(left)
    assert shard.run("HGETALL", "h").count(b"field") == len(left)

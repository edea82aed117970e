"""A list that is larger than a batch can still become shorter."""

import pytest
from tests.unit.data.conftest import Shard

from quoit.wire import resp

LARGE = [b"%d" % number + bytes(20_000) for number in range(9)]


@pytest.mark.parametrize(
    ("small", "command"),
    [
        (1, "LREM list 1 job"),
        (40, "LREM list 0 job"),
        (40, "LTRIM list 0 8"),
        (40, "RPOP list 40"),
    ],
)
def test_removing_values_needs_no_room_for_those_that_stay(
    shard: Shard, small: int, command: str
) -> None:
    shard.run("RPUSH", "list", *LARGE, *["job"] * small)
    shard.view.bytes_max = 100_000
    assert shard.run(*command.split())[:1] != b"-"
    assert shard.run("LRANGE", "list", 0, -1) == resp.bulk_array(LARGE)


@pytest.mark.parametrize("command", ["LREM {} 0 job", "LTRIM {} 0 2", "RPOP {} 40"])
def test_several_large_lists_become_shorter_in_one_script(shard: Shard, command: str) -> None:
    """The rest of each list would fit into the batch, but not that of both."""
    calls = []
    for key in ("one", "other"):
        shard.run("RPUSH", key, *LARGE[:3], *["job"] * 40)
        calls.append(f"redis.call{tuple(command.format(key).split())}")
    shard.view.bytes_max = 100_000
    assert shard.run("EVAL", " ".join(calls), 0)[:1] != b"-"
    assert shard.run("LRANGE", "other", 0, -1) == resp.bulk_array(LARGE[:3])

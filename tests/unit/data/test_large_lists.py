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

"""RESTORE refuses payloads that DUMP cannot have written."""

import msgspec
import pytest
from tests.unit.data.conftest import Shard

from quoit.data.collections.stream import ZERO_ID
from quoit.data.commands.dump import seal
from quoit.data.record import STREAM


@pytest.mark.parametrize("depth", [0, 5_000])
@pytest.mark.parametrize("where", ["stream", "group"])
def test_a_stream_with_a_surplus_value_is_refused(shard: Shard, where: str, depth: int) -> None:
    group = [b"group", ZERO_ID, 0, {}, []]
    stream = [ZERO_ID, ZERO_ID, 0, [], [group]]
    valid = seal(STREAM, msgspec.msgpack.encode(stream))
    assert shard.run("RESTORE", "valid", 0, valid) == b"+OK\r\n"
    (stream if where == "stream" else group).append(msgspec.Raw(b"\x91" * depth + b"\0"))
    payload = seal(STREAM, msgspec.msgpack.encode(stream))
    assert shard.run("RESTORE", "key", 0, payload) == b"-ERR Bad data format\r\n"

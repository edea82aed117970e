"""A pipeline that ends without EXEC sends UNWATCH by itself. The program does not notice if that fails."""

from collections.abc import Callable
from contextlib import closing, nullcontext
from typing import Any

import pytest

from tests.client.fake import HANG_UP, SILENCE, FakeNode, shorten_time_out


@pytest.mark.parametrize("fault", [HANG_UP, SILENCE])
@pytest.mark.parametrize("raises", [False, True])
def test_a_pipeline_ends_although_its_unwatch_gets_no_reply(
    connect: Callable[..., Any], fault: bytes, raises: bool
) -> None:
    with closing(FakeNode(b"+OK\r\n", fault)) as first, closing(FakeNode()) as second:
        db = connect(f"redis://{first.address},{second.address}")
        with pytest.raises(KeyError) if raises else nullcontext(), db.pipeline() as pipe:
            pipe.watch("k")
            shorten_time_out(pipe.connection)
            if raises:
                raise KeyError
        assert not db.connection_pool._in_use_connections
        db.connection_pool._available_connections[0].socket_timeout = None
        assert db.set("k", "v")
        assert second.names == [b"SET"]

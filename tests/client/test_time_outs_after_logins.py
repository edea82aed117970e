"""A login has a short time-out of its own. Afterwards, the connection must have the usual one again."""

from typing import Any

import pytest
from redis._parsers import _HiredisParser, _RESP2Parser, _RESP3Parser

import quoit
from tests.client.fake import FakeNode


@pytest.mark.parametrize("timeout_s", [30, None])
@pytest.mark.parametrize(
    ("parser", "protocol"), [(_HiredisParser, 2), (_RESP2Parser, 2), (_RESP3Parser, 3)]
)
def test_no_parser_keeps_the_time_out_of_the_login(
    parser: Any, protocol: int, timeout_s: float | None
) -> None:
    options = {"parser_class": parser, "protocol": protocol, "socket_connect_timeout": 5}
    with quoit.connect(f"redis://{FakeNode().address}", socket_timeout=timeout_s, **options) as db:
        connection = db.connection_pool.get_connection()
        assert connection._sock.gettimeout() == timeout_s

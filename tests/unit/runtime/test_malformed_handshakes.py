"""A malformed handshake is rejected, which the log says once a minute. Any other exception would add a
traceback for each connection, before the peer has proved anything."""

import pytest
from msgspec.structs import replace

from quoit.wire import handshake
from quoit.wire.frames import frame
from tests.unit.runtime.test_transport import (
    STANDING,
    Events,
    accepting,
    dialed,
    encode,
    hello,
    in_loop,
    introduce,
)

UNFIT = [{"protocol": 1 << 32}, {"standing": (-1, 0, 0)}, {"standing": (0, 0, -1)}]


def check_rejected(events, connection, pipe, payload):
    pipe.taken()
    connection.data_received(frame(payload))
    assert (pipe.aborted, len(events.rejected), pipe.taken()) == (True, 1, [])


@pytest.mark.parametrize(
    "changes", [*UNFIT, {"sender": -1}, {"sender": 1 << 32}, {"oldest_protocol": -1}]
)
@in_loop
async def test_a_hello_with_a_number_out_of_range_is_rejected(changes):
    check_rejected(*accepting(), encode(hello(**changes)))


@pytest.mark.parametrize("changes", [*UNFIT, {"protocol": -1}])
@in_loop
async def test_a_welcome_with_a_number_out_of_range_is_rejected(changes):
    events = Events()
    _, connection, pipe = await dialed(events)
    welcome = replace(handshake.Welcome(b"n" * 16, b"p", STANDING), **changes)
    check_rejected(events, connection, pipe, encode(welcome))


@in_loop
async def test_a_deeply_nested_message_is_rejected():
    with_unknown_field = encode([3, b"", "", 0])
    check_rejected(*accepting(), with_unknown_field[:-1] + b"\x91" * 1010 + b"\0")


@in_loop
async def test_a_standing_may_use_all_64_bits():
    events, acceptor, pipe = accepting()
    standing = ((1 << 64) - 1,) * 3
    acceptor.data_received(frame(introduce(acceptor, pipe, standing=standing)))
    assert events.met == [(2, standing)]

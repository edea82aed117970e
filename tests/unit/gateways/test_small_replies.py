"""Replies that wait for an earlier one take memory, even if they are short or suppressed."""

import pytest

from tests.unit.gateways.harness import Place, encode

PINGS = encode("PING") * 1000


@pytest.mark.parametrize(("mode", "reply"), [("ON", b"+PONG\r\n"), ("OFF", b"")])
def test_the_node_stops_reading_from_a_client_with_many_waiting_replies(
    mode: str, reply: bytes
) -> None:
    place = Place(held_bytes_max=100_000)
    client = place.client()
    client.send(encode("SET", "a", "1") + encode("CLIENT", "REPLY", mode))
    sent = 0
    while client.transport.reading and sent < 10:
        client.send(PINGS)
        sent += 1
    assert not client.transport.reading
    assert place.gateway.room.total >= 100_000

    place.host.turn()
    assert client.taken().replace(b"+OK\r\n", b"") == reply * 1000 * sent
    assert client.transport.reading and not place.gateway.room.total

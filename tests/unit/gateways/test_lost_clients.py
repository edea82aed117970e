"""What remains of a client that has disconnected: nothing, whatever it was doing."""

import gc
from collections.abc import Callable, Iterator

import pytest

from quoit.gateways.resp.connection import RespConnection
from tests.unit.gateways.harness import Client, Place, encode

VALUE = b"x" * 100_000


def _sends_a_value(client: Client) -> None:
    client.send(encode("SET", "a", VALUE)[:-1])


def _is_in_a_multi(client: Client) -> None:
    client.send(encode("MULTI") + encode("SET", "a", VALUE) + encode("PING"))


def _leaves_replies_unread(client: Client) -> None:
    client.run("SET", "a", VALUE)
    client.transport.jammed = True
    client.send(encode("GET", "a") * 10)


def _waits_for_a_write(client: Client) -> None:
    client.send(encode("SET", "a", VALUE) + encode("PING") * 20 + encode("SET", "b", VALUE))


def _waits_for_a_transaction(client: Client) -> None:
    client.send(encode("MULTI") + encode("SET", "a", VALUE) + encode("PING") + encode("EXEC"))


def _watches_a_key(client: Client) -> None:
    client.run("WATCH", "a")


def _waits_for_key_counts(client: Client) -> None:
    client.run("INFO", "keyspace")
    client.send(encode("SET", "a", 1) + encode("INFO", "keyspace"))


def _waits_for_keys_of_a_slot(client: Client) -> None:
    client.run("CLUSTER", "COUNTKEYSINSLOT", 1)
    client.send(encode("SET", "a", 1) + encode("CLUSTER", "COUNTKEYSINSLOT", 1))


@pytest.fixture
def no_collector() -> Iterator[None]:
    gc.disable()
    yield
    gc.enable()


@pytest.mark.usefixtures("no_collector")
@pytest.mark.parametrize(
    "does",
    [
        _sends_a_value, _is_in_a_multi, _leaves_replies_unread, _waits_for_a_write,
        _waits_for_a_transaction, _watches_a_key, _waits_for_key_counts,
        _waits_for_keys_of_a_slot,
    ],
)  # fmt: skip
def test_a_lost_connection_needs_no_garbage_collector(does: Callable[[Client], None]) -> None:
    place = Place(unread_bytes_max=200_000, unanswered_max=10)
    before = _connections()
    client = place.client()
    does(client)
    assert _connections() == before + 1
    client.lost()
    del client
    if does not in (_waits_for_key_counts, _waits_for_keys_of_a_slot):
        assert _connections() == before, "commands that are under way hold only the session"
    place.host.turn()
    assert _connections() == before


def _connections() -> int:
    """While the collector is off, all new objects stay in its youngest generation."""
    return sum(isinstance(one, RespConnection) for one in gc.get_objects(0))

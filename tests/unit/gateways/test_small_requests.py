"""What a client holds counts for `maxmemory-clients`, however it has arrived."""

import pytest

from quoit.gateways.resp.room import COUNTED_BYTES_MIN
from tests.unit.gateways.harness import Place, encode

GETS = encode("GET", "a") * 700


def test_a_short_pipeline_counts_with_the_memory_of_its_commands_while_it_waits() -> None:
    place = Place()
    place.host.commands.free = 1
    client = place.client()
    assert len(GETS) < COUNTED_BYTES_MIN - 1000
    client.send(encode("SET", "a", "1") + GETS)
    assert place.gateway.room.total > 100_000

    place.host.turn()
    assert client.taken() == b"+OK\r\n" + b"$1\r\n1\r\n" * 700
    assert not place.gateway.room.total


def test_a_paused_pipeline_counts_until_it_has_run() -> None:
    place = Place()
    place.gateway.events.later = lambda delay, call: object()
    operator, client = place.client(), place.client()
    operator.run("CLIENT", "PAUSE", 1000)
    client.send(GETS)
    assert place.gateway.room.total > 100_000

    operator.run("CLIENT", "UNPAUSE")
    assert client.taken() == b"$-1\r\n" * 700
    assert not place.gateway.room.total


def test_a_part_of_a_request_counts_although_it_arrives_behind_a_single_command() -> None:
    place = Place()
    client = place.client()
    client.send(encode("GET", "a") + encode("SET", "a", "x" * 200_000)[:-2])
    assert place.gateway.room.total > 200_000

    assert client.raw(b"\r\n") == b"$-1\r\n+OK\r\n"
    assert not place.gateway.room.total


def test_the_rest_of_a_pipeline_still_counts_after_a_slow_client_has_read_something() -> None:
    place = Place(unread_bytes_max=100_000)
    client = place.client()
    client.run("SET", "a", "x" * 1000)
    client.transport.jammed = True
    client.send(GETS * 4)
    before = place.gateway.room.total
    assert before > 600_000

    client.transport.buffer = 0
    client.connection.resume_writing()
    assert client.connection.commands_received - client.connection.next_ticket > 2500
    assert place.gateway.room.total > 0.9 * before

    client.transport.unjam()
    assert client.taken().count(b"$1000\r\n") == 2800
    assert not place.gateway.room.total


@pytest.mark.slow
def test_the_commands_of_a_pipeline_that_have_run_do_not_count_against_slow_clients() -> None:
    place = Place(unread_bytes_max=100_000, all_bytes_max=2_000_000)
    place.client().run("SET", "a", "x" * 1000)
    clients = [place.client() for _ in range(4)]
    for client in clients:
        client.transport.jammed = True
        client.send(GETS * 4)
        assert not client.transport.aborted
        while client.connection.next_ticket < 2600:
            client.transport.buffer = 0
            client.connection.resume_writing()
    assert 4 * 130_000 < place.gateway.room.total < 4 * 200_000

    for client in clients:
        client.transport.unjam()
        assert client.taken().count(b"$1000\r\n") == 2800
    assert not place.gateway.room.total


def test_a_large_write_that_has_run_does_not_count_while_the_rest_of_its_pipeline_waits() -> None:
    place = Place(unread_bytes_max=100_000)
    place.gateway.events.later = lambda delay, call: object()
    operator, client = place.client(), place.client()
    operator.run("SET", "a", "x" * 1000)
    operator.run("CLIENT", "PAUSE", 1000)
    client.transport.jammed = True
    client.send(encode("SET", "b", "x" * 2_000_000) + GETS)
    assert place.gateway.room.total > 2_000_000

    place.host.commands.free = 1
    operator.run("CLIENT", "UNPAUSE")
    assert client.connection.commands_received - client.connection.next_ticket > 500
    assert 200_000 < place.gateway.room.total < 400_000

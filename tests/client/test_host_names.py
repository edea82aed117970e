"""The limits of host names that docs/how-to/errors.md states."""

import socket
import time

import pytest
import redis

import quoit
from tests.client.fake import SILENCE, FakeNode


@pytest.mark.slow
def test_wait_does_not_end_the_lookup_of_a_synchronous_client(monkeypatch):
    def look_up(*args):
        time.sleep(1.1)
        raise socket.gaierror(socket.EAI_AGAIN, "the name server is silent")

    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    # A busy machine must not use up the time before the lookup begins.
    monkeypatch.setattr("quoit.client.deadline.Deadline.check_login", lambda self: None)
    with pytest.raises(redis.ConnectionError, match="the name server is silent"):
        quoit.connect("redis://nodes.invalid?wait=1").get("key")


@pytest.mark.slow
def test_a_name_with_several_addresses_stays_with_a_frozen_first_one(monkeypatch):
    frozen, sound = FakeNode(greeting=SILENCE), FakeNode()
    found = [
        (socket.AF_INET, socket.SOCK_STREAM, 0, "", ("127.0.0.1", node.port))
        for node in (frozen, sound)
    ]
    monkeypatch.setattr(socket, "getaddrinfo", lambda *args: found)
    pool = quoit.connect(
        "redis://nodes.invalid?protocol=3&socket_connect_timeout=0.2"
    ).connection_pool
    try:
        for _ in range(3):
            with pytest.raises(redis.TimeoutError):
                pool.make_connection().connect_check_health()
        assert not sound.open
    finally:
        frozen.close()
        sound.close()

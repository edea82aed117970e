"""A host name that Python refuses to look up counts as an unknown one. A template such as
`${HOST}.example.org` gives such a name if its variable is empty."""

import asyncio

import pytest
import redis

import quoit
from quoit.client import frozen
from tests.client.fake import HANG_UP, FakeNode
from tests.client.test_closed_while_sending import node

__all__ = ["node"]

MALFORMED = ".nodes.invalid"


def test_a_client_goes_on_with_the_next_address(connect, node):
    assert connect(f"redis://{MALFORMED},{node.address}").set("k", 1)


def test_a_write_is_repeated_behind_such_an_address(connect, node):
    class Dying(FakeNode):
        def _answer(self, client, command):
            if command[0] == b"SET":
                self.greeting = HANG_UP
            return super()._answer(client, command)

    first = Dying(HANG_UP)
    first.once = node.once = b":1\r\n"
    try:
        assert connect(f"redis://{first.address},{MALFORMED},{node.address}").set("k", 1)
    finally:
        first.close()
    assert first.names == node.names == [b"SET"]


def test_the_error_names_the_address():
    with pytest.raises(redis.ConnectionError, match=MALFORMED):
        quoit.connect(f"redis://{MALFORMED}", retry=None).ping()


def test_the_check_for_a_frozen_node_takes_it_for_unreachable():
    assert asyncio.run(frozen._answers((MALFORMED, 7379), None)) is False

"""Many replies or messages that wait for a client of a store in memory.

hiredis moves its unparsed bytes after each reply, so it needs quadratic time if it gets all of them at once.
"""

from typing import Any
from uuid import uuid4

import quoit

_VALUES = [b"%010000d" % number for number in range(200)]
_PARSER_BYTES_MAX = 512 * 1024


def test_the_parser_gets_the_replies_to_a_long_pipeline_in_parts() -> None:
    with quoit.connect(f"memory:{uuid4()}", single_connection_client=True) as db:
        connection: Any = db.connection
        connection.send_packed_command(connection.pack_commands(("ECHO", one) for one in _VALUES))
        for value in _VALUES:
            assert connection.read_response() == value
            assert connection._parser._reader.len() < _PARSER_BYTES_MAX
        assert db.echo("next") == b"next"


def test_the_parser_gets_the_messages_of_a_late_subscriber_in_parts() -> None:
    with quoit.connect(f"memory:{uuid4()}") as db, db.pubsub() as subscriber:
        subscriber.subscribe("news")
        assert subscriber.get_message()["type"] == "subscribe"
        for value in _VALUES:
            db.publish("news", value)
        for value in _VALUES:
            assert subscriber.get_message()["data"] == value
            assert subscriber.connection._parser._reader.len() < _PARSER_BYTES_MAX
        assert subscriber.get_message() is None

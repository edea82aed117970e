"""A signal handler uses a client with a single connection while that client runs a command."""

import socket
from contextlib import closing

import pytest
import redis

import quoit
from quoit.client.careful import Careful
from tests.client.fake import FakeNode


class _EchoNode(FakeNode):
    """Answers each command with its last word. The word `wrong` comes back as an error."""

    def _answer(self, client, command):
        if command[0] == b"ECHO":
            self.answers.append(
                b"-ERR wrong\r\n" if command[1] == b"wrong" else b"+%b\r\n" % command[1]
            )
        return super()._answer(client, command)


def _echo(db, word):
    try:
        return db.echo(word)
    except redis.ResponseError as error:
        return str(error).encode()


@pytest.mark.parametrize("word", [b"first", b"wrong"])
@pytest.mark.parametrize("step", [(Careful, "_begin"), (redis.Connection, "read_response")])
def test_later_commands_get_their_own_replies(step, word, monkeypatch):
    def handle_after(kind, name):
        usual = getattr(kind, name)

        def interrupted(*args, **options):
            monkeypatch.undo()
            try:
                return usual(*args, **options)
            finally:
                handled.append(db.echo("handler"))

        monkeypatch.setattr(kind, name, interrupted)

    handled = []
    with (
        closing(_EchoNode()) as node,
        quoit.connect(f"redis://{node.address}", single_connection_client=True) as db,
    ):
        handle_after(*step)
        assert _echo(db, word) == word
        # A handler comes while the next reply is on its way.
        db.connection.send_command("ECHO", "unread")
        assert db.echo("second") == b"second"
    assert handled == [b"handler"]


def test_a_command_does_not_get_the_reply_of_the_handler(monkeypatch):
    receive = socket.socket.recv_into

    def interrupted(*args):
        monkeypatch.undo()
        count = receive(*args)
        assert db.echo("inner") == b"inner"
        return count

    with (
        closing(_EchoNode()) as node,
        quoit.connect(f"redis://{node.address}", single_connection_client=True) as db,
    ):
        monkeypatch.setattr(socket.socket, "recv_into", interrupted)
        assert db.echo("outer") == b"outer"

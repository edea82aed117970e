"""A signal handler uses a client with a single connection while that client runs a command."""

import signal
import socket
import threading
from contextlib import closing, suppress

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

import quoit
from quoit.client.careful import Careful
from tests.client.disturbed import during, moments
from tests.client.fake import HANG_UP, FakeNode

pytestmark = pytest.mark.skipif(
    isinstance(getattr(redis.Redis(), "single_connection_lock", None), type(threading.Lock())),
    reason="in this release of redis-py, such a handler waits for the client's lock for ever",
)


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


class _LostReply:
    """A write in database 2 whose first reply gets lost, and a handler that writes, too."""

    def __init__(self, address, monkeypatch):
        self.address, self.monkeypatch = address, monkeypatch

    def run(self, name, moment=None):
        """Returns the number of moments, or the keys whose writes were acknowledged."""
        read, done = redis.connection.AbstractConnection.read_response, []

        def lose(connection, *args, **options):
            reply = read(connection, *args, **options)
            if reply == 1 and not lost:
                lost.append(reply)
                connection.disconnect()
                raise redis.ConnectionError("the reply was lost")
            return reply

        def write(key, amount):
            with suppress(redis.ConnectionError, redis.TimeoutError):
                assert db.incrby(key, amount) == amount
                done.append(key)

        lost = []
        db = quoit.connect(
            self.address, db=2, single_connection_client=True, retry=Retry(NoBackoff(), 3)
        )
        # At a few moments, the interrupted command waits for a reply that the handler has taken.
        db.connection.socket_timeout = 1
        with db, self.monkeypatch.context() as patch:
            patch.setattr(redis.connection.AbstractConnection, "read_response", lose)
            if moment is None:
                return moments(lambda: write(f"outer{name}", 1))
            during(lambda: write(f"outer{name}", 1), moment, lambda: write(f"inner{name}", 100))
        return done


@pytest.mark.parametrize(
    "step", [pytest.param(23, marks=pytest.mark.slow), pytest.param(1, marks=pytest.mark.long)]
)
def test_writes_count_once_wherever_a_handler_interrupts_a_repetition(step, tmp_path, monkeypatch):
    address = f"file:{tmp_path}?idle_s=1"
    with quoit.connect(address, db=2) as right, quoit.connect(address) as wrong:
        play = _LostReply(address, monkeypatch)
        for moment in range(0, play.run("counted"), step):
            done = play.run(moment, moment)
            for key, once in ((f"outer{moment}", b"1"), (f"inner{moment}", b"100")):
                assert right.get(key) in ([once] if key in done else [once, None]), key
        assert wrong.keys() == []


def test_a_handler_cannot_write_before_the_login_has_selected_the_database(monkeypatch):
    send = Careful.send_command

    def interrupted(connection, *words, **options):
        if words[0] == "SELECT":
            monkeypatch.undo()
            with pytest.raises(redis.ConnectionError, match="nothing was sent"):
                db.set("inner", 1)
        send(connection, *words, **options)

    with (
        closing(FakeNode()) as node,
        quoit.connect(f"redis://{node.address}/2", single_connection_client=True) as db,
    ):
        db.connection.disconnect()
        monkeypatch.setattr(Careful, "send_command", interrupted)
        db.set("outer", 1)
    assert Careful.send_command is send
    assert node.asked == [[b"SET", b"outer", b"1"]]


def _counting_node():
    """A node that recognizes repeated writes, and loses the first reply."""
    node = FakeNode(HANG_UP)
    node.once = b":1\r\n"
    return closing(node)


def test_a_response_callback_can_run_a_command_after_a_repeated_write():
    with (
        _counting_node() as node,
        quoit.connect(f"redis://{node.address}", single_connection_client=True) as db,
    ):
        db.set_response_callback("SET", lambda reply, **_: db.echo("noted"))
        assert db.set("k", 1) == b"OK"
    assert node.names == [b"SET", b"SET", b"ECHO"]


@pytest.mark.parametrize("is_single", [False, True])
def test_a_connect_function_can_use_a_client_on_its_connection(is_single):
    def log_in(connection):
        connection.on_connect()
        client = redis.Redis(connection_pool=redis.ConnectionPool(port=node.port))
        client.connection = connection
        client.client_setname("mine")
        client.connection = None

    with _counting_node() as node:
        options = {"single_connection_client": is_single, "redis_connect_func": log_in}
        with quoit.connect(f"redis://{node.address}", **options) as db:
            assert db.set("k", 1)
    assert node.names == [b"SET", b"SET"]
    assert node.greetings.count([b"CLIENT", b"SETNAME", b"mine"]) == 2


class _Session:
    """Calls `restore` whenever the single connection of `db` is opened again."""

    def __init__(self, db, restore):
        self.restore = restore
        usual = getattr(db.connection, "register_connect_callback", None)  # since 5.0.2
        (usual or db.connection._register_connect_callback)(self.opened)

    def opened(self, connection):
        self.restore()


def test_a_connect_callback_can_use_its_client_but_a_handler_that_interrupts_it_cannot():
    def handle(*_):
        with pytest.raises(redis.ConnectionError, match="nothing was sent"):
            db.set("inner", 1)

    def restore():
        signal.raise_signal(signal.SIGUSR1)
        db.client_setname("mine")

    usual = signal.signal(signal.SIGUSR1, handle)
    try:
        with (
            _counting_node() as node,
            quoit.connect(f"redis://{node.address}", single_connection_client=True) as db,
        ):
            _session = _Session(db, restore)
            assert db.set("outer", 1)
    finally:
        signal.signal(signal.SIGUSR1, usual)
    assert node.asked == [[b"SET", b"outer", b"1"]] * 2
    assert [b"CLIENT", b"SETNAME", b"mine"] in node.greetings


@pytest.mark.real
@pytest.mark.slow
@pytest.mark.skipif(redis.VERSION < (6, 2), reason="the cache needs a newer release")
@pytest.mark.parametrize(("name", "reply"), [("GET", b"1"), ("INCR", 2)])
@pytest.mark.parametrize("is_sending", [True, False])
def test_a_command_does_not_return_the_failed_read_of_a_handler(
    is_sending, name, reply, tmp_path, monkeypatch
):
    """The handler's read cannot connect while the command is being sent. Later it meets a wrong type."""
    from redis.cache import CacheConfig

    def interrupted(*args, **options):
        monkeypatch.undo()
        usual(*args, **options)
        with pytest.raises(redis.ConnectionError if is_sending else redis.ResponseError):
            db.get("text" if is_sending else "list")

    step = (socket.socket, "sendall") if is_sending else (Careful, "send_command")
    usual = getattr(*step)
    with quoit.connect(
        f"file:{tmp_path}?idle_s=1",
        protocol=3,
        cache_config=CacheConfig(),
        single_connection_client=True,
        retry=Retry(NoBackoff(), 3),
    ) as db:
        db.mset({"count": 1, "text": "of the handler"})
        db.rpush("list", "element")
        # The command may wait for a reply that the handler has discarded.
        db.connection.socket_timeout = 1
        monkeypatch.setattr(*step, interrupted)
        with suppress(quoit.OutcomeUnknown):
            assert db.execute_command(name, "count", keys=["count"]) == reply

"""A pool keeps its working connections while it cannot open further ones."""

import errno
import socket
import threading
from contextlib import closing

import pytest
import redis
from redis.backoff import NoBackoff

import quoit
from quoit.client.careful import Retry
from tests.client.fake import HANG_UP, SILENCE, FakeNode
from tests.real.nodes import PATIENCE_S

pytestmark = pytest.mark.filterwarnings("ignore:A synchronous redis.retry.Retry")


@pytest.fixture
def node():
    with closing(FakeNode()) as node:
        yield node


@pytest.fixture
def db(connect, node):
    return connect(f"redis://localhost:{node.port}?protocol=3", retry=Retry(NoBackoff(), 0))


def _fail_beside_an_open_connection(db, begin_fault):
    with db.pipeline() as pipe:
        pipe.watch("key")
        begin_fault()
        with pytest.raises((redis.ConnectionError, redis.TimeoutError)):
            db.set("key", 1)


@pytest.mark.parametrize(
    "refusal",
    [b"-ERR max number of clients reached\r\n", b"-WRONGPASS invalid password\r\n"],
)
def test_a_refused_login_closes_no_other_connection(db, node, refusal):
    _fail_beside_an_open_connection(db, lambda: setattr(node, "greeting", refusal))
    assert db.set("key", 2)


@pytest.mark.parametrize(
    "error",
    [
        socket.gaierror(socket.EAI_AGAIN, "no name server"),
        OSError(errno.EMFILE, "too many files"),
        OSError(errno.EBUSY, "too many files for a lookup of glibc"),
    ],
)
def test_a_fault_of_the_clients_machine_closes_no_other_connection(db, monkeypatch, error):
    def look_up(*args):
        raise error

    _fail_beside_an_open_connection(db, lambda: monkeypatch.setattr(socket, "getaddrinfo", look_up))
    assert db.set("key", 2)


def _fail_to_connect(patch, codes):
    """Give the node's name an address of each family in `codes`, which fails with that family's error."""

    def look_up(host, port, *args):
        return [(family, socket.SOCK_STREAM, 0, "", ("127.0.0.1", port)) for family in codes]

    class Failing(socket.socket):
        def __init__(self, family, *args, **options):
            self.code = codes[family]
            super().__init__()

        def connect(self, address):
            raise OSError(self.code, errno.errorcode[self.code])

    patch.setattr(socket, "getaddrinfo", look_up)
    patch.setattr(socket, "socket", Failing)


@pytest.mark.parametrize(
    ("codes", "stays"),
    [
        ({socket.AF_INET: errno.EADDRNOTAVAIL}, True),
        ({socket.AF_INET: errno.EHOSTUNREACH, socket.AF_INET6: errno.EADDRNOTAVAIL}, False),
    ],
    ids=["no free port", "a lost node and no IPv6"],
)
def test_a_lack_of_local_ports_closes_no_other_connection(db, node, monkeypatch, codes, stays):
    with monkeypatch.context() as patch:
        _fail_beside_an_open_connection(db, lambda: _fail_to_connect(patch, codes))
    node.greetings.clear()
    assert db.set("key", 2)
    assert stays == ([b"CLIENT", b"ONCE"] not in [words[:2] for words in node.greetings])


@pytest.mark.slow
def test_a_login_that_times_out_closes_the_other_connections(db, node):
    greeting = node.greeting

    def freeze():
        db.connection_pool.connection_kwargs["socket_connect_timeout"] = 0.2
        node.greeting = SILENCE

    _fail_beside_an_open_connection(db, freeze)
    node.greeting = greeting
    node.greetings.clear()
    assert db.set("key", 2)
    assert [b"CLIENT", b"ONCE"] in [words[:2] for words in node.greetings]


@pytest.mark.parametrize(
    "fault",
    [
        OSError(errno.EHOSTUNREACH, "no route to host"),
        OSError(errno.ECONNREFUSED, "refused by a firewall"),
        socket.gaierror(socket.EAI_NONAME, "the name is gone with its machine"),
        HANG_UP,
    ],
)
def test_a_node_that_may_be_gone_loses_its_other_connections(db, node, monkeypatch, fault):
    def look_up(*args):
        raise fault

    change = (node, "greeting", fault) if fault == HANG_UP else (socket, "getaddrinfo", look_up)
    with monkeypatch.context() as patch:
        _fail_beside_an_open_connection(db, lambda: patch.setattr(*change))
    node.greetings.clear()
    assert db.set("key", 2)
    assert [b"CLIENT", b"ONCE"] in [words[:2] for words in node.greetings]


def test_a_refused_connection_that_came_back_last_hides_the_open_ones(node):
    url = f"redis://localhost:{node.port}?protocol=3"
    with quoit.connect(url, retry=Retry(NoBackoff(), 0)) as db:
        with db.pipeline() as later, db.pipeline() as earlier:
            earlier.watch("key")
            later.watch("key")
            working, refused = earlier.connection, later.connection
        refused.disconnect()
        node.greeting = b"-WRONGPASS invalid password\r\n"
        for _ in range(3):
            with pytest.raises(redis.AuthenticationError):
                db.set("key", 1)
        assert working.is_connected


@pytest.mark.parametrize("connect", ["async"], indirect=True)
@pytest.mark.parametrize(
    ("options", "stays"),
    [({"protocol": 2}, False), ({"protocol": 3}, True), ({"protocol": 2, "password": "pw"}, True)],
)
def test_a_full_node_counts_as_gone_if_the_login_sends_twice_before_it_reads(
    connect, node, monkeypatch, options, stays
):
    db = connect(f"redis://{node.address}", retry=Retry(NoBackoff(), 0), **options)
    kind = db.connection_pool.connection_class
    send, has_hung_up = kind.send_command, threading.Event()

    def refuse(client):
        with client:
            # A node does not read the request, so closing resets the connection.
            client.recv(1, socket.MSG_PEEK)
            client.sendall(b"-ERR max number of clients reached\r\n")
        has_hung_up.set()

    def send_slowly(connection, *words, **more):
        if "LIB-VER" in words:
            assert has_hung_up.wait(PATIENCE_S)
        return send(connection, *words, **more)

    def fill():
        patch.setattr(node, "_serve", refuse)
        patch.setattr(kind, "send_command", send_slowly)

    with monkeypatch.context() as patch:
        _fail_beside_an_open_connection(db, fill)
    node.greetings.clear()
    assert db.set("key", 2)
    assert stays == ([b"CLIENT", b"ONCE"] not in [words[:2] for words in node.greetings])

"""Connections to a cluster find a node that answers, and say clearly why there is none."""

import asyncio
import shutil
import socket
import ssl
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import redis

import quoit
from quoit.client import place
from tests.client import disturbed
from tests.client.disturbed import interrupt, moments
from tests.client.fake import HANG_UP, SILENCE, FakeNode, shorten_time_out
from tests.real.nodes import PATIENCE_S, until

Connect = Callable[..., Any]


def silent_port() -> tuple[socket.socket, int]:
    """Of a node that stands still: its machine accepts connections, and it says nothing."""
    listener = socket.create_server(("127.0.0.1", 0))
    return listener, listener.getsockname()[1]


@pytest.fixture
def closed_port() -> Iterator[int]:
    """A port where nobody listens. It stays bound, so that no other test gets it."""
    with socket.socket() as holder:
        holder.bind(("127.0.0.1", 0))
        yield holder.getsockname()[1]


@pytest.fixture
def few_attempts(monkeypatch: pytest.MonkeyPatch, patience: None) -> None:
    """Clients give up after their second failure."""
    monkeypatch.setattr("quoit.client.retries._PATIENCE_S", 0)


def test_a_node_that_is_down_is_passed_over(connect: Connect, closed_port: int) -> None:
    node = FakeNode()
    assert connect(f"redis://127.0.0.1:{closed_port},{node.address}").set("k", "v") is True


@pytest.mark.slow
@pytest.mark.parametrize("scheme", ["redis", "rediss"])
def test_a_node_that_stands_still_costs_less_than_the_time_out_of_a_command(
    connect: Connect, scheme: str, closed_port: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.undo()  # This test is about the usual time-outs.
    listener, port = silent_port()
    began = time.monotonic()
    with listener:
        db = connect(
            f"{scheme}://127.0.0.1:{port},127.0.0.1:{closed_port}", socket_timeout=PATIENCE_S
        )
        with pytest.raises(redis.RedisError, match="none of the nodes answers"):
            db.set("k", "v")
    assert time.monotonic() - began < PATIENCE_S


@pytest.mark.slow
def test_the_short_time_out_of_a_login_is_for_no_other_command(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(disturbed, "_INTERRUPTED", ("quoit.client.", "redis.connection"))
    db = quoit.connect(f"redis://{FakeNode().address}", socket_timeout=77)

    def connect() -> None:
        db.connection_pool.disconnect()
        db.ping()

    connect()
    for moment in range(moments(connect)):
        interrupt(connect, moment, KeyboardInterrupt())
        db.ping()
        (connection,) = db.connection_pool._available_connections
        assert connection._sock.gettimeout() == connection._parser._socket_timeout == 77, moment


def test_all_connections_avoid_a_node_that_one_of_them_found_dead(connect: Connect) -> None:
    first, second = FakeNode(), FakeNode()
    db = connect(f"redis://{first.address},{second.address}")
    db.set("k", "v")
    first.close()
    db.get("k")
    other = db.pipeline()
    other.watch("k")
    assert db.connection_pool.connection_kwargs["hosts"]._order[0] == ("127.0.0.1", second.port)
    assert second.names == [b"GET", b"WATCH"]


@pytest.mark.slow
@pytest.mark.usefixtures("one_time_out")
def test_open_connections_to_a_node_that_stopped_answering_are_not_used_again(
    connect: Connect,
) -> None:
    first, second = FakeNode(), FakeNode()
    db = connect(f"redis://{first.address},{second.address}")
    with db.pipeline() as one, db.pipeline() as other:
        one.watch("k")
        other.watch("k")
    assert len(first.open) == 2
    for connection in db.connection_pool._available_connections:
        shorten_time_out(connection)
    first.answers.extend([SILENCE] * 3)
    for _ in range(3):
        db.get("k")
    until(lambda: b"GET" in first.names, "the first command")
    assert (first.names.count(b"GET"), second.names) == (1, [b"GET"] * 3)


def test_after_a_command_its_connection_waits_as_long_as_the_caller_wanted() -> None:
    node = FakeNode()
    db = quoit.connect(f"redis://{node.address}", socket_timeout=60)
    db.set("k", "v")
    connection = db.connection_pool.get_connection()
    assert connection._sock.gettimeout() == 60


@pytest.mark.usefixtures("few_attempts")
def test_an_address_where_nobody_listens_is_named_in_the_error(
    connect: Connect, closed_port: int
) -> None:
    with pytest.raises(redis.ConnectionError, match=f"{closed_port}"):
        connect(f"redis://127.0.0.1:{closed_port}").get("k")


def test_a_wrong_password_is_tried_once(connect: Connect) -> None:
    node = FakeNode(greeting=b"-WRONGPASS invalid username-password pair or user is disabled.\r\n")
    with pytest.raises(redis.AuthenticationError, match="invalid username-password pair"):
        connect(f"redis://:wrong@{node.address}", protocol=3).set("k", "v")
    assert len(node.greetings) == 1


def test_a_write_without_a_password_is_refused_and_not_unknown(connect: Connect) -> None:
    node = FakeNode(b"-NOAUTH Authentication required.\r\n")
    with pytest.raises(redis.AuthenticationError):
        connect(f"redis://{node.address}").set("k", "v")
    assert node.names == [b"SET"]


def test_a_node_that_asks_for_a_password_is_not_reported_as_silent(
    connect: Connect, caplog: pytest.LogCaptureFixture
) -> None:
    nodes = [FakeNode(b"-NOAUTH Authentication required.\r\n") for _ in range(2)]
    with pytest.raises(redis.AuthenticationError):
        connect(f"redis://{nodes[0].address},{nodes[1].address}").set("k", "v")
    assert "does not answer" not in caplog.text


def test_the_log_promises_no_help_from_nodes_that_are_down_as_well(
    connect: Connect, closed_port: int, few_attempts: None, caplog: pytest.LogCaptureFixture
) -> None:
    with socket.socket() as holder:
        holder.bind(("127.0.0.1", 0))
        addresses = [f"127.0.0.1:{port}" for port in (closed_port, holder.getsockname()[1])]
        with pytest.raises(redis.ConnectionError, match="none of the nodes answers"):
            connect("redis://" + ",".join(addresses)).get("k")
    assert [one.message for one in caplog.records if one.name == "quoit"] == [
        f"quoit node {address} does not answer; trying the others" for address in addresses
    ]


def test_user_password_database_and_options_come_from_the_url(connect: Connect) -> None:
    node = FakeNode()
    db = connect(f"redis://ada:s%40cret@{node.address},{node.address}/3?client_name=me", protocol=3)
    db.get("k")
    assert [b"HELLO", b"3", b"AUTH", b"ada", b"s@cret"] in node.greetings
    assert [b"SELECT", b"3"] in node.greetings
    assert [b"CLIENT", b"SETNAME", b"me"] in node.greetings


def test_addresses_of_version_6_work(connect: Connect, closed_port: int) -> None:
    try:
        node = FakeNode(family=socket.AF_INET6)
    except OSError:
        pytest.skip("this machine has no IPv6")
    assert connect(f"redis://127.0.0.1:{closed_port},{node.address}").set("k", "v") is True


@pytest.mark.usefixtures("few_attempts")
@pytest.mark.parametrize(
    ("option", "value", "shown"),
    [
        ("ssl_ca_certs", "missing.pem", " missing.pem"),
        ("ssl_certfile", "missing.pem", " missing.pem"),
        ("ssl_certfile", ".", " ."),
        ("ssl_certfile", "-----BEGIN a key instead of its file", ""),
        ("ssl_certfile", "a+key/in+base64/" * 4, ""),
    ],
)
def test_an_unreadable_certificate_file_is_named(
    connect: Connect, closed_port: int, option: str, value: str, shown: str
) -> None:
    listener, port = silent_port()
    url = f"rediss://127.0.0.1:{closed_port},127.0.0.1:{port}"
    with listener, pytest.raises(redis.ConnectionError) as raised:
        connect(url, **{option: value}).get("k")
    assert str(raised.value).startswith(f"cannot read the TLS file{shown} ({option})")


@pytest.mark.usefixtures("few_attempts")
@pytest.mark.parametrize("text", ["", "-----BEGIN CERTIFICATE-----\ncut off"])
@pytest.mark.parametrize("options", ["ssl_ca_certs", "ssl_certfile", "ssl_certfile ssl_keyfile"])
def test_a_malformed_certificate_file_is_named(
    connect: Connect, tmp_path: Path, options: str, text: str
) -> None:
    files = {option: str(tmp_path / option) for option in options.split()}
    for path in files.values():
        Path(path).write_text(text)
    listener, port = silent_port()
    with listener, pytest.raises(redis.ConnectionError) as raised:
        connect(f"rediss://127.0.0.1:{port}", **files).get("k")
    names = " or ".join(f"{path} ({option})" for option, path in files.items())
    assert str(raised.value).startswith(f"cannot read the TLS file {names}: ")


@pytest.mark.usefixtures("few_attempts")
def test_the_error_about_a_malformed_certificate_shows_no_key(connect: Connect) -> None:
    listener, port = silent_port()
    files = {"ssl_certfile": __file__, "ssl_keyfile": "-----BEGIN a key instead of its file"}
    with listener, pytest.raises(redis.ConnectionError, match="ssl_certfile") as raised:
        connect(f"rediss://127.0.0.1:{port}", **files).get("k")
    assert "BEGIN" not in str(raised.value)


@pytest.fixture
def pair(tmp_path: Path) -> tuple[Path, Path]:
    """The files of a key and of its certificate for 127.0.0.1."""
    if shutil.which("openssl") is None:
        pytest.skip("needs openssl for a certificate")
    key, certificate = tmp_path / "key.pem", tmp_path / "certificate.pem"
    subprocess.run(
        [
            "openssl",
            "req",
            "-x509",
            "-newkey",
            "ec",
            "-pkeyopt",
            "ec_paramgen_curve:prime256v1",
            "-nodes",
            "-subj",
            "/CN=quoit",
            "-addext",
            "subjectAltName=IP:127.0.0.1",
            "-keyout",
            key,
            "-out",
            certificate,
        ],
        check=True,
        capture_output=True,
    )
    return key, certificate


@pytest.mark.usefixtures("few_attempts")
@pytest.mark.parametrize("fault", ["cut chain", "other kind of key"])
def test_the_files_are_named_even_if_the_first_certificate_is_sound(
    connect: Connect, pair: tuple[Path, Path], fault: str
) -> None:
    key, certificate = pair
    if fault == "cut chain":
        certificate.write_text((certificate.read_text() * 2)[:-100])
    else:
        subprocess.run(["openssl", "genpkey", "-algorithm", "ed25519", "-out", key], check=True)
    listener, port = silent_port()
    with listener, pytest.raises(redis.ConnectionError, match=r"\(ssl_certfile\) or"):
        connect(f"rediss://127.0.0.1:{port}?ssl_certfile={certificate}&ssl_keyfile={key}").get("k")


@pytest.mark.usefixtures("few_attempts")
@pytest.mark.parametrize("fault", ["cut chain", "cut DER", "key"])
def test_malformed_ca_data_are_named_and_no_node_is_blamed(
    connect: Connect, pair: tuple[Path, Path], caplog: pytest.LogCaptureFixture, fault: str
) -> None:
    key, certificate = pair
    data = {
        "cut chain": (certificate.read_text() * 2)[:-100],
        "cut DER": ssl.PEM_cert_to_DER_cert(certificate.read_text())[:-100],
        "key": key.read_text(),
    }[fault]
    (first, port), (second, other) = silent_port(), silent_port()
    url = (
        f"rediss://127.0.0.1:{port},127.0.0.1:{other}?ssl_certfile={certificate}&ssl_keyfile={key}"
    )
    with first, second, pytest.raises(redis.ConnectionError) as raised:
        connect(url, ssl_ca_data=data).get("k")
    assert str(raised.value).startswith("cannot read the TLS file content in ssl_ca_data: ")
    assert "BEGIN" not in str(raised.value)
    assert f":{port} does not answer" not in caplog.text


@pytest.mark.usefixtures("few_attempts")
def test_a_damaged_chain_in_a_file_is_named_beside_sound_ca_data(
    connect: Connect, pair: tuple[Path, Path]
) -> None:
    key, certificate = pair
    sound = certificate.read_text()
    certificate.write_text((sound * 2)[:-100])
    listener, port = silent_port()
    url = f"rediss://127.0.0.1:{port}?ssl_certfile={certificate}&ssl_keyfile={key}"
    with listener, pytest.raises(redis.ConnectionError, match=r"\(ssl_certfile\) or"):
        connect(url, ssl_ca_data=sound).get("k")


@pytest.mark.usefixtures("few_attempts")
def test_a_bad_certificate_file_closes_no_open_connection(
    connect: Connect, pair: tuple[Path, Path], closed_port: int, caplog: pytest.LogCaptureFixture
) -> None:
    key, certificate = pair
    node = FakeNode()
    node.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    node.tls.load_cert_chain(certificate, key)
    db = connect(f"rediss://{node.address},127.0.0.1:{closed_port}?ssl_ca_certs={certificate}")
    with db.pipeline() as holder:
        holder.watch("k")
        certificate.write_text("")
        with pytest.raises(redis.ConnectionError, match="cannot read the TLS file"):
            db.set("k", "v")
    assert db.set("k", "v") is True
    assert f"{node.address} does not answer" not in caplog.text


@pytest.mark.slow
@pytest.mark.usefixtures("few_attempts")
def test_nodes_with_tls_are_reached_if_their_certificate_is_right(
    connect: Connect, tmp_path: Path, pair: tuple[Path, Path], closed_port: int
) -> None:
    key, certificate = pair
    node = FakeNode()
    node.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    node.tls.load_cert_chain(certificate, key)
    url = f"rediss://127.0.0.1:{closed_port},{node.address}"
    assert connect(f"{url}?ssl_ca_certs={certificate}").set("k", "v") is True
    # redis.Redis knows this way, too.
    plain = f"redis://{node.address}"
    assert connect(plain, ssl=True, ssl_ca_certs=str(certificate)).set("k", "v") is True
    # `quoit cert client` writes a key and its certificate into one file.
    both = tmp_path / "both.pem"
    both.write_text(key.read_text() + certificate.read_text())
    node.tls.load_verify_locations(certificate)
    node.tls.verify_mode = ssl.CERT_REQUIRED
    assert connect(f"{url}?ssl_ca_certs={certificate}&ssl_certfile={both}").set("k", "v") is True
    # redis-py 5.0 shows only the number of the error.
    with pytest.raises(redis.ConnectionError, match=r"certificate|Error 1 "):
        connect(url).get("k")


@pytest.mark.parametrize(
    ("url", "hosts"),
    [
        ("redis://a", (("a", place.PORT),)),
        ("redis://redis:1,b/0", (("redis", 1), ("b", place.PORT))),
        ("redis://u:p@[::1]:1,[::1],b:2?db=1", (("::1", 1), ("::1", place.PORT), ("b", 2))),
        ("rediss://a,b", (("a", place.PORT), ("b", place.PORT))),
        ("redis://a:1, b:2", (("a", 1), ("b", 2))),
    ],
)
def test_a_url_names_several_hosts(url: str, hosts: tuple[tuple[str, int], ...]) -> None:
    found = place.parse(url)
    assert found.hosts == hosts
    assert found.tls == url.startswith("rediss")


@pytest.mark.parametrize("hosts", ["a:1,b:2,password=secret", "a:1, Password=secret,b:2"])
def test_a_password_among_the_hosts_is_ignored(hosts: str) -> None:
    """Such an address works if the program also passes `password=`, or the nodes need none."""
    assert place.parse(f"redis://{hosts}") == place.parse("redis://a:1,b:2")


@pytest.mark.xfail(strict=True, reason="a part of an unescaped password can pass for a host")
@pytest.mark.parametrize(
    "rest", ["u:x@secret/y@a", "a:1,password=x@secret", "a:1,password=x,secret"]
)
def test_no_part_of_a_password_becomes_a_host(rest: str) -> None:
    assert ("secret", place.PORT) not in place.parse(f"redis://{rest}").hosts


@pytest.mark.parametrize("password", ["se[cr]et", "se[cret", "se\u2100cret"])
def test_a_password_may_contain_what_is_special_in_the_name_of_a_host(password: str) -> None:
    """urllib would refuse these, and quote the password or a part of it."""
    assert place.parse(f"redis://u:{password}@a").options == {"username": "u", "password": password}


@pytest.mark.parametrize(
    "url",
    [
        *("redis://", "redis://u:secret@a:b", "redis://u:secret@", "a:1"),
        *("valkey://:secret@a", " redis://u:secret@a", "unix:///socket?password=secret"),
        *("redis://u:secret/x@a", "redis://u:secret#x@a", "redis://u:secret?x@a"),
        *("valkey://a?password=x@secret", "valkey://u:secret-password=x@a"),
        *("redis://a&password=secret", "redis://a:1;password=secret"),
        *("redis://a:1,b:2;password=secret", "a:1,Password=secret"),
        *("redis://:secret", "redis://u:secret", "redis://u:secret:a:1", "redis://u:secret%40a:1"),
        "redis://u:x[::1],secret:y",
    ],
)
def test_a_wrong_url_is_refused_without_showing_its_password(url: str) -> None:
    with pytest.raises(ValueError, match=r"host|HOST") as caught:
        quoit.connect(url)
    assert "secret" not in str(caught.value)


@pytest.mark.parametrize(
    "url",
    [
        *(
            "redis://a:1,redis://b:2",
            "redis://a/1,b/1",
            "redis://a/1,b",
            "redis://a/0, redis://b/0",
        ),
        *("rediss://u:secret@a,rediss://u:secret@b", "redis://a?db=1,redis://b?db=1"),
    ],
)
def test_a_list_of_urls_is_refused(url: str) -> None:
    with pytest.raises(ValueError, match="several URLs") as caught:
        place.parse(url)
    assert "secret" not in str(caught.value)


def test_a_password_and_an_option_may_contain_commas() -> None:
    found = place.parse("redis://u:x,y@a,b/1?client_name=c/d,e")
    assert found.options == {"username": "u", "password": "x,y", "db": 1, "client_name": "c/d,e"}


def test_a_tilde_means_the_home_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", "/home/ada")
    assert place.parse("file:~/data").name == "/home/ada/data"
    assert place.parse("file:./~/data").name == "./~/data"
    # An earlier release has made this directory.
    Path("~/data").mkdir(parents=True)
    assert place.parse("file:~/data").name == "~/data"


@pytest.mark.parametrize("url", [None, ":memory:"])
def test_a_near_miss_is_named_and_not_taken_for_an_address(url):
    with pytest.raises(ValueError, match=f"{url!r} is not the address of a store"):
        quoit.connect(url)


SUBSCRIBED = b"*3\r\n$9\r\nsubscribe\r\n$4\r\nnews\r\n:1\r\n"


def failures_of(db: Any) -> int:
    """How often the client has blamed a node. Each time, its other connections leave that node."""
    return sum(db.connection_pool.connection_kwargs["hosts"].failures.values())


@pytest.mark.skipif(redis.VERSION < (8, 2), reason="older releases do not return within a message")
def test_a_message_that_comes_in_parts_is_no_failure_of_its_node() -> None:
    node = FakeNode(SUBSCRIBED + SUBSCRIBED[:9])
    with quoit.connect(f"redis://{node.address}", protocol=2) as db, db.pubsub() as subscriber:
        subscriber.subscribe("news")
        assert subscriber.get_message(timeout=PATIENCE_S)
        assert subscriber.get_message(timeout=0.001) is None
        node.open[0].sendall(SUBSCRIBED[9:])
        assert subscriber.get_message(timeout=PATIENCE_S)
        assert failures_of(db) == 0


def test_closing_a_listener_is_no_failure_of_its_node() -> None:
    db = quoit.connect(f"redis://{FakeNode(SILENCE).address}")
    subscriber: Any = db.pubsub()
    subscriber.subscribe("news")
    connection = subscriber.connection
    read = connection._parser.read_response

    def close_and_read(*args: Any, **options: Any) -> Any:
        subscriber.close()  # As another thread would.
        return read(*args, **options)

    connection._parser.read_response = close_and_read
    with pytest.raises(redis.ConnectionError):
        connection.read_response(disconnect_on_error=False, push_request=True)
    assert failures_of(db) == 0


def test_closing_a_listener_for_asyncio_is_no_failure_of_its_node() -> None:
    async def main() -> None:
        db = quoit.connect_async(f"redis://{FakeNode(SILENCE).address}")
        subscriber: Any = db.pubsub()
        await subscriber.subscribe("news")
        read = subscriber.connection.read_response(disconnect_on_error=False, push_request=True)
        error, _ = await asyncio.gather(read, subscriber.aclose(), return_exceptions=True)
        assert isinstance(error, redis.ConnectionError)
        assert failures_of(db) == 0

    asyncio.run(main())


def test_a_listener_leaves_a_node_that_hangs_up(connect: Connect) -> None:
    first, second = FakeNode(HANG_UP, SUBSCRIBED), FakeNode(SUBSCRIBED)
    with connect(f"redis://{first.address},{second.address}", protocol=2).pubsub() as subscriber:
        subscriber.subscribe("news")
        subscriber.parse_response()
    assert second.names == [b"SUBSCRIBE"]


def test_a_connection_closes_although_its_node_does_not_confirm_that() -> None:
    async def main() -> None:
        url = f"redis://{FakeNode().address}"
        async with quoit.connect_async(url, single_connection_client=True) as db:
            connection: Any = db.connection
            # TLS waits like this for a node that stands still.
            connection._writer.wait_closed = asyncio.Event().wait
            connection.socket_connect_timeout = 0.001
            await connection.disconnect()
            assert not connection.is_connected

    asyncio.run(main())


@pytest.mark.parametrize(
    ("answer", "leaves"),
    [(HANG_UP, False), (SILENCE, True), (b"-CLUSTERDOWN no leader\r\n", True)],
)
def test_a_listener_follows_another_connection_only_if_its_node_may_be_stalled(
    answer: bytes, leaves: bool
) -> None:
    first, second = FakeNode(SUBSCRIBED, answer), FakeNode()
    url = f"redis://{first.address},{second.address}"
    with quoit.connect(url, protocol=2, single_connection_client=True) as db:
        subscriber: Any = db.pubsub()
        subscriber.subscribe("news")
        subscriber.parse_response()
        if answer == SILENCE:
            shorten_time_out(db.connection)
        other: Any = db.connection
        other.send_command("GET", "k")
        with pytest.raises(redis.RedisError):
            other.read_response()
        subscriber.connection.connect()  # As `listen` does before each message.
        assert subscriber.connection.port == (second if leaves else first).port


@pytest.mark.slow
def test_a_listener_stays_when_an_idle_monitor_times_out() -> None:
    first, second = FakeNode(SUBSCRIBED), FakeNode()
    with quoit.connect(f"redis://{first.address},{second.address}", protocol=2) as db:
        subscriber: Any = db.pubsub()
        subscriber.subscribe("news")
        subscriber.parse_response()
        with db.monitor() as monitor:
            shorten_time_out(monitor.connection)
            with pytest.raises(redis.TimeoutError):
                monitor.next_command()
        subscriber.connection.connect()
        assert subscriber.connection.port == first.port

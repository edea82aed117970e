"""The password and the authority of a command, which it needs for each of its connections."""

import os
import socket
import ssl
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
from cryptography.hazmat.primitives import serialization

from quoit.base.errors import UNREADABLE_TLS_FILE, BadRequest
from quoit.cli import clients
from quoit.cli.auto_join import placed
from quoit.cli.credentials import Credentials
from quoit.cli.main import dispatch
from quoit.cli.securing import protect
from quoit.runtime.authority import Authority
from quoit.runtime.tls import ANY_NODE

AUTHORITY = Authority(b"s" * 32, "test")
CA = AUTHORITY.certificate


@pytest.fixture
def piped():
    """Makes a path as a shell's `<(echo TEXT)` does."""
    opened = []

    def make(text):
        reading, writing = os.pipe()
        opened.append(reading)
        os.write(writing, text.encode())
        os.close(writing)
        return f"/dev/fd/{reading}"

    yield make
    for descriptor in opened:
        os.close(descriptor)


def test_a_password_from_a_pipe_serves_every_request(piped, monkeypatch):
    monkeypatch.setenv("QUOIT_PASSWORD_FILE", piped("word\n"))
    known = Credentials(password="of the node", directory="data")
    assert [known.login(), known.login()] == ["word", "word"]
    assert not known.is_owner


def test_an_authority_from_a_pipe_serves_every_thread(piped, monkeypatch):
    monkeypatch.setenv("QUOIT_CA", piped(CA))
    with ThreadPoolExecutor(8) as threads:
        assert set(threads.map(Credentials.authorities, [Credentials()] * 8)) == {CA}


def test_an_ordinary_file_is_read_again(tmp_path, monkeypatch):
    monkeypatch.setenv("QUOIT_PASSWORD_FILE", str(tmp_path / "password"))
    for word in ("old", "new"):
        (tmp_path / "password").write_text(word)
        assert Credentials().login() == word


def test_auto_join_cannot_take_its_secret_from_a_pipe(piped, tmp_path):
    values = {
        "auto_join": True, "plain": True, "host": "127.0.0.1", "data_dir": str(tmp_path),
        "peers": [f"{n}=127.0.0.{n}:7401" for n in (1, 2, 3)], "secret_file": piped("s" * 32),
    }  # fmt: skip
    with pytest.raises(BadRequest, match="use a file"):
        protect(placed(values), {})


def refuse_login(listener, context):
    """Serve one TLS connection, and answer its first command as a server with a password does."""
    listener.settimeout(30)
    with context.wrap_socket(listener.accept()[0], server_side=True) as connection:
        while data := connection.recv(4096):
            connection.sendall(b"-NOAUTH Authentication required.\r\n" * data.count(b"*"))


@pytest.mark.slow
@pytest.mark.parametrize("name", ["ca.der", "~/ca.pem", "pipe"])
def test_copy_accepts_the_same_authorities_as_other_commands(
    name, piped, tmp_path, monkeypatch, capsys
):
    (tmp_path / "ca.pem").write_text(CA)
    (tmp_path / "ca.der").write_bytes(ssl.PEM_cert_to_DER_cert(CA))
    (tmp_path / "server.pem").write_bytes(
        AUTHORITY.for_server(["127.0.0.1"], int(time.time()) + 3600)
    )
    monkeypatch.chdir(tmp_path)
    for variable in ("HOME", "XDG_STATE_HOME"):
        monkeypatch.setenv(variable, str(tmp_path))
    monkeypatch.setenv("QUOIT_CA", piped(CA) if name == "pipe" else name)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain("server.pem")
    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor() as threads:
        threads.submit(refuse_login, listener, context)
        url = f"rediss://127.0.0.1:{listener.getsockname()[1]}"
        dispatch(["copy", f"{url}/0", f"{url}/1"])
    assert "give passwords" in capsys.readouterr().err


def test_copy_reports_an_authority_without_a_certificate(piped, tmp_path, monkeypatch, capsys):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setenv("QUOIT_CA", piped("nothing"))
    with socket.create_server(("127.0.0.1", 0)) as listener:
        url = f"rediss://127.0.0.1:{listener.getsockname()[1]}"
        assert dispatch(["copy", f"{url}/0", f"{url}/1"]) == 3
    assert UNREADABLE_TLS_FILE in capsys.readouterr().err


@pytest.mark.parametrize("passphrase", ["right", "wrong"])
def test_the_passphrase_in_a_url_also_counts_with_a_named_authority(
    passphrase, piped, tmp_path, monkeypatch
):
    user = AUTHORITY.for_user("shop")
    locked = serialization.load_pem_private_key(user, None).private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.BestAvailableEncryption(b"right"),
    )
    (tmp_path / "shop.pem").write_bytes(user)
    (tmp_path / "shop.key").write_bytes(locked)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("QUOIT_CA", piped(CA))
    monkeypatch.setattr(clients, "known", Credentials())

    def handshake(*args, **kwargs):
        raise OSError("the key was loaded")

    monkeypatch.setattr(ssl.SSLContext, "wrap_socket", handshake)
    options = f"ssl_certfile=shop.pem&ssl_keyfile=shop.key&ssl_password={passphrase}"
    expected = "the key was loaded" if passphrase == "right" else UNREADABLE_TLS_FILE
    with socket.create_server(("127.0.0.1", 0)) as listener:
        client = clients.connect_url(f"rediss://127.0.0.1:{listener.getsockname()[1]}?{options}")
        with pytest.raises(redis.ConnectionError, match=expected):
            client.ping()


def test_a_password_among_the_options_of_a_url_can_get_the_user_of_the_environment(monkeypatch):
    monkeypatch.setenv("QUOIT_USER", "shop")
    monkeypatch.setenv("QUOIT_PASSWORD", "of the environment")
    with socket.create_server(("127.0.0.1", 0)) as listener:
        url = f"rediss://127.0.0.1:{listener.getsockname()[1]}?password=word&ssl_ca_certs=ca.pem"
        for connect, user in ((clients.connect_url, "shop"), (clients.connect_carefully, None)):
            options = connect(url).connection_pool.connection_kwargs
            assert (options.get("username"), options["password"]) == (user, "word")


@pytest.mark.parametrize(
    ("more", "connects"), [("771", True), ("772", False), ("772&ssl_ca_certs=ca.pem", False)]
)
def test_the_lowest_tls_version_in_a_url_counts(more, connects, tmp_path, monkeypatch):
    """771 stands for TLS 1.2, and 772 for 1.3."""
    if "ssl_min_version" not in redis.connection.URL_QUERY_ARGUMENT_PARSERS:
        pytest.skip("this redis-py cannot take the version from a URL")
    (tmp_path / "ca.pem").write_text(CA)
    (tmp_path / "node.pem").write_bytes(
        AUTHORITY.for_server(["127.0.0.1", ANY_NODE], int(time.time()) + 86400)
    )
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(clients, "known", Credentials(ca=CA))
    monkeypatch.setattr(clients, "look_here", lambda _: None)
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain("node.pem")
    server.maximum_version = ssl.TLSVersion.TLSv1_2
    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor() as pool:
        listener.settimeout(60)
        handshake = pool.submit(
            lambda: server.wrap_socket(listener.accept()[0], server_side=True).close()
        )
        options = f"socket_timeout=60&ssl_min_version={more}"
        client = clients.connect_url(f"rediss://127.0.0.1:{listener.getsockname()[1]}?{options}")
        with pytest.raises(redis.ConnectionError):
            client.ping()
        assert (handshake.exception() is None) == connects

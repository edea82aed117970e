"""Where the commands take the password from, and what they say when a node refuses it."""

import json
import socket
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

import pytest
import redis

from quoit.cli import bench, serve, server
from quoit.cli.clients import connect_url
from quoit.cli.main import dispatch

URL = "redis://127.0.0.1:7379/0"


@pytest.fixture
def word(tmp_path: Path) -> Path:
    path = tmp_path / "word"
    path.write_text("from the file\n")
    return path


@pytest.fixture(autouse=True)
def bare(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("QUOIT_PASSWORD", raising=False)
    monkeypatch.delenv("QUOIT_PASSWORD_FILE", raising=False)


def password_for(url: str) -> Any:
    return connect_url(url).connection_pool.connection_kwargs.get("password")


def test_the_url_wins_over_the_file_and_the_file_over_the_variable(
    monkeypatch: pytest.MonkeyPatch, word: Path
) -> None:
    assert not password_for(URL)
    monkeypatch.setenv("QUOIT_PASSWORD", "from the variable")
    assert password_for(URL) == "from the variable"
    monkeypatch.setenv("QUOIT_PASSWORD_FILE", str(word))
    assert password_for(URL) == "from the file"
    assert password_for("redis://:mine@127.0.0.1:7379/0") == "mine"
    monkeypatch.setenv("HOME", str(word.parent))
    monkeypatch.setenv("QUOIT_PASSWORD_FILE", f"~/{word.name}")
    assert password_for(URL) == "from the file"


class _Guarded(BaseHTTPRequestHandler):
    """An admin port with a password."""

    def do_GET(self) -> None:
        known = self.headers["Authorization"] == "Bearer from the file"
        self.send_response(200 if known else 401)
        self.end_headers()
        self.wfile.write(b"[]" if known else b"{}")

    def log_message(self, format: str, *args: Any) -> None:
        pass


@pytest.fixture
def admin() -> Iterator[str]:
    with HTTPServer(("127.0.0.1", 0), _Guarded) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        yield f"127.0.0.1:{server.server_port}"
        server.shutdown()
        thread.join()


def test_the_admin_port_gets_the_password_from_the_file(
    admin: str, monkeypatch: pytest.MonkeyPatch, word: Path, tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
) -> None:  # fmt: skip
    picture = ["ring", "show", "--svg", str(tmp_path / "ring.svg")]
    for words in (["job", "ls"], picture):
        assert dispatch([*words, "--admin", admin]) == 7
        error = capsys.readouterr().err
        assert "wrong or missing password" in error and "QUOIT_PASSWORD_FILE" in error
    monkeypatch.setenv("QUOIT_PASSWORD_FILE", str(word))
    for words in (["job", "ls"], picture):
        assert dispatch([*words, "--admin", admin]) == 0


def test_a_file_that_cannot_be_read_is_named(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    missing = str(tmp_path / "missing")
    monkeypatch.setenv("QUOIT_PASSWORD_FILE", missing)
    for words in (["kv", "get", "a"], ["bench"], ["job", "ls"], ["top", "--once"]):
        assert dispatch(words) == 7
        error = capsys.readouterr().err
        assert f"cannot read QUOIT_PASSWORD_FILE {missing}: No such file" in error


@pytest.mark.parametrize("words", [["kv", "get", "a"], ["bench"]])
def test_an_error_does_not_show_the_password(
    words: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    assert dispatch([*words, "--url", "redis://:hidden/x@127.0.0.1:1/0"]) != 0
    assert "hidden" not in capsys.readouterr().err
    assert dispatch([*words, "--url", "redis://:hidden@127.0.0.1:1/0"]) == 3
    error = capsys.readouterr().err
    assert "redis://127.0.0.1:1/0" in error and "hidden" not in error


@pytest.mark.parametrize("text", ["Authentication required.", "invalid username-password pair"])
def test_kv_says_how_to_give_a_password(
    text: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def refuse(*_: Any) -> None:
        raise redis.AuthenticationError(text)

    monkeypatch.setattr("quoit.cli.server.call", refuse)
    assert dispatch(["kv", "get", "a", "--json"]) == 7
    error = json.loads(capsys.readouterr().err)["error"]
    assert error["message"] == "wrong or missing password"
    assert "QUOIT_PASSWORD_FILE" in error["hint"] and "redis://:PASSWORD@" in error["hint"]


def test_a_backup_without_a_password_says_so_in_plain_words(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    def refuse(*_: Any) -> None:
        raise redis.AuthenticationError(
            "HELLO must be called with the client already authenticated"
        )

    monkeypatch.setattr("quoit.cli.any_node.AnyNode.execute_command", refuse)
    assert dispatch(["backup", "create", str(tmp_path), "--json"]) == 7
    error = json.loads(capsys.readouterr().err)["error"]
    assert error["message"] == "wrong or missing password"
    assert "QUOIT_PASSWORD_FILE" in error["hint"]


@pytest.mark.parametrize(
    "address",
    [
        "redis://:hunter2@127.0.0.1:{}/0",
        "http://ada:hunter2@127.0.0.1:{}",
        "ada:hunter2@127.0.0.1:{}",
        "redis://127.0.0.1:{}/0?password=a@hunter2",
    ],
)
@pytest.mark.parametrize(
    "words",
    ["status --admin", "top --admin", "shard ls --admin", "node ls --admin", "kv get k --url",
     "status", "serve --join"],
)  # fmt: skip
def test_no_error_repeats_the_password_in_an_address(
    words: str, address: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
) -> None:  # fmt: skip
    asked = []

    def unknown(host: str, *_: object) -> None:
        asked.append(host)
        raise socket.gaierror

    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(socket, "getaddrinfo", unknown)
    monkeypatch.setattr(serve, "open_ports", lambda settings, values: (settings, {}))
    assert dispatch([*words.split(), address.format(7400)]) != 0
    assert "hunter2" not in f"{capsys.readouterr()} {asked}"


def test_bench_does_not_measure_with_a_password_that_no_longer_works(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def refuse(*_: object) -> None:
        raise redis.AuthenticationError

    client = redis.Redis()
    monkeypatch.setattr(client, "execute_command", refuse)
    monkeypatch.setattr(server, "connect_url", lambda url: client)
    # Other commands go on through the socket in the node's directory.
    monkeypatch.setattr(server.Server, "_own_node", lambda self: "memory:bench")
    monkeypatch.setattr(bench, "_phase", lambda *_: {})
    assert dispatch(["bench", "--json"]) == 7


@pytest.mark.parametrize("inner", ["", "sealed"])
def test_the_directory_of_a_machine_leads_to_a_worker_that_runs(inner: str, tmp_path: Path) -> None:
    """The first one may have been removed, and `--data-dir` is the way to replace a forgotten password."""
    machine = tmp_path / inner
    for name in ("worker-2", "worker-3"):
        (machine / name).mkdir(parents=True)
        (machine / name / "node.json").touch()
    assert server._node_in(str(tmp_path)) == f"file://{machine}/worker-2"
    (machine / "worker-3.ready").touch()
    assert server._node_in(str(tmp_path)) == f"file://{machine}/worker-3"


@pytest.mark.parametrize("words", ["status", "top --once", "shard ls", "shard leader 0 --to n1"])
def test_a_missing_right_has_its_exit_code(
    words: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def answer(admin: str, path: str, *_: Any, **__: Any) -> tuple[int, bytes]:
        if "leader" in words and path == "/v1/status":
            shard = b'{"id": 0, "replicas": [1], "learners": []}'
            return 200, b'{"shards": [%b], "peers": [{"id": 1, "name": "n1"}]}' % shard
        return 403, b'{"error": {"code": "FORBIDDEN", "message": "this needs a rule"}}'

    monkeypatch.setattr("quoit.cli.admin_client._request", answer)
    assert dispatch([*words.split(), "--admin", "127.0.0.1:1"]) == 7
    assert capsys.readouterr().err == "quoit: this needs a rule\n"


@pytest.mark.parametrize(
    "url", ["redis://:ses@me 1@a.test:1/0", "rediss://a.test:1/0?password=ses@me"]
)
@pytest.mark.parametrize("words", [("contract", "test", "URL", "rules.lua"), ("repair", "URL")])
def test_an_address_in_the_place_of_a_file_is_shown_without_its_password(
    words: tuple[str, ...], url: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert dispatch([url if word == "URL" else word for word in words]) == 4
    said = capsys.readouterr().err
    assert "redis" in said and "ses" not in said and "me 1" not in said


@pytest.mark.parametrize("url", ["redis://127.0.0.1:1;password=secret", "a:1,Password=secret"])
def test_a_password_among_the_hosts_is_not_shown(
    url: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert dispatch(["kv", "get", "key", "--url", url]) == 2
    assert "secret" not in capsys.readouterr().err


def test_a_password_without_a_host_is_not_shown(capsys: pytest.CaptureFixture[str]) -> None:
    assert dispatch(["kv", "get", "key", "--url", "redis://:secret"]) == 2
    assert "secret" not in capsys.readouterr().err


@pytest.mark.parametrize(
    "rest",
    [
        ":secret",
        "a?Password=secret",
        "a?password=x)secret",
        ":x secret@a",
    ],
)
def test_an_unexpected_argument_is_shown_without_its_password(
    rest: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert dispatch(["kv", "get", "key", f"redis://{rest}"]) == 2
    assert "secret" not in capsys.readouterr().err


@pytest.mark.parametrize("option", ["", "--url="])
def test_an_address_in_the_place_of_the_command_is_shown_without_its_password(
    option: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert dispatch([f"{option}redis://:secret@a:1", "kv", "get", "key"]) == 2
    assert f"there is no command '{option}redis://a:1'" in capsys.readouterr().err


@pytest.mark.parametrize("surplus", [["secret"], ["redis://:x", "secret@a"], ["secret", "--json"]])
def test_surplus_arguments_are_not_repeated(
    surplus: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    assert dispatch(["user", "password", "alice", *surplus]) == 2
    said = capsys.readouterr().err
    assert "secret" not in said and "the usage is: quoit user password [OPTIONS]" in said


@pytest.mark.parametrize("password", ["x secret", "x\\ 'secret\""])
@pytest.mark.parametrize(("scheme", "user"), [("redis://", ""), ("", "alice")])
def test_a_misplaced_address_with_a_space_is_shown_without_its_password(
    scheme: str, user: str, password: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert dispatch(["kv", f"{scheme}{user}:{password}@a:1"]) == 2
    said = capsys.readouterr().err
    assert "secret" not in said and f"{scheme}a:1" in said

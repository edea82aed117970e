"""Commands answer odd values with a result or a message, and never with a traceback."""

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

import quoit
from quoit.cli import server, settings
from quoit.cli.clients import connect_url
from quoit.cli.cluster import LocalCluster
from quoit.cli.main import dispatch
from tests.unit.cli.served import Served

NOT_UTF8 = os.fsdecode(b"a\xffb")


@pytest.fixture(autouse=True)
def store(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> str:
    """The address of the store that the commands use."""
    url = f"memory:{tmp_path}"
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(server, "connect_url", lambda _: quoit.connect(url))
    return url


@pytest.fixture(scope="module")
def admin() -> Iterator[str]:
    served = Served()
    yield served.admins[1]
    served.stop()


def test_a_key_need_not_be_utf8(store: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert dispatch(["kv", "put", NOT_UTF8, "v"]) == 0
    assert quoit.connect(store).keys() == [b"a\xffb"]
    for verb in ("get", "scan", "del"):
        assert dispatch(["kv", verb, NOT_UTF8]) == 0
    assert capsys.readouterr().out == "va\\xffb\n"


def test_a_password_need_not_be_utf8(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("QUOIT_PASSWORD", NOT_UTF8)
    assert connect_url("unix:///none").connection_pool.connection_kwargs["password"] == b"a\xffb"


def test_the_url_of_a_program_suits_the_commands() -> None:
    pool = connect_url("unix:///none?wait=3&max_age=1&decode_responses=1").connection_pool
    assert pool.make_connection().encoder.decode(b"v") == b"v"


def test_an_unknown_option_of_a_url_is_wrong_usage(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "connect_url", connect_url)
    assert dispatch(["kv", "get", "k", "--url", "unix:///none?x=1"]) == 2


@pytest.mark.parametrize(
    ("words", "code"),
    [
        ("kv put k v --ttl inf", 2),
        ("kv put k v --ttl 1e308", 2),
        ("top --once --interval inf", 2),
        (f"status --admin 127.0.0.1:{10**30}", 3),
        (f"node info {NOT_UTF8}", 4),
        (f"node drain {NOT_UTF8}", 4),
        (f"serve --log-level {NOT_UTF8}", 2),
        (f"serve --name {NOT_UTF8}", 2),
        (f"serve --cluster-id {NOT_UTF8}", 2),
        ("serve --listen a..b --password p", 1),
        (f"serve --data-dir {'x' * 300}", 1),
        ("serve --data-dir=", 2),
        (f"repair {'x' * 300}", 4),
    ],
    ids=lambda value: ascii(value)[:40],
)
def test_an_odd_value_is_refused_with_a_message(
    words: str, code: int, admin: str, monkeypatch: pytest.MonkeyPatch,
    capfd: pytest.CaptureFixture[str],
) -> None:  # fmt: skip
    monkeypatch.setenv("QUOIT_ADMIN", admin)
    assert dispatch(words.split()) == code
    assert capfd.readouterr().err.startswith("quoit: ")


@pytest.mark.parametrize(("words", "code"), [(["dead_after_s", ""], 2), (["", "1"], 4)])
def test_an_empty_word_does_not_pass_for_a_changed_setting(
    words: list[str], code: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(settings, "ask_cluster", lambda *_, **__: {"dead_after_s": 600})
    assert dispatch(["settings", *words]) == code


@pytest.mark.parametrize(
    "content", [b"[]", b'{"nodes": 3}', b'{"nodes": [{"name": "a"}]}', b"\xff"]
)
@pytest.mark.parametrize("verb", ["start", "stop"])
def test_the_cluster_json_of_another_program_is_refused(
    verb: str, content: bytes, capsys: pytest.CaptureFixture[str]
) -> None:
    Path("cluster.json").write_bytes(content)
    assert dispatch(["local", verb, "--dir", "."]) != 0
    assert "cluster.json" in capsys.readouterr().err
    assert os.listdir() == ["cluster.json"]


def test_a_local_node_is_found_in_a_directory_that_is_not_utf8(tmp_path: Path) -> None:
    data = str(tmp_path / NOT_UTF8)
    words = [sys.executable, "-c", "print(flush=True); input()", data]
    with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        process.stdout.readline()
        try:
            assert LocalCluster(tmp_path).running({"pid": process.pid, "data": data})
        finally:
            process.kill()


@pytest.mark.parametrize("name", ["data_dir", "password_file", "key_file", "key_command"])
def test_a_path_with_a_null_character_is_refused(
    name: str, capsys: pytest.CaptureFixture[str]
) -> None:
    Path("quoit.toml").write_text(f'{name} = "a\\u0000b"\n')
    assert dispatch(["serve", "--config", "quoit.toml"]) == 2
    assert f"{name} must not contain a null character" in capsys.readouterr().err

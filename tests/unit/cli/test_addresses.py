"""Commands understand the address of a store as programs do."""

import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
import redis

from quoit.cli import clients, server
from quoit.cli.clients import connect_carefully, connect_url
from quoit.cli.main import dispatch
from quoit.client.place import parse
from quoit.copying.store import Store
from tests.contracts.shop import STOCK


@pytest.fixture(autouse=True)
def open_ports(monkeypatch: pytest.MonkeyPatch) -> Iterator[list[int]]:
    """The ports that accept connections. Nothing really connects."""
    ports: list[int] = []
    monkeypatch.setattr(clients, "_accepts", lambda host, port: port in ports)
    monkeypatch.setattr(clients, "_needs_tls", lambda host, port: False)
    monkeypatch.setattr(clients, "known", Mock(authorities=str))
    yield ports


@pytest.mark.parametrize(
    ("url", "ports", "chosen"),
    [
        ("redis://both", [6379, 7379], 7379),
        ("redis://:a%3A1@neither/2?db=2", [], 7379),
        ("redis://[::5]/0", [7379], 7379),
        ("redis://other", [6379], 6379),
        ("redis://named:6379", [6379, 7379], 6379),
        ("redis://:6380", [7379], 6380),
    ],
)
def test_a_host_without_a_port_means_quoit_before_redis(
    url: str, ports: list[int], chosen: int, open_ports: list[int],
    capsys: pytest.CaptureFixture[str],
) -> None:  # fmt: skip
    open_ports += ports
    for _ in range(2):
        assert connect_url(url).connection_pool.connection_kwargs["port"] == chosen
    assert capsys.readouterr().err.count("6379") == (url == "redis://other")


@pytest.mark.parametrize("store", ["redis://one:1,two:1/3", "file:unused"])
def test_long_work_ignores_the_options_of_programs(store: str) -> None:
    pool = connect_carefully(f"{store}?decode_responses=1&db=3&max_age=5").connection_pool
    options = pool.connection_kwargs
    assert options["db"] == 3 and not {"decode_responses", "max_age"} & set(options)


def test_the_name_of_a_database_need_not_be_utf8(quoit_memory: Any, tmp_path: Path) -> None:
    pytest.importorskip("apsw")
    file, url = str(tmp_path / "file"), ["--url", quoit_memory.url]
    assert dispatch(["sql", "shop", "create table t(x)", *url]) == 0
    assert dispatch(["sql", "export", "shop", file, *url]) == 0
    assert dispatch(["sql", "import", "a\udcff", file, *url]) == 0
    assert dispatch(["sql", "export", "a\udcff", file, "--replace", "--json", *url]) == 0
    assert quoit_memory.client().get(b"a\xff") == Path(file).read_bytes()


@pytest.mark.parametrize("error", [ValueError, TypeError])
def test_a_reply_that_cannot_be_read_is_not_the_fault_of_the_address(
    error: type[Exception], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Wrong usage would mean that nothing was sent."""

    def answer(name: str, *_: Any) -> None:
        if name != "PING":
            raise error("odd reply")

    monkeypatch.setattr(server, "connect_url", lambda url: Mock(execute_command=answer))
    assert dispatch(["kv", "del", "k", "--url", "unix:///unused"]) == 1
    said = capsys.readouterr().err
    assert "odd reply" in said and "may have" in said and "not an address" not in said


def test_a_store_in_memory_is_called_unreachable_rather_than_misspelled(capsys):
    assert dispatch(["kv", "get", "k", "--url", "memory:"]) == 2
    assert "only inside its program" in capsys.readouterr().err


@pytest.mark.parametrize("hosts", ["one", "one:1", "one:1,[::2]:1"])
@pytest.mark.parametrize("password", ["a[b", "]", "[x]", "a@[b", "\N{ACCOUNT OF}", "é%5B"])
def test_commands_read_a_password_as_programs_do(password: str, hosts: str) -> None:
    url = f"redis://shop:{password}@{hosts}/2"
    options = connect_url(url).connection_pool.connection_kwargs
    assert {name: options[name] for name in ("username", "password", "db")} == parse(url).options


@pytest.mark.parametrize("url", ["redis://:a[b@one:1", "redis://one:1,[::2]:1"])
def test_a_wrong_password_is_reported_for_every_form_of_address(
    url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(server, "call", Mock(side_effect=redis.AuthenticationError))
    assert dispatch(["kv", "get", "k", "--url", url]) == 7


@pytest.mark.parametrize("command", ["contract test x.lua", "contract ls --url", "kv scan --url"])
def test_a_command_that_only_reads_warns_if_a_directory_has_no_store(
    command: str, quoit_memory: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:  # fmt: skip
    """The empty store that a mistyped address creates would pass for the real one."""
    monkeypatch.setattr(server, "connect_carefully", lambda url: quoit_memory.client())
    monkeypatch.chdir(tmp_path)
    Path("x.lua").write_text(STOCK)
    Path("data/log").mkdir(parents=True)
    for name in ("data", "dtaa"):
        assert dispatch([*command.split(), f"file:{name}"]) == 0
        assert ("no store" in capsys.readouterr().err) == (name == "dtaa")


@pytest.mark.slow
def test_a_backup_of_a_directory_ignores_the_options_of_programs(tmp_path: Path) -> None:
    url = f"file:{tmp_path / 'data'}?idle_s=1&decode_responses=true"
    assert dispatch(["kv", "put", "k", "v", "--url", url]) == 0
    assert dispatch(["backup", "create", str(tmp_path / "backups"), "--url", url]) == 0


@pytest.fixture
def behind_a_link(tmp_path: Path) -> str:
    """An address of the missing store ./data. The system takes its path for the store releases/data."""
    (tmp_path / "releases" / "one").mkdir(parents=True)
    (tmp_path / "releases" / "data" / "log").mkdir(parents=True)
    (tmp_path / "current").symlink_to("releases/one")
    return f"file:{tmp_path}/current/../data?idle_s=1"


def test_a_backup_looks_for_the_store_where_the_client_would_open_it(
    behind_a_link: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """It would otherwise create an empty store, and its backups would look fine."""
    assert dispatch(["backup", "create", str(tmp_path / "backups"), "--url", behind_a_link]) != 0
    assert f"there is no store in {tmp_path / 'data'}" in capsys.readouterr().err
    assert not (tmp_path / "data").exists()


def test_a_copy_checks_and_names_the_store_that_the_client_would_open(
    behind_a_link: str, tmp_path: Path
) -> None:
    assert Store(behind_a_link, "target").directory == str(tmp_path.resolve() / "data")


@pytest.mark.parametrize("option", ["x=1", "ssl_ca_certs=ca.pem"])
def test_a_backup_refuses_an_unfit_option_as_wrong_usage(option: str, tmp_path: Path) -> None:
    place = tmp_path / "backups"
    assert dispatch(["backup", "create", str(place), "--url", f"redis://one:1?{option}"]) == 2
    assert not place.exists()


@pytest.mark.slow
def test_an_address_in_the_place_of_a_name_gets_a_warning(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    pytest.importorskip("apsw")
    monkeypatch.chdir(tmp_path)
    address, url = "redis://:secret@host", ["--url", "file:data?idle_s=1"]
    for words in (
        ["sql", address, "create table t(x)", *url],
        ["sql", "import", address, "missing", *url],
        ["backup", "restore", ".", address],
    ):
        dispatch(words)
        warning = capsys.readouterr().err.splitlines()[0]
        assert "warning: redis://host is taken as the name" in warning


def test_a_plain_path_gets_the_hint_to_write_file(capsys):
    assert dispatch(["kv", "get", "a", "--url", "./data"]) == 2
    assert "file:./data" in capsys.readouterr().err


@pytest.mark.parametrize("command", ["status", "top", "shard info 0", "node ls"])
def test_the_address_of_a_view_of_the_console_names_its_admin_port(
    command: str, capsys: pytest.CaptureFixture[str]
) -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        admin = f"http://127.0.0.1:{closed.getsockname()[1]}"
        assert dispatch([*command.split(), "--admin", f"{admin}/#data/a:1"]) == 3
    said = capsys.readouterr().err
    assert f"no node answers at {admin}: " in said and "not an address" not in said

"""Which directory an address means after the program has changed its working directory or a symbolic link."""

from collections.abc import Iterator
from pathlib import Path

import pytest

import quoit.sql
from quoit.client.directory import _module_path
from quoit.client.place import absolute, parse
from tests.known_limits import beyond
from tests.sql.conftest import column, remote_of


def test_an_absolute_address_needs_no_working_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    address = f"file:{tmp_path}/data"
    first = quoit.sql.connect(address, "shop")
    (tmp_path / "release").mkdir()
    monkeypatch.chdir(tmp_path / "release")
    (tmp_path / "release").rmdir()
    assert remote_of(quoit.sql.connect(address, "shop")) is remote_of(first)


@pytest.mark.parametrize("name", ["a?b", "a%20b", "a b#ü", "a\udcff"])
def test_the_working_directory_may_have_any_name(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    (tmp_path / name).mkdir()
    monkeypatch.chdir(tmp_path / name)
    place = parse(absolute("file:./my%20data?db=2"))
    assert (place.name, place.options) == (str(tmp_path / name / "my data"), {"db": 2})


def test_a_server_gets_its_modules_without_a_working_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "release").mkdir()
    with monkeypatch.context() as patch:
        patch.chdir(tmp_path / "release")
        (tmp_path / "release").rmdir()
        patch.setattr("sys.path", ["", ".", "/packages"])
        found = _module_path()
    assert found == "/packages"


@pytest.fixture
def link(tmp_path: Path) -> Iterator[Path]:
    """A link to a running store. Its server was started by the real path, so it ignores the link."""
    (tmp_path / "current").symlink_to("old")
    (tmp_path / "new").mkdir()
    with quoit.connect(address_of(tmp_path / "old")) as client:
        client.ping()
        yield tmp_path / "current"


def address_of(directory: Path) -> str:
    return f"file:{directory}?idle_s=1&wait=120"


def insert(directory: Path, value: int) -> quoit.sql.Connection:
    """Insert a row with a new connection, and return that."""
    con = quoit.sql.connect(address_of(directory), "shop", 120)
    con.executescript(f"create table if not exists t(x); insert into t values ({value})")
    return con


@pytest.mark.real
@pytest.mark.slow
def test_the_connections_of_a_thread_agree_after_a_link_has_changed(link: Path) -> None:
    """A pool uses old and new connections in turn, so each store would get a part of the rows."""
    first = insert(link, 1)
    link.unlink()
    link.symlink_to("new")
    second = insert(link, 2)
    with remote_of(first).client, remote_of(second).client:
        assert column(first) == column(second)


@pytest.mark.real
@pytest.mark.slow
@pytest.mark.parametrize(
    "name", ["new", beyond("the driver stays connected to the link's old target", "current")]
)
def test_a_new_connection_reaches_the_new_target_of_a_link(link: Path, name: str) -> None:
    first = insert(link, 1)
    with remote_of(first).client:
        first.close()
        link.unlink()
        link.symlink_to("new")
        second = insert(link.with_name(name), 2)
        with remote_of(second).client:
            assert column(second) == [2]

"""Which directory an address means after the program has changed its working directory."""

from pathlib import Path

import pytest

import quoit.sql
from quoit.client.directory import _module_path
from quoit.client.place import absolute, parse
from tests.sql.conftest import remote_of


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


@pytest.mark.real
@pytest.mark.slow
def test_a_new_connection_follows_a_link_that_has_changed(tmp_path: Path) -> None:
    link, tables = tmp_path / "current", []
    for name in "old", "new":
        (tmp_path / name).mkdir()
        link.unlink(missing_ok=True)
        link.symlink_to(name)
        con = quoit.sql.connect(f"file:{link}?idle_s=1&wait=120", "shop", 120)
        con.execute(f"create table {name}(x)")
        tables.append((con.execute("select name from sqlite_master").fetchall(), remote_of(con)))
        con.close()
    for _, remote in tables:
        remote.client.close()
    assert [names for names, _ in tables] == [[("old",)], [("new",)]]

"""`file:./data` means the working directory at the time of `quoit.connect`."""

from pathlib import Path
from typing import Any

import pytest

import quoit
from tests.known_limits import beyond


@pytest.mark.slow
@pytest.mark.parametrize("connect", [quoit.connect, quoit.connect_async])
def test_a_later_connection_goes_to_the_same_store(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, connect: Any
) -> None:
    monkeypatch.chdir(tmp_path)
    pool = connect("file:./data").connection_pool
    monkeypatch.chdir(tmp_path.parent)
    assert pool.make_connection().directory == tmp_path.resolve() / "data"


@pytest.mark.parametrize("connect", [quoit.connect, quoit.connect_async])
@pytest.mark.parametrize(
    "option", ["{}/other", beyond("each connection resolves a relative path anew", "other")]
)
def test_the_option_directory_names_one_store_only_with_an_absolute_path(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, connect: Any, option: str
) -> None:
    monkeypatch.chdir(tmp_path)
    pool = connect("file:./data", directory=option.format(tmp_path)).connection_pool
    first = pool.make_connection()
    monkeypatch.chdir(tmp_path.parent)
    assert pool.make_connection().directory == first.directory


@pytest.mark.parametrize(
    "names",
    [("%C3%BC", "%C3%A4"), beyond("escapes that are not UTF-8 become U+FFFD", ("%FF", "%FE"))],
)
def test_different_escapes_name_different_directories(tmp_path: Path, names: Any) -> None:
    pools = [quoit.connect(f"file:{tmp_path}/a{name}").connection_pool for name in names]
    first, second = (pool.make_connection().directory for pool in pools)
    assert first != second

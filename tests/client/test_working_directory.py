"""`file:./data` means the working directory at the time of `quoit.connect`."""

from pathlib import Path
from typing import Any

import pytest

import quoit


@pytest.mark.slow
@pytest.mark.parametrize("connect", [quoit.connect, quoit.connect_async])
def test_a_later_connection_goes_to_the_same_store(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, connect: Any
) -> None:
    monkeypatch.chdir(tmp_path)
    pool = connect("file:./data").connection_pool
    monkeypatch.chdir(tmp_path.parent)
    assert pool.make_connection().directory == tmp_path.resolve() / "data"

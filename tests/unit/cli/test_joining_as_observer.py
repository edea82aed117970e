"""A node has got its number, but stops before it hears from the others. Then it starts with --observer."""

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from quoit.base.errors import BadRequest
from quoit.cli import join
from quoit.cli.config import ServeConfig
from tests.unit.cli.served import Served

Start = Callable[..., ServeConfig]


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Start]:
    served = Served()

    def run(**options: Any) -> ServeConfig:
        options.setdefault("join", served.admins[1])
        return join.joined(ServeConfig(data_dir=str(tmp_path), node_id=0, secret="test", **options))

    yield run
    served.stop()


def test_a_node_that_has_joined_as_a_voter_does_not_start_as_an_observer(start: Start) -> None:
    start()
    with pytest.raises(BadRequest, match="cannot become an observer"):
        start(observer=True)
    with pytest.raises(BadRequest, match="cannot become an observer"):
        start(observer=True, join="")


def test_an_observer_starts_again_and_warns_if_nobody_confirms_its_role(
    start: Start, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def refuse(admin: str, path: str) -> None:
        raise ConnectionRefusedError

    # The level of these nodes is too low for a real observer.
    number = start().node_id
    monkeypatch.setattr(join, "ask", lambda admin, path: {"record": {"observer": True}})
    assert start(observer=True).node_id == number
    assert "--observer" not in capsys.readouterr().err
    monkeypatch.setattr(join, "ask", refuse)
    assert start(observer=True).node_id == number
    assert "--observer" in capsys.readouterr().err

"""A node has got its number, but stops before it hears from the others. Then it starts with --observer."""

from collections.abc import Callable, Iterator
from contextlib import nullcontext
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


@pytest.mark.slow
def test_a_node_that_has_joined_as_a_voter_does_not_start_as_an_observer(start: Start) -> None:
    start()
    with pytest.raises(BadRequest, match="cannot become an observer"):
        start(observer=True)
    with pytest.raises(BadRequest, match="cannot become an observer"):
        start(observer=True, join="")


@pytest.mark.slow
def test_an_observer_starts_again_and_warns_if_nobody_confirms_its_role(
    start: Start, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def refuse(admin: str, path: str) -> None:
        raise ConnectionRefusedError

    # The level of these nodes is too low for a real observer.
    config = start()
    number = config.node_id
    answer = join.ask(config.join, f"/v1/nodes/{number}")
    answer["record"]["observer"] = True
    monkeypatch.setattr(join, "ask", lambda admin, path: answer)
    assert start(observer=True).node_id == number
    assert "--observer" not in capsys.readouterr().err
    monkeypatch.setattr(join, "ask", refuse)
    assert start(observer=True).node_id == number
    assert "--observer" in capsys.readouterr().err


@pytest.mark.slow
@pytest.mark.parametrize("observer", [False, True])
def test_a_node_of_another_cluster_with_the_same_number_does_not_decide_the_role(
    start: Start, monkeypatch: pytest.MonkeyPatch, observer: bool
) -> None:
    config = start()
    own = join.ask(config.join, f"/v1/nodes/{config.node_id}")["record"] | {"observer": observer}
    foreign = own | {"observer": not observer, "peer_port": 1, "request": ""}
    monkeypatch.setattr(
        join, "ask", lambda admin, path: {"record": foreign if admin == "other.test:1" else own}
    )
    with nullcontext() if observer else pytest.raises(BadRequest, match="cannot become"):
        start(observer=True, join="other.test:1")


@pytest.mark.slow
@pytest.mark.parametrize("changed", [{"peer_port": 1}, {"request": ""}])
def test_a_voter_knows_its_entry_by_its_request_or_by_its_address(
    start: Start, monkeypatch: pytest.MonkeyPatch, changed: dict[str, Any]
) -> None:
    config = start()
    own = join.ask(config.join, f"/v1/nodes/{config.node_id}")["record"] | changed
    monkeypatch.setattr(join, "ask", lambda admin, path: {"record": own})
    with pytest.raises(BadRequest, match="cannot become an observer"):
        start(observer=True)

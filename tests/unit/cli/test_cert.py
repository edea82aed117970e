"""`quoit cert`, without a node."""

from typing import Any

import pytest

from quoit.cli import cert
from quoit.cli.main import dispatch


@pytest.mark.parametrize("verb", ["ca", "client shop"])
@pytest.mark.parametrize(
    ("words", "asked"),
    [
        ("--admin front:1 {}", "front:1"),
        ("{} --admin back:1", "back:1"),
        ("--admin front:1 {} --admin back:1", "back:1"),
        ("{}", "variable:1"),
    ],
)
def test_the_flag_counts_before_the_variable_wherever_it_stands(
    verb: str, words: str, asked: str, monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:  # fmt: skip
    def answer(admin: str, *_: Any, **__: Any) -> dict[str, str]:
        return {"pem": admin}

    monkeypatch.setenv("QUOIT_ADMIN", "variable:1")
    monkeypatch.setattr(cert, "ask_cluster", answer)
    assert dispatch(["cert", *words.format(verb).split()]) == 0
    assert capsys.readouterr().out == asked

"""QUOIT_USER without a password."""

from types import SimpleNamespace

import pytest

from quoit.cli import main


@pytest.mark.parametrize(
    ("words", "variables", "warns"),
    [
        ("status", {"USER": "shop"}, True),
        ("kv get k", {"USER": "shop", "PASSWORD": ""}, True),
        ("status", {}, False),
        ("status", {"USER": "default"}, False),
        ("status", {"USER": "shop", "PASSWORD": "word"}, False),
        ("status", {"USER": "shop", "PASSWORD_FILE": "unread"}, False),
        ("--json status", {"USER": "shop"}, False),
        ("serve", {"USER": "shop"}, False),
    ],
)
def test_a_command_warns_and_still_runs(words, variables, warns, monkeypatch, capsys):
    for name in ("USER", "PASSWORD", "PASSWORD_FILE"):
        monkeypatch.delenv(f"QUOIT_{name}", raising=False)
    for name, value in variables.items():
        monkeypatch.setenv(f"QUOIT_{name}", value)
    monkeypatch.setattr(main, "import_module", lambda name: SimpleNamespace(main=lambda rest: 42))
    assert main.dispatch(words.split()) == 42
    assert ("QUOIT_USER" in capsys.readouterr().err) == warns

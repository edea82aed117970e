"""Clients choose the names of keys, and operators look at them on a terminal."""

import sys

import pytest

from quoit.cli import server
from quoit.cli.main import dispatch
from tests.contracts.shop import STOCK

KEY = "stock:thé\x1b[2J\nfake\x9b"
ESCAPED = r"stock:thé\x1b[2J\nfake\x9b"


@pytest.fixture
def db(quoit_memory, monkeypatch):
    monkeypatch.setattr(server, "connect_carefully", lambda url: quoit_memory.client())
    quoit_memory.client().set(KEY, -3)
    return quoit_memory.client()


@pytest.mark.parametrize(
    ("is_terminal", "shown"), [(True, ESCAPED), (False, KEY)], ids=["terminal", "pipe"]
)
def test_scan_escapes_control_characters_only_on_a_terminal(
    db, tmp_path, monkeypatch, capsys, is_terminal, shown
):
    monkeypatch.setattr(sys.stdout, "isatty", lambda: is_terminal)
    assert dispatch(["kv", "scan", "--url", f"file:{tmp_path}"]) == 0
    assert capsys.readouterr().out == f"{shown}\n"


def test_a_refused_key_cannot_steer_the_terminal(db, tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    (tmp_path / "shop.lua").write_text(STOCK)
    assert dispatch(["contract", "test", str(tmp_path / "shop.lua"), f"file:{tmp_path}"]) == 1
    assert capsys.readouterr().out.startswith(f"{ESCAPED}: REFUSED")


def test_the_pattern_of_a_contract_cannot_steer_the_terminal(db, tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    db.function_load(STOCK.replace("stock:*", r"stock:\027[2J"))
    assert dispatch(["contract", "ls", "--url", f"file:{tmp_path}"]) == 0
    assert r"stock:\x1b[2J" in capsys.readouterr().out

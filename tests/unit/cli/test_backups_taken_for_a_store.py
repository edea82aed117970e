"""What commands say if they are given a directory of backups in the place of a store."""

import pytest

from quoit.cli import process, serve
from quoit.cli.main import dispatch


@pytest.fixture
def backups(tmp_path):
    place = tmp_path / "backups"
    place.mkdir()
    (place / "store").touch()
    (place / "at-1799085204489000").touch()
    return place


def test_a_client_command_only_advises_a_restore(backups, capsys):
    assert dispatch(["kv", "get", "a", "--url", f"file:{backups}"]) == 3
    [line] = capsys.readouterr().err.splitlines()
    assert f"quoit backup restore {backups} NEW_DIRECTORY" in line


def test_a_restore_with_swapped_arguments_names_their_order(backups, tmp_path, capsys):
    assert dispatch(["backup", "restore", str(tmp_path / "new"), str(backups)]) == 5
    assert f"come first: quoit backup restore {backups} NEW_DIRECTORY" in capsys.readouterr().err


@pytest.mark.slow
def test_a_node_says_that_it_does_not_use_the_backups_in_its_directory(
    backups, monkeypatch, capsys
):
    monkeypatch.setattr(serve, "open_ports", lambda settings, values: (settings, {}))
    monkeypatch.setattr(process, "run_node", lambda *_: 0)
    assert dispatch(["serve", "--data-dir", str(backups), "--if-empty", "create"]) == 0
    assert "has backups, but this node begins empty" in capsys.readouterr().err

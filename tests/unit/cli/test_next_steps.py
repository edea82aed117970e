"""An error leads to a next step that works as it is printed."""

import pytest

from quoit.cli import backup, node, shard, status
from quoit.cli.shared import NOT_FOUND, USAGE

ADMIN = "127.0.0.1:1"


@pytest.fixture(autouse=True)
def no_shards(monkeypatch):
    monkeypatch.setattr(shard, "fetch_status", lambda admin: {"shards": [], "peers": []})
    monkeypatch.delenv("QUOIT_ADMIN", raising=False)


@pytest.mark.parametrize(
    "words",
    [["--admin", ADMIN], [f"--admin={ADMIN}"], ["--admin", "127.0.0.1:2", "--admin", ADMIN]],
)
def test_a_suggested_command_asks_the_same_node(words, capsys):
    assert shard.main(["info", "7", *words]) == NOT_FOUND
    assert capsys.readouterr().err.endswith(f"  quoit shard ls --admin {ADMIN}\n")
    assert shard.main(["info", "7"]) == NOT_FOUND
    assert capsys.readouterr().err.endswith("  quoit shard ls\n")


def test_a_suggested_command_repeats_no_password(capsys):
    assert shard.main(["info", "7", "--admin", f"http://ada:secret@{ADMIN}"]) == NOT_FOUND
    assert "secret" not in capsys.readouterr().err


@pytest.mark.parametrize(("command", "words"), [(status, []), (node, ["ls"])])
def test_a_command_for_the_admin_port_says_what_it_takes_instead_of_url(command, words, capsys):
    assert command.main([*words, "--url", f"redis://{ADMIN}"]) == USAGE
    assert "--admin HOST:PORT" in capsys.readouterr().err


@pytest.mark.parametrize("words", [["--url", "file:./data"], ["--url=file:./data"]])
def test_a_command_for_the_admin_port_says_how_a_directory_gets_one(words, capsys):
    assert status.main(words) == USAGE
    assert "quoit serve --data-dir" in capsys.readouterr().err


def test_a_command_without_an_admin_address_does_not_suggest_one(capsys):
    assert backup.main(["ls", "backups", "--url", f"redis://{ADMIN}"]) == USAGE
    assert "--admin" not in capsys.readouterr().err


@pytest.mark.parametrize("is_store", [True, False])
def test_a_backup_into_a_data_directory_gets_a_warning(is_store, tmp_path, capsys):
    if is_store:
        (tmp_path / "node.json").touch()
    backup.main(["create", str(tmp_path), "--url", f"file:{tmp_path}/missing"])
    assert ("PLACE is the data directory of a store" in capsys.readouterr().err) == is_store

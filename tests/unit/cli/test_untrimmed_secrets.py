"""White space around a secret or a password counts in a variable, but not in a file."""

import pytest

from quoit.base.errors import BadRequest
from quoit.cli import securing, serve
from quoit.cli.credentials import Credentials
from quoit.cli.main import dispatch
from quoit.cli.securing import protect
from quoit.wire.handshake import accepted_secrets
from tests.unit.cli.test_securing import joining

__all__ = ["joining"]

WORD = "w" * 32
OTHER = "o" * 32


@pytest.mark.parametrize(
    ("name", "text", "warns"),
    [
        ("secret", f"{WORD}\n", True),
        ("password", f" {WORD}", True),
        ("password", f"{WORD}\n{OTHER}\n", True),
        ("secret", f"{WORD}\n{OTHER}\n", False),
        ("secret", WORD, False),
        ("password", "two words", False),
    ],
)
def test_a_node_warns_if_a_file_could_not_keep_its_setting(
    tmp_path, monkeypatch, capsys, name, text, warns
):
    def stop(settings):
        raise BadRequest("far enough")

    monkeypatch.setattr(securing, "known", Credentials())
    monkeypatch.setattr(serve, "check_directory", stop)
    monkeypatch.setenv(f"QUOIT_{name.upper()}", text)
    dispatch(["serve", "--data-dir", str(tmp_path)])
    said = capsys.readouterr().err
    assert "far enough" in said and WORD not in said
    assert (f"the {name} begins or ends with white space" in said) == warns


@pytest.mark.parametrize("name", ["secret", "password"])
def test_a_node_that_has_joined_with_a_token_needs_the_variable_to_start_again(joining, name):
    joining.secrets[name] = text = f"{WORD}\n"
    first = protect({**joining.own, **joining.join}, {})
    first.save()
    assert first.values[name] == text
    assert protect(joining.own, {}).values[name] == WORD
    assert protect({**joining.own, name: text}, {}).values[name] == text


@pytest.mark.parametrize("name", ["secret", "password"])
@pytest.mark.parametrize("text", [f"{WORD}\n", f" {WORD}", f"{WORD}\r\n{OTHER}"])
def test_a_node_that_joins_with_a_token_does_not_take_its_own_files_for_those_of_a_late_disk(
    joining, name, text
):
    joining.secrets[name] = text
    protection = protect({**joining.own, **joining.join}, {})
    protection.save()
    protection.check_unchanged()


def test_a_second_line_changes_such_a_secret():
    assert f"{WORD}\n".encode() not in accepted_secrets(f"{WORD}\n{OTHER}\n".encode())

"""Secret files that have more than random lines, such as a comment."""

from unittest.mock import Mock

import pytest

from quoit.cli.config import typed
from quoit.cli.securing import _stored
from quoit.runtime import encryption
from quoit.runtime.encryption import Encryption
from quoit.wire.handshake import accepted_secrets
from tests.unit.runtime.test_tls import OTHER, SECRET, secured, until
from tests.unit.runtime.test_transport import in_loop

COMMENT = b"# The secret of the quoit cluster"
BEGIN = b"-----BEGIN ENCRYPTED PRIVATE KEY-----"


@pytest.fixture
def warning(monkeypatch):
    monkeypatch.setattr(encryption, "_LOOK_S", 0.02)
    monkeypatch.setattr(encryption, "logger", Mock())
    return encryption.logger.warning


def write(file, *lines):
    draft = file.with_name("draft")
    draft.write_bytes(b"\n".join(lines))
    draft.replace(file)


def started(file, *lines):
    write(file, *lines)
    options = secured(file.parent, secret=file.read_bytes(), secret_file=str(file))
    node = Encryption(options, lambda: False)
    node.start()
    return node


@pytest.mark.parametrize("has_tls", [True, False])
@pytest.mark.parametrize("line", [COMMENT, BEGIN, b"#" * 40])
def test_a_node_warns_that_a_long_line_of_text_is_a_secret(tmp_path, warning, line, has_tls):
    options = secured(tmp_path, secret=line + b"\n" + SECRET)
    options.tls = options.tls if has_tls else None
    Encryption(options, lambda: False)
    assert line in accepted_secrets(options.secret)
    assert warning.call_args.args == ("secret_weak",)
    assert line.decode() not in str(warning.call_args)


@pytest.mark.parametrize(
    "secret", [SECRET, SECRET + b" \r\n" + OTHER, b"# prod\n" + SECRET, b"prod " + SECRET]
)
def test_other_secrets_cause_no_warning(tmp_path, warning, secret):
    Encryption(secured(tmp_path, secret=secret), lambda: False)
    assert not warning.called


@in_loop
async def test_a_running_node_warns_of_an_added_comment(tmp_path, warning):
    node = started(tmp_path / "secret", SECRET)
    write(tmp_path / "secret", SECRET, COMMENT, OTHER)
    await until(lambda: len(node.status().authorities) == 3)
    node.stop()
    assert warning.call_args.args == ("secret_weak",)


@pytest.mark.parametrize("old", [b"# prod\n" + SECRET, b"s" * 31])
def test_a_secret_with_a_short_line_stops_counting_beside_a_new_one(old):
    assert not set(accepted_secrets(old)) & set(accepted_secrets(old + b"\n" + OTHER))


@pytest.mark.usefixtures("warning")
@in_loop
async def test_a_node_says_that_such_a_secret_cannot_be_changed_while_it_runs(tmp_path):
    node = started(tmp_path / "secret", b"# prod", SECRET)
    write(tmp_path / "secret", SECRET, OTHER)
    await until(lambda: node.status().problem)
    node.stop()
    assert "all nodes are stopped" in node.status().problem


@pytest.mark.parametrize("is_stored", [False, True])
@pytest.mark.parametrize("end", [b"\r", b"\r\n", b"\r\r\n"])
@pytest.mark.parametrize("first", [b"# prod", OTHER])
def test_a_node_finds_no_change_in_the_file_with_which_it_began(tmp_path, first, end, is_stored):
    file = tmp_path / "secret"
    file.write_bytes(first + end + SECRET + end)
    secret = _stored(file) if is_stored else typed({"secret_file": str(file)}).secret
    options = secured(tmp_path, secret=secret.encode(), secret_file=str(file))
    assert Encryption(options, lambda: False)._renewed(options.tls) == (None, "")

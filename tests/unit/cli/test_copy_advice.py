"""What `quoit copy` advises when it cannot finish."""

import pytest
import typer

from quoit.cli import copy
from quoit.copying.copier import Tally
from quoit.copying.errors import Refused, Unreachable
from quoit.runtime.tls import NEEDS_TLS


@pytest.fixture
def end_with(monkeypatch, capsys, tmp_path):
    """Runs a copy that ends with this error before it connects. Returns the exit code and standard error."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))

    def run(error, *options):
        def move(*_, **__):
            raise error

        monkeypatch.setattr(copy, "move", move)
        code = copy.main(["redis://127.0.0.1:1", "redis://127.0.0.1:2", *options])
        return code, capsys.readouterr().err

    return run


@pytest.mark.parametrize("error", [Unreachable("gone"), Refused("no"), KeyboardInterrupt()])
def test_only_a_copy_is_said_to_continue_and_a_check_is_not(end_with, error):
    code, text = end_with(error)
    assert "the same command continues the copy" in text
    code_of_check, text = end_with(error, "--check")
    assert code_of_check == code and "continues" not in text


def test_a_port_that_needs_tls_is_not_worth_the_same_command(end_with):
    code, text = end_with(Refused(NEEDS_TLS.decode().removeprefix("-ERR ").strip()))
    assert code == 1 and "--ca FILE" in text and "same command" not in text


@pytest.mark.parametrize("scheme", ["redis", "rediss"])
@pytest.mark.parametrize("reason", ["Connection closed by server.", "Connection reset by peer"])
def test_a_store_that_hangs_up_on_a_plain_connection_may_need_tls(end_with, scheme, reason):
    code, text = end_with(Unreachable(f"{scheme}://127.0.0.1:2: {reason}"))
    assert code == 3 and "same command" in text
    assert ("needs TLS" in text) == (scheme == "redis")


def test_a_store_without_tls_is_not_worth_the_same_command(end_with):
    code, text = end_with(
        Unreachable("[SSL: WRONG_VERSION_NUMBER] wrong version number (_ssl.c:1006).")
    )
    assert code == 3 and "does not speak TLS." in text and "write redis://" in text
    assert "same command" not in text and "version" not in text


def test_the_reasons_of_openssl_are_shown_without_its_codes(end_with):
    one = "[SSL: CERTIFICATE_VERIFY_FAILED] certificate verify failed: self-signed (_ssl.c:1006)."
    _, text = end_with(Unreachable(f"db1: {one} db2: {one}"))
    assert text.count("TLS failed: certificate verify failed: self-signed.") == 2
    assert "SSL" not in text and "_ssl.c" not in text and "--ca FILE" in text


@pytest.mark.parametrize("as_json", [False, True])
def test_a_conflict_warns_of_switched_programs_before_it_suggests_replace(capsys, as_json):
    with pytest.raises(typer.Exit) as ended:
        copy._report(Tally(keys=2, conflicts=1), as_json, only_check=False)
    warning, _, advice = capsys.readouterr().err.partition("--replace")
    assert ended.value.exit_code == 5
    assert "if programs have switched to the target, keep its values" in warning
    assert "overwrites them" in advice

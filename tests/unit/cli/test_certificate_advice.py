"""A command that refuses a node's certificate says what helps."""

import ssl
from unittest.mock import Mock

import pytest
import redis
import typer

from quoit.cli import admin_client, backup, copy, shared
from quoit.cli.server import Server

_REASONS = pytest.mark.parametrize(
    ("reason", "advice"),
    [
        ("certificate has expired", "tls_cert_file"),
        ("certificate is not yet valid", "clock"),
        ("self-signed certificate in certificate chain", "--ca FILE"),
        ("IP address mismatch, certificate is not valid for '127.0.0.2'", "tls_names"),
    ],
)


def _text(reason):
    return f"[SSL: CERTIFICATE_VERIFY_FAILED] certificate verify failed: {reason} (_ssl.c:1006)"


@_REASONS
@pytest.mark.parametrize(
    ("failing", "error"),
    [
        (lambda: Server.failing(Mock(url="a node", as_json=False)), redis.ConnectionError),
        (lambda: backup._errors("place", False), redis.ConnectionError),
        (lambda: copy._errors(False), copy.Unreachable),
    ],
    ids=["kv", "backup", "copy"],
)
def test_the_advice_at_the_redis_port_fits_the_reason(capsys, failing, error, reason, advice):
    with pytest.raises(typer.Exit), failing():
        raise error(_text(reason))
    assert advice in capsys.readouterr().err


@_REASONS
def test_the_advice_at_the_admin_port_fits_the_reason(reason, advice):
    error = ssl.SSLCertVerificationError(1, _text(reason))
    error.verify_message = reason
    connection = Mock(connect=Mock(side_effect=error))
    with pytest.raises(PermissionError, match=advice):
        admin_client._exchange(connection, "a node", "/livez", None, {})


def test_a_copy_asks_for_an_authority_if_its_file_has_no_certificate(capsys):
    with pytest.raises(typer.Exit), copy._errors(False):
        raise copy.Unreachable("[X509: NO_CERTIFICATE_OR_CRL_FOUND] no certificate or crl found")
    assert "--ca FILE" in capsys.readouterr().err


def test_a_client_whose_certificate_is_refused_is_told_to_make_a_new_one(capsys):
    text = "Error while reading from db1:7379 : (1, '[SSL: TLSV1_ALERT_UNKNOWN_CA] tlsv1 alert unknown ca')"
    with pytest.raises(typer.Exit), Server.failing(Mock(url="a node", as_json=False)):
        raise redis.ConnectionError(text)
    assert "quoit cert client" in capsys.readouterr().err


def test_the_advice_about_an_authority_names_the_option_that_overrules_it(capsys):
    with pytest.raises(typer.Exit), Server.failing(Mock(url="a node", as_json=False)):
        raise redis.ConnectionError("[SSL: CERTIFICATE_VERIFY_FAILED] self-signed certificate")
    assert "ssl_ca_certs" in capsys.readouterr().err


def test_a_copy_names_the_option_that_overrules_its_authority(capsys):
    with pytest.raises(typer.Exit), copy._errors(False):
        raise copy.Unreachable(_text("self-signed certificate"))
    assert "ssl_ca_certs" in capsys.readouterr().err


def test_no_command_shows_the_codes_of_openssl(capsys: pytest.CaptureFixture[str]) -> None:
    text = "db1: [SSL: WRONG_VERSION_NUMBER] wrong version number (_ssl.c:1006)."
    with pytest.raises(typer.Exit):
        shared.fail(shared.CONNECT, "CANNOT_CONNECT", text)
    assert capsys.readouterr().err == "quoit: db1: The port does not speak TLS.\n"

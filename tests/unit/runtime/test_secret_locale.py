"""Secrets with other than ASCII characters, in a locale without UTF-8."""

import locale
import sys

import pytest

from quoit.cli import cert
from quoit.cli.config import settled
from quoit.cli.main import dispatch
from quoit.cli.securing import protect
from quoit.runtime.authority import Authority
from quoit.runtime.encryption import Encryption
from tests.client.test_locale import german  # noqa: F401
from tests.known_limits import beyond, limit

SECRET = "\N{LATIN SMALL LETTER U WITH DIAERESIS}".encode() + b"s" * 32
ONLY_THE_START = "only the start decodes the file by the locale, and clusters depend on both ways"


@pytest.fixture(autouse=True)
def latin_1(german):  # noqa: F811
    if sys.flags.utf8_mode or locale.getencoding() == "UTF-8":
        pytest.skip("Python reads files as UTF-8")


def options_with(tmp_path, content, is_stored=False):
    file = tmp_path / "secret"
    file.write_bytes(content)
    values = {"data_dir": str(tmp_path), "tls_names": ["localhost"]}
    protection = protect(values if is_stored else {**values, "secret_file": str(file)}, {})
    return protection.options(settled(protection.values))


@pytest.mark.parametrize("is_stored", [beyond(ONLY_THE_START, False), True])
@pytest.mark.parametrize("rest", [b"", b"\n" + b"o" * 32])
def test_a_node_keeps_the_secret_with_which_it_began(tmp_path, rest, is_stored):
    options = options_with(tmp_path, SECRET + rest, is_stored)
    assert options.tls.secret_file
    assert Encryption(options, lambda: False)._renewed(options.tls) == (None, "")


@limit(ONLY_THE_START, raises=(AssertionError, SystemExit))
def test_the_file_of_a_node_signs_certificates(tmp_path, monkeypatch):
    authority = Authority(options_with(tmp_path, SECRET).secret, "c")
    tls = {"enabled": True, "authorities": [authority.fingerprint]}
    monkeypatch.setattr(cert, "ask_cluster", lambda *_, **__: {"cluster_id": "c", "tls": tls})
    assert dispatch(["cert", "client", "shop", "--secret-file", str(tmp_path / "secret")]) == 0

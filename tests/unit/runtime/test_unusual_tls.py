"""Unusual keys and server names at a node with a company's certificate."""

import datetime as dt
import shutil
import ssl
import subprocess
import sys

import pytest
import structlog
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ed25519, rsa

from quoit.base.errors import BadRequest
from quoit.cli.config import ServeConfig
from quoit.cli.logs import configure_logging
from quoit.runtime.authority import Authority, company_chain
from quoit.runtime.certificates import Certificates, Sources
from tests.known_limits import beyond
from tests.unit.runtime.test_tls import SECRET, company, secured

RSA = bytes.fromhex("06092a864886f70d0101010500")
PSS = bytes.fromhex("06092a864886f70d01010a3000")
"""Two algorithms of keys in DER. They have the same length, so one can replace the other."""


def context_for(tmp_path, certificate, key):
    options = secured(tmp_path, cert_file="company.pem")
    return Certificates(options, options.tls, Sources(SECRET, certificate, key), 0).clients


@pytest.fixture(scope="module")
def rsa_files():
    """The numbers of an RSA key, and its certificate and the key itself in DER."""
    key, der = rsa.generate_private_key(65537, 2048), serialization.Encoding.DER
    name, now = x509.Name.from_rfc4514_string("CN=db"), dt.datetime(2026, 1, 1, tzinfo=dt.UTC)
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1)
    signed = builder.not_valid_before(now).not_valid_after(now).sign(key, hashes.SHA256())
    private = key.private_bytes(
        der, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    return key.private_numbers(), signed.public_bytes(der), private


@pytest.mark.slow
@pytest.mark.parametrize(
    ("in_certificate", "in_key"), [(PSS, PSS), (RSA, PSS), (RSA, RSA)], ids=["pss", "mixed", "rsa"]
)
def test_an_rsa_key_may_be_restricted_to_pss(tmp_path, rsa_files, in_certificate, in_key):
    _, certificate, private = rsa_files
    certificate = certificate.replace(RSA, in_certificate)
    assert context_for(tmp_path, certificate, private.replace(RSA, in_key))


@pytest.mark.slow
def test_reading_an_rsa_key_does_not_hold_up_the_node(rsa_files, monkeypatch):
    """The library's own check lets no other thread run, for 0.3 s with 4,096 bits. A node reads the key
    every second while it does not match the certificate."""
    load, skips = serialization.load_der_private_key, []

    def noting(*args, **options):
        skips.append(options.get("unsafe_skip_rsa_key_validation"))
        return load(*args, **options)

    monkeypatch.setattr(serialization, "load_der_private_key", noting)
    company_chain(*rsa_files[1:], "c", "k")
    assert skips == [True]


@pytest.mark.slow
@pytest.mark.parametrize("name", ["p", "q", "d", "dmp1", "dmq1", "iqmp"])
def test_an_rsa_key_with_a_damaged_number_is_refused(rsa_files, name):
    numbers, certificate, private = rsa_files
    number = getattr(numbers, name)
    damaged = private.replace((number % 2**64).to_bytes(8), ((number ^ 2) % 2**64).to_bytes(8))
    with pytest.raises(BadRequest, match="the private key in k is damaged"):
        company_chain(certificate, damaged, "c", "k")


@pytest.mark.slow
@pytest.mark.skipif(not shutil.which("openssl"), reason="needs openssl")
@pytest.mark.parametrize(
    "primes", [2, beyond("`cryptography` reads only keys with two primes", 3, raises=BadRequest)]
)
def test_an_rsa_key_may_have_any_number_of_primes(tmp_path, primes):
    words = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=db -keyout k -out c -pkeyopt"
    command = [*words.split(), f"rsa_keygen_primes:{primes}"]
    subprocess.run(command, cwd=tmp_path, check=True, capture_output=True)
    assert context_for(tmp_path, (tmp_path / "c").read_bytes(), (tmp_path / "k").read_bytes())


def test_a_key_that_names_the_wrong_algorithm_is_refused():
    """Any other exception would end the task that watches the node's certificate and secret."""
    key = ed25519.Ed25519PrivateKey.generate().private_bytes(
        serialization.Encoding.DER, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    as_ed448 = key.replace(bytes.fromhex("06032b6570"), bytes.fromhex("06032b6571"))
    with pytest.raises(BadRequest, match="the private key in k is damaged"):
        company_chain(company(5)[0], as_ed448, "c", "k")


def test_a_server_name_that_is_not_ascii_leaves_no_traceback(tmp_path, monkeypatch):
    reported = []
    monkeypatch.setattr(sys, "unraisablehook", lambda lost: reported.append(lost.exc_type))
    monkeypatch.setattr(structlog, "configure", lambda **_: None)
    configure_logging(ServeConfig()).finish()
    wire, context = ssl.MemoryBIO(), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    with pytest.raises(ssl.SSLWantReadError):
        context.wrap_bio(ssl.MemoryBIO(), wire, server_hostname="buero").do_handshake()
    wire.write(wire.read().replace(b"buero", "büro".encode()))
    server = context_for(tmp_path, *company(5)).wrap_bio(wire, ssl.MemoryBIO(), server_side=True)
    with pytest.raises(ssl.SSLError):
        server.do_handshake()
    # The garbage collector may report what earlier tests have left behind.
    assert UnicodeDecodeError not in reported

    class Faulty:
        def __del__(self):
            b"\xff".decode()

    Faulty()
    assert UnicodeDecodeError in reported


def test_the_own_certificate_meets_apples_limit_for_its_lifetime(tmp_path):
    """macOS and iOS apply this rule even under an authority that the user has added (Apple's HT210176)."""
    options, now = secured(tmp_path), dt.datetime(2027, 1, 1, tzinfo=dt.UTC)
    end_s = Certificates(options, options.tls, Sources(SECRET), int(now.timestamp())).expires_s
    shown = x509.load_pem_x509_certificate(Authority(SECRET, "c").for_server(["db"], end_s))
    begin, end = shown.not_valid_before_utc, shown.not_valid_after_utc
    assert begin < dt.datetime(2019, 7, 1, tzinfo=dt.UTC) or (end - begin).days <= 825

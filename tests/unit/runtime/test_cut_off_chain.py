"""The file with a company's certificate ends in the middle of its chain, as after a write to a full disk."""

import datetime as dt
import ssl

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from quoit.runtime import encryption
from tests.unit.runtime.test_tls import company, ping, running, secured, until
from tests.unit.runtime.test_transport import in_loop

pytestmark = pytest.mark.slow

PEM = serialization.Encoding.PEM


@pytest.fixture(autouse=True)
def _look_often(monkeypatch):
    monkeypatch.setattr(encryption, "_LOOK_S", 0.02)


def signed(keys, subject, issuer, days=90):
    names = [x509.Name.from_rfc4514_string(f"CN={name}") for name in (issuer, subject)]
    now = dt.datetime.now(dt.UTC)
    return (
        x509.CertificateBuilder(*names, keys[subject].public_key(), x509.random_serial_number())
        .not_valid_before(now - dt.timedelta(days=1))
        .not_valid_after(now + dt.timedelta(days=days))
        .add_extension(x509.BasicConstraints(subject != "localhost", None), critical=True)
        .add_extension(x509.SubjectAlternativeName([x509.DNSName(subject)]), critical=False)
        .sign(keys[issuer], hashes.SHA256())
        .public_bytes(PEM)
    )


def replace(path, data):
    draft = path.with_suffix(".new")
    draft.write_bytes(data)
    draft.replace(path)


@in_loop
async def test_a_node_keeps_its_chain_while_the_new_one_is_cut_off(tmp_path):
    keys = {one: ec.generate_private_key(ec.SECP256R1()) for one in ("root", "middle", "localhost")}
    middle = signed(keys, "middle", "root")
    old, new = (signed(keys, "localhost", "middle", days) + middle for days in (5, 60))
    cert, key = tmp_path / "cert", tmp_path / "key"
    cert.write_bytes(old)
    form = serialization.PrivateFormat.PKCS8
    key.write_bytes(keys["localhost"].private_bytes(PEM, form, serialization.NoEncryption()))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(cadata=signed(keys, "root", "root").decode())
    async with running(secured(tmp_path, cert_file=str(cert), key_file=str(key))) as (driver,):
        status = driver.encryption.status
        before = status().expires_s
        replace(cert, new[:-100])
        await until(lambda: status().problem or status().expires_s > before)
        assert (await ping(driver.port, context))[0] == b"+PONG\r\n"
        assert "ends in the middle" in status().problem
        replace(cert, new)
        await until(lambda: status().expires_s > before)
        assert not status().problem
        assert (await ping(driver.port, context))[0] == b"+PONG\r\n"


@in_loop
async def test_files_that_are_always_cut_off_are_used_as_far_as_they_go(tmp_path):
    """The rest may be a certificate that no client needs."""
    rest, both = company(90, "root")[0][:-100], tmp_path / "both"
    both.write_bytes(b"".join(company(5)) + rest)
    async with running(secured(tmp_path, cert_file=str(both))) as (driver,):
        status = driver.encryption.status
        before = status().expires_s
        replace(both, b"".join(company(60)) + rest)
        await until(lambda: status().problem or status().expires_s > before)
        assert not status().problem

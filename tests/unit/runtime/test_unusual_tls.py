"""Unusual keys and server names at a node with a company's certificate."""

import datetime as dt

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import rsa

from quoit.runtime.certificates import Certificates, Sources
from tests.unit.runtime.test_tls import SECRET, secured

RSA = bytes.fromhex("06092a864886f70d0101010500")
PSS = bytes.fromhex("06092a864886f70d01010a3000")
"""Two algorithms of keys in DER. They have the same length, so one can replace the other."""


def context_for(tmp_path, certificate, key):
    options = secured(tmp_path, cert_file="company.pem")
    return Certificates(options, options.tls, Sources(SECRET, certificate, key), 0).clients


@pytest.mark.parametrize(
    ("in_certificate", "in_key"), [(PSS, PSS), (RSA, PSS), (RSA, RSA)], ids=["pss", "mixed", "rsa"]
)
def test_an_rsa_key_may_be_restricted_to_pss(tmp_path, in_certificate, in_key):
    key, der = rsa.generate_private_key(65537, 2048), serialization.Encoding.DER
    name, now = x509.Name.from_rfc4514_string("CN=db"), dt.datetime(2026, 1, 1, tzinfo=dt.UTC)
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1)
    signed = builder.not_valid_before(now).not_valid_after(now).sign(key, hashes.SHA256())
    private = key.private_bytes(
        der, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    certificate = signed.public_bytes(der).replace(RSA, in_certificate)
    assert context_for(tmp_path, certificate, private.replace(RSA, in_key))

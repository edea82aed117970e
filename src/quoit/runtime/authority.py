"""The private authority that every node derives from the cluster's secret, and its certificates.

    private key  P-256: 1 + HKDF-SHA256(secret, salt=cluster id, info="quoit authority 1", 48 bytes)
                 mod (order - 1), as in FIPS 186-5, A.2.1
    fingerprint  the first 32 hexadecimal digits of the SHA-256 of its SubjectPublicKeyInfo
    a node       quoit://CLUSTER/node/NUMBER among the certificate's names
    a user       quoit://CLUSTER/user/NAME

Nodes with the same secret get the same key, so nothing has to be copied or renewed. This is the only module
that uses `cryptography` for certificates. Importing it is slow, so nodes without TLS must not.
"""

import base64
import datetime as dt
import hashlib
import ipaddress
from collections.abc import Iterable
from urllib.parse import quote

from cryptography import x509
from cryptography.exceptions import InternalError, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.asymmetric.types import PrivateKeyTypes, PublicKeyTypes
from cryptography.hazmat.primitives.kdf.hkdf import HKDF
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID, PublicKeyAlgorithmOID

from quoit.base.errors import BadRequest
from quoit.runtime import pem

__all__ = ["Authority", "company_chain", "fingerprint_of"]

_ORDER = 0xFFFFFFFF00000000FFFFFFFFFFFFFFFFBCE6FAADA7179E84F3B9CAC2FC632551
_BEGIN = dt.datetime(2019, 6, 1, tzinfo=dt.UTC)
"""Apple's systems refuse a server's certificate that begins after June 2019 and lasts over 825 days."""
_NEVER = dt.datetime(9999, 12, 31, 23, 59, 59, tzinfo=dt.UTC)
"""RFC 5280, 4.1.2.5: the certificate has no end."""
_SERVER, _CLIENT = ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH
_PEM = serialization.Encoding.PEM
_PRIVATE_KEY = b"-----BEGIN PRIVATE KEY-----\n%b-----END PRIVATE KEY-----\n"


class Authority:
    """The authority of one secret. Its methods return a new private key and its certificate in PEM.

    certificate  its own certificate in PEM. The signature differs each time, but any of them verifies all
                 that the authority has ever signed
    """

    def __init__(self, secret: bytes, cluster_id: str) -> None:
        salt = cluster_id.encode("utf-8", "surrogateescape")
        data = HKDF(hashes.SHA256(), 48, salt, b"quoit authority 1").derive(secret)
        number = int.from_bytes(data, "big") % (_ORDER - 1) + 1
        self._key = ec.derive_private_key(number, ec.SECP256R1())
        self._cluster = quote(salt, safe="")
        self.fingerprint = _fingerprint(self._key.public_key())
        self._name = _name(f"authority {self.fingerprint}")
        self.certificate = self._signed(self._key, self._name, [], [], _NEVER).decode()

    def for_node(self, number: int) -> bytes:
        """What a node shows its peers. It never expires."""
        name = x509.UniformResourceIdentifier(f"quoit://{self._cluster}/node/{number}")
        return self._issue(f"node {number}", [name], [_SERVER, _CLIENT], _NEVER)

    def for_user(self, user: str) -> bytes:
        """What a program shows to log in as `user`. It never expires."""
        quoted = quote(user, safe="", errors="surrogateescape")
        name = x509.UniformResourceIdentifier(f"quoit://{self._cluster}/user/{quoted}")
        return self._issue(f"user {quoted}", [name], [_CLIENT], _NEVER)

    def for_server(self, hosts: Iterable[str], end_s: int) -> bytes:
        """What a node shows its clients, for these host names and addresses, until this Unix time."""
        names = [name for name in map(_host, dict.fromkeys(hosts)) if name is not None]
        return self._issue("server", names, [_SERVER], dt.datetime.fromtimestamp(end_s, dt.UTC))

    def _issue(
        self,
        title: str,
        names: list[x509.GeneralName],
        usages: list[x509.ObjectIdentifier],
        end: dt.datetime,
    ) -> bytes:
        key = ec.generate_private_key(ec.SECP256R1())
        return _key_text(key) + self._signed(key, _name(title), names, usages, end)

    def _signed(
        self,
        key: ec.EllipticCurvePrivateKey,
        subject: x509.Name,
        names: list[x509.GeneralName],
        usages: list[x509.ObjectIdentifier],
        end: dt.datetime,
    ) -> bytes:
        own = key is self._key
        usage = x509.KeyUsage(
            digital_signature=not own, content_commitment=False, key_encipherment=False,
            data_encipherment=False, key_agreement=False, key_cert_sign=own, crl_sign=own,
            encipher_only=False, decipher_only=False,
        )  # fmt: skip
        issuer = x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key())
        builder = (
            x509.CertificateBuilder(
                self._name, subject, key.public_key(), x509.random_serial_number()
            )
            .not_valid_before(_BEGIN)
            .not_valid_after(end)
            .add_extension(x509.BasicConstraints(own, 0 if own else None), critical=True)
            .add_extension(usage, critical=True)
            .add_extension(issuer, critical=False)
            .add_extension(
                x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False
            )
        )
        if not own:
            builder = builder.add_extension(x509.ExtendedKeyUsage(usages), critical=False)
            builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
        return builder.sign(self._key, hashes.SHA256()).public_bytes(_PEM)


def fingerprint_of(certificate: bytes) -> str:
    """The fingerprint of the key of a certificate in DER, or "" if it is none."""
    try:
        return _fingerprint(x509.load_der_x509_certificate(certificate).public_key())
    except (ValueError, UnsupportedAlgorithm, x509.InvalidVersion):
        return ""


def company_chain(
    certificates: bytes, key: bytes, certificates_name: str, key_name: str
) -> tuple[bytes, int]:
    """From the contents of two files: the key and the certificates in PEM, the key's own certificate first,
    and the Unix time at which that or its chain expires. Raises BadRequest."""
    try:
        found = pem.certificates(certificates, certificates_name)
        chain = [x509.load_der_x509_certificate(one) for one in found]
    except (ValueError, x509.InvalidVersion):
        raise BadRequest(f"a certificate in {certificates_name} is damaged") from None
    try:
        given = pem.blocks(key, "PRIVATE KEY", key_name)[0]
        private = _private_key(given)
    except (ValueError, TypeError, UnsupportedAlgorithm, InternalError):
        raise BadRequest(f"the private key in {key_name} is damaged or has a passphrase") from None
    wanted = _fingerprint(private.public_key())
    own = [one for one, der in zip(chain, found, strict=True) if fingerprint_of(der) == wanted]
    if not own:
        raise BadRequest(f"no certificate in {certificates_name} belongs to the key in {key_name}")
    first = max(own, key=lambda one: one.not_valid_after_utc)
    ordered = [first, *(one for one in chain if one not in own)]
    text = _key_text(private)
    if first.public_key_algorithm_oid == PublicKeyAlgorithmOID.RSASSA_PSS:
        # `cryptography` turns such a key into an ordinary RSA key, which OpenSSL would not accept for it.
        text = _PRIVATE_KEY % base64.encodebytes(given)
    text += b"".join(one.public_bytes(_PEM) for one in ordered)
    try:
        end = _end_of(first, ordered[1:])
    except (ValueError, TypeError):  # OpenSSL accepts names that `cryptography` cannot parse.
        end = first.not_valid_after_utc
    return text, int(end.timestamp())


def _private_key(der: bytes) -> PrivateKeyTypes:
    """Parse a key, and raise ValueError if its numbers do not fit together.

    The library would also test that the factors of an RSA key are prime. No other thread runs meanwhile, and
    with 4,096 bits that takes as long as an election time-out."""
    key = serialization.load_der_private_key(der, None, unsafe_skip_rsa_key_validation=True)
    if isinstance(key, rsa.RSAPrivateKey):
        numbers = key.private_numbers()
        p, q, public = numbers.p, numbers.q, numbers.public_numbers
        exponents = ((numbers.d, p), (numbers.d, q), (numbers.dmp1, p), (numbers.dmq1, q))
        if (
            min(p, q) < 3
            or p * q != public.n
            or numbers.iqmp * q % p != 1
            or any(exponent * public.e % (factor - 1) != 1 for exponent, factor in exponents)
        ):
            raise ValueError("the numbers of the RSA key do not fit together")
    return key


def _end_of(certificate: x509.Certificate, others: list[x509.Certificate]) -> dt.datetime:
    """When the certificate or one of its issuers among `others` expires. If an issuer has several
    certificates, clients need only one of them."""
    if certificate.issuer == certificate.subject:
        return certificate.not_valid_after_utc
    issuers = [one for one in others if one.subject == certificate.issuer]
    rest = [one for one in others if one not in issuers]
    above = max((_end_of(one, rest) for one in issuers), default=_NEVER)
    return min(certificate.not_valid_after_utc, above)


def _fingerprint(key: PublicKeyTypes) -> str:
    form = serialization.PublicFormat.SubjectPublicKeyInfo
    return hashlib.sha256(key.public_bytes(serialization.Encoding.DER, form)).hexdigest()[:32]


def _key_text(key: PrivateKeyTypes) -> bytes:
    return key.private_bytes(_PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())


def _name(title: str) -> x509.Name:
    return x509.Name(
        [
            x509.NameAttribute(NameOID.ORGANIZATION_NAME, "quoit"),
            x509.NameAttribute(NameOID.COMMON_NAME, title[:64]),
        ]
    )


def _host(text: str) -> x509.GeneralName | None:
    """A host as a certificate names it, or None if no client could ask for it."""
    try:
        return x509.IPAddress(ipaddress.ip_address(text.strip("[]").partition("%")[0]))
    except ValueError:
        pass
    try:
        return x509.DNSName(text.rstrip(".").encode("idna").decode()) if text else None
    except ValueError:
        return None

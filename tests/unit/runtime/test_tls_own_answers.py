"""Requests that OpenSSL answers by itself: to renegotiate in TLS 1.2, and to update the keys in TLS 1.3."""

import hmac
import ssl
from contextlib import suppress
from unittest.mock import Mock

import pytest
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from quoit.runtime.certificates import Certificates, Sources
from quoit.runtime.tls import Tls
from tests.unit.runtime.test_tls import SECRET, secured

HANDSHAKE, DATA = b"\x16", b"\x17"


class Wire:
    """The server's transport."""

    def __init__(self):
        self.sent, self.is_closed = b"", False

    def write(self, data):
        self.sent += data

    def abort(self):
        self.is_closed = True

    def is_closing(self):
        return self.is_closed


class Client:
    """Makes the handshake. Subclasses encrypt their own records, because `ssl` cannot send these requests."""

    def __init__(self, tmp_path, version):
        options = secured(tmp_path)
        served = Certificates(options, options.tls, Sources(SECRET), 0).clients
        self.wire, self.inner = Wire(), Mock()
        self.server = Tls(lambda: self.inner, served, server=True)
        self.server.connection_made(self.wire)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        context.maximum_version = version
        context.set_ciphers("ECDHE-ECDSA-AES128-GCM-SHA256")
        context.keylog_filename = tmp_path / "keys"
        self.incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self.tls = context.wrap_bio(self.incoming, outgoing)
        for _ in range(2):
            self.incoming.write(self.wire.sent)
            with suppress(ssl.SSLWantReadError):
                self.tls.do_handshake()
            self.server.data_received(outgoing.read())
        lines = (line.split() for line in (tmp_path / "keys").read_text().splitlines())
        self.logged = {line[0]: line[1:] for line in lines}
        self.count = 0


class Renegotiating(Client):
    """RFC 5246, sections 5 and 6.3."""

    def __init__(self, tmp_path):
        super().__init__(tmp_path, ssl.TLSVersion.TLSv1_2)
        random, master = map(bytes.fromhex, self.logged["CLIENT_RANDOM"])
        link = seed = b"key expansion" + self.wire.sent[11:43] + random
        self.keys = b""
        for _ in range(2):
            link = hmac.digest(master, link, "sha256")
            self.keys += hmac.digest(master, link + seed, "sha256")

    def send(self, kind, content):
        self.count += 1
        number, head = self.count.to_bytes(8), kind + b"\3\3"
        covered = number + head + len(content).to_bytes(2)
        body = number + AESGCM(self.keys[:16]).encrypt(self.keys[32:36] + number, content, covered)
        self.server.data_received(head + len(body).to_bytes(2) + body)

    def ask(self):
        """Send an empty ClientHello. OpenSSL refuses it before it looks at the content."""
        self.send(HANDSHAKE, b"\1\0\0\0")


class Updating(Client):
    """RFC 8446, sections 5.2 and 7."""

    def __init__(self, tmp_path):
        super().__init__(tmp_path, ssl.TLSVersion.TLSv1_3)
        if self.tls.cipher()[0] != "TLS_AES_256_GCM_SHA384":
            pytest.skip("this system prefers another cipher")
        self.secret = bytes.fromhex(self.logged["CLIENT_TRAFFIC_SECRET_0"][1])

    def derived(self, label, size):
        info = size.to_bytes(2) + bytes([6 + len(label)]) + b"tls13 " + label + b"\0"
        return hmac.digest(self.secret, info + b"\1", "sha384")[:size]

    def send(self, kind, content):
        head = DATA + b"\3\3" + (len(content) + 17).to_bytes(2)
        nonce = (int.from_bytes(self.derived(b"iv", 12)) ^ self.count).to_bytes(12)
        self.count += 1
        body = AESGCM(self.derived(b"key", 32)).encrypt(nonce, content + kind, head)
        self.server.data_received(head + body)

    def ask(self):
        """Send a KeyUpdate that asks for one in return."""
        self.send(HANDSHAKE, b"\x18\0\0\1\1")
        self.secret, self.count = self.derived(b"traffic upd", 48), 0


@pytest.mark.parametrize("kind", [Renegotiating, Updating])
def test_the_answers_of_openssl_do_not_pile_up(tmp_path, kind):
    """They wait for the node's next reply. A client needs no log-in to cause them, and no limit of the
    gateway counts them."""
    client = kind(tmp_path)
    client.send(DATA, b"PING\r\n")
    client.inner.data_received.assert_called_once_with(b"PING\r\n")
    for _ in range(2000):
        if not client.wire.is_closed:
            client.ask()
    assert client.server._outgoing.pending < 20_000


def test_a_client_may_update_its_keys(tmp_path):
    client = Updating(tmp_path)
    client.wire.sent = b""
    for _ in range(10):
        client.ask()
    client.send(DATA, b"PING\r\n")
    client.inner.data_received.assert_called_once_with(b"PING\r\n")
    client.server.write(b"+PONG\r\n")
    client.incoming.write(client.wire.sent)
    assert client.tls.read() == b"+PONG\r\n"

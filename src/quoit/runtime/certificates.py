"""The certificates of a node, as contexts for its connections. They are made at each start, and again when a
file changes or the clients' certificate is a month old. Only nodes with TLS import this module."""

import os
import ssl
from pathlib import Path
from typing import Any, NamedTuple

from quoit.base.errors import BadRequest
from quoit.runtime.authority import Authority, company_chain
from quoit.runtime.names import own_names
from quoit.runtime.options import NodeOptions, TlsOptions
from quoit.runtime.tls import ANY_NODE
from quoit.wire.handshake import secrets_in

__all__ = ["Certificates", "Sources"]

_DAY_S = 86_400
_VALID_S = 397 * _DAY_S
"""Browsers accept no longer time."""
_RENEW_S = 30 * _DAY_S
_EARLIEST_S = 1_767_225_600
"""A clock that says a time before 2026 is wrong, and must not make a certificate that has expired."""
_MFD_CLOEXEC = 1


class Sources(NamedTuple):
    """What certificates are made from: the secret, and the contents of the company's files, if any."""

    secret: bytes
    certificates: bytes = b""
    key: bytes = b""


class Certificates:
    """The contexts for one state of the sources. Raises BadRequest if the company's files cannot be used.

    authorities  one for each secret; the first one signs. Empty if the node has only a company's certificate
    ca           their certificates in PEM
    expires_s    the Unix time at which the certificate that clients see expires
    clients, admin       for these ports
    accepting, dialing   for connections with peers; None without an authority
    """

    def __init__(self, options: NodeOptions, tls: TlsOptions, sources: Sources, now_s: int) -> None:
        node = options.node
        self.sources = sources
        self._made_s = now_s
        secrets = secrets_in(sources.secret) if tls.authority else []
        self.authorities = [Authority(secret, node.cluster_id) for secret in secrets]
        self.ca = "".join(one.certificate for one in self.authorities)
        self.expires_s = max(now_s, _EARLIEST_S) + _VALID_S
        self.accepting: ssl.SSLContext | None = None
        self.dialing: ssl.SSLContext | None = None
        own = b""
        if self.authorities:
            signer = self.authorities[0]
            hosts = [node.own.host, *tls.names, *own_names(), ANY_NODE]
            own = signer.for_server(hosts, self.expires_s)
            as_peer = signer.for_node(node.node_id)
            self.accepting = self._context(as_peer, ssl.CERT_REQUIRED)
            self.dialing = self._context(as_peer, ssl.CERT_REQUIRED, server=False)
            for context in (self.accepting, self.dialing):
                context.minimum_version = ssl.TLSVersion.TLSv1_3
        shown = own
        if tls.cert_file:
            shown, self.expires_s = company_chain(
                sources.certificates, sources.key, tls.cert_file, tls.key_file or tls.cert_file
            )
        try:
            self.clients = self._serving(shown, own, ssl.CERT_OPTIONAL if own else ssl.CERT_NONE)
            # A browser would ask its user for a certificate.
            self.admin = self._serving(shown, own, ssl.CERT_NONE)
        except ssl.SSLError as error:
            raise BadRequest(f"{tls.cert_file} cannot be used: {error.reason}") from None

    def is_old(self, now_s: int) -> bool:
        """Whether it is time to make them again."""
        return abs(now_s - self._made_s) > _RENEW_S

    def _serving(self, shown: bytes, own: bytes, verify: ssl.VerifyMode) -> ssl.SSLContext:
        context = self._context(shown, verify)
        if own and shown is not own:
            derived = self._context(own, verify)

            def choose(connection: Any, name: str | None, _: Any) -> None:
                connection.quoit_host = name  # For `Tls`, because `ssl` does not keep it.
                if name == ANY_NODE:
                    connection.context = derived

            context.sni_callback = choose
        return context

    def _context(
        self, chain: bytes, verify: ssl.VerifyMode, *, server: bool = True
    ) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if server else ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False  # A peer's certificate names its number instead.
        context.verify_mode = verify
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        context.options |= ssl.OP_NO_TICKET | ssl.OP_NO_RENEGOTIATION
        if server:
            context.num_tickets = 0
        if self.ca:
            context.load_verify_locations(cadata=self.ca)
        # OpenSSL wants a file, but the key should never be on a disk.
        descriptor = _file_in_memory("quoit-certificate")
        try:
            path = Path(f"/proc/self/fd/{descriptor}")
            path.write_bytes(chain)
            context.load_cert_chain(path)
        finally:
            os.close(descriptor)
        return context


def _file_in_memory(name: str) -> int:
    """`os.memfd_create`. A Python that was built for an old C library lacks it, such as conda-forge's."""
    if hasattr(os, "memfd_create"):
        return os.memfd_create(name)
    import ctypes  # Other builds lack this.

    descriptor: int = ctypes.CDLL(None, use_errno=True).memfd_create(name.encode(), _MFD_CLOEXEC)
    if descriptor < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
    return descriptor

"""Routes of the admin port that hand out what others need to trust the cluster, or to be trusted by it.

    GET  /v1/ca            the certificates of the authorities; anybody may have them
    POST /v1/secrets       the secret and the password, for a node that joins
    POST /v1/certificates  a certificate with which a program logs in

A joining node shows its token in the header Quoit-Join-Token instead of a password. That works only with TLS,
and only for a token with a fingerprint. Once a node has joined with it, the token reveals nothing more: it
stays visible in that node's command line. A port that needs no log-in makes neither such tokens nor
certificates, or every account of the machine could get the cluster's secret.

Whoever has the secret shows a key instead (keys.py).
"""

import hashlib
import re
from pathlib import Path
from typing import Protocol

import msgspec
from aiohttp import web

from quoit.cluster.changes import EXPIRED_TOKEN, USED_TOKEN
from quoit.cluster.member import Member
from quoit.gateways.admin.access import is_loopback
from quoit.gateways.admin.answers import Wrong, as_json, asked, error
from quoit.gateways.admin.keys import KEY_HEADER, Purpose, key_fits
from quoit.gateways.admin.log_in import checked_setting
from quoit.gateways.admin.routes import Route
from quoit.gateways.logins import Logins
from quoit.gateways.passwords import FAILED, RIGHT
from quoit.runtime.encryption import Encryption
from quoit.runtime.options import NodeOptions
from quoit.wire.handshake import STRONG_SECRET_BYTES

__all__ = ["TOKEN_HEADER", "Trust"]

TOKEN_HEADER = "Quoit-Join-Token"
_FOR_NODES = re.compile(r"/v1/(cluster|status|nodes/[0-9]+)")
"""What a node reads to find its place in the cluster."""
_USER_CHARACTERS_MAX = 256
_MAY_BE_USED = (
    "this node cannot check the token, because it hears no leader of the cluster's record; "
    "try again, or ask another node"
)


class Host(Protocol):
    """The node behind the gateway."""

    options: NodeOptions

    @property
    def member(self) -> Member:
        """The node as a member of its cluster."""
        ...


class Authorities(msgspec.Struct):
    """The cluster's authorities.

    pem        Their certificates, as in `ca.pem`.
    directory  The directory with that file. Only programs on the node's machine are told.
    """

    pem: str
    directory: str = ""


class Secrets(msgspec.Struct):
    """What a node needs to belong to the cluster.

    secret    The cluster's secret.
    password  The password in the settings of the node that answers; empty if it no longer works.
    """

    secret: str
    password: str


class CertificateWanted(msgspec.Struct, forbid_unknown_fields=True):
    """The user as whom a program wants to log in."""

    user: str


class Certificate(msgspec.Struct):
    """A new private key and its certificate, in PEM."""

    pem: str


class Trust:
    """The handlers of the routes above. `protected` says whether the port needs a log-in."""

    def __init__(
        self,
        host: Host,
        encryption: Encryption | None = None,
        logins: Logins | None = None,
        *,
        protected: bool = False,
    ) -> None:
        self.host = host
        self.encryption = encryption
        self._logins = logins
        self._protected = protected

    def routes(self) -> list[Route]:
        """The routes."""
        no_tls = {409: "the node has no authority"}
        return [
            Route("GET", "/v1/ca", self.authorities,
                  "The certificates of the cluster's authorities; needs no password",
                  answer=Authorities, errors=no_tls),
            Route("POST", "/v1/secrets", self.secrets,
                  f"The secret and the password, for a node with a token in the header {TOKEN_HEADER}",
                  answer=Secrets,
                  errors={403: "the token is unknown, was used, or has expired",
                          503: "the node hears no leader of the cluster's record, or could not "
                               "check its password"}),
            Route("POST", "/v1/certificates", self.certificate,
                  "Create a certificate with which a program logs in as a user",
                  body=CertificateWanted, answer=Certificate, status=201,
                  errors={403: "the request came without TLS or without a log-in", **no_tls,
                          503: "the node has not got the users since its start"}),
        ]  # fmt: skip

    def needs_no_password(self, request: web.Request) -> bool:
        """Whether the request is public, or belongs to a node."""
        if request.path in ("/v1/ca", "/v1/secrets"):
            return True
        if (request.method, request.path) == ("POST", "/v1/nodes"):
            # The record decides whom a used token serves. The handler checks the proof of the secret.
            return bool(self._token(request)) or self.is_node(request)
        if request.method != "GET" or not _FOR_NODES.fullmatch(request.path):
            return False
        token = self._token(request)
        return self.is_node(request) or (bool(token) and not self._is_used(token))

    def is_node(self, request: web.Request) -> bool:
        """Whether the request has the key of the cluster's nodes."""
        return self._has_key(request, "node")

    def is_owner(self, request: web.Request) -> bool:
        """Whether the request comes from somebody who may do everything, because of the cluster's secret."""
        return (
            request.secure
            and self._has_key(request, "owner")
            and len(self.host.options.secret) >= STRONG_SECRET_BYTES
        )

    def _has_key(self, request: web.Request, purpose: Purpose) -> bool:
        key = request.headers.get(KEY_HEADER)
        if not key or not self.host.options.has_secret:
            return False
        return key_fits(key, self.host.options.secret, purpose)

    def fingerprint(self, request: web.Request) -> str:
        """The fingerprint for a token that this request asks for, or "" if it may not have one."""
        certificates = self.encryption.certificates if self.encryption is not None else None
        if certificates is None or not (certificates.ca and self._protected and request.secure):
            return ""
        return certificates.authorities[0].fingerprint

    def why_plain_is_needed(self) -> str:
        """Why the setting `plain` cannot be turned off now, or ""."""
        if self.encryption is None or self.encryption.dialing is None:
            return f"this node has no TLS ({self.host.options.why_no_tls or 'it is local'})"
        peers = self.encryption.plain_peers()
        return f"these nodes have no TLS: {', '.join(peers)}" if peers else ""

    def _token(self, request: web.Request) -> str:
        """The digest of the request's token, or "" if it has no valid one."""
        token = request.headers.get(TOKEN_HEADER, "")
        if not request.secure or "." not in token or not token.isascii():
            return ""
        member, digest = self.host.member, hashlib.sha256(token.encode()).hexdigest()
        until_ms = member.cluster.state.tokens.get(digest)
        return digest if until_ms is not None and until_ms >= member.clock.wall_ms() else ""

    def _is_used(self, digest: str) -> bool:
        return digest in self.host.member.cluster.state.used_tokens

    def _no_authority(self) -> web.Response:
        why = self.host.options.why_no_tls or "only its own machine can reach it"
        return error(409, "NO_TLS", f"this node has no authority: {why}")

    async def authorities(self, request: web.Request) -> web.Response:
        certificates = self.encryption.certificates if self.encryption is not None else None
        tls = self.host.options.tls
        if tls is None or certificates is None or not certificates.ca:
            return self._no_authority()
        local = is_loopback(request.remote or "")
        directory = str(Path(tls.ca_file).absolute().parent) if local else ""
        return as_json(Authorities(certificates.ca, directory))

    async def secrets(self, request: web.Request) -> web.Response:
        token = self._token(request)
        if not token:
            return error(403, "TOKEN_NEEDED", EXPIRED_TOKEN)
        if self._is_used(token):
            return error(403, "TOKEN_USED", USED_TOKEN)
        member = self.host.member
        if not member.cluster.is_current(member.clock.now_us()):
            return error(503, "NOT_YET", _MAY_BE_USED)
        # A new node accepts this password until it has the record. So it must not get one that was removed.
        logins = self._logins
        result = RIGHT if logins is None else await checked_setting(logins)
        if result == FAILED:
            return error(503, "NOT_YET", "this node could not check its password; try again")
        password = logins.password if logins is not None and result == RIGHT else b""
        try:
            return as_json(Secrets(self.host.options.secret.decode(), password.decode()))
        except UnicodeError:
            text = "the secret or the password is not UTF-8; give the new node both as files"
            return error(403, "NOT_TEXT", text)

    async def certificate(self, request: web.Request) -> web.Response:
        try:
            body = await asked(request, CertificateWanted)
        except Wrong as wrong:
            return wrong.answer
        certificates = self.encryption.certificates if self.encryption is not None else None
        if certificates is None or not certificates.ca:
            return self._no_authority()
        if not self.fingerprint(request):
            text = (
                "a node makes certificates only after a log-in with TLS, and never if its admin_host is a "
                "loopback address; with the cluster's secret you can make one yourself: "
                "quoit cert client NAME --secret-file FILE"
            )
            return error(403, "LOGIN_NEEDED", text)
        if not 0 < len(body.user) <= _USER_CHARACTERS_MAX:
            text = f"a user's name must have 1 to {_USER_CHARACTERS_MAX} characters"
            return error(400, "BAD_REQUEST", text)
        return as_json(Certificate(certificates.authorities[0].for_user(body.user).decode()), 201)

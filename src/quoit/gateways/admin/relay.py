"""Passes a request of the console on to the leader that has to answer it.

The `quoit` command follows a 421 to another node. A page cannot, because its session counts for one node. So
that node sends the request on, and vouches for the user. The leader looks up the user's rights itself.

    Quoit-For: USER.UNTIL.MAC     or `-` for a caller of an open port, for whom nobody vouches

USER is the name in hexadecimal digits, and UNTIL a Unix time. MAC is an HMAC-SHA256 with the cluster's secret
over these two, the leader's number, the path and the body, so the header serves no other request.
"""

import errno
import functools
import hmac
import re
import socket
import time
from typing import Protocol

import aiohttp
import msgspec
from aiohttp import web
from aiohttp.abc import AbstractResolver, ResolveResult

from quoit.cluster.member import Member
from quoit.gateways.admin.answers import error
from quoit.gateways.admin.audit import USER
from quoit.gateways.admin.browsers import is_console
from quoit.gateways.admin.routes import Handler, Route
from quoit.runtime.encryption import Encryption
from quoit.runtime.names import look_up
from quoit.runtime.options import NodeOptions
from quoit.runtime.threads import in_daemon_thread
from quoit.runtime.tls import ANY_NODE
from quoit.wire.handshake import STRONG_SECRET_BYTES, secrets_in

__all__ = ["Relay"]

_HEADER = "Quoit-For"
_FORM = re.compile(r"((?:[0-9a-f]{2})+)\.([0-9]{1,12})\.([0-9a-f]{64})")
_PATHS = re.compile(r"/v1/(preview|shards/[^/]+/operations|jobs/[^/]+/cancel)")
_VALID_S = 30
_CONNECT_S = 1.0
_PREVIEW_S, _CHANGE_S = 3.0, 15.0


class Host(Protocol):
    """The node behind the gateway."""

    options: NodeOptions

    @property
    def member(self) -> Member:
        """The node as a member of its cluster."""
        ...


class _Resolver(AbstractResolver):
    """Looks up names without the event loop. uvloop would start the threads of libuv, which aborts the
    process if the system allows no more."""

    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_INET
    ) -> list[ResolveResult]:
        try:
            addresses = await in_daemon_thread(functools.partial(look_up, host))
        except UnicodeError as reason:  # The name is impossible.
            raise OSError(errno.EINVAL, str(reason)) from None
        return [
            ResolveResult(
                hostname=host, host=one, port=port, proto=0, flags=socket.AI_NUMERICHOST,
                family=socket.AF_INET6 if ":" in one else socket.AF_INET,
            )
            for one in addresses
        ]  # fmt: skip

    async def close(self) -> None:
        """Do nothing, because nobody can cancel a lookup."""


class Relay:
    """Both ends of a request that is passed on."""

    def __init__(self, host: Host, encryption: Encryption | None = None) -> None:
        self._host = host
        self._encryption = encryption

    def following(self, routes: list[Route]) -> list[Route]:
        """The same routes, of which those that need a leader reach it for the console."""
        return [
            msgspec.structs.replace(route, handler=self._following(route.handler))
            if _PATHS.fullmatch(route.path)
            else route
            for route in routes
        ]

    def _following(self, handler: Handler) -> Handler:
        @functools.wraps(handler)
        async def handle(request: web.Request) -> web.StreamResponse:
            response = await handler(request)
            if is_console(request) and isinstance(response, web.Response):
                return await self.follow(request, response) or response
            return response

        return handle

    async def follow(self, request: web.Request, response: web.Response) -> web.Response | None:
        """The answer of the leader that this node's `response` names. None if it names none, or if the
        request has not run there."""
        if response.status != 421 or _HEADER in request.headers:
            return None
        named = msgspec.json.decode(response.text or "")["error"]
        body = await request.read()
        headers = {"Content-Type": "application/json", _HEADER: "-"}
        if USER in request and (secrets := self._secrets()):
            claim = f"{request[USER].encode('latin-1').hex()}.{int(time.time()) + _VALID_S}"
            mac = _mac(secrets[0], claim, named["leader"], request.path, body)
            headers[_HEADER] = f"{claim}.{mac}"
        tls = self._encryption.dialing if self._encryption is not None else None
        changes = request.path != "/v1/preview"
        patience = aiohttp.ClientTimeout(_CHANGE_S if changes else _PREVIEW_S, _CONNECT_S)
        connector = aiohttp.TCPConnector(resolver=_Resolver())
        try:
            async with (
                aiohttp.ClientSession(connector=connector, timeout=patience) as client,
                client.post(
                    f"{'https' if tls else 'http'}://{named['admin']}{request.path}", data=body,
                    headers=headers, allow_redirects=False, ssl=tls or True,
                    server_hostname=ANY_NODE if tls else None,
                ) as answer,
            ):  # fmt: skip
                if answer.status in (401, 421, 426):
                    return None
                data = await answer.read()
        except (aiohttp.ClientConnectorError, aiohttp.ConnectionTimeoutError, aiohttp.InvalidURL):
            return None
        except (aiohttp.ClientError, TimeoutError):
            text = "the leader has not answered, so the change may have begun; check before you repeat it"
            return error(504, "MAYBE_APPLIED", text) if changes else None
        return web.Response(body=data, status=answer.status, content_type="application/json")

    async def vouched_for(self, request: web.Request) -> str | None:
        """The user for whom another node has sent this request, or None."""
        found = _FORM.fullmatch(request.headers.get(_HEADER, ""))
        if not found or request.method != "POST" or not _PATHS.fullmatch(request.path):
            return None
        user, until_s, mac = found.groups()
        if int(until_s) < time.time():
            return None
        own, body = self._host.options.node.node_id, await request.read()
        macs = (_mac(one, f"{user}.{until_s}", own, request.path, body) for one in self._secrets())
        is_right = any(hmac.compare_digest(one, mac) for one in macs)
        return bytes.fromhex(user).decode("latin-1") if is_right else None

    def _secrets(self) -> list[bytes]:
        """The cluster's secrets that nobody can guess."""
        options = self._host.options
        found = secrets_in(options.secret) if options.has_secret else []
        return [one for one in found if len(one) >= STRONG_SECRET_BYTES]


def _mac(secret: bytes, claim: str, leader: int, path: str, body: bytes) -> str:
    parts = ("quoit admin for 1", claim, leader, path, body)
    return hmac.new(secret, msgspec.msgpack.encode(parts), "sha256").hexdigest()

"""Decides who may use the admin port, and for what.

On a loopback address the port serves every process of this machine, until the cluster's record has the user
`default`. It checks that the Host header means this machine, which stops DNS rebinding: a web page that
points its own host name to 127.0.0.1 would send that name. In all other cases a request has to name a user
and a password (RFC 7617), or the password of `default` as a bearer token (RFC 6750 section 2.1).
Those who have a join token or the cluster's secret need neither (trust.py).
"""

import base64
import time

from aiohttp import web

from quoit.data.rights import Denial, rights_of
from quoit.data.users import DEFAULT, User
from quoit.gateways.admin.access import host_is_local
from quoit.gateways.admin.answers import error
from quoit.gateways.admin.audit import USER
from quoit.gateways.admin.log_in import checked
from quoit.gateways.admin.trust import Trust
from quoit.gateways.logins import Logins
from quoit.gateways.passwords import RIGHT, TOO_MANY

__all__ = ["HEALTH", "Guard", "needed_right"]

HEALTH = ("/livez", "/readyz")
"""The paths that need no password, because probes send none. They reveal only whether the node is up."""
_OPERATIONS = ("/v1/jobs/", "/v1/nodes/", "/v1/ring/", "/v1/shards/")


def needed_right(method: str, path: str) -> str:
    """The right that a request needs, as rules name it."""
    if method in ("GET", "HEAD"):
        return "quoit|admin" if path.startswith("/v1/audit") else "quoit|read"
    return "quoit|operate" if path.startswith(_OPERATIONS) else "quoit|admin"


class Guard:
    """`local` says whether the port is on a loopback address."""

    def __init__(self, logins: Logins, trust: Trust, *, local: bool) -> None:
        self._logins = logins
        self._trust = trust
        self._local = local

    async def refusal(self, request: web.Request) -> web.Response | None:
        """The response if the request may not run. Otherwise `request[USER]` is its user, if it has one."""
        if self._local and not host_is_local(request.headers.get("Host", "")):
            return error(
                421, "WRONG_HOST", "only this machine can use this port; send Host: localhost"
            )
        is_open = self._local and DEFAULT not in self._logins.stored
        if is_open or request.path in HEALTH or self._trust.needs_no_password(request):
            return None
        if self._trust.is_owner(request):
            request[USER] = DEFAULT  # As on the socket in the data directory.
            return None
        credentials = _credentials(request.headers.get("Authorization", ""))
        if credentials is None and not self._logins.is_open:
            return _unauthenticated()
        name, password = credentials or (DEFAULT, b"")
        result = await checked(self._logins, name, password, request.remote or "")
        if result != RIGHT:
            self._note(request, Denial("auth", b"AUTH"), name)
            text = "too many wrong passwords came from this address; try again in 3 seconds"
            return error(429, "TOO_MANY_TRIES", text) if result == TOO_MANY else _unauthenticated()
        right = needed_right(request.method, request.path)
        rights = rights_of(name, self._logins.user(name) or User())
        if rights is not None and not rights.may_run(right):
            self._note(request, Denial("command", right.encode()), name)
            return error(403, "FORBIDDEN", f"this needs a user with the rule +{right}")
        request[USER] = name
        return None

    def _note(self, request: web.Request, denial: Denial, user: str) -> None:
        address = request.remote or ""
        now_ms = int(time.time() * 1000)
        self._logins.refused(denial, "admin", user, (address, f"addr={address}"), now_ms)


def _credentials(header: str) -> tuple[str, bytes] | None:
    """The user and the password in an Authorization header."""
    scheme, _, token = header.partition(" ")
    # A password need not be UTF-8.
    raw = token.encode("utf-8", "surrogateescape")
    if scheme.lower() == "bearer":
        return DEFAULT, raw
    try:
        name, colon, password = base64.b64decode(raw, validate=True).partition(b":")
    except ValueError:
        return None
    return (name.decode("latin-1"), password) if colon and scheme.lower() == "basic" else None


def _unauthenticated() -> web.Response:
    text = "send a user and its password (Basic), or Authorization: Bearer PASSWORD"
    refused = error(401, "UNAUTHENTICATED", text)
    refused.headers["WWW-Authenticate"] = "Bearer"
    return refused

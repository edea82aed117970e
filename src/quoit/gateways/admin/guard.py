"""Decides who may use the admin port, and for what.

On a loopback address the port serves every process of this machine, until the cluster's record has the user
`default`. It checks that the Host header means this machine, which stops DNS rebinding: a web page that
points its own host name to 127.0.0.1 would send that name. In all other cases a request has to name a user
and a password (RFC 7617), or the password of `default` as a bearer token (RFC 6750 section 2.1).
Those who have a join token or the cluster's secret need neither (trust.py).

A browser shows the cookie of a session instead (sessions.py), and changes something only from the console
(browsers.py). Data are as well protected as at the Redis port, even where this port is open.
"""

import base64
import time

from aiohttp import web

from quoit.data.rights import Denial, rights_of
from quoit.data.users import DEFAULT, User
from quoit.gateways.admin.access import host_is_address, host_is_local
from quoit.gateways.admin.answers import Wrong, error, not_from_a_page
from quoit.gateways.admin.audit import USER
from quoit.gateways.admin.browsers import is_browser, is_console, is_foreign
from quoit.gateways.admin.log_in import await_users, checked_user
from quoit.gateways.admin.nodes import proven_join
from quoit.gateways.admin.relay import Relay
from quoit.gateways.admin.sessions import Sessions, token_of
from quoit.gateways.admin.trust import Trust
from quoit.gateways.logins import Logins
from quoit.gateways.passwords import FAILED, RIGHT, TOO_MANY

__all__ = ["HEALTH", "SESSION", "Guard", "needed_right"]

HEALTH = ("/livez", "/readyz")
"""The paths that need no password, because probes send none. They reveal only whether the node is up."""
SESSION = "/v1/session"
_READS = ("GET", "HEAD")
_DATA = ("/v1/keys", "/v1/queues")
_WRONG = "the user or the password is wrong, or the user is switched off"
_OPERATIONS = ("/v1/jobs/", "/v1/nodes/", "/v1/ring/", "/v1/shards/")
_CREDENTIALS = ("/v1/certificates", "/v1/tokens")
"""What these paths hand out stays valid when the node learns that the caller's password was removed."""
_WAY_IN: web.RequestKey[tuple[bool, tuple[str, ...]]] = web.RequestKey("way_in")
"""How the user of a request that was passed on could log in when that arrived. By a later check, another user
may have the name."""
_NO_USERS = (
    "this node has not got the cluster's users since its start; nothing was changed; try again, or ask "
    "another node"
)


def needed_right(method: str, path: str) -> str:
    """The right that a request needs, as rules name it."""
    if method in _READS or path == "/v1/preview":
        return "quoit|admin" if path.startswith("/v1/audit") else "quoit|read"
    return "quoit|operate" if path.startswith(_OPERATIONS) else "quoit|admin"


class Guard:
    """`local` says whether the port is on a loopback address."""

    def __init__(self, logins: Logins, trust: Trust, relay: Relay, *, local: bool) -> None:
        self.sessions = Sessions(logins)
        self._logins = logins
        self._trust = trust
        self._relay = relay
        self._local = local

    async def refusal(self, request: web.Request) -> web.Response | None:
        """The response if the request may not run. Otherwise `request[USER]` is its user, if it has one."""
        refused = await self._refusal(request)
        if refused is None and request.method not in _READS and not request.content.is_eof():
            # A caller can hold its body back until its user has lost the right.
            await request.read()
            return await self._refusal(request)
        return refused

    async def _refusal(self, request: web.Request) -> web.Response | None:
        if self._local and not host_is_local(request.headers.get("Host", "")):
            return error(
                421, "WRONG_HOST", "only this machine can use this port; send Host: localhost"
            )
        if _is_public(request):
            return None
        if self._trust.needs_no_password(request):
            return await self._unproven_join(request)
        if self._trust.is_owner(request):
            request[USER] = DEFAULT  # As on the socket in the data directory.
            return None
        return await self._refusal_of_user(request)

    async def _refusal_of_user(self, request: web.Request) -> web.Response | None:
        is_too_early = False
        if request.path in _CREDENTIALS:
            await await_users(self._logins)
            is_too_early = self._logins.expects_news()
        try:
            name = await self._caller(request)
        except Wrong as wrong:
            return wrong.answer
        if self._has_read_as_another(request, name):
            return _unauthenticated()
        if refused := self._forged(request, name):
            return refused
        right = needed_right(request.method, request.path)
        if name is not None and request.path != SESSION and not self.may(name, right):
            self._note(request, Denial("command", right.encode()), name)
            return error(403, "FORBIDDEN", f"this needs a user with the rule +{right}")
        if name is not None and is_too_early:
            return error(503, "NOT_YET", _NO_USERS)
        if name is not None:
            request[USER] = name
        return None

    def _has_read_as_another(self, request: web.Request, name: str | None) -> bool:
        """Whether a read of data has lost its session since an earlier check. It then passes for a request
        without a log-in, whose caller may not be allowed to see these keys."""
        shows_all = name is None and self._logins.is_open
        return request.path.startswith(_DATA) and request.get(USER, name) != name and not shows_all

    async def _unproven_join(self, request: web.Request) -> web.Response | None:
        """The response to a request to join that does not prove the secret. It is only counted, or a used
        token or the nodes' key would be enough to push all lines out of the audit log."""
        if (request.method, request.path) == ("POST", "/v1/nodes"):
            try:
                await proven_join(request, self._trust)
            except Wrong as wrong:
                self._logins.audit.count("login.failed", "unknown", address=request.remote)
                return wrong.answer
        return None

    def may(self, name: str | None, right: str) -> bool:
        """Whether this user has the right now. None stands for a caller of an open port."""
        rights = None if name is None else rights_of(name, self._logins.user(name) or User())
        return rights is None or rights.may_run(right)

    def reader(self, name: str | None) -> str | None:
        """The user as whom this caller reads data. None if the Redis port would not let it in."""
        return DEFAULT if name is None and self._logins.is_open else name

    async def log_in(self, request: web.Request, name: str, password: bytes) -> str:
        """The token of a new session, which replaces that of the request. Raises Wrong."""
        if is_foreign(request) or (is_browser(request) and not is_console(request)):
            raise Wrong(not_from_a_page())
        # The user may change between the end of the check and this coroutine's next turn.
        user = await self._check(request, name, password, error(401, "UNAUTHENTICATED", _WRONG))
        if self._logins.user(name) != user:
            raise Wrong(error(503, "NOT_YET", "this user has just been changed; try again"))
        self._logins.audit.count("login", name, address=request.remote)
        self.sessions.end(token_of(request))
        return self.sessions.begin(name)

    async def _caller(self, request: web.Request) -> str | None:
        """The request's user, or None if it needs none. Raises Wrong."""
        name = await self._relay.vouched_for(request)
        if name is not None and (user := self._logins.user(name) or User()).on:
            way_in = (user.nopass, user.passwords)
            if request.setdefault(_WAY_IN, way_in) == way_in:
                return name
        credentials = _credentials(request.headers.get("Authorization", ""))
        if credentials is None and (name := self.sessions.user(token_of(request))) is not None:
            return name
        is_open = self._local and DEFAULT not in self._logins.stored
        if is_open and (credentials is None or not request.path.startswith((*_DATA, SESSION))):
            return None
        if credentials is None and not self._logins.is_open:
            raise Wrong(_unauthenticated())
        name, password = credentials or (DEFAULT, b"")
        while True:
            proven = await self._check(request, name, password, _unauthenticated())
            # Another user may get the name between the end of the check and this coroutine's next turn.
            if self._logins.user(name) == proven:
                return name

    async def _check(
        self, request: web.Request, name: str, password: bytes, refusal: web.Response
    ) -> User | None:
        """The user as it was when the password proved right. Raises Wrong."""
        logins, address = self._logins, request.remote or ""
        user, result = await checked_user(logins, name, password, address)
        if result != RIGHT and logins.expects_news():
            await await_users(logins)
            user, result = await checked_user(logins, name, password, address)
        if result == FAILED:
            raise Wrong(error(503, "NOT_YET", "this node could not check the password; try again"))
        if result != RIGHT:
            self._note(request, Denial("auth", b"AUTH"), name)
            text = "too many wrong passwords came from this address; try again in 3 seconds"
            raise Wrong(error(429, "TOO_MANY_TRIES", text) if result == TOO_MANY else refusal)
        return user

    def _forged(self, request: web.Request, name: str | None) -> web.Response | None:
        """The response if another site may have caused a change, or a read of data."""
        if request.method in _READS:
            if not request.path.startswith(_DATA):
                return None
            if is_foreign(request):  # It cannot see the answer, but could measure its time.
                return error(403, "OTHER_SITE", "other sites cannot read data")
        elif not is_browser(request) and not token_of(request):
            return None
        elif not is_console(request):
            return not_from_a_page()
        user = self._logins.user(name or DEFAULT)
        if (
            user is not None
            and user.nopass
            and not host_is_address(request.headers.get("Host", ""))
        ):
            text = (
                "a user without a password can do this only at the node's IP address, not at a name"
            )
            return error(403, "WRONG_HOST", text)
        return None

    def _note(self, request: web.Request, denial: Denial, user: str) -> None:
        address = request.remote or ""
        now_ms = int(time.time() * 1000)
        self._logins.refused(denial, "admin", user, (address, f"addr={address}"), now_ms)


def _is_public(request: web.Request) -> bool:
    """Whether this is a health check, a file of the console, a log-in or a log-out."""
    if request.path == SESSION:
        return request.method not in _READS
    is_file = request.path == "/" or request.path.startswith("/console/")
    return request.path in HEALTH or (is_file and request.method in _READS)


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

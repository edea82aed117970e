"""The browsers that have logged in at this node.

A session is a random token in a cookie. The node keeps only its digest, and only in memory, so a log-in needs
no quorum, counts for one node, and ends with the process. A session holds no rights, only its user's name.
"""

import hashlib
import secrets
import time
from collections.abc import Callable
from typing import NamedTuple

from aiohttp import web

from quoit.data.users import User
from quoit.gateways.admin.browsers import is_foreign
from quoit.gateways.logins import Logins

__all__ = ["LIFE_S", "Sessions", "cookie_name", "set_cookie", "token_of"]

LIFE_S = 12 * 3600
_OF_A_USER_MAX = 32
"""A further log-in ends the user's oldest session. The number of users is limited, too."""


class _Session(NamedTuple):
    user: str
    until_s: float


def _now_s() -> float:
    """A clock that goes on while the machine sleeps."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


class Sessions:
    """_open  digest of a token -> its session, oldest first"""

    def __init__(self, logins: Logins, now_s: Callable[[], float] = _now_s) -> None:
        self._logins = logins
        self._now_s = now_s
        self._open: dict[bytes, _Session] = {}
        logins.on_change.append(self._users_changed)

    def begin(self, user: str) -> str:
        """The token of a new session. The caller has checked the user's password."""
        own = [digest for digest, one in self._open.items() if one.user == user]
        if len(own) >= _OF_A_USER_MAX:
            del self._open[own[0]]
        token = secrets.token_urlsafe(32)
        self._open[_digest(token)] = _Session(user, self._now_s() + LIFE_S)
        return token

    def user(self, token: str) -> str | None:
        """The user of this session, or None if there is no such session any more."""
        found = self._open.get(_digest(token))
        return found.user if found is not None and self._now_s() < found.until_s else None

    def end(self, token: str) -> None:
        """End the session, if there is one."""
        self._open.pop(_digest(token), None)

    def _users_changed(self, before: dict[str, User]) -> None:
        """End sessions now and not at their next request, when the user may be switched on again."""
        logins = self._logins
        self._open = {
            digest: one
            for digest, one in self._open.items()
            if _way_in(before.get(one.user, logins.first)) == _way_in(logins.user(one.user))
        }


def _way_in(user: User | None) -> object:
    return user and (user.on, user.nopass, user.passwords)


def _digest(token: str) -> bytes:
    return hashlib.sha256(token.encode("utf-8", "surrogateescape")).digest()


def cookie_name(request: web.Request) -> str:
    """Browsers share cookies among the ports of a host, so the name has the port of the request."""
    port = request.headers.get("Host", "").rpartition(":")[2]
    return f"quoit-{port}" if port.isascii() and port.isdigit() else "quoit"


def token_of(request: web.Request) -> str:
    """The token in the request's cookie, or "". It does not count if another site has caused the request."""
    return "" if is_foreign(request) else request.cookies.get(cookie_name(request), "")


def set_cookie(request: web.Request, response: web.StreamResponse, name: str, token: str) -> None:
    """Give the browser a token that scripts cannot read. An empty one deletes the cookie."""
    secure = request.secure or request.headers.get("Origin", "").startswith("https:")
    response.set_cookie(
        name, token, max_age=LIFE_S if token else 0, path="/v1", secure=secure, httponly=True,
        samesite="Strict",
    )  # fmt: skip

"""The routes with which a browser logs in and out, and learns what its user may do."""

import msgspec
from aiohttp import web

from quoit.gateways.admin.answers import Wrong, as_json, asked, error
from quoit.gateways.admin.audit import USER
from quoit.gateways.admin.guard import SESSION, Guard
from quoit.gateways.admin.routes import Route
from quoit.gateways.admin.sessions import cookie_name, set_cookie, token_of

__all__ = ["LogIn", "session_routes"]


class LogIn(msgspec.Struct, forbid_unknown_fields=True):
    """A user and its password.

    link  In their place, the token of the one-time link that `quoit demo` prints.
    """

    user: str = ""
    password: str = ""
    link: str = ""


class May(msgspec.Struct):
    """Whether the caller has the rights `quoit|read`, `quoit|operate` and `quoit|admin`, and sees keys."""

    read: bool
    operate: bool
    admin: bool
    keys: bool


class SessionView(msgspec.Struct):
    """Who the caller is.

    user  Null if the port needs no log-in and the caller has named no user.
    demo  Whether the routes of `quoit demo` are there.
    """

    user: str | None
    may: May
    demo: bool = False


def session_routes(guard: Guard) -> list[Route]:
    """The routes of `/v1/session`."""

    def view(user: str | None) -> web.Response:
        reader = guard.reader(user)
        read, operate, admin = (
            guard.may(user, f"quoit|{right}") for right in ("read", "operate", "admin")
        )
        keys = read and reader is not None and guard.may(reader, "scan")
        name = user and user.encode("latin-1").decode(errors="replace")
        return as_json(SessionView(name, May(read, operate, admin, keys)))

    async def session(request: web.Request) -> web.Response:
        return view(request.get(USER))

    async def log_in(request: web.Request) -> web.Response:
        try:
            body = await asked(request, LogIn)
            if body.link:
                return error(401, "UNAUTHENTICATED", "this link is not valid here; log in instead")
            user = body.user.encode().decode("latin-1") or "default"
            token = await guard.log_in(request, user, body.password.encode())
        except Wrong as wrong:
            return wrong.answer
        response = view(user)
        set_cookie(request, response, cookie_name(request), token)
        return response

    async def log_out(request: web.Request) -> web.Response:
        guard.sessions.end(token_of(request))
        response = as_json({})
        set_cookie(request, response, cookie_name(request), "")
        return response

    return [
        Route("GET", SESSION, session, "Who the caller is, and what it may do", answer=SessionView,
              errors={401: "a log-in is needed"}),
        Route("POST", SESSION, log_in, "Log in, and get a cookie that this node accepts for 12 hours",
              body=LogIn, answer=SessionView,
              errors={401: "the user or the password is wrong", 429: "there were too many wrong passwords"}),
        Route("DELETE", SESSION, log_out, "Log out"),
    ]  # fmt: skip

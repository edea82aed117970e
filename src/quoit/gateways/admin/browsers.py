"""Tells the requests of the console from those that another site makes through a visitor's browser.

A page can send forms and simple requests anywhere. It can add a header of its own only to requests for its
own origin, unless the server agrees (CORS), which the admin port never does. Browsers also say where a
request comes from, in headers that no page can set. Programs send none of these headers.
"""

from aiohttp import web

__all__ = ["CONSOLE_HEADER", "is_browser", "is_console", "is_foreign"]

CONSOLE_HEADER = "Quoit-Console"


def is_browser(request: web.Request) -> bool:
    """Whether a browser has sent this request. Every request that may change something shows that."""
    return "Origin" in request.headers or "Sec-Fetch-Site" in request.headers


def is_foreign(request: web.Request) -> bool:
    """Whether a page of another origin has caused the request. Another port of this host is one, too."""
    if (site := request.headers.get("Sec-Fetch-Site")) is not None:
        return site not in ("same-origin", "none")
    origin = request.headers.get("Origin")
    return origin is not None and origin.partition("://")[2] != request.headers.get("Host")


def is_console(request: web.Request) -> bool:
    """Whether the request has the console's header, and no other site has caused it."""
    return request.headers.get(CONSOLE_HEADER) == "1" and not is_foreign(request)

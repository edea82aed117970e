"""Serves the files of the web console, which are in the folder `console`.

The files are the same for everybody and contain no data, so they need no log-in. The page gets all its data
from the admin API."""

import gzip
import re
from functools import cache
from importlib import resources
from pathlib import PurePath

from aiohttp import web

__all__ = ["POLICY", "add_page", "compressed_files"]

POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; "
    "base-uri 'none'; form-action 'none'; frame-ancestors 'none'; "
    "require-trusted-types-for 'script'; trusted-types 'none'"
)
"""The Content-Security-Policy. The page loads only from its node, runs no inline script or style, cannot
turn a string into markup, and cannot be shown inside another page."""

_UNNEEDED = re.compile(rb"(?m)^ *(// .*|/\*\* [^*\n]*\*/$)?")
_CSS_SPACE = re.compile(rb"(?<=[{};:,])\s+|\s+(?=[{}])")
"""The space around punctuation. This would also change quoted text, so a test looks at that."""
_JS_SPACE = re.compile(rb"(?<=\n)\n| (=|===|!==|=>|&&|\|\||\?\?|\?) ")
"""Empty lines, and the space around operators that do not occur in any text for people."""
_TYPES = {
    ".html": "text/html",
    ".css": "text/css",
    ".js": "text/javascript",
    ".svg": "image/svg+xml",
}


@cache
def compressed_files() -> dict[str, bytes]:
    """The name of each file -> its content in gzip's format, without indentation and whole-line comments."""
    folder = resources.files("quoit.gateways.admin") / "console"
    return {
        file.name: gzip.compress(_shortened(file.name, file.read_bytes()), mtime=0)
        for file in folder.iterdir()
        if PurePath(file.name).suffix in _TYPES
    }


def _shortened(name: str, text: bytes) -> bytes:
    text = _UNNEEDED.sub(b"", text)
    return _CSS_SPACE.sub(b"", text) if name.endswith(".css") else _JS_SPACE.sub(rb"\1", text)


def add_page(app: web.Application) -> None:
    """Serve the console at `/`."""
    compressed_files()  # Another release may be installed before the first request.
    app.router.add_get("/", _serve)
    app.router.add_get("/console/{name}", _serve)


async def _serve(request: web.Request) -> web.Response:
    name = request.match_info.get("name", "index.html")
    body = compressed_files().get(name)
    if body is None:
        raise web.HTTPNotFound
    headers = {"Content-Security-Policy": POLICY, "Referrer-Policy": "no-referrer"}
    if "gzip" in request.headers.get("Accept-Encoding", ""):
        headers["Content-Encoding"] = "gzip"
    else:
        body = gzip.decompress(body)
    kind = _TYPES[PurePath(name).suffix]
    return web.Response(body=body, headers=headers, content_type=kind, charset="utf-8")

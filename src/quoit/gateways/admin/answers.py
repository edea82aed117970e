"""JSON responses and request bodies of the admin port."""

from typing import Any

import msgspec
from aiohttp import web

from quoit.base.choices import wanted_choices
from quoit.base.words import url_host
from quoit.gateways.admin.browsers import is_browser, is_console
from quoit.node.config import PeerAddress

__all__ = ["Wrong", "as_json", "asked", "error", "not_from_a_page", "not_leader"]


class Wrong(Exception):
    """The request cannot be carried out. `answer` is the error response."""

    def __init__(self, answer: web.Response) -> None:
        super().__init__()
        self.answer = answer


def as_json(value: object, status: int = 200) -> web.Response:
    """A response with `value` as JSON."""
    return web.Response(
        body=msgspec.json.encode(value), status=status, content_type="application/json"
    )


def error(status: int, code: str, message: str, **more: object) -> web.Response:
    """An error response with a code for programs, a message for people, and perhaps further fields."""
    return as_json({"error": {"code": code, "message": message, **more}}, status)


def not_from_a_page() -> web.Response:
    """The error response to a change that another site may have sent through a browser."""
    text = "send JSON (Content-Type: application/json), and not from a web page"
    return error(415, "JSON_ONLY", text)


def not_leader(shard: str, leader: PeerAddress | None) -> web.Response:
    """The error response of a node that does not lead the shard with this description. The client repeats the
    request at the address in the field `admin`, or here if there is no leader now."""
    if leader is None:
        return error(503, "NO_LEADER", f"{shard} has no leader now; try again")
    host = url_host(leader.host)
    return error(
        421, "NOT_LEADER", f"{leader.name} leads {shard}; send the request there",
        leader=leader.id, admin=f"{host}:{leader.admin_port}",
    )  # fmt: skip


async def asked(request: web.Request, shape: Any) -> Any:
    """The body of a POST, converted to `shape`. Raises Wrong if it does not fit.

    Requests from web pages other than the console are refused as well (browsers.py)."""
    if request.content_type != "application/json" or (
        is_browser(request) and not is_console(request)
    ):
        raise Wrong(not_from_a_page())
    try:
        return msgspec.json.decode(await request.read(), type=shape)
    except (msgspec.MsgspecError, UnicodeError, RecursionError) as reason:
        wanted = wanted_choices(shape, reason)
        # The exception refers to this frame. Keeping it here would keep the body until a garbage collection.
        why = f"{wanted[0]} must be {wanted[1]}" if wanted else str(reason)
        raise Wrong(error(400, "BAD_REQUEST", f"the request body is invalid: {why}")) from None

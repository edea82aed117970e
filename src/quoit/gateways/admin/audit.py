"""Writes the changes that come through the admin port into the audit log, and has the routes that read it.

A request gets a line before it runs, and is refused if that cannot be written. A second line has its status.
Refused requests for the secrets are only counted: anybody may send them, and could otherwise flush the log.
"""

import contextlib
import functools
import json
from collections.abc import Awaitable, Callable
from typing import Protocol

import msgspec
from aiohttp import web

from quoit.cluster.state import Settings
from quoit.data.users import DEFAULT
from quoit.gateways.admin.answers import as_json, error
from quoit.gateways.admin.disk_queue import READS, WRITES
from quoit.gateways.admin.routes import Handler, Route, errors
from quoit.gateways.logins import Logins
from quoit.runtime.audit import Audit, NotAudited

__all__ = ["REFUSAL", "USER", "audit_routes", "audited", "unless_revoked"]

USER = web.RequestKey("user", str)
"""The key under which a request has the name of the user who has logged in."""
REFUSAL: web.RequestKey[Callable[[web.Request], Awaitable[web.Response | None]]] = web.RequestKey(
    "refusal"
)
"""The key under which a request has the check that has let it in, so that it can be repeated."""

_SHOWN = frozenset(
    (
        "at", "dry_run", "host", "id", "job", "kind", "minutes", "name", "node", "observer", "peer_port",
        "replaces", "slot", "source", "user", "weight", "zone", *Settings.__struct_fields__,
    )
)  # fmt: skip
"""The fields of a request's body that go into the log. Others may be secret."""
_SECRETS = "/v1/secrets"
_CHANGE_NOTHING = ("/v1/preview", "/v1/session")
"""The guard notes log-ins."""


class Host(Protocol):
    """The node behind the gateway."""

    @property
    def audit(self) -> Audit:
        """Its audit log."""
        ...


class AuditFiles(msgspec.Struct):
    """The files of a node's audit log, oldest first."""

    files: list[str]


def audit_routes(host: Host) -> list[Route]:
    """The routes that read this node's audit log."""

    def unless_closed(read: Handler) -> Handler:
        """The admin port outlives the node's hold on its directory. The log would then seem to be empty."""

        @functools.wraps(read)
        async def handle(request: web.Request) -> web.StreamResponse:
            response = await read(request)
            if host.audit.is_closed:
                return error(503, "NOT_YET", "this node is stopping; try again when it is back")
            return response

        return handle

    @unless_revoked
    @unless_closed
    async def audit_files(request: web.Request) -> web.Response:
        try:
            return as_json(AuditFiles(await request.app[READS].run(request, host.audit.files)))
        except OSError as reason:
            return _unreadable(reason)

    @unless_revoked
    @unless_closed
    async def audit_file(request: web.Request) -> web.Response:
        name = request.match_info["file"]
        try:
            data = await request.app[READS].run(request, lambda: host.audit.read(name))
        except FileNotFoundError:
            return error(404, "NOT_FOUND", "there is no such file; GET /v1/audit lists them")
        except OSError as reason:
            return _unreadable(reason)
        return web.Response(body=data, content_type="application/x-ndjson")

    failures = {500: "the log cannot be read", 503: "the node is stopping"}
    return [
        Route("GET", "/v1/audit", audit_files, "The files of this node's audit log",
              answer=AuditFiles, errors=failures),
        Route("GET", "/v1/audit/{file}", audit_file, "One file of this node's audit log",
              answer="application/x-ndjson", errors=errors(404) | failures),
    ]  # fmt: skip


def unless_revoked(read: Handler) -> Handler:
    """A read can wait long for the disk or for other nodes, and would then show what was written after its
    user has lost the right."""

    @functools.wraps(read)
    async def handle(request: web.Request) -> web.StreamResponse:
        response = await read(request)
        refusal = await request[REFUSAL](request) if REFUSAL in request else None
        return response if refusal is None else refusal

    return handle


def _unreadable(reason: OSError) -> web.Response:
    return error(500, "AUDIT", f"the audit log cannot be read: {reason.strerror}")


def audited(routes: list[Route], audit: Audit | None, logins: Logins) -> list[Route]:
    """The same routes, of which all that may change something write to `audit`, and hold up changes of their
    user in `logins`."""
    if audit is None:
        return routes
    changed = []
    for route in routes:
        if route.method != "GET" and route.path not in _CHANGE_NOTHING:
            if route.path == _SECRETS:
                handler = _audited_if_granted(route.handler, audit)
            else:
                handler = _audited(route.handler, audit, logins)
            route = msgspec.structs.replace(route, handler=handler)
        changed.append(route)
    return changed


def _audited_if_granted(handler: Handler, audit: Audit) -> Handler:
    """For a handler that changes nothing, so that it may run before its line is written."""
    what = f"admin.{handler.__name__}"

    @functools.wraps(handler)
    async def handle(request: web.Request) -> web.StreamResponse:
        response = await handler(request)
        if response.status != 200:
            audit.count("login.failed", "unknown", address=request.remote)
            return response
        try:
            await _write_line(request, audit, what, "anonymous", {})
        except NotAudited as reason:
            return error(507, "AUDIT", str(reason))
        return response

    return handle


def _audited(handler: Handler, audit: Audit, logins: Logins) -> Handler:
    what = f"admin.{handler.__name__}"

    @functools.wraps(handler)
    async def handle(request: web.Request) -> web.StreamResponse:
        by, path = str(request.get(USER, "anonymous")), request.path
        facts = _facts(await request.read())
        try:
            await _write_line(request, audit, what, by, facts)
        except NotAudited as reason:
            return error(507, "AUDIT", str(reason))
        # The sync can take long, and whoever took the right away meanwhile has not waited for it.
        refusal = await request[REFUSAL](request)
        with logins.acting(request.get(USER, DEFAULT)):
            response = await handler(request) if refusal is None else refusal
        write = functools.partial(
            audit.record, "admin.answered", by, path=path, status=response.status
        )
        with contextlib.suppress(NotAudited):  # The change cannot be taken back.
            await request.app[WRITES].run(request, write, may_refuse=False)
        return response

    return handle


async def _write_line(
    request: web.Request, audit: Audit, what: str, by: str, facts: dict[str, object]
) -> None:
    """Write the line of a request. Raises NotAudited or DiskHangs."""
    facts = {"address": request.remote, "path": request.path, **facts}
    await request.app[WRITES].run(request, lambda: audit.record(what, by, **facts))


def _facts(body: bytes) -> dict[str, object]:
    try:
        # The handlers' decoder must not understand a body that this one does not.
        fields = msgspec.json.decode(body, type=dict[str, msgspec.Raw])
        return {name: json.loads(bytes(raw)) for name, raw in fields.items() if name in _SHOWN}
    except (msgspec.MsgspecError, ValueError, RecursionError):
        return {}

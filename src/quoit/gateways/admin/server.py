"""The HTTP server of the admin port, with the routes for health, status and metrics. nodes.py, ring.py and
shards.py have the routes that change the cluster. Only new join tokens and the responses of
trust.py contain secrets."""

import asyncio
import contextlib
import logging
import socket
import zlib
from collections.abc import Awaitable, Callable, Iterator, Sequence
from functools import partial
from typing import Any, Protocol, cast

import msgspec
from aiohttp import web
from aiohttp.http import HttpProcessingError, RawRequestMessage
from aiohttp.http_exceptions import LineTooLong
from prometheus_client import CollectorRegistry, ProcessCollector, generate_latest

from quoit.base.version import VERSION
from quoit.cluster.member import Member
from quoit.cluster.status import NodeStatus
from quoit.gateways.admin.access import is_loopback
from quoit.gateways.admin.answers import as_json
from quoit.gateways.admin.at_rest import at_rest_routes
from quoit.gateways.admin.audit import REFUSAL, audit_routes, audited
from quoit.gateways.admin.data import data_routes
from quoit.gateways.admin.data_client import Connect, DataClients
from quoit.gateways.admin.described import described_routes
from quoit.gateways.admin.disk_queue import READS, WRITES, DiskHangs, DiskQueue
from quoit.gateways.admin.guard import Guard
from quoit.gateways.admin.health import (
    divided,
    find_node,
    leaderless,
    led_without_room,
    losses,
    readiness,
    unserved,
)
from quoit.gateways.admin.metrics import StatusCollector
from quoit.gateways.admin.nodes import node_routes
from quoit.gateways.admin.overview import AT, NOT_KEPT, overview_routes, past_status
from quoit.gateways.admin.page import add_page
from quoit.gateways.admin.periods import Periods
from quoit.gateways.admin.preview import preview_routes
from quoit.gateways.admin.queues import queue_routes
from quoit.gateways.admin.relay import Relay
from quoit.gateways.admin.ring import ring_routes
from quoit.gateways.admin.routes import Handler, Route, add_routes, openapi
from quoit.gateways.admin.session_routes import session_routes
from quoit.gateways.admin.shards import shard_routes
from quoit.gateways.admin.trust import Trust
from quoit.gateways.logins import Logins, on_a_thread
from quoit.runtime.audit import Audit
from quoit.runtime.chronicler import Chronicler
from quoit.runtime.connections import PeerConnections
from quoit.runtime.descriptors import hung_up, others_possible, unsent_bytes
from quoit.runtime.encryption import Encryption
from quoit.runtime.erasure import Erasure
from quoit.runtime.keepalive import Keepalive
from quoit.runtime.options import NodeOptions
from quoit.runtime.ports import Port, Refused, listen
from quoit.runtime.pulse import is_abandoned
from quoit.runtime.stalls import Stalls

__all__ = ["all_routes", "serve_admin"]

_HEADERS = {"Cache-Control": "no-store", "X-Content-Type-Options": "nosniff"}
_REQUEST_BYTES_MAX = 64 * 1024
_IDLE_S = 75.0
"""How long a connection stays open after a request. aiohttp's default is an hour. Clients that open a new one
for each request would then use up all that are possible, and health checks would fail."""
_BODY_S = 75.0
"""How long the body of a request may take to arrive, for the same reason."""
_UNREAD_S = 75.0
"""How often a connection checks that its caller has read a part of what waits for it, for the same reason."""


class _LateBody(web.RequestPayloadError):
    """The body of a request has not arrived within _BODY_S."""


class Host(Protocol):
    """The node behind the gateway."""

    options: NodeOptions
    audit: Audit
    erasure: Erasure
    chronicler: Chronicler
    connections: PeerConnections

    @property
    def member(self) -> Member:
        """The node as a member of its cluster."""
        ...


async def serve_admin(
    host: Host,
    address: str,
    port: int,
    password: str = "",
    sockets: Sequence[socket.socket] = (),
    keepalive: Keepalive | None = None,
    encryption: Encryption | None = None,
    audit: Audit | None = None,
    logins: Logins | None = None,
    connect: Connect | None = None,
    stalls: Stalls | None = None,
) -> web.AppRunner:
    """Listen on `address:port`, or on `sockets` if the port is open already. Unless the address is a loopback
    address, all requests but health checks need a user of `logins`, or without these `password`.
    `connect` makes a connection to the node's Redis port, through which requests read data.
    The caller must call `cleanup()` on the result.
    Raises OSError if the port is in use."""
    servers: list[Port] = []

    async def close(app: web.Application) -> None:
        for server in servers:
            server.close()

    local = is_loopback(address)
    logins = logins or Logins(password.encode("utf-8", "surrogateescape"), on_a_thread)
    trust = Trust(host, encryption, logins, protected=not local)
    guard = Guard(logins, trust, Relay(host, encryption), local=local)
    app = web.Application(
        middlewares=[_guard(guard, stalls)],
        client_max_size=_REQUEST_BYTES_MAX,
    )
    app[READS], app[WRITES] = DiskQueue("quoit-admin-reads"), DiskQueue("quoit-admin-writes")
    add_routes(app, audited(all_routes(host, trust, guard, connect), audit, logins))
    add_page(app)
    app.on_shutdown.append(close)
    runner = web.AppRunner(app, handle_signals=False, shutdown_timeout=1.0)
    logging.getLogger("aiohttp.server").addFilter(_is_fit_for_the_log)
    await runner.setup()
    http = cast(web.Server, runner.server)
    http.request_factory = partial(_make_request, http.request_factory)
    periods = Periods()
    http.request_handler = partial(periods.unless_ended, http.request_handler)
    http.request_handler = _in_turns(partial(_without_unpacking_the_rest, http.request_handler))
    if stalls is not None:
        stalls.guard_admin(servers, partial(_close_connections, http, servers, periods))
        http.request_handler = partial(_unless_old, stalls, periods, http.request_handler)
    accept: Callable[[], Any] = partial(_accept, http, app)
    if encryption is not None:
        accept = encryption.guarded("local admin" if local else "admin", accept)
    try:
        servers.append(listen(accept, address, port, {port: list(sockets)} if sockets else {}))
    except OSError:
        await runner.cleanup()
        raise
    for server in servers:
        (keepalive or Keepalive()).add_ports(server.sockets)
        if stalls is not None:
            stalls.drop_early(server, host.options.ports_opened_us)
    return runner


def _is_fit_for_the_log(record: logging.LogRecord) -> bool:
    """aiohttp quotes the faulty line of a malformed request, which may contain a password. And anybody could
    fill the log with requests that break off."""
    of_callers = (HttpProcessingError, web.RequestPayloadError, ConnectionResetError)
    return not (record.exc_info and isinstance(record.exc_info[1], of_callers))


def _make_request(
    make: Callable[..., web.BaseRequest], message: RawRequestMessage, *more: Any
) -> web.BaseRequest:
    """The request, without the parts that aiohttp fails on before the guard runs: a host in the request line
    that it cannot decode, and an Expect header that it cannot quote. Each failure would write a traceback to
    the log. The guard uses only the Host header."""
    if message.url.absolute:
        message = message._replace(url=message.url.relative())
    if not message.headers.get("Expect", "").isascii():
        headers = message.headers.copy()
        headers["Expect"] = "unknown"
        message = message._replace(headers=type(message.headers)(headers))
    return make(message, *more)


def _in_turns(
    handle: Callable[[web.BaseRequest], Awaitable[web.StreamResponse]],
) -> Callable[[web.BaseRequest], Awaitable[web.StreamResponse]]:
    """Lets the node do other work between two requests of a connection. From Python 3.12 on, aiohttp would
    answer thousands of pipelined requests in one pass of the event loop. A first request does not wait,
    because it would get no response if its client has already ended its input."""
    last: object = None

    async def in_turn(request: web.BaseRequest) -> web.StreamResponse:
        nonlocal last
        if request.protocol is last:
            await asyncio.sleep(0)
        last = request.protocol
        return await handle(request)

    return in_turn


async def _without_unpacking_the_rest(
    handle: Callable[[web.BaseRequest], Awaitable[web.StreamResponse]], request: web.BaseRequest
) -> web.StreamResponse:
    """Ends the connection after the response if a part of a compressed body is unread. aiohttp would unpack
    that part only to discard it, and the event loop would stand still for hundreds of megabytes."""
    try:
        response = await handle(request)
    finally:
        has_rest = "Content-Encoding" in request.headers and not request.content.is_eof()
        if has_rest:
            request.content.set_exception(web.RequestPayloadError())
    if has_rest:
        response.force_close()
    return response


def _close_connections(http: web.Server, ports: list[Port], periods: Periods) -> None:
    """Callers may have given up during a freeze, and made newer changes through another node."""
    periods.begin_next()
    for port in ports:
        port.refuse_waiting()
    for connection in http.connections:
        if connection.transport is not None:
            connection.transport.abort()


async def _unless_old(
    stalls: Stalls,
    periods: Periods,
    handle: Callable[[web.BaseRequest], Awaitable[web.StreamResponse]],
    request: web.BaseRequest,
) -> web.StreamResponse:
    """Refuses a change that the event loop has accepted or read before anything noticed a freeze, or whose
    caller has given up while the node was busy. What `periods` refuses must not hear that nothing was
    changed."""
    if request.method not in ("GET", "HEAD") and not periods.refuses(request):
        if stalls.has_just_thawed():
            return _error(503, "NOT_YET", "this node was frozen; nothing was changed, try again")
        if stalls.was_just_busy() and _has_hung_up(request.transport):
            return _error(503, "NOT_YET", "this node was busy; nothing was changed, try again")
    return await handle(request)


def _has_hung_up(transport: asyncio.Transport | None) -> bool:
    if transport is None or transport.is_closing():
        return True
    descriptor = transport.get_extra_info("socket").fileno()
    return bool(hung_up([descriptor]) or transport.get_extra_info("quoit_ended"))


def _accept(server: web.Server, app: web.Application, /) -> asyncio.BaseProtocol:
    """The protocol object for a new connection. Connections that nobody uses must not take the files that the
    node needs for its data."""
    # aiohttp lists a closed connection until its request has ended.
    count = len(server.connections) - app[READS].abandoned - app[WRITES].abandoned
    return _Connection(server) if count < others_possible() else Refused()


class _Connection(web.RequestHandler):
    """A connection that ends if its caller stops reading. aiohttp would wait for ever, even after it has
    closed the transport.

    _unsent  the bytes that waited for the caller at the last check; 0 if the transport has drained since
    _timer   runs the next check
    """

    __slots__ = ("_timer", "_unsent")

    def __init__(self, server: web.Server) -> None:
        loop = asyncio.get_running_loop()
        super().__init__(server, loop=loop, access_log=None, keepalive_timeout=_IDLE_S)  # type: ignore[arg-type]
        self._unsent = 0
        self._timer: asyncio.TimerHandle | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self._check_later(cast(asyncio.Transport, transport))

    def connection_lost(self, exc: BaseException | None) -> None:
        if self._timer is not None:
            self._timer.cancel()
        super().connection_lost(exc)

    def resume_writing(self) -> None:
        self._unsent = 0
        super().resume_writing()

    def _check_later(self, transport: asyncio.Transport) -> None:
        self._timer = asyncio.get_running_loop().call_later(_UNREAD_S, self._check, transport)

    def _check(self, transport: asyncio.Transport) -> None:
        unsent = transport.get_write_buffer_size()
        if unsent:
            # The kernel takes more from the transport only after the caller has read a megabyte or so.
            unsent += unsent_bytes(transport.get_extra_info("socket").fileno())
        if unsent and unsent == self._unsent:
            transport.abort()
        else:
            self._unsent = unsent
            self._check_later(transport)

    def handle_error(
        self,
        request: web.BaseRequest,
        status: int = 500,
        exc: BaseException | None = None,
        message: str | None = None,
    ) -> web.StreamResponse:
        """Refuse a malformed request without quoting it. aiohttp would quote the faulty line, in which a
        script in the browser could read the session's cookie."""
        if isinstance(exc, LineTooLong):
            message = "The address or a header is too long. In a browser, delete the cookies of this host."
        elif message is not None:
            message = "The request is not valid HTTP."
        return super().handle_error(request, status, exc, message)


def all_routes(
    host: Host,
    trust: Trust | None = None,
    guard: Guard | None = None,
    connect: Connect | None = None,
) -> list[Route]:
    """All routes of the admin port. The server, its OpenAPI document and the reference use this list."""
    trust = trust or Trust(host)
    relay = Relay(host, trust.encryption)
    guard = guard or Guard(Logins(b"", on_a_thread), trust, relay, local=True)
    clients = DataClients(guard, connect)
    routes = _Routes(host, trust.encryption)
    return [
        Route("GET", "/livez", routes.live, "Returns 200 while the process responds", answer="text/plain"),
        Route("GET", "/readyz", routes.ready, "Returns 200 if the node can serve clients, else 503",
              {"verbose": "list the checks", "exclude": "skip the check with this name"},
              answer="text/plain"),
        Route("GET", "/healthz/cluster", routes.cluster_health,
              "Returns 200 if all shards and the cluster's record accept writes and have room, else 503",
              {"maintenance": "a node; returns 412 if one of them would not accept writes without it"},
              answer="text/plain"),
        Route("GET", "/metrics", routes.metrics, "Metrics in Prometheus' text format", answer="text/plain"),
        Route("GET", "/v1/status", routes.status, "What this node knows about itself and the cluster",
              AT, answer=NodeStatus, errors=NOT_KEPT),
        Route("GET", "/v1/openapi.json", routes.openapi, "The OpenAPI document of this API"),
        *node_routes(host, trust),
        *trust.routes(),
        *overview_routes(host, trust.encryption),
        *session_routes(guard),
        *data_routes(clients),
        *queue_routes(clients),
        *preview_routes(host, trust, guard, relay),
        *relay.following(ring_routes(host)),
        *relay.following(shard_routes(host)),
        *audit_routes(host),
        *at_rest_routes(host),
        *described_routes(host),
    ]  # fmt: skip


async def _refusal_after_wait(
    guard: Guard, stalls: Stalls, began_us: int, request: web.Request
) -> web.Response | None:
    """The guard's refusal, or that of a change that has waited too long, as for a hanging disk."""
    refusal = await guard.refusal(request)
    waited_us = stalls.waited_us(began_us)
    if refusal is None and is_abandoned(waited_us, lambda: _has_hung_up(request.transport)):
        return _error(503, "NOT_YET", "this node took too long; nothing was changed, try again")
    return refusal


def _guard(guard: Guard, stalls: Stalls | None) -> Any:
    @web.middleware
    async def check(request: web.Request, handler: Handler) -> web.StreamResponse:
        request[REFUSAL] = guard.refusal
        if stalls is not None and request.method not in ("GET", "HEAD"):
            began_us = stalls.awake_us
            request[REFUSAL] = lambda same: _refusal_after_wait(guard, stalls, began_us, same)
        try:
            with _limited_wait_for_body(request):
                refusal = await guard.refusal(request)
                response = await handler(request) if refusal is None else refusal
        except DiskHangs:
            text = (
                "too many requests wait for this node's disk; nothing was changed, ask another node"
            )
            return _error(503, "NOT_YET", text)
        except _LateBody:
            text = f"the request body has not arrived within {_BODY_S:g} s; nothing was changed"
            return _error(408, "TOO_SLOW", text)
        except web.RequestPayloadError:
            return _error(400, "BAD_REQUEST", "the request body does not fit its headers")
        except web.HTTPRequestEntityTooLarge:
            text = f"the request body exceeds {_REQUEST_BYTES_MAX // 1024} KiB; nothing was changed"
            return _error(413, "TOO_LARGE", text)
        except web.HTTPNotFound:
            return _error(
                404,
                "NOT_FOUND",
                "there is no such path; GET /v1/openapi.json lists them all",
            )
        except web.HTTPMethodNotAllowed:
            return _error(
                405,
                "METHOD",
                "this path does not support the method; use GET to read, POST to change",
            )
        response.headers.update(_HEADERS)
        return response

    return check


@contextlib.contextmanager
def _limited_wait_for_body(request: web.Request) -> Iterator[None]:
    """Reading the body raises _LateBody if it is incomplete after _BODY_S. aiohttp would wait for ever.
    It raises ConnectionResetError if the caller has gone before the body was complete."""

    def give_up() -> None:
        if not request.content.is_eof():
            request.content.set_exception(_LateBody())

    if request.transport is None and not request.content.is_eof():
        # aiohttp does this only if the request has begun. Its RuntimeError would be logged like a bug.
        request.content.set_exception(ConnectionResetError("Connection lost"))
    timer = asyncio.get_running_loop().call_later(_BODY_S, give_up)
    try:
        yield
    finally:
        timer.cancel()


def _error(status: int, code: str, message: str) -> web.Response:
    body = {"error": {"code": code, "message": message}}
    return web.json_response(body, status=status, headers=_HEADERS)


class _Routes:
    """The handlers for health, status and metrics."""

    def __init__(self, host: Host, encryption: Encryption | None) -> None:
        self.host = host
        self.encryption = encryption
        self.registry = CollectorRegistry()
        self.registry.register(StatusCollector(self._status))
        ProcessCollector(registry=self.registry)

    def _status(self) -> NodeStatus:
        """The status with `tls`. That part looks at every plain client, so health checks leave it out."""
        found: NodeStatus = self.host.member.status()
        if self.encryption is not None:
            found.tls = self.encryption.status()
        return found

    async def live(self, request: web.Request) -> web.Response:
        """Answer as long as the event loop runs. This must not depend on other nodes, or an outage would make
        the supervisor restart every node."""
        return web.Response(text="ok\n")

    async def ready(self, request: web.Request) -> web.Response:
        checks = readiness(self.host.member.status(), self.host.member.shards.stopping)
        for name in request.query.getall("exclude", []):
            checks.pop(name, None)
        good = all(checks.values())
        if "verbose" in request.query:
            lines = [f"[{'+' if one else '-'}]{name}" for name, one in checks.items()]
            text = "\n".join([*lines, "ready" if good else "not ready"]) + "\n"
        else:
            text = "ok\n" if good else "not ready; see ?verbose\n"
        return web.Response(text=text, status=200 if good else 503)

    async def cluster_health(self, request: web.Request) -> web.Response:
        name = request.query.get("maintenance", "")
        unheard = await self.host.chronicler.unheard() if name else {}
        status = self.host.member.status()
        node = find_node(status, name) if name else 0
        if name and not node:
            known = " ".join(peer.name for peer in status.peers)
            return _error(
                400, "NO_SUCH_NODE", f"there is no node {name!r}; the cluster has {known}"
            )
        # Full disks must not hold up the restart that gives a node more room.
        full = {} if name else led_without_room(status)
        short = divided(status, node, unheard) | losses(status, node, needs_room=not name)
        # Founders can share a name, and the caller may mean any of them.
        for peer in status.peers:
            if peer.name == name and peer.id != node:
                short |= divided(status, peer.id, unheard) | losses(status, peer.id)
        lost = {**unserved(status), **leaderless(status), **short, **full}
        if not lost:
            return web.Response(text="ok\n")
        what = f"without {name} these would accept no writes" if name else "these accept no writes"
        return web.Response(
            text="\n".join([f"{what}:", *lost.values()]) + "\n", status=412 if name else 503
        )

    async def openapi(self, request: web.Request) -> web.Response:
        return as_json(openapi(all_routes(self.host), VERSION))

    async def status(self, request: web.Request) -> web.Response:
        if request.query.get("at"):
            return past_status(self.host, request)
        found = self._status()
        if found.record_version and (users := self.host.member.cluster.state.users):
            found.users_checksum = zlib.crc32(msgspec.msgpack.encode(users))
        for peer in found.peers:
            if not peer.connected:
                peer.rejected = self.host.connections.why_rejected(peer.name)
        return web.Response(body=msgspec.json.encode(found), content_type="application/json")

    async def metrics(self, request: web.Request) -> web.Response:
        return web.Response(
            body=generate_latest(self.registry),
            headers={"Content-Type": "text/plain; version=0.0.4; charset=utf-8"},
        )

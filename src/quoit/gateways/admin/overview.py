"""Routes of the admin port that show the whole cluster, now and in the past.

They answer at once from what this node knows, also without a quorum. Times are Unix seconds.
"""

import asyncio
import math
from collections import Counter
from datetime import UTC, datetime
from itertools import islice
from typing import Protocol

import msgspec
from aiohttp import web

from quoit.base import limits
from quoit.cluster.chronicle import Curves
from quoit.cluster.frame import Frame
from quoit.cluster.member import Member
from quoit.cluster.narrator import Event
from quoit.gateways.admin.answers import Wrong, as_json, error
from quoit.gateways.admin.audit import REFUSAL, USER
from quoit.gateways.admin.routes import Route
from quoit.runtime.chronicler import Chronicler
from quoit.runtime.connections import PeerConnections
from quoit.runtime.encryption import Encryption

__all__ = ["AT", "NOT_KEPT", "overview_routes", "past_status"]

AT = {"at": "a Unix time; returns the last state that the node has kept from before it"}
NOT_KEPT = {400: "a parameter is invalid", 404: "the node keeps no state from before `at`"}

_INVALID = {400: NOT_KEPT[400]}
_KINDS = [
    "seen",
    "dead",
    "join",
    "removed",
    "leader",
    "split",
    "merge",
    "job",
    "setting",
    "start",
    "stop",
    "note",
]
_NUMBER_MAX = 1e12
_READER_S = 5.0
"""A stream is dropped if its reader takes longer than this to make room for the next message."""
_STREAM_HEADERS = {
    "Content-Type": "text/event-stream", "Cache-Control": "no-store", "X-Content-Type-Options": "nosniff",
    "X-Accel-Buffering": "no",
}  # fmt: skip


class Host(Protocol):
    """The node behind the gateway."""

    @property
    def member(self) -> Member:
        """The node as a member of its cluster."""
        ...

    @property
    def chronicler(self) -> Chronicler:
        """Makes its frames and keeps its chronicle."""
        ...

    @property
    def connections(self) -> PeerConnections:
        """Its connections to the other nodes."""
        ...


class Events(msgspec.Struct):
    """Events, oldest first."""

    events: list[Event]


def overview_routes(host: Host, encryption: Encryption | None = None) -> list[Route]:
    """The routes of the overview and the chronicle."""
    routes = _Routes(host, encryption)
    return [
        Route("GET", "/v1/overview", routes.overview, "All nodes, shards and jobs, as this node sees them",
              AT, answer=Frame, errors=NOT_KEPT),
        Route("GET", "/v1/stream", routes.stream,
              "Server-sent events: `frame` with the overview about each second, and `event` for each event",
              answer="text/event-stream", errors={503: "too many streams are open"}),
        Route("GET", "/v1/history", routes.history, "Load, latency and outages over time",
              {"from": "a Unix time; an hour before `to` by default", "to": "a Unix time; now by default",
               "step": "seconds for each point; 10 by default, and more if there would be over 2,000"},
              answer=Curves, errors=_INVALID),
        Route("GET", "/v1/events", routes.events, "What this node has seen happen",
              {"from": "a Unix time", "to": "a Unix time", "node": "a node's number",
               "shard": "a shard's number", "kind": "kinds of events, separated by commas",
               "limit": "return only the newest so many; 500 by default, 5,000 at most"},
              answer=Events, errors=_INVALID),
    ]  # fmt: skip


def _invalid(text: str) -> Wrong:
    return Wrong(error(400, "BAD_REQUEST", text))


def _number(request: web.Request, name: str, default: float) -> float:
    """The value of a query parameter. Raises Wrong."""
    text = request.query.get(name, "")
    try:
        number = float(text) if text else default
    except ValueError:
        number = math.nan
    if text and not 0 <= number <= _NUMBER_MAX:
        raise _invalid(f"`{name}` must be a number from 0 to {_NUMBER_MAX:.0f}")
    return number


def _not_kept(host: Host) -> web.Response:
    oldest = host.chronicler.chronicle.oldest
    kept = "it has none yet"
    if oldest is not None:
        # A request for the second before would be refused again.
        moment = datetime.fromtimestamp(math.ceil(oldest), UTC)
        kept = f"its oldest is from {moment:%Y-%m-%d %H:%M:%S} UTC"
    return error(404, "NOT_KEPT", f"this node keeps no state from that time; {kept}")


def past_status(host: Host, request: web.Request) -> web.Response:
    """The response to `GET /v1/status?at=`."""
    try:
        found = host.chronicler.chronicle.status_at(_number(request, "at", math.inf))
    except Wrong as wrong:
        return wrong.answer
    if found is None:
        return _not_kept(host)
    return web.Response(body=found, content_type="application/json")


def _message(name: bytes, data: bytes) -> bytes:
    return b"event: %s\ndata: %s\n\n" % (name, data)


class _Routes:
    """streams  the id of each request with an open stream -> its user, oldest first. A stream that is
             removed ends before its next message
    encoded  the last frame that was sent, and its JSON, which all watchers share
    """

    def __init__(self, host: Host, encryption: Encryption | None) -> None:
        self.host = host
        self.encryption = encryption
        self.streams: dict[int, str | None] = {}
        self.encoded: tuple[Frame | None, bytes] = (None, b"")

    def _frame(self) -> bytes:
        frame = self.host.chronicler.frame()
        if frame is not self.encoded[0]:
            silent = (node.name for node in frame.nodes if node.seen != "live")
            rejected = [name for name in silent if self.host.connections.why_rejected(name)]
            shown = msgspec.structs.replace(frame, rejected=rejected)
            if self.encryption is not None:
                shown.certificate_expires_s = self.encryption.file_expires_s
            self.encoded = (frame, msgspec.json.encode(shown))
        return self.encoded[1]

    async def overview(self, request: web.Request) -> web.Response:
        if not request.query.get("at"):
            return web.Response(body=self._frame(), content_type="application/json")
        try:
            frame = self.host.chronicler.chronicle.frame_at(_number(request, "at", 0))
        except Wrong as wrong:
            return wrong.answer
        except msgspec.MsgspecError:
            frame = None  # Another release has written it.
        return as_json(frame) if frame is not None else _not_kept(self.host)

    async def history(self, request: web.Request) -> web.Response:
        try:
            end = _number(request, "to", self.host.member.clock.wall_ms() / 1000)
            begin, step = _number(request, "from", end - 3600), _number(request, "step", 10)
            if begin > end:
                raise _invalid("`from` must not be later than `to`")
        except Wrong as wrong:
            return wrong.answer
        return as_json(self.host.chronicler.chronicle.curves(begin, end, max(1.0, step)))

    async def events(self, request: web.Request) -> web.Response:
        kinds = [kind for kind in request.query.get("kind", "").split(",") if kind]
        try:
            begin, end = _number(request, "from", 0), _number(request, "to", math.inf)
            node, shard = _number(request, "node", -1), _number(request, "shard", -1)
            limit = min(int(_number(request, "limit", 500)), limits.CHRONICLE_EVENTS_MAX)
            if not set(kinds).issubset(_KINDS):
                raise _invalid(f"`kind` must be among {', '.join(_KINDS)}")
        except Wrong as wrong:
            return wrong.answer
        found = (
            event
            for event in self.host.chronicler.chronicle.events()
            if begin <= event.t <= end
            and (not kinds or event.kind in kinds)
            and node in (-1, event.node)
            and shard in (-1, event.shard)
        )
        return as_json(Events(list(islice(found, limit))[::-1]))

    async def stream(self, request: web.Request) -> web.StreamResponse:
        user = request.get(USER)
        is_full = len(self.streams) >= limits.STREAMS_MAX
        displaced = self._beyond_its_share(user) if is_full else None
        if is_full and displaced is None:
            text = f"{len(self.streams)} streams are open on this node; close one, or poll /v1/overview"
            return error(503, "TOO_MANY_STREAMS", text)
        response = web.StreamResponse(headers=_STREAM_HEADERS)
        if request.method == "HEAD":
            return response
        if displaced is not None:
            del self.streams[displaced]
        self.streams[id(request)] = user
        try:
            await response.prepare(request)
            await self._send(request, response)
        except (TimeoutError, ConnectionError):
            # Closing would keep the buffer until the reader has taken it.
            if request.transport is not None:
                request.transport.abort()
        finally:
            self.streams.pop(id(request), None)
        return response

    def _beyond_its_share(self, user: str | None) -> int | None:
        """The oldest stream of the user who has the most, if that is at least two more than `user` has."""
        counts = Counter(self.streams.values())
        most = max(counts.values())
        if most < counts[user] + 2:
            return None
        return next(stream for stream, owner in self.streams.items() if counts[owner] == most)

    async def _send(self, request: web.Request, response: web.StreamResponse) -> None:
        """Send until the node stops, the user may no longer read, or another user gets the stream's place. A
        write waits while the connection's buffer is full, so a stream never holds more than that and one
        message."""
        chronicler, refusal = self.host.chronicler, request.get(REFUSAL)
        told = chronicler.chronicle.newest
        while not chronicler.stopped and id(request) in self.streams:
            events = chronicler.chronicle.events_after(told)[-limits.CHRONICLE_EVENTS_MAX :]
            told = chronicler.chronicle.newest
            parts = [_message(b"event", msgspec.json.encode(event)) for event in events]
            async with asyncio.timeout(_READER_S):
                await response.write(b"".join([*parts, _message(b"frame", self._frame())]))
            await chronicler.news()
            if refusal is not None and await refusal(request) is not None:
                return

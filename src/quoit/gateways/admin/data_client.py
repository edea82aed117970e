"""Runs Redis commands for a request of the admin port, as its user.

Each request gets an ordinary client connection without a socket. So rights, ACL LOG, the audit log and the
way to a shard's leader are those of the Redis port, and the admin port has no access to data of its own.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterator
from functools import wraps
from typing import TYPE_CHECKING, Any

import hiredis
from aiohttp import web

from quoit.base.slots import DATABASES
from quoit.data.table import COMMANDS
from quoit.gateways.admin.answers import Wrong, as_json, error
from quoit.gateways.admin.audit import USER, unless_revoked
from quoit.gateways.admin.browsers import is_console
from quoit.gateways.admin.guard import Guard
from quoit.gateways.admin.routes import Handler
from quoit.wire import resp

if TYPE_CHECKING:
    from quoit.gateways.resp.connection import RespConnection

__all__ = ["DATA_ERRORS", "Command", "Connect", "DataClient", "DataClients", "number"]

Command = tuple[bytes | str | int, ...]
Connect = Callable[[], "RespConnection"]

DATA_ERRORS = {
    401: "the Redis port needs a password, so this route needs a log-in even on a loopback address",
    403: "the user may not run a command that this needs, or not with this key",
    503: "a shard has no leader now, or too many such requests are running",
}
_AT_ONCE_MAX = 16
_PATIENCE_S = 3.0
_UNAVAILABLE = ("CLUSTERDOWN", "TRYAGAIN", "UNKNOWN", "BUSY", "GONE")


def number(request: web.Request, name: str, default: int, most: int, least: int = 0) -> int:
    """A query parameter that is a whole number. Raises Wrong."""
    text = request.query.get(name) or str(default)
    if text.isascii() and text.isdigit() and len(text) <= 20 and least <= int(text) <= most:
        return int(text)
    raise Wrong(error(400, "BAD_REQUEST", f"{name} must be a number from {least} to {most}"))


class _Transport:
    """Takes the place of a socket, and parses the replies.

    news  set when replies have come, or the connection has closed
    """

    def __init__(self, address: str) -> None:
        self.reader = hiredis.Reader(notEnoughData=...)
        self.news = asyncio.Event()
        self.closed = False
        self.received = 0
        self._address = address

    def write(self, data: bytes) -> None:
        self.received += len(data)
        self.reader.feed(data)
        self.news.set()

    def close(self) -> None:
        self.closed = True
        self.news.set()

    abort = close

    def get_write_buffer_size(self) -> int:
        return 0

    def can_write_eof(self) -> bool:
        return False

    def pause_reading(self) -> None:
        """Do nothing: the client waits for its replies before it sends more."""

    resume_reading = pause_reading

    def get_extra_info(self, name: str) -> object:
        return (self._address, 0) if name == "peername" else None


class DataClient:
    """The connection of one request. The methods that run commands raise Wrong.

    db        the database that it uses
    met_loss  whether `each` has passed over a value that was lost to a damaged disk
    """

    def __init__(self, connection: "RespConnection", transport: _Transport, db: int) -> None:
        self.db = db
        self.met_loss = False
        self._connection = connection
        self._transport = transport

    @property
    def received(self) -> int:
        """The bytes of all replies so far."""
        return self._transport.received

    @property
    def may_miss_keys(self) -> bool:
        """Whether a damaged disk may have hidden something. SCAN leaves lost keys out without an error."""
        return self.met_loss or bool(self._connection.host.member.lost)

    def shard(self, key: bytes) -> int:
        """The shard that has this key."""
        return self._connection.host.commands.router.shard(self.db, key)

    def may(self, *command: bytes | str | int) -> bool:
        """Whether the user may run the command. Asking leaves no denial in the logs."""
        rights, args = self._connection.rights, _args(command)
        return rights is None or rights.denial(COMMANDS[args[0]], args) is None

    async def run(self, *command: bytes | str | int) -> Any:
        """The reply to a command that the request cannot do without."""
        (reply,) = await self._exchange([command])
        if isinstance(reply, hiredis.ReplyError):
            raise Wrong(_refusal(str(reply)))
        return reply

    async def each(self, commands: list[Command]) -> list[Any]:
        """The replies to a pipeline, with None for commands that are forbidden, or that meet another type
        or a lost value."""
        allowed = [place for place, command in enumerate(commands) if self.may(*command)]
        found: list[Any] = [None] * len(commands)
        replies = await self._exchange([commands[place] for place in allowed])
        for place, reply in zip(allowed, replies, strict=True):
            if not isinstance(reply, hiredis.ReplyError):
                found[place] = reply
            elif str(reply).startswith("LOST"):
                self.met_loss = True
            elif not str(reply).startswith(("WRONGTYPE", "NOPERM")):
                raise Wrong(_refusal(str(reply)))
        return found

    async def _exchange(self, commands: list[Command]) -> list[Any]:
        # A node often answers at once. Its other clients must get their turn all the same.
        await asyncio.sleep(0)
        transport = self._transport
        replies: list[Any] = []
        has_waited = False
        if commands and not transport.closed:
            self._connection.data_received(b"".join(map(_encoded, commands)))
        while len(replies) < len(commands):
            if (reply := transport.reader.gets()) is not ...:
                replies.append(reply)
                continue
            if transport.closed:
                raise Wrong(error(503, "NOT_YET", "the node has ended this read; try again"))
            transport.news.clear()
            try:
                await asyncio.wait_for(transport.news.wait(), _PATIENCE_S)
            except TimeoutError:
                text = "a shard with these keys does not answer; it may have no leader now"
                if self._connection.is_paused:
                    text = (
                        "CLIENT PAUSE holds this node's reads; wait, or send CLIENT UNPAUSE to it"
                    )
                elif commands[0][0] == "SCAN" and self._knows_all_leaders():
                    # One SCAN can take a round trip for each shard, and for each page of other users' keys.
                    if not has_waited:
                        has_waited = True
                        continue
                    text = "the search for keys takes too long; use a node near the shards' leaders"
                raise Wrong(error(503, "NO_LEADER", text)) from None
        return replies

    def _knows_all_leaders(self) -> bool:
        commands = self._connection.host.commands
        return all(map(commands.leader_of, commands.router.database(self.db)))


def _args(command: Command) -> list[bytes]:
    return [one if isinstance(one, bytes) else str(one).encode() for one in command]


def _encoded(command: Command) -> bytes:
    return resp.bulk_array(_args(command))


def _busy() -> web.Response:
    return error(503, "BUSY", "the node cannot read more data now; try again")


def _refusal(text: str) -> web.Response:
    code, _, message = text.partition(" ")
    if code == "NOPERM":
        return error(403, "FORBIDDEN", message)
    if code == "WRONGTYPE":
        return error(409, "CHANGED", "the key has got another type meanwhile; read it again")
    if code in _UNAVAILABLE:
        return error(503, "NO_LEADER", message)
    return error(400, "BAD_REQUEST", message)


class DataClients:
    """Makes the clients of requests. `connect` is None if the admin port has no Redis port beside it."""

    def __init__(self, guard: Guard, connect: Connect | None) -> None:
        self._guard = guard
        self._connect = connect
        self._running = 0

    def handler(self, read: Callable[[web.Request, DataClient], Awaitable[object]]) -> Handler:
        """The handler that answers with the result of `read`, as JSON."""

        @unless_revoked
        @wraps(read)
        async def handle(request: web.Request) -> web.Response:
            try:
                with self._client(request) as client:
                    if client.db:
                        await client.run("SELECT", client.db)
                    return as_json(await read(request, client))
            except Wrong as wrong:
                return wrong.answer

        return handle

    @contextlib.contextmanager
    def _client(self, request: web.Request) -> Iterator[DataClient]:
        user = self._guard.reader(request.get(USER))
        if user is None:
            text = "the data are protected by a password; log in to read them"
            raise Wrong(error(401, "UNAUTHENTICATED", text))
        db = number(request, "db", 0, DATABASES - 1)
        if self._connect is None or self._running >= _AT_ONCE_MAX:
            raise Wrong(_busy())
        connection, transport = self._connect(), _Transport(request.remote or "")
        self._running += 1
        try:
            connection.connection_made(transport)
            if connection.session.id not in connection.gateway.clients:
                raise Wrong(_busy())  # The node has too many clients, or is stopping.
            connection.client.name = b"console"
            # An open page repeats SCAN, and each one would hold up all reads that accept old data.
            connection.session.only_displays = is_console(request)
            connection.gateway.access.vouch(connection, user)
            yield DataClient(connection, transport, db)
        finally:
            self._running -= 1
            connection.drop()
            connection.connection_lost(None)

"""Connections to a store in the memory of this process, for redis.Redis and redis.asyncio.Redis."""

import asyncio
import contextlib
import math
import sys
from collections.abc import Sequence
from functools import partial
from threading import get_ident
from typing import Any

import redis
from hiredis import PushNotification
from redis.asyncio.connection import AbstractConnection as AsyncAbstractConnection
from redis.backoff import NoBackoff
from redis.connection import AbstractConnection

from quoit.client.errors import OutcomeUnknown
from quoit.client.kinds import HARMLESS, Sent, kind_of, kind_of_pipeline
from quoit.client.packing import PackedPipeline, Packer, as_pipeline
from quoit.client.retries import BROKEN, AsyncSingleAttempt, SingleAttempt
from quoit.client.rule import has_subscriber
from quoit.client.signals import uninterrupted
from quoit.client.store import Pipe, store_named
from quoit.client.versions import NOT_ENOUGH_DATA, AsyncConnectionBase, ConnectionBase
from quoit.gateways.resp.connection import RespConnection

__all__ = ["AsyncMemoryConnection", "MemoryConnection"]

_NEWS = (b"invalidate", "invalidate", b"tracking-redir-broken", "tracking-redir-broken")
"""The first word of the messages of CLIENT TRACKING."""
_MAYBE = "maybe applied"
"""The beginning of the errors for commands that were run, and whose reply is gone."""
_LOST = f"{_MAYBE}: the connection was closed before the reply"


def _is_news(message: PushNotification) -> bool:
    """Whether this is a message of CLIENT TRACKING, which comes between the replies."""
    return message[0] in _NEWS


class _Channel:
    """A connection to the store. It takes the place of a socket, and of an asyncio stream.

    ready   redis-py has sent its first commands, such as SELECT. An exception can prevent that
    reason  why the store closed the connection, if it said so
    left    an exception of the program has ended a transaction in its middle
    outer   the exception that the program was handling when the transaction began (its id)
    user    the thread that has sent a command and not put the connection back, or 0
    owes    the number of replies that nobody has read. Without a cache, only the next one counts, because the
            pool notices the others
    listens  the client has been a subscriber, or has asked for messages. Such clients send commands without
             reading the replies first, and go on reading while they have no channels
    """

    served: RespConnection

    def __init__(self, name: str) -> None:
        self.store = store_named(name)
        self.pipe = Pipe()
        self.transport = self
        self.ready = False
        self.reason = ""
        self.left = False
        self.outer = 0
        self.user = 0
        self.owes = 0
        self.listens = False
        uninterrupted(self._connect)

    def _connect(self) -> None:
        self.served = self.store.connect(self.pipe)

    def send(self, command: Any, owed: int = 1) -> bool:
        """Run one or more packed commands. Returns False if the client should connect again and repeat this,
        because nothing was done, and the connection was not in a transaction."""
        data = command if isinstance(command, bytes) else b"".join(command)
        self.user = get_ident()
        if self.served.subscriptions is not None:
            self.listens = True
        self.owes = owed
        if not self.in_transaction():
            self.outer = id(sys.exc_info()[1])
        return self.store.feed(self.served, data) or not self.ready or self.in_transaction()

    def is_subscriber(self) -> bool:
        """Whether the client has ever subscribed. One thread may then send while another one reads."""
        return self.listens or self.served.subscriptions is not None

    def is_lent(self) -> bool:
        """Whether only another thread may read the replies."""
        return self.user not in (0, get_ident()) and not self.is_subscriber()

    def in_transaction(self) -> bool:
        """Whether the client watches keys or has sent MULTI."""
        return bool(self.served.session.watched) or self.served.multi is not None

    def next_reply(self, reader: Any, decode: bool) -> Any:
        """The next reply. It has arrived already, because the store answers every command at once."""
        replies = self.pipe.replies
        if count := len(replies):
            # Other threads may append messages. A signal handler may raise after each call, so no call may
            # end while the bytes are in both places or in neither.
            data = b"".join(replies[:count])
            del replies[:count]
            reader.feed(data)
        elif not reader.has_data():
            raise self._no_reply()
        reply = reader.gets() if decode else reader.gets(False)
        if self.owes and type(reply) is not PushNotification:
            self.owes -= 1
        if isinstance(reply, redis.ResponseError):
            if self.pipe.closed:
                self.reason = f" after this error: {reply}"
            raise reply
        if reply is NOT_ENOUGH_DATA:
            raise self._no_reply()
        return reply

    def discard_replies(self, connection: Any) -> bool:
        """Discard the replies to an interrupted command. Returns whether `connection` must be opened again
        for that. A transaction would not survive it, so raises WatchError if there is no other way."""
        if self.is_subscriber() or has_subscriber(connection):
            return False
        if not self.in_transaction():
            return True
        if self.served.is_waiting:
            self.owes = 0
            self.close()
            raise redis.WatchError("a blocking command was interrupted after WATCH; begin again")
        self.pipe.replies.clear()
        connection._parser.on_connect(connection)  # This replaces its reader.
        self.owes = 0
        return False

    def must_wait(self, reader: Any) -> bool:
        """Whether the client is a subscriber, watches the others (MONITOR), or has sent a blocking command,
        and nothing has come."""
        if self.pipe.replies or self.is_used(reader):
            return False
        served = self.served
        if self.is_subscriber() or served.session.id in served.gateway.monitors.clients:
            return True
        # Another thread may have ended the blocking command, and not have written its reply yet.
        with self.store.lock:
            return served.is_waiting

    def _no_reply(self) -> redis.ConnectionError:
        closed = f"the store closed the connection{self.reason}"
        # A signal handler may have used the same connection between a command and its reply.
        missing = f"{_MAYBE}: there is no reply"
        return redis.ConnectionError(closed if self.pipe.closed else missing)

    def is_used(self, reader: Any) -> bool:
        """Whether the pool must not hand out this connection: there are unread replies, or it is spoiled."""
        return bool(self.pipe.replies or self.is_spoiled() or reader.has_data())

    def is_spoiled(self) -> bool:
        """Whether an exception has interrupted a transaction or the connecting, or the store has closed the
        connection or will do so."""
        return (
            self.pipe.closed
            or not self.ready
            or self.store.damaged
            or (self.left and self.in_transaction())
        )

    def released(self) -> None:
        """Notice whether the pool gets this connection back because of an exception."""
        self.user = 0
        # Without one, the next commands of a pooled client belong to its transaction (careful.py).
        if self.in_transaction():
            error = sys.exc_info()[1]
            is_new = error is not None and id(error) != self.outer
            self.left = is_new and not isinstance(error, redis.RedisError)

    # The methods of sockets and stream writers that redis-py calls

    def close(self) -> None:
        self.store.hang_up(self.served)
        # Another thread or task may wait for a reply.
        self.pipe.close()

    def shutdown(self, how: int) -> None:
        """Do nothing, because redis-py calls `close` next."""

    async def wait_closed(self) -> None:
        """Return at once, because `close` does not take any time."""

    def is_closing(self) -> bool:
        return False

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return default


class _Common:
    """What synchronous and asyncio connections share.

    They ignore retry policies. Nothing that fails in a store in memory gets better by itself, and redis-py
    would take a TimeoutError of the program for one of a server, and repeat a write. They ignore
    `health_check_interval` as well, because a subscriber would get the reply to a PING instead of waiting.

    _begins  whether the next thing to be sent is a new command or pipeline of redis-py, which has read all
             earlier replies unless it was interrupted. Libraries may send several commands before they read
    _was_bound  whether the connection was closed after WATCH or MULTI, and the program has not learned that
    _sent    the names of the commands that were sent last
    """

    db: Any
    _policy: type[SingleAttempt | AsyncSingleAttempt]
    _begins = False
    _was_bound = False
    _sent: Sequence[Any] = ()

    def __init__(self, **options: Any) -> None:
        options.pop("parser_class", None)  # The replies go directly to the reader of hiredis.
        super().__init__(**{**options, "health_check_interval": 0})
        self.retry = self._retry  # redis-py has added the errors of `retry_on_timeout` to it.

    @property
    def retry(self) -> Any:
        """The policy that tries once. redis-py takes it when it begins a command or a pipeline."""
        self._begins = True
        return self._retry

    @retry.setter
    def retry(self, policy: Any) -> None:
        self._retry = self._policy(NoBackoff(), 0, BROKEN)

    def pack_commands(self, commands: Any) -> Any:
        commands = list(commands)
        return PackedPipeline(super().pack_commands(commands), commands)  # type: ignore[misc]

    def _check_outcome(self, error: redis.ConnectionError) -> None:
        """Raise OutcomeUnknown if `error` says that the reply to a write is gone, or if it has ended a
        pipeline whose first writes may have been applied. Raise DataError if the store could not read a
        transaction, as rule.py does. A WatchError would make the program send the same one for ever."""
        names, text = list(self._sent), str(error)
        is_partial = len(names) > 1 and kind_of_pipeline(names) is Sent.PIPELINE
        has_written = any(kind_of(name) not in HARMLESS for name in names)
        if has_written and (is_partial or text.startswith(_MAYBE)):
            raise OutcomeUnknown(f"{_MAYBE}: {text.removeprefix(f'{_MAYBE}: ')}") from None
        if len(names) > 1 and "Protocol error" in text:
            raise redis.DataError(text) from None

    def _must_reopen(self, channel: _Channel) -> bool:
        """Call this before sending. No pool checks the connection of a single client or of a pipeline that
        watches keys, so it may still have the reply to an interrupted command."""
        must = self._begins and channel.owes > 0 and channel.discard_replies(self)
        self._begins = False
        return must

    def _keep_state(self, channel: _Channel | None) -> None:
        """Let the next connection use the database that the client has selected on this one, as in
        careful.py. Also remember whether a transaction ends with this one."""
        if channel is not None and channel.ready:
            self.db = channel.served.session.db
            self._was_bound = channel.in_transaction() and not channel.pipe.closed

    def _check_transaction(self) -> None:
        """Call this before connecting for a command. Raises ConnectionError if the command would go on with a
        transaction that has lost its WATCH. A pipeline turns that into WatchError."""
        if self._was_bound:
            self._was_bound = False
            raise redis.ConnectionError(
                "nothing was changed: the connection was closed after WATCH or MULTI"
            )


class MemoryConnection(_Common, ConnectionBase, AbstractConnection):
    """A connection for redis.Redis. It feeds the node's replies directly to redis-py's parser, which saves a
    GET a third of its time."""

    _policy = SingleAttempt
    _sock: Any  # A _Channel, or None.

    def __init__(self, name: str = "", host: str = "memory", port: int = 0, **options: Any) -> None:
        self.name = name
        self.host = host
        self.port = port
        super().__init__(**{"command_packer": Packer(), **options})

    def repr_pieces(self) -> list[tuple[str, Any]]:
        return [("name", self.name), ("db", self.db)]

    def connect(self) -> None:
        # The pool calls this before it hands out the connection. With a cache, it ignores `can_read`.
        if self.has_cache and (channel := self._sock) is not None and channel.is_spoiled():
            self.disconnect()
        super().connect()

    def connect_check_health(self, *args: Any, **options: Any) -> None:
        self._was_bound = False
        if self._sock is None:
            self.forget_cached()
        try:
            uninterrupted(partial(super().connect_check_health, *args, **options))
        except BaseException:
            # redis-py would use the connection as if it were ready.
            self.disconnect()
            raise
        self._open_channel().ready = True

    def disconnect(self, *args: Any, **options: Any) -> None:
        self._keep_state(self._sock)
        super().disconnect(*args, **options)

    def _connect(self) -> _Channel:
        return _Channel(self.name)

    def _host_error(self) -> str:
        return f"memory:{self.name}"

    def send_command(self, *words: Any, **options: Any) -> None:
        if self._sock is None:
            super().send_command(*words, **options)
        else:
            uninterrupted(self._send_words, words)
        self._sent = words[:1]

    def _send_words(self, words: tuple[Any, ...]) -> None:
        self._send(self._command_packer.pack(*words))

    def _open_channel(self) -> _Channel:
        """The channel of a connection that was open a moment ago."""
        channel: _Channel | None = self._sock
        if channel is None:
            # Another thread or a finalizer has closed the connection meanwhile.
            raise redis.ConnectionError("nothing was changed: the connection was closed")
        return channel

    def _send(self, command: Any, replies: int = 1) -> None:
        channel = self._open_channel()
        if self._begins and channel.owes:
            # There may be news among the replies that are discarded.
            self.forget_cached()
        # `send` fails if an exception in another thread has made the node start again.
        if self._must_reopen(channel) or not channel.send(command, self._owed(replies)):
            self.disconnect()
            # It also fails if another thread has closed the connection, which ends a WATCH.
            self._check_transaction()
            self.connect_check_health(check_health=False)
            self._open_channel().send(command, self._owed(replies))

    def _owed(self, replies: int) -> int:
        """The channel's `owes` after it has sent commands with so many replies."""
        return replies + self._sock.owes if self.has_cache and self._sock is not None else 1

    def send_packed_command(self, command: Any, check_health: bool = True) -> None:
        command = as_pipeline(command)
        if self._sock is None:
            self._check_transaction()
            self.connect_check_health(check_health=False)
        uninterrupted(self._send, command, len(command.names))
        self._sent = command.names

    def is_ready(self) -> bool:
        """Whether the connection can take a command at once (see quick.py)."""
        return self._sock is not None and not self._sock.is_used(self._parser._reader)

    def is_plain(self, db: Any) -> bool:
        """Whether the next command goes to the database `db`, and belongs to no transaction."""
        channel = self._sock
        if channel is None:
            return not self._was_bound and str(self.db) == str(db)
        return not channel.in_transaction() and channel.served.session.db == int(db or 0)

    def pass_time(self) -> None:
        if (channel := self._sock) is not None:
            channel.store.tick(channel.served)

    def should_reconnect(self) -> bool:
        if self._sock is not None:
            self._sock.released()
        return self._should_reconnect

    def can_read(self, timeout: float = 0) -> bool:
        if self._sock is None:
            if self.has_cache or self._was_bound:
                # redis-py's cache asks before each command, as in careful.py.
                self.forget_cached()
                return False
            self.connect()
        channel, reader = self._sock, self._parser._reader
        if channel.is_lent():
            # redis-py's cache looks for news, and would take the reply to another thread's command.
            if channel.pipe.replies:
                # There may be news among them, and that thread may not read for a long time.
                self.forget_cached()
            return False
        looks_for_news = self.has_cache and not (timeout or channel.is_subscriber())
        if looks_for_news and (channel.owes or channel.is_spoiled()):
            # The cache would raise an error among the replies to an interrupted command, or find no reply.
            self.forget_cached()
            return False
        if timeout and channel.must_wait(reader):
            channel.store.wait(channel.served, channel.pipe, timeout)
        elif channel.served.subscriptions:
            # A subscriber that polls never waits, but must hear of expired keys as well.
            channel.store.pass_time(channel.served)
        # Another thread may have closed the connection meanwhile, or have sent a pipeline on it.
        return channel is self._sock and channel.is_used(reader) and not channel.is_lent()

    def read_response(
        self, disable_decoding: bool = False, *, disconnect_on_error: bool = True, **options: Any
    ) -> Any:
        try:
            return self._respond(not disable_decoding, disconnect_on_error, options)
        except redis.ResponseError:
            raise
        except BaseException:
            # A message may have been read and not handled, and nobody will get it again.
            self.forget_cached()
            raise

    def _respond(self, decode: bool, disconnect_on_error: bool, options: dict[str, Any]) -> Any:
        while True:
            try:
                reply = self._read(decode, disconnect_on_error)
            except redis.ConnectionError as error:
                words = self.unsent()
                if words is None:
                    if not options.get("push_request"):
                        self._check_outcome(error)
                    raise
                self.send_command(*words)
                continue
            if isinstance(reply, redis.ConnectionError):
                raise reply  # redis-py takes errors such as NOAUTH for one.
            if type(reply) is not PushNotification:
                return reply
            if not _is_news(reply):
                handle = getattr(self._parser, "pubsub_push_handler_func", None)
                return reply if handle is None else handle(reply)
            forget = getattr(self._parser, "invalidation_push_handler_func", None)
            if forget is not None:  # redis-py's cache is on.
                forget(reply)
            if options.get("push_request"):
                return None

    def _check_outcome(self, error: redis.ConnectionError) -> None:
        try:
            super()._check_outcome(error)
        except OutcomeUnknown:
            # The connection is still open if a signal handler has taken the reply.
            self.disconnect()
            raise

    def _read(self, decode: bool, disconnect_on_error: bool) -> Any:
        channel, reader = self._sock, self._parser._reader
        if channel is None or reader is None:
            raise redis.ConnectionError(_LOST)
        try:
            if channel.must_wait(reader):
                channel.store.wait(channel.served, channel.pipe, None)
        except BaseException:
            # Otherwise the command would go on waiting, and the next one would get its reply.
            if disconnect_on_error:
                self.disconnect()
            raise
        return channel.next_reply(reader, decode)


class AsyncMemoryConnection(_Common, AsyncConnectionBase, AsyncAbstractConnection):
    """A connection for redis.asyncio.Redis. Only subscribers wait, so other tasks do not run during a
    command.

    _next  the name of the single command that `send_packed_command` will send next, if it is one
    """

    _policy = AsyncSingleAttempt
    _next: Sequence[Any] = ()

    def __init__(self, name: str = "", host: str = "memory", port: int = 0, **options: Any) -> None:
        self.name = name
        self.host = host
        self.port = port
        super().__init__(**options)

    def repr_pieces(self) -> list[tuple[str, Any]]:
        return [("name", self.name), ("db", self.db)]

    def __del__(self, *args: Any) -> None:
        super().__del__(*args)
        # Without a running loop, redis-py expects the stream to close itself, as a socket does.
        if getattr(self, "_writer", None) is not None:
            self._channel.close()

    async def connect_check_health(self, *args: Any, **options: Any) -> None:
        self._was_bound = False
        try:
            await super().connect_check_health(*args, **options)
        except BaseException:
            # redis-py would use the connection as if it were ready.
            await self.disconnect(nowait=True)
            raise
        self._channel.ready = True

    async def disconnect(self, *args: Any, **options: Any) -> None:
        if self._writer is not None:
            self._keep_state(self._channel)
        await super().disconnect(*args, **options)

    async def _connect(self) -> None:
        channel: Any = _Channel(self.name)
        self._reader = self._writer = self._channel = channel

    def _host_error(self) -> str:
        return f"memory:{self.name}"

    @property
    def _replies(self) -> Any:
        parser: Any = self._parser
        return parser._reader

    async def send_command(self, *words: Any, **options: Any) -> None:
        self._next = words[:1]
        try:
            await super().send_command(*words, **options)
        finally:
            self._next = ()

    async def send_packed_command(self, command: Any, check_health: bool = True) -> None:
        names, self._next = self._next, ()
        if not names:
            command = as_pipeline(command)
            names = command.names
        if self._writer is not None and self._must_reopen(self._channel):
            await self.disconnect(nowait=True)
        if self._writer is None:
            self._check_transaction()
            await self.connect_check_health(check_health=False)
        uninterrupted(self._channel.send, command)
        self._sent = names

    def should_reconnect(self) -> bool:
        if self._writer is not None:
            self._channel.released()
        return self._should_reconnect

    async def can_read(self) -> bool:
        return self._writer is None or self._channel.is_used(self._replies)

    async def read_response(
        self,
        disable_decoding: bool = False,
        timeout: float | None = None,
        *,
        disconnect_on_error: bool = True,
        **options: Any,
    ) -> Any:
        if options.get("push_request") and self._writer is not None:
            # PubSub.run reads before another task subscribes to the first channel.
            self._channel.listens = True
        while True:
            try:
                reply = await self._read(not disable_decoding, timeout, disconnect_on_error)
            except redis.ConnectionError as error:
                if not options.get("push_request"):
                    self._check_outcome(error)
                raise
            if isinstance(reply, redis.ConnectionError):
                raise reply  # redis-py takes errors such as NOAUTH for one.
            if type(reply) is not PushNotification:
                return reply
            if not _is_news(reply):
                handle = getattr(self._parser, "pubsub_push_handler_func", None)
                return reply if handle is None else await handle(reply)
            # redis-py has no cache for asyncio, but the program may have one.
            handle = getattr(self._parser, "invalidation_push_handler_func", None)
            if handle is not None:
                await handle(reply)
            if options.get("push_request"):
                return None

    async def _read(self, decode: bool, timeout: float | None, disconnect_on_error: bool) -> Any:
        if self._writer is None:
            # Since 8.2, redis-py lets other tasks run between the replies to a long pipeline.
            raise redis.ConnectionError(
                _LOST if len(self._sent) > 1 else "the connection was closed"
            )
        channel = self._channel
        if channel.must_wait(self._replies):
            try:
                if not await self._wait(timeout):
                    return None
            except BaseException:
                # As above. Tasks are often cancelled while they wait.
                if disconnect_on_error:
                    await self.disconnect(nowait=True)
                raise
            if self._writer is not channel:
                # Another task has closed the connection, and may be using a new one.
                if timeout in (None, math.inf):
                    is_lost = channel.pipe.replies and not channel.is_subscriber()
                    raise redis.ConnectionError(_LOST if is_lost else "the connection was closed")
                return None
        return channel.next_reply(self._replies, decode)

    async def _wait(self, seconds: float | None) -> bool:
        """Let other tasks run until there is something to read. Returns False if the time is over."""
        store, pipe, served = self._channel.store, self._channel.pipe, self._channel.served
        loop = asyncio.get_running_loop()

        def notify() -> None:
            # If the loop was closed, nobody waits any more.
            with contextlib.suppress(RuntimeError):
                loop.call_soon_threadsafe(arrived.set)

        end_s = math.inf if seconds is None else store.now_s() + seconds
        try:
            while not (pipe.replies or pipe.closed):
                arrived = asyncio.Event()
                pipe.notify = notify
                left_s = min(end_s - store.now_s(), store.pass_time(served))
                if pipe.replies or pipe.closed:
                    break
                if left_s <= 0:
                    # A subscriber that asks in a loop would otherwise stop all other tasks.
                    await asyncio.sleep(0)
                    return False
                # In Python 3.11, asyncio.wait_for can swallow the cancellation of the task.
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(None if left_s == math.inf else left_s):
                        await arrived.wait()
            return True
        finally:
            pipe.notify = None

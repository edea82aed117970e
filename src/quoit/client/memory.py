"""Connections of redis.Redis to a store in the memory of this process."""

import math
from functools import partial
from typing import Any

import redis
from hiredis import PushNotification
from redis.connection import AbstractConnection

from quoit.client.errors import OutcomeUnknown
from quoit.client.greenlets import has_greenlets, let_greenlets_run
from quoit.client.memory_channel import LOST, SILENT, Channel, Common, is_news
from quoit.client.news import NewsReader
from quoit.client.packing import Packer, as_pipeline
from quoit.client.retries import SingleAttempt
from quoit.client.rule import has_subscriber
from quoit.client.signals import uninterrupted

__all__ = ["MemoryConnection"]

_CLOSED = "nothing was changed: the connection was closed"


class MemoryConnection(Common, NewsReader, AbstractConnection):
    """A connection for redis.Redis. It feeds the node's replies directly to redis-py's parser, which saves a
    GET a third of its time.

    _logs_in  whether the replies that it reads are those of a login
    """

    _policy = SingleAttempt
    _sock: Any  # A Channel, or None.
    _logs_in = False

    def __init__(self, name: str = "", host: str = "memory", port: int = 0, **options: Any) -> None:
        self.name = name
        self.host = host
        self.port = port
        packer = Packer(options.get("encoding_errors"))
        super().__init__(**{"command_packer": packer, **options})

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
        # A login that loses its connection begins another one.
        is_nested = self._logs_in
        try:
            self._logs_in = True
            uninterrupted(partial(super().connect_check_health, *args, **options))
        except BaseException as error:
            # redis-py would use the connection as if it were ready.
            self.disconnect()
            if type(error) is redis.ConnectionError and str(error) == LOST:
                # The missing reply is that to the login. The program's command has not been sent.
                raise redis.ConnectionError(_CLOSED) from None
            raise
        finally:
            self._logs_in = is_nested
        self._open_channel().ready = True

    def disconnect(self, *args: Any, **options: Any) -> None:
        self._keep_state(self._sock)
        super().disconnect(*args, **options)

    def _connect(self) -> Channel:
        return Channel(self.name)

    def _host_error(self) -> str:
        return f"memory:{self.name}"

    def send_command(self, *words: Any, **options: Any) -> None:
        if self._sock is None:
            super().send_command(*words, **options)
        else:
            uninterrupted(self._send_words, words)
        self._sent = words[:1]
        if (channel := self._sock) is not None:
            channel.count_further_replies(words)

    def _send_words(self, words: tuple[Any, ...]) -> None:
        self._send(self._command_packer.pack(*words))
        # Delayed signal handlers run next, and must not take an earlier write for the interrupted command.
        self._sent = words[:1]

    def _open_channel(self) -> Channel:
        """The channel of a connection that was open a moment ago."""
        channel: Channel | None = self._sock
        if channel is None:
            # Another thread or a finalizer has closed the connection meanwhile.
            raise redis.ConnectionError(_CLOSED)
        return channel

    def _send(self, command: Any, replies: int = 1) -> None:
        channel = self._open_channel()
        if self._begins and channel.owes:
            # There may be news among the replies that are discarded.
            self.forget_cached()
        must_reopen = self._must_reopen(channel)
        self._retry.has_raised = False
        # `send` fails if an exception in another thread has made the node start again.
        if must_reopen or not channel.send(command, replies):
            self.disconnect()
            # It also fails if another thread has closed the connection, which ends a WATCH.
            self._check_transaction()
            self.connect_check_health(check_health=False)
            self._begins = False  # Connecting has taken the retry policy.
            self._open_channel().send(command, replies)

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

    def is_in_transaction(self) -> bool:
        """Whether the next command would follow a WATCH or MULTI."""
        return (channel := self._sock) is not None and channel.in_transaction()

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
        if (channel := self._sock) is not None:
            if self._retry.has_raised:
                self._end_left_pop(channel)
            channel.released()
        else:
            self._end_without_store()
        return self._should_reconnect

    def can_read(self, timeout: float | None = 0) -> bool:
        timeout = math.inf if timeout is None else timeout
        if self._sock is None:
            if self.has_cache or self._was_bound:
                # redis-py's cache asks before each command, as in careful.py.
                self.forget_cached()
                return False
            self.connect()
        channel, reader = self._sock, self._parser._reader
        if channel is None:  # Another thread has closed the connection just now.
            self.forget_cached()
            return False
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
        if not timeout and has_greenlets() and has_subscriber(self) and channel.must_wait(reader):
            let_greenlets_run()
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
                reply = self._read(decode, disconnect_on_error, options.get("timeout", ...))
            except redis.ConnectionError as error:
                if self.reads_ok and not (self._logs_in or options.get("push_request")):
                    # The read's own reply is missing, too. Sent again now, it would be taken for this one.
                    return b"OK"
                # A login or a search for news would take the reply to the cache's read for its own.
                words = None if self._logs_in or options.get("push_request") else self.unsent()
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
            if not is_news(reply):
                handle = getattr(self._parser, "pubsub_push_handler_func", None)
                return reply if handle is None else handle(reply)
            forget = getattr(self._parser, "invalidation_push_handler_func", None)
            try:
                if forget is not None:  # redis-py's cache is on, or the program has one.
                    forget(reply)
            except BaseException:
                # Before redis-py 7, nobody else would do this for a client with a single connection.
                if disconnect_on_error and (channel := self._sock) is not None:
                    channel.end_left_pop()
                raise
            if options.get("push_request"):
                return None

    def _check_outcome(self, error: redis.ConnectionError) -> None:
        try:
            super()._check_outcome(error)
        except OutcomeUnknown:
            # The connection is still open if a signal handler has taken the reply.
            self.disconnect()
            raise

    def _read(self, decode: bool, disconnect_on_error: bool, timeout: object) -> Any:
        """The next reply. `timeout` is in seconds, None for no limit, or anything else for the default."""
        channel, reader = self._sock, self._parser._reader
        if channel is None or reader is None:
            raise redis.ConnectionError(LOST)
        try:
            if channel.must_wait(reader):
                if not isinstance(timeout, int | float | None):
                    timeout = self._monitor_s if channel.is_monitor() else None
                if not channel.store.wait(channel.served, channel.pipe, timeout):
                    raise redis.TimeoutError(SILENT)
        except BaseException:
            # Otherwise the command would go on waiting, and the next one would get its reply.
            if disconnect_on_error:
                self.disconnect()
            raise
        return channel.next_reply(reader, decode)

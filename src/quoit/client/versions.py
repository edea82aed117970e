"""Differences between the releases of redis-py, from 5.0.1 to the newest.

The rest of quoit.client is written for the newest release. This module adds what an older one lacks, and asks
redis-py itself what that is. Remove a block when quoit no longer supports the releases that it names.
"""

import asyncio
import errno
import functools
import inspect
import os
import threading
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, nullcontext, suppress
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, TypeVar

import redis.asyncio.client
import redis.asyncio.retry
import redis.backoff
import redis.retry
import redis.utils
from redis._parsers import hiredis as parsers
from redis._parsers.base import BaseParser
from redis.asyncio.connection import AbstractConnection as AsyncAbstractConnection
from redis.asyncio.connection import ConnectionPool as AsyncConnectionPool
from redis.connection import AbstractConnection, ConnectionPool
from redis.exceptions import ClusterDownError

from quoit.client.interrupts import raise_own
from quoit.client.locks import reentrant_lock

if TYPE_CHECKING:
    _Async = AsyncAbstractConnection
    _Sync = AbstractConnection
else:
    _Async = _Sync = object

__all__ = [
    "ASYNC_OPTIONS",
    "LOCKS_SINGLE_CLIENTS",
    "NAMELESS",
    "NOT_ENOUGH_DATA",
    "OPENS_UNDER_LOCK",
    "OPTIONS",
    "AsyncConnectionBase",
    "AsyncPoolBase",
    "AsyncRetryBase",
    "ConnectionBase",
    "PoolBase",
    "RetryBase",
    "cache_can_return",
    "cache_options",
    "cache_words",
    "cached_command",
    "converted",
    "growing_pause",
    "locking_entries",
    "subscriber_behind",
    "subscriber_of",
    "without_decoding",
]

_Result = TypeVar("_Result")
_RetryRule = Callable[[Exception], bool]


# Options of connections


def _accepts(connection_class: Any, option: str) -> bool:
    return option in inspect.signature(connection_class.__init__).parameters


def _common(connection_class: Any) -> dict[str, Any]:
    """Notifications about maintenance exist only in Redis Enterprise, and asking for them costs a command.
    Synchronous connections know them since 7.0, and those of asyncio since 8.1."""
    if not _accepts(connection_class, "maint_notifications_config"):
        return {}
    from redis.maint_notifications import MaintNotificationsConfig

    return {"maint_notifications_config": MaintNotificationsConfig(enabled=False)}


OPTIONS = _common(AbstractConnection)
"""Options for all synchronous connections."""
ASYNC_OPTIONS = _common(AsyncAbstractConnection)
"""Options for all connections of asyncio."""
NAMELESS: dict[str, Any] = (
    {"driver_info": None}
    if _accepts(AbstractConnection, "driver_info")
    else {"lib_name": None, "lib_version": None}
)
"""Options with which a connection does not tell the server the name and version of redis-py."""
NOT_ENOUGH_DATA: Any = getattr(parsers, "NOT_ENOUGH_DATA", object())
"""What hiredis returns instead of an incomplete reply. In redis-py 5.0, False means both."""


# Retry policies


def _counts_failures(policy_class: Any) -> bool:
    """Synchronous policies can do so since 7.2, and those of asyncio since 7.3."""
    return "with_failure_count" in inspect.signature(policy_class.call_with_retry).parameters


_FAILS_WITHOUT_TIMEOUT = hasattr(redis.Redis, "_disconnect_raise")
"""Before 6.0, a client did not leave it to the policy whether to try again. It gave up after any error but a
time-out, and without the option `retry_on_timeout`."""


def _shown(error: Exception) -> Exception:
    """What to tell redis-py when the policy will try again after `error`."""
    return redis.TimeoutError(str(error)) if _FAILS_WITHOUT_TIMEOUT else error


class RetryBase(redis.retry.Retry):
    """The base of synchronous retry policies."""

    if not _counts_failures(redis.retry.Retry):

        def call_with_retry(
            self,
            do: Callable[[], _Result],
            fail: Callable[..., Any],
            is_retryable: _RetryRule | None = None,
            with_failure_count: bool = False,
        ) -> _Result:
            def failed(error: Exception) -> None:
                if is_retryable is not None and not is_retryable(error):
                    raise error
                fail(_shown(error))

            return super().call_with_retry(do, failed)


class AsyncRetryBase(redis.asyncio.retry.Retry):
    """The base of retry policies for asyncio."""

    if not _counts_failures(redis.asyncio.retry.Retry):

        async def call_with_retry(
            self,
            do: Callable[[], Awaitable[_Result]],
            fail: Callable[..., Any],
            is_retryable: _RetryRule | None = None,
            with_failure_count: bool = False,
        ) -> _Result:
            async def failed(error: Exception) -> None:
                if is_retryable is not None and not is_retryable(error):
                    raise error
                await fail(_shown(error))

            return await super().call_with_retry(do, failed)


_Policy = TypeVar("_Policy", bound=RetryBase | AsyncRetryBase)


def converted(policy: Any, kind: type[_Policy]) -> _Policy:
    """A retry policy of the class `kind` that does the same as `policy`."""
    copy = kind(policy._backoff, policy._retries, policy._supported_errors)
    rule = getattr(policy, "_is_retryable", None)  # since 8.2
    if rule is not None:
        setattr(copy, "is_retryable", rule)  # noqa: B010
    return copy


def growing_pause(base: float, cap: float) -> Any:
    """The pauses between attempts: random ones that grow from `base` to `cap` seconds."""
    # Since 5.3
    kind = getattr(redis.backoff, "ExponentialWithJitterBackoff", redis.backoff.FullJitterBackoff)
    return kind(base=base, cap=cap)


# The cache

_CACHE_KNOWS_WORDS = hasattr(getattr(redis.connection, "CacheKey", None), "redis_args")
"""The cache of redis-py 6 keeps a reply under the name and the keys of its command. So it answers HGET
with the value of another field."""
_CACHE_NEEDS_TEXT = redis.VERSION < (8, 2)
"""Whether the cache misses the changes of keys that were given as numbers. Releases such as 7.1 also miss
those of keys that were given as bytes."""
_CACHE_CONFUSES_NUMBERS = redis.VERSION < (8, 2) or redis.__version__.startswith("8.2.0")
"""Whether the cache takes 1 and 1.0 for the same argument."""
_CACHE_MEASURES_REPLIES = (7, 2) <= redis.VERSION < (8,)
"""Whether the cache takes the length of each reply that it returns."""


def cache_can_return(reply: Any) -> bool:
    """False if the cache would raise TypeError at the next read."""
    return not (_CACHE_MEASURES_REPLIES and isinstance(reply, (int, float)))


def locking_entries(cache: Any) -> Any:
    """The entries of redis-py's own cache if they have a `_lock`, as they do since 8.2. Otherwise None."""
    inner = getattr(cache, "_cache", None)
    entries = getattr(inner, "_cache", inner)  # The pool may have wrapped the cache in a proxy.
    return entries if type(entries).__name__ == "_IndexedCacheEntries" else None


def cache_words(words: tuple[Any, ...]) -> tuple[Any, ...]:
    """The command with its floats encoded, if the cache would otherwise confuse 1.0 with 1."""
    if not _CACHE_CONFUSES_NUMBERS:
        return words
    return tuple(repr(word).encode() if isinstance(word, float) else word for word in words)


def cache_options(words: tuple[Any, ...], options: dict[str, Any]) -> dict[str, Any]:
    """The options of a command, with which the cache keeps its reply under all of its `words`, and finds
    it when a key changes."""
    if not _CACHE_NEEDS_TEXT or options.get("keys") is None:
        return options
    keys = [_as_text(key) for key in options["keys"]]
    return {**options, "keys": keys if _CACHE_KNOWS_WORDS else [*keys, words]}


def _as_text(key: Any) -> Any:
    if isinstance(key, (bytes, memoryview)):
        with suppress(UnicodeDecodeError):
            return str(key, "utf-8")
    return repr(key) if isinstance(key, (int, float)) else key


def cached_command(key: Any) -> tuple[Any, ...]:
    """The command whose reply the cache keeps under `key`."""
    return tuple(key.redis_args if _CACHE_KNOWS_WORDS else key.redis_keys[-1])


# Connections. List these classes directly before those of redis-py.


def _repeats_login(connection_class: Any) -> bool:
    """Whether `connect` tries again if the connection breaks during the login. Older releases only open the
    socket again."""
    return (
        hasattr(connection_class, "connect_check_health")  # since 6.0
        and "call_with_retry" in connection_class.connect.__code__.co_names  # not yet in 7.0
    )


def _can_connect_once(connection_class: Any) -> bool:
    """Whether the socket can be opened without the retry policy."""
    method = getattr(connection_class, "connect_check_health", connection_class.connect)
    return "retry_socket_connect" in inspect.signature(method).parameters


@functools.cache
def _knowing_clusters(parser_class: Any) -> Any:
    """A parser that raises ClusterDownError as well."""
    known = {**parser_class.EXCEPTION_CLASSES, "CLUSTERDOWN": ClusterDownError}
    return type(parser_class.__name__, (parser_class,), {"EXCEPTION_CLASSES": known})


_ALWAYS_DECODES = redis.__version__ == "5.0.1"
"""Whether the parser for asyncio and hiredis ignores the option NEVER_DECODE."""


@contextmanager
def without_decoding(connection: Any) -> Iterator[None]:
    """Let NEVER_DECODE work on an open connection for asyncio. Read no other replies in this context."""
    reader = getattr(connection._parser, "_reader", None) if _ALWAYS_DECODES else None
    if reader is None or not connection.encoder.decode_responses:
        yield
        return
    try:
        reader.set_encoding(None)
        yield
    finally:
        reader.set_encoding(connection.encoder.encoding, connection.encoder.encoding_errors)


_LISTENERS_TIME_OUT = redis.VERSION < (8, 1)
"""Whether `PubSub.listen` may take a silence as long as the socket's time-out for a broken connection. It
would lose the messages that are published while it connects again. So it first subscribes again on the same
connection, which a healthy node confirms."""


_CLOSING_ENDS_READS = redis.VERSION >= (8, 2)
"""Whether the reader of a PubSub gets an error when another thread closes that. Otherwise it opens the
connection again, and hears of later subscriptions only if they get the same one from the pool."""


_KEEPS_CLOSING_STREAMS = redis.VERSION < (8, 2)
"""Whether a connection for asyncio keeps its stream while it waits for that to close. Another task would wait
for the same future, and be cancelled with the first one. Or it would open a new stream, which the first task
then forgets without closing it."""


_MISSES_DEATHS = not hasattr(redis.utils, "is_os_level_timeout")  # since 8.2
"""Whether redis-py takes it for an ordinary time-out when TCP gives a connection up. A subscriber for asyncio
would get None at once from each read, and a blocking command would seem too old to be sent again."""


_RENEWS_AT_RELEASE = hasattr(AbstractConnection, "re_auth")  # since 5.3
"""Whether a connection sends AUTH with a new token when a command releases it. The command would wait for
that beyond its deadline, and before 8.2, a failure may replace its result. So the connection closes instead,
and asks its provider at the next login."""


_SUBSCRIBERS_WAIT_FOR_THEMSELVES = (5, 3) <= redis.VERSION < (6, 4)
"""Whether a synchronous PubSub sends under a lock that is not reentrant. If it has to connect again for that,
it needs the same lock to renew its subscriptions."""


def _check_alive(cause: BaseException | None) -> None:
    """Raise ConnectionError if the `cause` of a time-out is that TCP has given the connection up."""
    if cause is not None and cause.args == ("Timeout reading from socket",):
        cause = cause.__context__  # The parser has wrapped it once more.
    if isinstance(cause, OSError) and cause.errno == errno.ETIMEDOUT:
        raise redis.ConnectionError(f"Error while reading from socket: {cause}")


def subscriber_behind(callback: Any) -> Any:
    """The PubSub whose method `callback` is, or None."""
    owner = getattr(callback, "__self__", None)
    return owner if isinstance(owner, (redis.client.PubSub, redis.asyncio.client.PubSub)) else None


def subscriber_of(connection: Any) -> Any:
    """The PubSub that uses the connection, or None."""
    owners = (subscriber_behind(callback()) for callback in connection._connect_callbacks)
    return next((one for one in owners if one is not None), None)


def _idle_listener(connection: Any, error: Exception, options: dict[str, Any]) -> Any:
    """The PubSub that would connect again and go on after a read with `options` has timed out, or None."""
    policy = connection._retry
    goes_on = policy._retries and isinstance(error, tuple(policy._supported_errors))
    is_idle = connection.is_connected and not isinstance(options.get("timeout"), int | float)
    return subscriber_of(connection) if _LISTENERS_TIME_OUT and goes_on and is_idle else None


def _is_unsubscribing(listener: Any) -> bool:
    """Whether the node has yet to confirm an UNSUBSCRIBE, which subscribing again would undo."""
    kinds = ("channels", "patterns", "shard_channels")
    return any(getattr(listener, f"pending_unsubscribe_{kind}", None) for kind in kinds)


class _Rules:
    """What both kinds of connections share."""

    if not TYPE_CHECKING and "CLUSTERDOWN" not in BaseParser.EXCEPTION_CLASSES:
        # Before 6.0, only the clients of Redis Cluster had classes for its errors.

        def set_parser(self, parser_class: Any) -> None:
            super().set_parser(_knowing_clusters(parser_class))

    if not TYPE_CHECKING and _FAILS_WITHOUT_TIMEOUT:
        # redis-py adds the errors that the program names to the policy.

        @property
        def retry_on_timeout(self) -> bool:
            return True

        @retry_on_timeout.setter
        def retry_on_timeout(self, given: object) -> None:
            """Do nothing."""

        @property
        def retry_on_error(self) -> list[type[Exception]]:
            return [redis.TimeoutError]

        @retry_on_error.setter
        def retry_on_error(self, given: object) -> None:
            """Do nothing."""


class ConnectionBase(_Rules, _Sync):
    """The base of synchronous connections.

    is_spent   whether the pool replaces the connection when it comes back, because it has served a PubSub.
               Another thread may still read from it or open it again
    was_subscriber  whether a PubSub is giving the connection back to the pool
    """

    is_spent = False
    was_subscriber = False

    if not TYPE_CHECKING:

        def deregister_connect_callback(self, callback: Any) -> None:
            self.was_subscriber |= subscriber_behind(callback) is not None
            self.is_spent |= _CLOSING_ENDS_READS and self.was_subscriber
            usual = getattr(super(), "deregister_connect_callback", None)  # since 5.0.2
            (usual or super()._deregister_connect_callback)(callback)

        _deregister_connect_callback = deregister_connect_callback

    if not TYPE_CHECKING and _SUBSCRIBERS_WAIT_FOR_THEMSELVES:

        def register_connect_callback(self, callback: Any) -> None:
            # A PubSub calls this before it first takes its lock.
            owner = subscriber_behind(callback)
            if owner is not None and not hasattr(owner._lock, "_is_owned"):
                owner._lock = reentrant_lock()
            super().register_connect_callback(callback)

    if not TYPE_CHECKING and (_LISTENERS_TIME_OUT or _MISSES_DEATHS):

        def read_response(self, *args: Any, **options: Any) -> Any:
            try:
                return super().read_response(*args, **options)
            except redis.TimeoutError as error:
                raise_own(error)
                _check_alive(error.__context__)
                if (listener := _idle_listener(self, error, options)) is None:
                    raise
            if not _is_unsubscribing(listener):
                listener.on_connect(self)
            return super().read_response(*args, **options)

    if not TYPE_CHECKING and _RENEWS_AT_RELEASE:

        def re_auth(self) -> None:
            if self._re_auth_token is not None:
                self._re_auth_token = None
                self.disconnect()

    if not hasattr(AbstractConnection, "is_connected"):  # since 8.0

        @property
        def is_connected(self) -> bool:
            return self._sock is not None

    if not hasattr(AbstractConnection, "should_reconnect"):  # since 7.0
        _should_reconnect = False

        def mark_for_reconnect(self) -> None:
            self._should_reconnect = True

        def should_reconnect(self) -> bool:
            return self._should_reconnect

        def disconnect(self, *args: Any) -> None:
            self._should_reconnect = False
            super().disconnect(*args)

        def update_current_socket_timeout(self, relaxed_timeout: float | None = None) -> None:
            if self._sock is not None:
                self._sock.settimeout(relaxed_timeout)
                # The parser of hiredis sets the time-out again after each look at the socket, and so does the
                # buffer of the other parser.
                parser: Any = self._parser
                if hasattr(parser, "_socket_timeout"):
                    parser._socket_timeout = relaxed_timeout
                else:
                    parser._buffer.socket_timeout = relaxed_timeout

    if not TYPE_CHECKING and not _repeats_login(AbstractConnection):

        def connect(self) -> None:
            self.retry.call_with_retry(
                lambda: self.connect_check_health(retry_socket_connect=False), self.disconnect
            )

    if not TYPE_CHECKING and not _can_connect_once(AbstractConnection):  # since 6.3
        # What a login has replaced. Another thread of a subscriber may begin a second one meanwhile.
        _replaced = None

        def connect_check_health(
            self, check_health: bool = True, retry_socket_connect: bool = True
        ) -> None:
            once = None if retry_socket_connect else type(self._retry)(redis.backoff.NoBackoff(), 0)
            usual = self._replaced or (self._retry, self.health_check_interval)
            try:
                self._replaced = usual
                self.health_check_interval = 0  # A PING would come before the login.
                self._retry = once or self._retry
                getattr(super(), "connect_check_health", super().connect)()  # since 6.0
            finally:
                self._retry, self.health_check_interval = usual
                self._replaced = None


class AsyncConnectionBase(_Rules, _Async):
    """The base of connections for asyncio."""

    def __init__(self, *args: Any, **options: Any) -> None:
        super().__init__(*args, **options)
        packer: Any = getattr(self, "_command_packer", None)
        if hasattr(packer, "_fallback"):  # since 8.2
            # This method of the connection only saves the copy of a memoryview. The pool would never find a
            # lost connection that refers to itself.
            packer._fallback = None

    if not TYPE_CHECKING and (_LISTENERS_TIME_OUT or _MISSES_DEATHS or _ALWAYS_DECODES):

        async def read_response(
            self, disable_decoding: bool = False, *args: Any, **options: Any
        ) -> Any:
            try:
                with without_decoding(self) if disable_decoding else nullcontext():
                    reply = await super().read_response(disable_decoding, *args, **options)
                if reply is None and isinstance(self._reader, asyncio.StreamReader):
                    _check_alive(self._reader.exception())
                return reply
            except redis.TimeoutError as error:
                raise_own(error)
                _check_alive(error.__context__)
                if (listener := _idle_listener(self, error, options)) is None:
                    raise
            if not _is_unsubscribing(listener):
                await listener.on_connect(self)
            return await super().read_response(disable_decoding, *args, **options)

    if not TYPE_CHECKING and _RENEWS_AT_RELEASE:

        async def re_auth(self) -> None:
            if self._re_auth_token is not None:
                self._re_auth_token = None
                await self.disconnect(nowait=True)

    if not hasattr(AsyncAbstractConnection, "__del__"):  # since 5.1

        def __del__(self, *args: Any) -> None:
            """Do nothing, because the stream closes itself."""

    if not hasattr(AsyncAbstractConnection, "can_read"):  # since 8.0

        async def can_read(self) -> bool:
            return bool(await super().can_read_destructive())

        async def can_read_destructive(self) -> bool:
            return await self.can_read()

    if not TYPE_CHECKING and not hasattr(AsyncAbstractConnection, "should_reconnect"):
        # since 7.0
        _should_reconnect = False

        def mark_for_reconnect(self) -> None:
            self._should_reconnect = True

        def should_reconnect(self) -> bool:
            return self._should_reconnect

    if not TYPE_CHECKING and _KEEPS_CLOSING_STREAMS:

        async def disconnect(self, nowait: bool = False, *args: Any, **options: Any) -> None:
            self._should_reconnect = False  # redis-py does this itself since 7.2.
            writer = self._writer
            await super().disconnect(True, *args, **options)
            if nowait or writer is None or asyncio.current_task() is None:
                return
            limit_s = self.socket_connect_timeout
            try:
                async with asyncio.timeout(limit_s):
                    with suppress(OSError):
                        await writer.wait_closed()
            except TimeoutError:
                raise redis.TimeoutError(f"Timed out closing connection after {limit_s}") from None

    if not TYPE_CHECKING and not _repeats_login(AsyncAbstractConnection):

        async def connect(self) -> None:
            await self.retry.call_with_retry(
                lambda: self.connect_check_health(retry_socket_connect=False),
                lambda error: self.disconnect(nowait=True),
            )

    if not TYPE_CHECKING and not _can_connect_once(AsyncAbstractConnection):  # since 6.3

        async def connect_check_health(
            self, check_health: bool = True, retry_socket_connect: bool = True
        ) -> None:
            interval, self.health_check_interval = self.health_check_interval, 0
            policy = self._retry
            if not retry_socket_connect:
                self._retry = type(policy)(redis.backoff.NoBackoff(), 0)
            try:
                await getattr(super(), "connect_check_health", super().connect)()  # since 6.0
            finally:
                self._retry = policy
                self.health_check_interval = interval


# Pools

_COMMAND_NAME = (
    (None,)
    if inspect.signature(ConnectionPool.get_connection).parameters["command_name"].default
    is inspect.Parameter.empty
    else ()
)
"""The arguments of `get_connection`. Before 5.3, redis-py demands one, and since then it warns about it."""
OPENS_UNDER_LOCK = redis.VERSION < (7, 2)
"""Whether a pool for asyncio may hold its lock during a login. Without the lock, a burst of commands would
need more connections, and could fail at `max_connections`."""
LOCKS_SINGLE_CLIENTS = redis.VERSION >= (5, 3)
"""Whether threads take turns on a synchronous client with a single connection."""


_SECRETS = ("password", "username", "ssl_password", "credential_provider")


def _without_secrets(pool: Any) -> str:
    """The `repr` of a pool, which is a part of its client's. Releases such as 6.4 and 7.1 show the password
    there, and so do error pages that list the variables of a command's frames."""
    options = ",".join(
        f"{name}={'<REDACTED>' if name in _SECRETS else value}"
        for name, value in pool.connection_kwargs.items()
    )
    own, made = (f"{one.__module__}.{one.__name__}" for one in (type(pool), pool.connection_class))
    return f"<{own}(<{made}({options})>)>"


class PoolBase(ConnectionPool):
    """The base of synchronous pools."""

    if not hasattr(ConnectionPool, "SENSITIVE_REPR_KEYS"):
        __repr__ = _without_secrets

    if not hasattr(AbstractConnection, "should_reconnect"):  # since 7.0
        cache: Any = None
        _event_dispatcher: Any = SimpleNamespace()

        def __init__(self, *args: Any, **options: Any) -> None:
            super().__init__(*args, **options)
            # A finalizer can use the pool while the same thread has the lock.
            self._lock = threading.RLock()

        def reset(self) -> None:
            self._created_connections = 0
            self._available_connections = []
            self._in_use_connections = set()
            # This comes last, because other threads compare it without a lock.
            self.pid = os.getpid()

        def get_connection(self, command_name: Any = None, *keys: Any, **options: Any) -> Any:
            return super().get_connection(*_COMMAND_NAME)

        def release(self, connection: Any) -> None:
            self._checkpid()
            with self._lock:
                if connection in self._in_use_connections:
                    # The connections of redis-py's cache pass on only the methods that it knows.
                    if getattr(connection, "_conn", connection).should_reconnect():
                        connection.disconnect()
                    super().release(connection)


class AsyncPoolBase(AsyncConnectionPool):
    """The base of pools for asyncio. AsyncPool provides `_successor`."""

    if not hasattr(AsyncConnectionPool, "SENSITIVE_REPR_KEYS"):
        __repr__ = _without_secrets

    if not TYPE_CHECKING and _CLOSING_ENDS_READS:

        async def release(self, connection: Any) -> None:
            if getattr(connection, "is_failing", False):
                # The listener of a closed subscriber is still inside the retry policy. When that ends, it
                # would forget that the write of the next task is in doubt.
                connection = self._successor(connection)
            await super().release(connection)

    if not hasattr(AsyncAbstractConnection, "should_reconnect"):  # since 7.0

        async def release(self, connection: Any) -> None:
            if connection.should_reconnect():
                await connection.disconnect()
            await super().release(connection)

    if not hasattr(AsyncConnectionPool, "get_available_connection"):  # since 5.1

        def get_available_connection(self) -> Any:
            if self._available_connections:
                connection = self._available_connections.pop()
            elif len(self._in_use_connections) >= self.max_connections:
                raise redis.ConnectionError("Too many connections")
            else:
                connection = self.make_connection()
            self._in_use_connections.add(connection)
            return connection

        async def get_connection(self, command_name: Any = None, *keys: Any, **options: Any) -> Any:
            connection = self.get_available_connection()
            try:
                await self.ensure_connection(connection)
            except BaseException:
                await self.release(connection)
                raise
            return connection

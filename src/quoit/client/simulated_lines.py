"""Connections to a simulated cluster, for redis.Redis and redis.asyncio.Redis.

They choose nodes and retry like those in nodes.py and careful.py, but they wait in virtual time.
"""

import asyncio
import math
import sys
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any

import redis
from redis.asyncio.connection import Connection as AsyncConnection
from redis.backoff import AbstractBackoff, NoBackoff
from redis.connection import Connection

from quoit.client.careful import AsyncRetry, Retry
from quoit.client.greenlets import has_greenlets, let_greenlets_run
from quoit.client.kinds import Sent, name_of
from quoit.client.news import NEWS
from quoit.client.nodes import AsyncNodeConnection, NodeConnection, arguments
from quoit.client.numbers import Numbers
from quoit.client.place import NODES, PORT, Place
from quoit.client.pool import AsyncPool, Pool, without_unset
from quoit.client.rule import has_subscriber
from quoit.client.store import Pipe
from quoit.client.versions import ASYNC_OPTIONS, OPTIONS

if TYPE_CHECKING:
    from quoit.client.simulated import SimulatedCluster

__all__ = ["async_pool", "pool"]

_RETRIES = 10
_PAUSE_S = 0.2
_WAITED_S = 3.0
"""A command that has blocked for this long before it loses its node starts its retries anew, as in
retries.py."""
_FOREVER_S = 1000.0
"""The time-out of clients that have none, so that no test hangs for ever."""
_SLICE_S = 0.01
"""A task or greenlet that waits lets the others run whenever this much virtual time has passed."""


class _Channel:
    """A connection to a node, which takes the place of a socket.

    sent_us  the virtual time of the latest command
    rest     the bytes that `read` has taken from the pipe and not returned yet
    """

    def __init__(self, cluster: "SimulatedCluster", host: str) -> None:
        self.cluster = cluster
        self.node = int(host.removeprefix("n"))
        self.pipe = Pipe()
        self.connection = cluster.connect(self.node, self.pipe)
        self.timeout: float | None = None
        self.sent_us = -1
        self.rest = memoryview(b"")

    def read(self, size: int, seconds: float | None) -> bytes:
        """Like `wait`, but returns at most `size` bytes. hiredis moves its unparsed bytes after each reply,
        so it must not get all of them at once."""
        rest = self.rest or memoryview(self.wait(seconds))
        # Even an empty slice would keep all the bytes in memory.
        self.rest = rest[size:] or memoryview(b"")
        return bytes(rest[:size])

    def wait(self, seconds: float | None) -> bytes:
        """The next bytes from the node, or b"" if it closed the connection. Raises TimeoutError."""
        if not self.blocks(self.end_us(seconds)):
            raise TimeoutError("timed out")
        return self.take()

    def end_us(self, seconds: float | None) -> int:
        """The virtual time at which a time-out of so many seconds ends."""
        return self.cluster.end_us(
            _FOREVER_S if seconds is None or seconds == math.inf else seconds
        )

    def take_time(self) -> None:
        """Tell the cluster if the node has answered the latest command at once."""
        if (self.rest or self.pipe.replies) and self.sent_us == self.end_us(0):
            self.cluster.answered_at_once()

    def poll(self) -> bool:
        """Let the messages arrive that are on their way. Returns whether there is news."""
        self.cluster.poll(self.has_news)
        return self.has_news()

    def has_news(self) -> bool:
        """Whether there are unread replies, or the node has closed the connection."""
        return bool(self.rest or self.pipe.replies or self.pipe.closed)

    def arrives(self, end_us: int) -> bool:
        """Let time pass until there is news, but not beyond `end_us`. Returns whether there is any."""
        while not self.has_news() and self.cluster.step(end_us):
            pass
        return self.has_news()

    def blocks(self, end_us: int) -> bool:
        """Like `arrives`, but lets other greenlets run, as a socket would."""
        if not has_greenlets():
            return self.arrives(end_us)
        while not self.arrives(slice_us := min(end_us, self.end_us(_SLICE_S))):
            let_greenlets_run()
            if slice_us == end_us:
                break
        return self.has_news()

    def take(self) -> bytes:
        """The bytes that have arrived so far."""
        # Another thread may let time pass, so more replies may arrive meanwhile.
        replies = self.pipe.replies
        return b"".join([replies.pop(0) for _ in range(len(replies))])

    def sendall(self, data: bytes) -> None:
        if self.pipe.closed:
            raise BrokenPipeError(f"node {self.node} closed the connection")
        self.cluster.send(self.node, self.connection, data)
        self.sent_us = self.end_us(0)

    def recv_into(self, buffer: bytearray) -> int:
        data = self.read(len(buffer), self.timeout)
        buffer[: len(data)] = data
        return len(data)

    def settimeout(self, seconds: float | None) -> None:
        self.timeout = seconds

    def gettimeout(self) -> float | None:
        return self.timeout

    def shutdown(self, how: int) -> None:
        """Do nothing, because redis-py calls `close` next."""

    def close(self) -> None:
        self.cluster.hang_up(self.node, self.connection)
        # Another thread or task may wait for a reply.
        self.pipe.close()


def _lose(connection: Any, reply: object) -> None:
    """Break the connection if `lose_reply` was called and `reply` answers a write. News for the cache, the
    replies before the last one of a pipeline, and those before EXEC come while the write is not applied yet.
    Of the error replies, only that of a pipeline counts. An EXEC whose watch has failed applies nothing."""
    is_error = isinstance(reply, redis.ResponseError)
    if reply is NEWS or (is_error and connection._sent is not Sent.PIPELINE):
        return
    is_exec = connection._unbinds or name_of(connection._name) == "EXEC"
    if reply is None and is_exec and connection._sent is Sent.ATOMIC:
        return
    is_last = connection._unread == 1 and not connection._multi
    if connection.cluster.losing and connection.may_have_written and is_last:
        connection.cluster.losing = False
        # Otherwise the client would send the write again and learn its outcome.
        connection.numbers.known = False
        raise redis.ConnectionError("the reply got lost")


class _Simulated(Connection):
    """Replaces the sockets of redis-py's connection with a _Channel. NodeConnection still chooses the
    node."""

    cluster: "SimulatedCluster"
    _logs_in: bool
    _sock: Any

    def _connect(self) -> _Channel:
        channel = _Channel(self.cluster, self.host)
        channel.settimeout(self.socket_connect_timeout)
        return channel

    def get_resolved_ip(self) -> None:
        """A simulated node has no IP address. For its debug log, redis-py would ask the DNS for one."""

    def can_read(self, timeout: float = 0) -> bool:
        if self._sock is None:
            self.connect()
        channel: _Channel = self._sock
        parser: Any = self._parser
        # The parser may have received several messages at once.
        if channel.has_news() or parser._reader.has_data():
            return True
        if timeout == 0:
            if not has_subscriber(self):
                return False  # Pools ask as well.
            let_greenlets_run()
            return channel is self._sock and channel.poll()
        return channel.blocks(channel.end_us(timeout))

    def read_response(self, *args: Any, **options: Any) -> Any:
        # A login takes no time, so that a fault from `after` hits the command.
        if not self._logs_in and (channel := self._sock) is not None:
            channel.take_time()
        try:
            reply = super().read_response(*args, **options)
        except redis.ResponseError as error:
            _lose(self, error)
            raise
        _lose(self, reply)
        return reply


class SimulatedConnection(NodeConnection, _Simulated):
    """A connection for redis.Redis."""

    def __init__(self, cluster: "SimulatedCluster", **options: Any) -> None:
        self.cluster = cluster
        super().__init__(**options)

    def pass_time(self) -> None:
        self.cluster.answered_at_once()


class _Stream(asyncio.StreamReader):
    """A connection to a node, which takes the place of an asyncio stream and its writer."""

    def __init__(self, connection: "_AsyncSimulated") -> None:
        super().__init__()
        self.connection = connection
        self.channel = _Channel(connection.cluster, connection.host)
        self.transport: Any = self

    async def read(self, n: int = -1) -> bytes:
        channel = self.channel
        size = sys.maxsize if n < 0 else n
        if channel.rest:
            return channel.read(size, 0)
        # Let other tasks send their commands before virtual time passes.
        await asyncio.sleep(0)
        if not self.connection._logs_in:
            channel.take_time()
        if self.connection.read_s == 0:
            channel.poll()
        end_us = channel.end_us(self.connection.read_s)
        while not channel.arrives(slice_us := min(end_us, channel.end_us(_SLICE_S))):
            if slice_us == end_us:
                self.connection.is_late = True
                break
            await asyncio.sleep(0)
        return channel.read(size, 0)

    def at_eof(self) -> bool:
        """Whether there are unread replies, or the node has closed the connection."""
        return self.channel.has_news()

    def writelines(self, data: Any) -> None:
        self.channel.sendall(b"".join(data))

    async def drain(self) -> None:
        """Return at once, because there is no buffer."""

    def close(self) -> None:
        self.channel.close()

    abort = close

    def can_write_eof(self) -> bool:
        return False

    def is_closing(self) -> bool:
        return self.channel.pipe.closed

    async def wait_closed(self) -> None:
        """Return at once, because `close` does not take any time."""


class _AsyncSimulated(AsyncConnection):
    """Like _Simulated, for asyncio.

    read_s   how much virtual time the present read may take
    is_late  whether that time has ended the latest read
    """

    cluster: "SimulatedCluster"
    read_s: float | None = None
    is_late = False
    _logs_in: bool

    async def _connect(self) -> None:
        stream: Any = _Stream(self)
        self._reader = self._writer = stream

    async def can_read(self) -> bool:
        stream: Any = self._reader
        return stream is None or stream.at_eof()

    async def read_response(
        self, disable_decoding: bool = False, timeout: float | None = None, **options: Any
    ) -> Any:
        usual_s = self.socket_timeout
        self.read_s = usual_s if timeout is None else timeout
        self.is_late = False
        # redis-py measures its time-outs in real time, so they would depend on the speed of the machine.
        # It ignores this one if there is a `timeout`, and the login of another task would put the None back.
        if timeout is None:
            self.socket_timeout = None
        try:
            real_s = None if timeout is None else _FOREVER_S
            reply = await super().read_response(disable_decoding, real_s, **options)
        except redis.ResponseError as error:
            _lose(self, error)
            raise
        finally:
            if timeout is None:
                self.socket_timeout = usual_s
        if reply is not None or not self.is_late:
            _lose(self, reply)
        return reply


class AsyncSimulatedConnection(AsyncNodeConnection, _AsyncSimulated):
    """A connection for redis.asyncio.Redis."""

    def __init__(self, cluster: "SimulatedCluster", **options: Any) -> None:
        self.cluster = cluster
        super().__init__(**options)

    def _has_timed_out(self, end_s: float | None) -> bool:
        # `end_s` is on the event loop's clock, which virtual time does not move.
        return self.is_late

    def _start_anew(self) -> None:
        stream: Any = self._writer
        super()._start_anew()
        if stream is not None and stream._loop.is_closed():
            # A closed loop aborts no stream, and this one has no socket that would close itself.
            stream.close()


class _Pause(AbstractBackoff):
    """Lets virtual time pass before the next attempt, instead of real time."""

    def __init__(self, cluster: "SimulatedCluster") -> None:
        self.cluster = cluster

    def compute(self, failures: int) -> float:
        self.cluster.run(_PAUSE_S)
        return 0.0

    async def wait(self) -> None:
        """Pause a task. Others that have failed with it begin their pauses before any time passes."""
        end_s = self.cluster.now + _PAUSE_S
        await asyncio.sleep(0)
        self.cluster.run(max(0.0, end_s - self.cluster.now))

    def new_limit(self, numbers: Numbers | None) -> Callable[[Exception], bool]:
        """A function that counts the retries of one call. redis-py's own count cannot start anew."""
        failures, since_s = 0, self.cluster.now

        def has_retry(error: Exception) -> bool:
            nonlocal failures, since_s
            now_s = self.cluster.now
            blocks = numbers is not None and (numbers.waits or numbers.blocks_s > 0)
            # Time-outs and refusals take long as well, but they could go on for ever.
            if blocks and "closed by server" in str(error) and now_s > since_s + _WAITED_S:
                failures = 0
            failures, since_s = failures + 1, now_s
            return failures <= _RETRIES

        return has_retry

    def __deepcopy__(self, memo: object) -> "_Pause":
        # Each connection copies its retry policy, but the copies must share the cluster.
        return self


class _AsyncRetry(AsyncRetry):
    """Pauses before each further attempt. A backoff cannot let other tasks run, so their pauses would add
    up."""

    pause: _Pause

    async def call_with_retry(
        self, do: Callable[[], Awaitable[Any]], *args: Any, **options: Any
    ) -> Any:
        has_tried = False

        async def attempt() -> Any:
            nonlocal has_tried
            if has_tried:
                await self.pause.wait()
            has_tried = True
            return await do()

        return await super().call_with_retry(attempt, *args, **options)


def _common(cluster: "SimulatedCluster", nodes: list[int]) -> dict[str, Any]:
    place = Place(NODES, hosts=tuple((f"n{node}", PORT) for node in nodes))
    return {**arguments(place), "cluster": cluster}


def _suitable(options: dict[str, Any]) -> dict[str, Any]:
    """Tests often pass the options that their program has in production."""
    options = without_unset(options)
    if not hasattr(options.get("parser_class"), "read_from_socket"):
        # The channels offer only what the parsers of hiredis need.
        options.pop("parser_class", None)
    return {name: value for name, value in options.items() if not name.startswith("ssl")}


def pool(cluster: "SimulatedCluster", nodes: list[int], options: dict[str, Any]) -> Pool:
    """A pool of connections to these nodes."""
    pause = _Pause(cluster)
    retry = Retry(pause, -1)
    retry.new_limit = pause.new_limit
    mine = {"connection_class": SimulatedConnection, "retry": retry}
    return Pool(**{**OPTIONS, **_common(cluster, nodes), **mine, **_suitable(options)})


def async_pool(cluster: "SimulatedCluster", nodes: list[int], options: dict[str, Any]) -> AsyncPool:
    """Like `pool`, for asyncio."""
    retry = _AsyncRetry(NoBackoff(), -1)
    retry.pause = _Pause(cluster)
    retry.new_limit = retry.pause.new_limit
    mine = {"connection_class": AsyncSimulatedConnection, "retry": retry}
    return AsyncPool(**{**ASYNC_OPTIONS, **_common(cluster, nodes), **mine, **_suitable(options)})

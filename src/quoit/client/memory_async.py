"""Connections of redis.asyncio.Redis to a store in the memory of this process."""

import asyncio
import contextlib
import math
from collections.abc import Callable, Sequence
from typing import Any

import redis
from hiredis import PushNotification
from redis.asyncio.connection import AbstractConnection as AsyncAbstractConnection

from quoit.client.interrupts import raise_own
from quoit.client.kinds import HARMLESS, kind_of
from quoit.client.memory_channel import LOST, SILENT, Channel, Common, is_news
from quoit.client.packing import as_pipeline
from quoit.client.retries import AsyncSingleAttempt
from quoit.client.rule import has_subscriber
from quoit.client.signals import uninterrupted
from quoit.client.versions import AsyncConnectionBase

__all__ = ["AsyncMemoryConnection"]


class _Arrival(asyncio.Future[None]):
    """What a task waits for. `on_cancel` is called within `task.cancel()`. The task itself learns of that
    only later, and a push in between would give its pop an element for nobody."""

    on_cancel: Callable[[], None] | None = None

    def cancel(self, msg: Any = None) -> bool:
        is_cancelled = super().cancel(msg)
        # A task that was woken and has not run yet is cancelled, too, although this future is done.
        if self.on_cancel is not None:
            self.on_cancel()
        return is_cancelled

    def wake(self) -> None:
        if not self.done():
            self.set_result(None)


class AsyncMemoryConnection(Common, AsyncConnectionBase, AsyncAbstractConnection):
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
        except BaseException as error:
            # redis-py would use the connection as if it were ready.
            await self.disconnect(nowait=True)
            raise_own(error)
            raise
        self._channel.ready = True

    async def disconnect(self, *args: Any, **options: Any) -> None:
        if asyncio._get_running_loop() is None:
            # The garbage collector ends a task of a closed loop, and redis-py would raise RuntimeError.
            self._hang_up()
            return
        if self._writer is not None:
            self._keep_state(self._channel)
        try:
            await super().disconnect(*args, **options)
        except AttributeError as error:
            raise_own(error)
            # Closing has woken a command in another thread, which has disconnected as well. Before 8.2,
            # redis-py then uses the writer that is gone.
            if error.obj is not None or error.name not in ("close", "wait_closed"):
                raise

    def _hang_up(self) -> None:
        """Disconnect without the event loop."""
        if self._writer is not None:
            self._keep_state(self._channel)
            self._channel.close()
            self._reader = self._writer = None

    async def _connect(self) -> None:
        channel: Any = Channel(self.name)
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
        self._channel.count_further_replies(words)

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
            self._begins = False  # Connecting has taken the retry policy.
        self._retry.has_raised = False
        uninterrupted(self._channel.send, command, len(names))
        self._sent = names

    def is_in_transaction(self) -> bool:
        """Whether the next command would follow a WATCH or MULTI."""
        return self._writer is not None and self._channel.in_transaction()

    def should_reconnect(self) -> bool:
        if self._writer is not None:
            if self._retry.has_raised:
                self._end_left_pop(self._channel)
            self._channel.released()
        else:
            self._end_without_store()
        return self._should_reconnect

    async def can_read(self) -> bool:
        return self._writer is None or self._channel.is_used(self._replies)

    async def can_read_destructive(self) -> bool:
        return await self.can_read()

    async def process_invalidation_messages(self) -> None:
        while self._writer is not None and (self._channel.pipe.replies or self._replies.has_data()):
            await self.read_response(push_request=True)

    async def read_response(
        self,
        disable_decoding: bool = False,
        timeout: float | None = None,
        *,
        disconnect_on_error: bool = True,
        **options: Any,
    ) -> Any:
        wants_message = bool(options.get("push_request"))
        if wants_message and self._writer is not None and not self._channel.listens:
            # PubSub.run reads before another task subscribes to the first channel. A reader of invalidations
            # is no listener, or its next command would get a reply that it has left unread.
            self._channel.listens = has_subscriber(self)
        while True:
            try:
                reply = await self._read(
                    not disable_decoding, timeout, disconnect_on_error, wants_message=wants_message
                )
            except redis.ConnectionError as error:
                if not wants_message:
                    self._check_outcome(error)
                raise
            if isinstance(reply, redis.ConnectionError):
                raise reply  # redis-py takes errors such as NOAUTH for one.
            if type(reply) is not PushNotification:
                return reply
            if not is_news(reply):
                handle = getattr(self._parser, "pubsub_push_handler_func", None)
                return reply if handle is None else await handle(reply)
            # redis-py has no cache for asyncio, but the program may have one.
            handle = getattr(self._parser, "invalidation_push_handler_func", None)
            try:
                if handle is not None:
                    await handle(reply)
            except asyncio.CancelledError:
                # Otherwise a pop would go on waiting, and take an element for nobody.
                if disconnect_on_error:
                    await self.disconnect(nowait=True)
                raise
            except BaseException:
                if disconnect_on_error and self._writer is not None:
                    self._channel.end_left_pop()
                raise
            if wants_message:
                return None

    async def _read(
        self, decode: bool, timeout: float | None, disconnect_on_error: bool, *, wants_message: bool
    ) -> Any:
        if self._writer is None:
            # Since 8.2, redis-py lets other tasks run between the replies to a long pipeline.
            # They also run while the program's handler for invalidations waits.
            has_written = any(kind_of(name) not in HARMLESS for name in self._sent)
            is_lost = len(self._sent) > 1 or (has_written and not self._was_answered)
            raise redis.ConnectionError(LOST if is_lost else "the connection was closed")
        channel = self._channel
        if channel.must_wait(self._replies, wants_message=wants_message):
            try:
                if timeout is None and channel.is_monitor():
                    if not await self._wait(self._monitor_s):
                        raise redis.TimeoutError(SILENT)
                elif not await self._wait(timeout, ends_pop=disconnect_on_error):
                    return None
            except BaseException:
                # As above. Tasks are often cancelled while they wait.
                if disconnect_on_error:
                    await self.disconnect(nowait=True)
                raise
            if self._writer is not channel:
                # Another task has closed the connection, and may be using a new one.
                if timeout in (None, math.inf):
                    has_reply = channel.pipe.replies and not channel.is_subscriber()
                    is_lost = has_reply or channel.is_in_doubt()
                    raise redis.ConnectionError(LOST if is_lost else "the connection was closed")
                return None
        return channel.next_reply(self._replies, decode)

    async def _wait(self, seconds: float | None, *, ends_pop: bool = False) -> bool:
        """Let other tasks run until there is something to read. Returns False if the time is over. With
        `ends_pop`, cancelling the task ends its blocking command at once."""
        store, pipe, served = self._channel.store, self._channel.pipe, self._channel.served
        loop = asyncio.get_running_loop()

        def notify() -> None:
            # If the loop was closed, nobody waits any more.
            with contextlib.suppress(RuntimeError):
                loop.call_soon_threadsafe(arrived.wake)

        def end_pop() -> None:
            if served.is_waiting and not pipe.closed:
                self._hang_up()

        end_s = math.inf if seconds is None else store.now_s() + seconds
        try:
            while not (pipe.replies or pipe.closed):
                arrived = _Arrival(loop=loop)
                arrived.on_cancel = end_pop if ends_pop else None
                pipe.notify = notify
                left_s = min(end_s - store.now_s(), store.pass_time(served))
                if pipe.replies or pipe.closed:
                    break
                if left_s <= 0:
                    # A subscriber that asks in a loop would otherwise stop all other tasks.
                    await asyncio.sleep(0)
                    return False
                timer = None if left_s == math.inf else loop.call_later(left_s, arrived.wake)
                try:
                    with store.awaited(served, loop):
                        await arrived
                finally:
                    if timer is not None:
                        timer.cancel()
            return True
        finally:
            pipe.notify = None

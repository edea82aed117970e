"""Connections for asyncio that follow the rule of careful.py: no write counts twice."""

import asyncio
import contextlib
import copy
import math
import signal
import socket
from typing import Any

import redis
import redis.asyncio.retry

from quoit.client.clock import real_s
from quoit.client.duplex import BUFFERED_BYTES, send_in_parts, size_of, unread_refusal
from quoit.client.frozen import Check
from quoit.client.interrupts import is_own, raise_own
from quoit.client.kinds import (
    NEWS_WORDS,
    Sent,
    effective_name,
    is_word,
    kind_of,
    name_of,
    state_words,
)
from quoit.client.retries import BROKEN, AsyncRetry, attach, unknown
from quoit.client.rule import CLOSED, Rule, checking_subscriber, has_subscriber
from quoit.client.versions import AsyncConnectionBase, converted, subscriber_of

__all__ = ["AsyncCareful"]

_TIMER_SLACK_S = 0.002
"""uvloop rounds to milliseconds, so its timers can end early."""


def _now_s() -> float:
    return asyncio.get_running_loop().time()


def _has_passed(end_s: float | None) -> bool:
    return end_s is not None and _now_s() >= end_s


def _is_of_another_loop(reader: Any) -> bool:
    return reader is not None and reader._loop is not asyncio._get_running_loop()


def _abort(transport: Any) -> bool:
    """Close a transport at once. Returns whether some of its data will certainly never be sent."""
    try:
        # A transport of uvloop goes on sending even after `abort`, until the next pass of the loop.
        is_standard = isinstance(transport, asyncio.BaseTransport)
        has_rest = bool(is_standard and transport.get_write_buffer_size())
        transport.abort()
    except AttributeError:
        # A TLS transport of asyncio forgets its connection when it is closed a second time.
        return False
    return has_rest


def _may_have_rest(writer: object) -> bool:
    """Whether this is a real stream that may have unsent data. TLS, which has no `write_eof`, does not count
    what it has encrypted and passed on."""
    if not isinstance(writer, asyncio.StreamWriter):
        return False
    if not writer.can_write_eof():
        return True
    return not writer.is_closing() and writer.transport.get_write_buffer_size() > 0


def _hang_up(writer: Any) -> None:
    """Tell the node at once that nothing more comes, even if a forked child has the socket as well. TLS has
    no `write_eof`, and `abort` would cancel that of uvloop."""
    is_standard = isinstance(writer.transport, asyncio.BaseTransport)
    if not is_standard and signal.getsignal(signal.SIGPIPE) != signal.SIG_IGN:
        # uvloop may still write to the socket, and the signal would end the program.
        return
    try:
        if not writer.is_closing():
            with writer.get_extra_info("socket").dup() as same:
                same.shutdown(socket.SHUT_WR)
    except (AttributeError, OSError) as error:
        # The connection is broken or simulated. `raise_own` would raise the exception that has left the pop.
        if is_own(error):
            raise


class _Opening:
    """A task's attempts to open a connection.

    ended  is set when they are over
    error  why they have failed, if they have
    policy  the connection's retry policy. Before redis-py 6.3, one without retries replaces it for the login
    """

    def __init__(self, policy: AsyncRetry) -> None:
        self.policy = policy
        self.task = asyncio.current_task()
        self.loop = asyncio.get_running_loop()
        self.ended = asyncio.Event()
        self.error: redis.RedisError | None = None

    def is_of_another_task(self) -> bool:
        """Whether the caller has to wait. The tasks of another event loop may never run again."""
        return self.loop is asyncio._get_running_loop() and self.task is not asyncio.current_task()


class AsyncCareful(Rule, AsyncConnectionBase):
    """Like Careful, for connections of redis.asyncio.Redis.

    _opening  who is opening the connection. One task of a subscriber listens while others subscribe, and
              each of them connects if it finds the connection closed
    messages  how many messages its subscribers have read
    has_backlog  whether the latest read has returned a message, so that the parser may have further ones
    check     what finds out whether its subscriber's node is frozen, if that is suspected
    is_spent  whether the pool has replaced the connection, so that nobody else would close it
    _sent_bytes  how much a retry policy has sent since no reply was missing. If that is a lot, the stream may
              still have a part. With TLS, and in early releases of Python 3.12 and 3.13, sending ends long
              before the kernel has it all
    """

    is_spent = False
    messages = _sent_bytes = 0
    has_backlog = False
    check: Check | None = None
    _opening: _Opening | None = None
    _retry: AsyncRetry

    @property
    def retry(self) -> AsyncRetry:
        policy = self._retry
        if self._opening is not None and self._opening.is_of_another_task():
            # The missing replies belong to that task's login, not to an interrupted command.
            policy = self._opening.policy
        elif self._is_interrupted() or self._is_foreign() or (self._age_ms and self._is_behind()):
            self._start_anew()
        self.numbers.is_shared = self.numbers.busy and has_subscriber(self)
        return policy

    @retry.setter
    def retry(self, policy: redis.asyncio.retry.Retry) -> None:
        own = copy.copy(policy) if isinstance(policy, AsyncRetry) else None
        self._retry = own or converted(policy, AsyncRetry)
        attach(self._retry, self.numbers, self._deadline)

    def _is_foreign(self) -> bool:
        """Whether the connection belongs to the parent process or to another event loop. Each asyncio.run has
        a loop of its own. A command would still be sent, but its reply could not be read."""
        reader: Any = getattr(self, "_reader", None)  # redis-py sets it last.
        return self._is_inherited() or _is_of_another_loop(reader)

    @property
    def is_failing(self) -> bool:
        """Whether a task has lost the connection, and its retry policy has not ended yet."""
        return not self.is_connected and (self.numbers.busy or self._opening is not None)

    def abort(self) -> None:
        """Break the connection, so that its reader connects again."""
        if self._writer is not None:
            _abort(self._writer.transport)

    def _start_anew(self) -> None:
        if self.check is not None:
            self.check.remove(self)
        reader: Any = self._reader
        writer: Any = self._writer
        may_pop = self._may_block and self._unread > 0
        if writer is not None and self._is_inherited():
            # Closing the stream here would stop the parent process from reading it. Its finalizer would do
            # that when this process ends.
            writer.close = lambda: None
            _INHERITED.append(writer)
            # A subscriber reads without sending first, and the parser still has the parent's stream.
            parser: Any = self._parser
            parser.on_disconnect()
            # Up to redis-py 8.1, the Python parser for RESP3 checks only whether it has a stream.
            parser._stream = None
        elif writer is not None and not self._is_foreign():
            if may_pop:
                _hang_up(writer)
            _abort(writer.transport)
        elif writer is not None:
            # If the loop was closed, the socket is closed when nobody refers to it any more. Until
            # then, a pop could take an element for nobody.
            if may_pop and reader._loop.is_closed():
                _hang_up(writer)
            with contextlib.suppress(RuntimeError):
                reader._loop.call_soon_threadsafe(lambda: _abort(writer.transport))
        self._reader = self._writer = None
        self._forget_command()

    def __del__(self, *args: Any) -> None:
        if self._is_inherited():
            self._start_anew()
        super().__del__(*args)

    def _close(self) -> None:
        """The finalizer of a client with a single connection calls this."""
        if self._is_inherited():
            self._start_anew()
        super()._close()

    def _leave_to_other_thread(self) -> bool:
        """If the event loop of another thread is running a command here, let that loop break the connection.
        Returns whether so. No lock guards the fields, and the command needs them to be sent again."""
        reader: Any = self._reader
        writer: Any = self._writer
        if not self.numbers.busy or has_subscriber(self) or self._is_inherited():
            return False
        if writer is None or not _is_of_another_loop(reader) or not reader._loop.is_running():
            return False
        with contextlib.suppress(RuntimeError):
            reader._loop.call_soon_threadsafe(_abort, writer.transport)
        return True

    async def disconnect(self, nowait: bool = False, *args: Any, **options: Any) -> None:
        if self._leave_to_other_thread():
            return
        if self.check is not None:
            self.check.remove(self)
        if self._is_foreign():
            self._start_anew()
        writer: Any = self._writer
        may_give_up = nowait or self.numbers.busy
        # The sender itself does not wait here. It aborts the stream afterwards, to learn what was left.
        interrupts_sender = self._is_sending and not nowait
        may_send_on = self._sent_bytes > BUFFERED_BYTES
        is_unfinished = (may_send_on or interrupts_sender) and self._unread > 0
        if may_give_up and is_unfinished and _may_have_rest(writer):
            # A closed stream would send the rest, which could overwrite a newer value. A task that does not
            # give up sends its command again.
            _hang_up(writer)
            _abort(writer.transport)
        elif writer is not None and writer.can_write_eof() and not writer.is_closing():
            # Closing tells the node nothing while a forked child has the socket as well. A blocking command
            # would go on waiting, and take an element for nobody. TLS sends a message when it closes.
            with contextlib.suppress(OSError):
                writer.write_eof()
        try:
            await super().disconnect(nowait, *args, **options)
        except redis.TimeoutError as error:
            # TLS waits for the node's goodbye. The error would keep a subscriber from trying the next node.
            _abort(writer.transport)
            raise_own(error)
        except AttributeError:
            # The finalizer of another client has closed this connection in the meantime.
            if self._writer is not None:
                raise

    async def _await_opening(self) -> None:
        """Wait while another task opens the connection, and raise its error if it fails."""
        while (other := self._opening) is not None and other.is_of_another_task():
            await other.ended.wait()
            if other.error is not None:
                raise other.error

    async def connect(self) -> None:
        await self._await_opening()
        if self._is_interrupted() or self._is_foreign() or self._must_renew():
            self._start_anew()
            self._bound = self._multi = False
        if not self.is_connected:
            since_s = real_s()
            opening = _Opening(self._retry)
            try:
                self._begin_opening(opening)
                await super().connect()
                if self.is_spent:
                    await self.disconnect(nowait=True)
                    raise redis.ConnectionError("the connection was closed")
            except redis.RedisError as error:
                opening.error = error
                raise
            finally:
                self._end_opening(opening)
            self._opened(since_s)

    async def _connect_once(self) -> None:
        """Open the connection for one attempt at a command. The other tasks of a subscriber wait meanwhile.
        They do not get its error, because the next attempt may succeed."""
        opening = _Opening(self._retry)
        try:
            if has_subscriber(self):
                self._begin_opening(opening)
            await self.connect_check_health(check_health=False, retry_socket_connect=False)
        finally:
            self._end_opening(opening)

    def _begin_opening(self, opening: _Opening) -> None:
        # A subscriber connects again within its own login if the connection breaks while it renews its
        # subscriptions. The other tasks have to wait for the outer login, which may go on to the next node.
        if self._opening is None or self._opening.task is not opening.task:
            self._opening = opening

    def _end_opening(self, opening: _Opening) -> None:
        if self._opening is opening:
            self._opening = None
        # The garbage collector ends the tasks of a closed loop, which can wake nobody.
        with contextlib.suppress(RuntimeError):
            opening.ended.set()

    async def connect_check_health(self, *args: Any, **options: Any) -> None:
        if self.is_open():
            return
        self._check_login()
        self._forget_replies()
        self._logs_in = True
        try:
            await super().connect_check_health(*args, **options)
            await self._introduce()
        except BaseException as error:
            await self.disconnect(nowait=True)
            raise_own(error)
            self._keep_doubt(error)
            raise
        finally:
            self._logs_in = False

    async def _introduce(self) -> None:
        if self._unread < 0:
            # redis-py has already subscribed to the channels of a PubSub again.
            self.numbers.known = False
            if self.numbers.doubt is not None:
                # Another thread has reset the count during this login. The write would go without its number.
                raise unknown(self.numbers.doubt)
            return
        if packed := self._reselection():
            await self.send_packed_command(packed, check_health=False)
            await self.read_response()
        if words := self.preferences():
            await self.send_command(*words, check_health=False)
            with contextlib.suppress(redis.ResponseError):
                await self.read_response()
        await self.send_command(*self.numbers.claim(), check_health=False)
        try:
            self.numbers.heard(await self.read_response())
        except redis.ResponseError as error:
            self.numbers.heard(error)
        if self.numbers.doubt is not None and not self.numbers.known:
            raise unknown(self.numbers.doubt)
        if self.numbers.is_claim_stale():
            await self._introduce()

    async def _send_check(self, owner: Any, *args: Any, **kwargs: Any) -> None:
        """Send the health check of the PubSub `owner` with the retry policy. If the program closes `owner`
        between two attempts, the connection may already serve other commands."""

        async def attempt() -> None:
            if subscriber_of(self) is owner:
                await self.send_command(*args, is_attempt=True, **kwargs)

        await owner._execute(owner.connection or self, attempt)
        if subscriber_of(self) is not owner:
            raise redis.ConnectionError(CLOSED)

    async def send_command(self, *args: Any, is_attempt: bool = False, **kwargs: Any) -> None:
        name = args[0]
        if name == "PING" and not is_attempt and (owner := checking_subscriber(self, args)):
            await self._send_check(owner, *args, **kwargs)
            return
        try:
            if not (words := state_words(name)):
                effective = effective_name(args)
                if name_of(effective) == "ACL" and self._would_lose_change([effective]):
                    await self.disconnect(nowait=True)
                self._next = kind_of(effective)
                await super().send_command(*args, **kwargs)
                if name == "PING" and not self._logs_in and has_subscriber(self):
                    self._listen()
                self._wait_longer(args)
            elif not self._is_for_nobody(words[0]):
                self._next = kind_of(name)
                await super().send_command(*args, **kwargs)
                self._note((*words, *args[1:]))
        except BaseException:
            self._leave_early(args)
            raise
        finally:
            self._next = Sent.PIPELINE
        self._name = name

    async def send_packed_command(self, command: Any, check_health: bool = True) -> None:
        command, sending, replies, blocks_s = self._describe(command)
        if sending is Sent.PIPELINE and self._would_lose_change(command.names):
            await self.disconnect(nowait=True)
        if self._opening is not None:
            await self._await_opening()
        if self._must_connect():
            await self._connect_once()
        if check_health and self._may_check_health(sending):
            await self.check_health()
            self.numbers.sends = 0
        reader: Any = self._reader
        writer: Any = self._writer
        if writer is None:
            # Another task has closed the connection after the last reply of the login had arrived.
            raise redis.ConnectionError(CLOSED)
        earlier_bytes = self._sent_bytes if self._unread > 0 else 0
        self._unread += replies
        self._begin(command, sending, replies, blocks_s)
        if sending is Sent.PIPELINE or self.numbers.skips:
            command = self._with_batch(command)
        self._is_sending, self._sent_bytes = True, 0
        try:
            if blocks_s:
                self._extend(blocks_s)
            if self.is_open():
                await send_in_parts(self, command)
        except BaseException as error:
            # The stream is closed, but a closed stream still sends what is in its buffer. If the
            # event loop was busy, it may have sent the rest between the time-out and this moment.
            complete = not _abort(writer.transport) and isinstance(error, redis.TimeoutError)
            if not isinstance(error, BROKEN):
                raise
            raise_own(error)
            if replies > 1 and not complete and (refusal := unread_refusal(reader)):
                self._sent = sending
                raise self._refused(refusal) from None
            self.avoid(is_stall=self._is_stall(error))
            raise self._unsent(sending, error, complete=complete) from None
        finally:
            self._is_sending = False
            if self._usual_s and not self.is_connected:
                self._wait_as_usual()
        self._sent = sending
        self._sent_bytes = earlier_bytes + size_of(command) if self.numbers.busy else 0

    def _has_timed_out(self, end_s: float | None) -> bool:
        """Whether the latest read may have ended because its own time was over at `end_s`."""
        return _has_passed(end_s)

    async def _read_any(self, *args: Any, **options: Any) -> tuple[Any, bool]:
        """The result of a read that accepts messages, and whether it has read one of CLIENT TRACKING.
        The result does not tell that, because the program's handler can return anything."""
        parser: Any = self._parser
        usual: Any = getattr(parser, "handle_push_response", None)
        is_news = False

        def handle(message: Any, *rest: Any, **named: Any) -> Any:
            nonlocal is_news
            is_news = is_word(message[0], *NEWS_WORDS)
            return usual(message, *rest, **named)

        try:
            parser.handle_push_response = handle
            reply = await super().read_response(*args, **options)
        finally:
            vars(parser).pop("handle_push_response", None)
        return reply, is_news

    async def read_response(
        self, disable_decoding: bool = False, timeout: float | None = None, **kwargs: Any
    ) -> Any:
        if self._opening is not None and self._opening.is_of_another_task():
            # A listener takes the connection for open during the login, and would read the replies to that.
            try:
                async with asyncio.timeout(None if timeout == math.inf else timeout) as limit:
                    await self._await_opening()
            except TimeoutError:
                if limit.expired():
                    return None
                raise
        if self._unread < 0 and self._is_inherited_monitor():
            self._start_anew()
            await self.connect()
            await self.send_command("MONITOR")
            await self.read_response()
        if self._answered:
            self._answered = False
            self._unread -= 1
            return self.encoder.decode(b"OK")
        writer = self._writer
        wants_message = self._unread <= 0 and kwargs.get("push_request")
        # A listener reads what is left in the parser's stream, even if that was closed.
        parser: Any = self._parser
        stream = parser._stream if wants_message or self._unread < 0 else None
        try:
            if self._unread < 0:
                self._wait_as_monitor()
            if wants_message and self._deadline is not None and has_subscriber(self):
                self._deadline.listen()
            end_s = None if timeout is None else _now_s() + timeout - _TIMER_SLACK_S
            self.has_backlog = False
            if kwargs.get("push_request") and self._unread >= 0 and not has_subscriber(self):
                reply, is_news = await self._read_any(disable_decoding, timeout=timeout, **kwargs)
            else:
                is_news = False
                reply = await super().read_response(disable_decoding, timeout=timeout, **kwargs)
            if reply is None and self._unread > 0 and self._has_timed_out(end_s):
                # redis-py also returns None when the time is over, so the reply may still come.
                return None
            # A message answers no command, but another task may have sent one meanwhile.
            # A subscriber's count has to fall below 0 even without channels, which marks it as listening.
            if not is_news and (not wants_message or self._unread != 0 or has_subscriber(self)):
                if self._selection is not None:
                    self._note_reply(reply, self._unread - 1)
                self._unread -= 1
            if wants_message and reply is not None:
                self.messages += 1
                self.has_backlog = True
            if self._age_ms:
                self.note_answer()
            return reply
        except redis.ResponseError as error:
            self._unread -= 1
            self._failed()
            other = self._refused(error)
            if isinstance(error, redis.exceptions.ClusterDownError):
                self.avoid(is_lost=False)
                self.mark_for_reconnect()
            if other is error:
                self._note_reply(error, self._unread)
                raise
            await self.disconnect(nowait=True)
            raise other from None
        except BROKEN as error:
            # If no reply is missing, the last command is neither undone nor in doubt.
            if not wants_message:
                self._failed()
            raise_own(error)
            # The node is not to blame if another task has closed a subscriber.
            parser = self._parser
            is_open = self._writer is writer and parser._connected
            if writer is not None and (is_open or kwargs.get("disconnect_on_error", True)):
                is_lost = not isinstance(error, redis.AuthenticationError)
                self.avoid(is_lost=is_lost, is_stall=self._is_stall(error))
            owner = subscriber_of(self) if wants_message and writer is not None else None
            if owner is not None and not owner.subscribed:
                # Without channels, no reply ends the call after a reconnect, so restart its time for retries.
                self.numbers.waited_s = math.inf
            raise (error if wants_message else self._unanswered(error)) from None
        except RuntimeError as error:
            raise_own(error)
            if self.is_connected or not _is_of_another_loop(stream):
                raise
            raise redis.ConnectionError("the connection belonged to another event loop") from None
        finally:
            if self._usual_s and not (self._unread > 0 and self.is_connected):
                self._wait_as_usual()


_INHERITED: list[Any] = []
"""Streams of the parent process, which must not be finalized here."""

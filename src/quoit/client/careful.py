"""All connections of quoit follow one rule: no write counts twice.

When a connection breaks before the reply, redis-py sends the command again, even if the server may have
applied it. Nodes recognize what the connections here send again (numbers.py), so each write takes effect
once, and the program does not notice. If that takes longer than the retry policy allows, they raise
OutcomeUnknown.

Other servers do not recognize commands, and neither do clusters that are not completely upgraded. There, a
connection remembers what it sent last, and decides by that:

| last sent                   | not sent completely,              | connection broke or timed out     |
|                             | or the reply is CLUSTERDOWN       | before the reply                  |
|-----------------------------|-----------------------------------|-----------------------------------|
| reads                       | send again                        | send again                        |
| one write, or a transaction | send again: nothing was changed   | raise OutcomeUnknown              |
| a pipeline with writes      | raise OutcomeUnknown or the error | raise OutcomeUnknown              |

A node answers CLUSTERDOWN when it cannot reach the shard's leader, so the next attempt goes to another node.
It answers UNKNOWN when it did not learn the outcome of a write.

An exception of the program can interrupt a command at any point: Ctrl-C, or a time limit that a signal
handler enforces. It reaches the program as it is, and the command is not sent again. Each connection counts
the replies that it has yet to read, and closes if a command begins while there are any. So nobody gets the
reply to another command.

WATCH and MULTI last only as long as their connection. If it breaks, it stays closed, and commands raise
WatchError until the transaction has ended. A forked child opens connections of its own, and so does each
event loop.

The decisions are in rule.py, synchronous connections are here, and those for asyncio in careful_async.py.
"""

import contextlib
import copy

# redis-py and sockets would import these two during the first command. A child that another thread forks
# meanwhile would wait for that import for ever.
import email.parser  # noqa: F401
import encodings.idna  # noqa: F401
import os
from contextlib import suppress
from functools import partial
from importlib import import_module
from threading import get_ident
from typing import Any

import redis
import redis.retry

from quoit.client.careful_async import AsyncCareful
from quoit.client.clock import real_s
from quoit.client.descriptors import Descriptors
from quoit.client.duplex import while_reading
from quoit.client.greenlets import has_greenlets
from quoit.client.interrupts import raise_own
from quoit.client.kinds import READS, Sent, effective_name, kind_of, name_of, state_words
from quoit.client.news import NewsReader
from quoit.client.packing import Packer
from quoit.client.patience import seconds
from quoit.client.retries import BROKEN, AsyncRetry, Retry, async_retry, attach, sync_retry, unknown
from quoit.client.rule import CLOSED, Rule, checking_subscriber, has_subscriber
from quoit.client.versions import converted, subscriber_of

# Newer Pythons would import this just as late, when redis-py looks up its own version.
with suppress(ImportError):
    import_module("importlib.metadata._adapters")

__all__ = [
    "BROKEN",
    "READS",
    "AsyncCareful",
    "AsyncRetry",
    "Careful",
    "Retry",
    "async_retry",
    "sync_retry",
]

_CLOSED_BUFFER = "I/O operation on closed file"
"""How a parser's buffer says that it was closed."""
_CLOSED_TLS = "Read on closed or unwrapped SSL socket"
"""The same for the TLS sockets of gevent and Eventlet."""


def _is_of_closed_socket(error: Exception) -> bool:
    """Whether a parser has used its socket or its reader after they were set to None."""
    return isinstance(error, AttributeError) and error.obj is None and error.name is not None


class Careful(Rule, NewsReader):
    """A mixin for connections of redis.Redis. List it before their class."""

    _retry: Retry

    def __init__(self, *args: Any, **options: Any) -> None:
        self._descriptors = Descriptors()
        packer = Packer(options.get("encoding_errors"))
        super().__init__(*args, **{"command_packer": packer, **options})

    @property
    def retry(self) -> Retry:
        """The retry policy. A policy of redis-py is converted to one that follows the rule."""
        # redis-py takes the policy when it begins a command or a pipeline.
        # Nothing else checks a connection that belongs to a single client, and uWSGI forks without calling
        # the functions of os.register_at_fork.
        if (
            self._is_interrupted()
            or self.pid != os.getpid()
            or (self._age_ms and self._is_behind())
        ):
            self._start_anew()
        self.numbers.is_shared = self.numbers.busy and has_subscriber(self)
        return self._retry

    @retry.setter
    def retry(self, policy: redis.retry.Retry) -> None:
        # Each connection needs a policy of its own.
        self._retry = copy.copy(policy) if isinstance(policy, Retry) else converted(policy, Retry)
        attach(self._retry, self.numbers, self._deadline)

    def _is_foreign(self) -> bool:
        """Whether the connection belongs to the parent process."""
        return self.pid != os.getpid()

    def _start_anew(self) -> None:
        """Close a connection on which a command was interrupted, or which belongs to the parent process."""
        if self.is_connected:
            self.disconnect()
        self._forget_command()
        # redis-py does not shut down the connection of another process. From now on it is this one's.
        self.pid = os.getpid()

    def connect(self) -> None:
        # The pool calls this before it hands out the connection.
        if self._is_interrupted() or self._is_inherited() or self._must_renew():
            # The previous user was interrupted, for example, or has left a transaction open.
            self._start_anew()
            self._bound = self._multi = False
        # If `is_open` raises, it must do so here. Inside, redis-py would try again until its patience ends.
        if not self.is_open():
            since_s = real_s()
            super().connect()
            self._opened(since_s)

    def connect_check_health(self, *args: Any, **options: Any) -> None:
        if self.is_open():
            return
        self._check_login()
        self.forget_cached()
        self._forget_replies()
        self._logs_in = True
        try:
            super().connect_check_health(*args, **options)
            self._introduce()
        except BaseException as error:
            # After an exception of the program, redis-py would use a connection that has not logged in.
            self.disconnect()
            raise_own(error)
            self._keep_doubt(error)
            raise
        finally:
            self._logs_in = False

    def disconnect(self, *args: Any, **options: Any) -> None:
        # The parent's reader does not exist in a child, and would never release the descriptor.
        sock = None if self._is_foreign() else self._sock
        self._descriptors.close(sock, partial(super().disconnect, *args, **options))

    def _introduce(self) -> None:
        """Tell the node which commands come next."""
        if self._unread < 0:
            # redis-py has already subscribed to the channels of a PubSub again.
            self.numbers.known = False
            return
        if packed := self._reselection():
            self.send_packed_command(packed, check_health=False)
            self.read_response()
        if words := self.preferences():
            self.send_command(*words, check_health=False)
            with contextlib.suppress(redis.ResponseError):
                self.read_response()
        self.send_command(*self.numbers.claim(), check_health=False)
        try:
            self.numbers.heard(self.read_response())
        except redis.ResponseError as error:
            self.numbers.heard(error)
        if self.numbers.doubt is not None and not self.numbers.known:
            raise unknown(self.numbers.doubt)
        if self.numbers.is_claim_stale():
            self._introduce()

    def update_current_socket_timeout(self, relaxed_timeout: float | None = None) -> None:
        """Does nothing if another thread closes the connection meanwhile. An error would take the place of a
        pop's element, or hide that the pop was sent."""
        sock = self._sock
        try:
            super().update_current_socket_timeout(relaxed_timeout)
            # redis-py does not tell its own parser for RESP2, which would restore the login's time-out after
            # each look at the socket. Its maintenance notifications pass -1 for the usual time-out.
            buffer: Any = getattr(self._parser, "_buffer", None)
            if hasattr(buffer, "socket_timeout") and relaxed_timeout != -1:
                buffer.socket_timeout = relaxed_timeout
        except (AttributeError, OSError) as error:
            raise_own(error)
            # A command of a signal handler may have opened another socket.
            if self._sock is sock and not self._was_closed(error):
                raise

    def _end_long_wait(self) -> None:
        """Restore the usual time-out. The socket comes first, so that `_usual_s` stays set if an exception
        of the program ends this, and the next command completes it."""
        if usual_s := self._usual_s:
            self.update_current_socket_timeout(usual_s)
            self._wait_as_usual()

    def _was_closed(self, error: Exception) -> bool:
        """Whether `error` shows that another thread has closed the socket, the parser or its buffer."""
        if isinstance(error, OSError):
            return not self.is_connected
        if isinstance(error, ValueError):
            if str(error).startswith(_CLOSED_TLS):
                return self._unread != 0  # A subscriber's count is below 0.
            return self._unread > 0 and str(error).startswith(_CLOSED_BUFFER)
        return _is_of_closed_socket(error)

    def should_reconnect(self) -> bool:
        if self._unread > 0:
            # Nobody reads the news behind an abandoned reply, and this connection may stay idle for ever.
            self.forget_cached()
        return super().should_reconnect()

    @property
    def is_failing(self) -> bool:
        """Whether a command has lost the connection, and its retry policy has not ended yet."""
        return self.numbers.busy and not self.is_connected and self._unread >= 0

    def can_read(self, timeout: float = 0) -> bool:
        """Whether something has come. While this connection waits for a reply, the answer is False: with
        redis-py's cache, other threads ask as well, and would take the reply."""
        if self._is_foreign():
            # The cache also asks the connections of other commands, and would read the parent's news.
            self._start_anew()
        if (self.has_cache or self._bound or self._unread > 0) and not self.is_connected:
            # The cache asks before each command, also in other threads. redis-py would connect, so two
            # threads could log in at once, or a transaction would go on without its WATCH.
            self.forget_cached()
            return False
        descriptors = self._descriptors
        # With Eventlet, even a poll waits in the hub while other greenlets run.
        waits = timeout != 0 or (has_greenlets() and not descriptors.reader)
        try:
            if waits:
                descriptors.reader = get_ident()
            # The owner may send a pipeline meanwhile, for which it does not take the cache's lock.
            if self._unread <= 0 and not timeout and self.is_cached_socket():
                return self.has_input() and self._unread <= 0
            return self._unread <= 0 and bool(super().can_read(timeout)) and self._unread <= 0
        except (AttributeError, TypeError, ValueError):
            # Another thread or a finalizer has closed the connection meanwhile.
            if self.is_connected:
                raise
            raise redis.ConnectionError("the connection was closed") from None
        finally:
            if waits:
                descriptors.reader = 0
                descriptors.release()

    def _was_hung_up(self) -> bool:
        if super()._was_hung_up():
            return True
        # macOS, gevent and Eventlet report the end only to a reader. A cache reads under its own lock.
        if self.is_connected and not self.has_cache:
            parser: Any = self._parser
            try:
                # Newer parsers for hiredis only poll in `can_read`. They keep what is read here.
                if hasattr(parser, "read_from_socket"):
                    parser.read_from_socket(timeout=0, raise_on_timeout=False)
                else:
                    self.can_read()
            except (redis.ConnectionError, OSError) as error:
                raise_own(error)
                return True
        return False

    def _send_check(self, owner: Any, *args: Any, **kwargs: Any) -> None:
        """Send the health check of the PubSub `owner` with the retry policy. Raises ConnectionError if the
        program closes `owner` meanwhile."""

        def attempt() -> None:
            if subscriber_of(self) is owner:
                self.send_command(*args, is_attempt=True, **kwargs)

        owner._execute(owner.connection or self, attempt)
        if subscriber_of(self) is not owner:
            raise redis.ConnectionError(CLOSED)

    def send_command(self, *args: Any, is_attempt: bool = False, **kwargs: Any) -> None:
        name = args[0]
        if name == "PING" and not is_attempt and (owner := checking_subscriber(self, args)):
            self._send_check(owner, *args, **kwargs)
            return
        try:
            if not (words := state_words(name)):
                effective = effective_name(args)
                if name_of(effective) == "ACL" and self._would_lose_change([effective]):
                    self.disconnect()
                self._next = kind_of(effective)
                super().send_command(*args, **kwargs)
                if name == "PING" and not self._logs_in and has_subscriber(self):
                    self._listen()
                if self._wait_longer(args):
                    self.update_current_socket_timeout(self.socket_timeout)
                if not self._unread and seconds(args) > 0:
                    # A signal handler's command has opened another socket, where no reply will come.
                    self.disconnect()
            elif not self._is_for_nobody(words[0]):
                self._next = kind_of(name)
                super().send_command(*args, **kwargs)
                self._note((*words, *args[1:]))
        except BaseException:
            self._leave_early(args)
            raise
        finally:
            # The command is not sent if it cannot be packed.
            self._next = Sent.PIPELINE
        self._name = name

    def send_packed_command(self, command: Any, check_health: bool = True) -> None:
        command, sending, replies, blocks_s = self._describe(command)
        if sending is Sent.PIPELINE and self._would_lose_change(command.names):
            self.disconnect()
        if self._usual_s and not self._unread:
            self._end_long_wait()
        if self._must_connect():
            # The caller tries again after a failure, so connecting must not retry by itself.
            self.connect_check_health(check_health=False, retry_socket_connect=False)
        if check_health and self._may_check_health(sending):
            self.check_health()
            self.numbers.sends = 0  # No PING will precede a repeated write.
        # If a signal handler raises an exception from here on, the connection is not used any more. Otherwise
        # the two sides could count differently.
        sock = self._sock
        self._unread += replies
        self.await_readers()
        self._begin(command, sending, replies, blocks_s)
        if sending is Sent.PIPELINE or self.numbers.skips:
            command = self._with_batch(command)
        descriptors = self._descriptors
        self._is_sending = True
        try:
            descriptors.sender = get_ident()
            if self._sock is not sock:
                # A command of a signal handler has opened another connection, which does not count this one.
                self.disconnect()
            # While a command blocks, the node may not read the rest of its pipeline.
            if blocks_s and self._extend(blocks_s):
                self.update_current_socket_timeout(self.socket_timeout)
            super().send_packed_command(while_reading(self, command), False)
        except BROKEN as error:
            raise_own(error)
            self.avoid(is_stall=self._is_stall(error))
            raise self._unsent(sending, error) from None
        except AttributeError as error:
            raise_own(error)
            # redis-py has just looked whether there is a socket.
            if self.is_connected:
                raise
            raise self._unsent(sending, redis.ConnectionError(CLOSED)) from None
        finally:
            self._is_sending = False
            descriptors.sender = 0
            if descriptors.kept:
                descriptors.release()
            if self._usual_s and not self.is_connected:
                self._wait_as_usual()
        self._sent = sending

    def _is_fault_of_node(self, error: Exception, sock: object, options: dict[str, Any]) -> bool:
        """Whether the node is to blame that no message could be read from `sock` with these `options`. The
        pool then avoids it."""
        if type(error) is redis.TimeoutError and isinstance(options.get("timeout"), int | float):
            return False  # A subscriber that polls may allow less time than a long message takes.
        # Another thread may have closed the subscriber. The parser learns that first.
        parser: Any = self._parser
        is_open = self._sock is sock and parser._sock is not None
        return is_open or bool(options.get("disconnect_on_error", True))

    def _count_reply(self, sock: object) -> None:
        """Count a reply from `sock`. Raises ConnectionError if a signal handler has run a command on another
        socket meanwhile. Both share the parser's buffer, so the reply may be the handler's."""
        if self._sock not in (sock, None) and self._unread >= 0:
            self.disconnect()
            raise redis.ConnectionError("the connection was closed before the reply")
        self._unread -= 1

    def read_response(self, *args: Any, **kwargs: Any) -> Any:
        """Return the next reply. Raises OutcomeUnknown if a write gets none."""
        if self._unread < 0 and self._is_inherited_monitor():
            self._start_anew()
            self.connect()
            self.send_command("MONITOR")
            self.read_response()
        if self._answered:
            self._answered = False
            self._unread -= 1
            return self.encoder.decode(b"OK")
        if not (self._unread or kwargs.get("push_request")) and (words := self.unsent()):
            self.send_command(*words)
        sock, descriptors = self._sock, self._descriptors
        try:
            descriptors.reader = get_ident()
            if self._unread < 0 and self._wait_as_monitor():
                self.update_current_socket_timeout(self.socket_timeout)
            if self.has_cache and kwargs.get("push_request"):
                reply = self.read_news(*args, **kwargs)
            elif self.has_cache and self._unread > 0:
                reply = self.read_past_news(*args, **kwargs)
            else:
                reply = super().read_response(*args, **kwargs)
            if self._selection is not None and not kwargs.get("push_request"):
                self._note_reply(reply, self._unread - 1)
            # redis-py's cache also asks for messages that answer no command.
            if not kwargs.get("push_request"):
                self._count_reply(sock)
                self.numbers.is_answered = not (self._unread or self._logs_in)
            if self._age_ms:
                self.note_answer()
            return reply
        except redis.ResponseError as error:
            try:
                self._count_reply(sock)
            except redis.ConnectionError as closed:
                self._failed()
                raise self._unanswered(closed) from None
            # redis-py's cache would wait for this reply for ever.
            self.forget_cached()
            self._failed()
            other = self._refused(error)
            if isinstance(error, redis.exceptions.ClusterDownError):
                self.avoid(is_lost=False)
                self.mark_for_reconnect()
            if other is error:
                self._note_reply(error, self._unread)
                raise
            # The remaining replies of a pipeline would otherwise be taken for those of later commands.
            self.disconnect()
            raise other from None
        except BROKEN as error:
            if kwargs.get("timeout") == 0 and type(error) is redis.TimeoutError:
                raise_own(error)
                raise  # The cache has looked for news, and another thread had read them.
            if kwargs.get("push_request"):
                # No reply is missing, so the last command is neither undone nor in doubt.
                raise_own(error)
                if self._is_fault_of_node(error, sock, kwargs):
                    self.avoid(is_stall=self._is_stall(error))
                raise
            self._failed()
            raise_own(error)
            is_lost = not isinstance(error, redis.AuthenticationError)
            if sock is not None:
                self.avoid(is_lost=is_lost, is_stall=self._is_stall(error))
            raise self._unanswered(error) from None
        except (AttributeError, ValueError) as error:
            raise_own(error)
            # Older releases of redis-py do not expect that the connection is closed while they read.
            if not self._was_closed(error):
                raise
            self._failed()
            raise self._unanswered(redis.ConnectionError(CLOSED)) from None
        finally:
            descriptors.reader = 0
            if descriptors.kept:
                descriptors.release()
            if self._usual_s and not (self._unread > 0 and self.is_connected):
                self._end_long_wait()

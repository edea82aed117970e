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
"""

import asyncio
import contextlib
import copy
import math
import os
import sys
import time
from types import NoneType
from typing import Any

import redis
import redis.asyncio.retry
import redis.retry

from quoit.client.deadline import Deadline
from quoit.client.duplex import send_in_parts, while_reading
from quoit.client.errors import OutcomeUnknown
from quoit.client.interrupts import raise_own
from quoit.client.kinds import (
    HARMLESS,
    LISTENING,
    OF_CONNECTIONS,
    READS,
    Sent,
    depth_of,
    kind_of,
    kind_of_pipeline,
    upper,
)
from quoit.client.numbers import Numbers
from quoit.client.packing import Packer
from quoit.client.patience import seconds, seconds_of_pipeline
from quoit.client.retries import (
    BROKEN,
    FINAL,
    AsyncRetry,
    Retry,
    async_retry,
    attach,
    sync_retry,
    unknown,
)
from quoit.client.versions import AsyncConnectionBase, ConnectionBase, converted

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

_PROVE_NOTHING = ("UNKNOWN maybe applied", "BUSY ", "DISKFULL")
"""What nodes answer if they did not run a write, or do not know. Earlier attempts may have been applied. The
same holds for CLUSTERDOWN, but redis-py removes that word from the text."""
_CLOSED = "the connection was closed while a command was being sent"
_forks = 0
"""How often this process and those before it have forked. Asking for the process's id takes longer."""


def _count_fork() -> None:
    global _forks
    _forks += 1


os.register_at_fork(after_in_child=_count_fork)


def _refused(sent: Sent, error: redis.ResponseError, unread: float) -> Exception:
    """The exception to raise for an error reply, after which `unread` replies are missing."""
    text = str(error)
    if unread > 0 and text.startswith("Protocol error"):
        # The node closes the connection, for example because a value is too large. redis-py would go on
        # reading, and then tell the program only that the connection was closed.
        return (
            OutcomeUnknown(f"maybe applied: {text}")
            if sent is Sent.PIPELINE
            else redis.DataError(text)
        )
    if text.startswith("UNKNOWN "):
        return OutcomeUnknown(text.removeprefix("UNKNOWN").strip())
    if isinstance(error, redis.exceptions.ClusterDownError) and sent is not Sent.PIPELINE:
        return redis.ConnectionError(text)
    return error


class _Rule:
    """What synchronous and asyncio connections share.

    _next      the kind of what `send_packed_command` will send next
    _replies   the number of replies to it
    _names     the names of its commands, if it is a pipeline
    _blocks_s  how long the commands of that pipeline may block
    numbers    what makes its commands recognizable
    _logs_in   whether the connection is being opened
    _is_sending  whether a command is being sent, so that the connection must not be opened
    _sent      the kind of what was sent last
    _unread    the number of replies that have yet to be read. It grows before sending and shrinks after
               reading, so an interrupted command never leaves it too small. It is -inf while the server sends
               messages that nobody has asked for
    _usual_s   the time-out that a blocking command has replaced, or 0
    _bound     whether WATCH or MULTI was sent. The connection cannot be opened again while this is true.
    _multi     whether MULTI was sent as a single command
    _is_exec   whether what was sent last is EXEC as a single command
    _before    `_bound`, `_multi` and `db` before the last command that changed them
    _pooled    whether that was a command of a pooled client, whose next commands belong to the transaction
    _stopped   whether an exception of the program has come since then
    _outer     the exception that the program was handling then (its id)
    _answered  whether the next reply is OK, although nothing was sent
    _deadline  the clock of its commands, if their time is limited
    _born      the value of `_forks` when the connection was last opened or created
    _age_ms    how old the data of its reads may be (max_age.py)
    """

    _next = Sent.PIPELINE
    _replies = 1
    _names: list[Any] = []
    _blocks_s = 0.0
    _logs_in = False
    _is_sending = False
    _sent = Sent.READS
    _unread: float = 0
    _usual_s = 0.0
    _bound = False
    _multi = False
    _is_exec = False
    _before: tuple[bool, bool, Any] = (False, False, 0)
    _pooled = False
    _stopped = False
    _outer = 0
    _answered = False
    _deadline: Deadline | None = None
    _born = 0
    _age_ms = 0
    db: Any
    socket_timeout: float | None

    def __init__(self, *args: Any, wait: float | str | None = None, **options: Any) -> None:
        """`wait` is the time in seconds after which each command has ended."""
        self._born = _forks
        self.numbers = Numbers()
        if wait_s := float(wait or 0):
            self._deadline = deadline = Deadline(wait_s)
            options["socket_timeout"] = deadline.reply_s
            options["socket_connect_timeout"] = deadline.login_s
            self.numbers.wait_ms = int(deadline.leader_s * 1000)
        super().__init__(*args, **options)

    @property
    def may_have_written(self) -> bool:
        """Whether the last commands included a write."""
        return self._sent not in HARMLESS

    def is_plain(self, db: Any) -> bool:
        """Whether the next command goes to the database `db`, and belongs to no transaction."""
        return not self._bound and str(self.db) == str(db)

    def is_open(self) -> bool:
        """Whether there is no need to connect.

        Another thread or a finalizer can close the connection while a command is being sent. redis-py would
        go on with a new one, where the command does not have its number. So this raises ConnectionError, and
        the command is sent again in the usual way."""
        if self.is_connected:  # type: ignore[attr-defined]
            return True
        if self._is_sending:
            raise redis.ConnectionError(_CLOSED)
        return False

    def _must_connect(self) -> bool:
        """Whether the connection has to be opened before a command is sent. Raises ConnectionError if it was
        closed during its login.

        No login may begin inside another one. The rest of the outer one would be numbered like commands of
        the program, so the node would count differently, and not recognize a write that comes again."""
        if self.is_connected:  # type: ignore[attr-defined]
            return False
        if self._logs_in:
            raise redis.ConnectionError(_CLOSED)
        return True

    def _may_check_health(self) -> bool:
        """Whether redis-py may send a PING before the next command. It would get the number of a write that
        is in doubt. If it failed during a login, redis-py would begin another one."""
        return self.numbers.doubt is None and not self._logs_in

    def avoid(self, *, is_lost: bool = True) -> None:
        """Prefer other nodes, if there are several, because this connection's node failed. `is_lost` tells
        whether the connection broke."""

    def preferences(self) -> tuple[Any, ...]:
        """A command to send after each login, or (). The connection is of use even if it is refused."""
        return ()

    def note_answer(self) -> None:
        """The node has answered a connection that accepts old data."""

    def _is_behind(self) -> bool:
        """Whether the next command needs another connection, because this one accepts old data and its node
        may not know what the client has seen."""
        return False

    def pack_commands(self, commands: Any) -> Any:
        """redis-py calls this just before it sends a pipeline, and only then."""
        commands = list(commands)
        packed = super().pack_commands(commands)  # type: ignore[misc]
        self._names = [next(iter(command)) for command in commands]
        self._next = kind_of_pipeline(self._names)
        self._replies = len(commands)
        self._blocks_s = seconds_of_pipeline(self._names, commands)
        return packed

    def _begin(self, sending: Sent, replies: int) -> None:
        """Number the commands that will be sent next. Those of a login are not counted."""
        self._is_exec = False
        if self._logs_in:
            return
        depth, watched = 1, False
        if self._multi or sending is Sent.STATE:
            # The server only queues the commands, also the one that announces a pipeline.
            depth = 0
        elif replies > 1:
            watched = self._bound
            depth = depth_of(self._names) if sending is Sent.PIPELINE else 1
        elif self._bound or self._unread < 0:
            # A node also refuses a subscriber's CLIENT ONCE.
            depth = 0
        if replies > 1:
            # A pipeline after a WATCH ends with EXEC.
            self._bound = self._multi = self._multi and self._names[-1] != "EXEC"
        self.numbers.begin(replies, depth, watched=watched)

    def _with_batch(self, command: Any) -> Any:
        """The packed `command` or pipeline, and before it what lets the node recognize its commands."""
        batch = None if self._logs_in else self.numbers.batch()
        return command if batch is None else [*self.pack_command(*batch), *command]  # type: ignore[attr-defined]

    def _unanswered(self, error: Exception) -> Exception:
        """The exception to raise when no reply arrived to what was sent last. If it is `error` itself, the
        retry policy sends the commands again."""
        if not isinstance(error, redis.TimeoutError):
            self.numbers.stop_waiting()
        if self._sent in HARMLESS or isinstance(error, FINAL):
            return error
        if self.numbers.can_repeat():
            self.numbers.doubt = error
            return error
        return unknown(error)

    def _unsent(self, sending: Sent, error: Exception, *, complete: bool = False) -> Exception:
        """The exception to raise when not everything was sent, as far as redis-py knows."""
        if sending is Sent.PIPELINE or complete:
            self._sent = sending
            return self._unanswered(error)
        return error

    def _refused(self, error: redis.ResponseError) -> Exception:
        """The exception to raise for an error reply."""
        text, numbers = str(error), self.numbers
        is_down = isinstance(error, redis.exceptions.ClusterDownError)
        if self._age_ms and not is_down:
            self.note_answer()
        if self._is_exec and is_down:
            # Another node would get the EXEC without the commands that were queued.
            return redis.WatchError(f"nothing of the transaction was run ({text}); begin it again")
        if self._sent not in HARMLESS and numbers.can_repeat():
            if text.startswith("UNKNOWN maybe applied"):
                numbers.stop_waiting()
                numbers.doubt = error
            if numbers.doubt is not None and (is_down or text.startswith(_PROVE_NOTHING)):
                self.avoid(is_lost=False)
                return redis.ConnectionError(text)
        return _refused(self._sent, error, self._unread)

    def _is_for_nobody(self, name: Any) -> bool:
        """Whether `name` needs no server, because it ends what ended with its connection. Raises WatchError
        if the command belongs to a transaction that was lost in this way."""
        # A pipeline that ends sends UNWATCH without taking the retry policy, which would check this.
        if self._bound and self._is_foreign():  # type: ignore[attr-defined]
            self._start_anew()  # type: ignore[attr-defined]
        if self.is_connected:  # type: ignore[attr-defined]
            return False
        name, bound = upper(name), self._bound
        if name in ("WATCH", "UNWATCH", "EXEC", "DISCARD"):
            self._bound = self._multi = False
        if name == "UNWATCH" or (bound and name == "DISCARD"):
            self._answered = True
            self._unread += 1
            return True
        if bound:
            raise _lost_transaction()
        return False

    def _note(self, name: Any, words: tuple[Any, ...]) -> None:
        """Remember what a command of OF_CONNECTIONS changes."""
        self._before = self._bound, self._multi, self.db
        if not self._bound:
            self._pooled = self._stopped = False
            self._outer = id(sys.exc_info()[1])
        match upper(name):
            case "WATCH":
                self._bound = True
            case "MULTI":
                self._bound = self._multi = True
            case "EXEC" | "DISCARD":
                self._bound = self._multi = False
                self._is_exec = upper(name) == "EXEC"
            case "UNWATCH":
                self._bound = self._multi
            case "SELECT" if not self._multi:
                # redis-py selects this database when it connects again.
                self.db = words[1]
            case listening if listening in LISTENING:
                self._unread = -math.inf
                if self._deadline is not None:
                    self._deadline.listens = True

    def should_reconnect(self) -> bool:
        """redis-py asks this when a pool gets the connection back."""
        if self._bound:
            error = sys.exc_info()[1]
            if id(error) != self._outer and not isinstance(error, (redis.RedisError, NoneType)):
                self._stopped = True
        return bool(super().should_reconnect())  # type: ignore[misc]

    def _is_left_open(self) -> bool:
        """Whether the previous user has left a transaction open, and nobody goes on with it.

        redis-py's pool gives the same connection to the next command. So programs with one thread can use
        WATCH and MULTI as commands of a pooled client, and the next commands belong to the transaction."""
        if self._bound:
            self._pooled = self._pooled or self._sent is Sent.STATE
            return self._stopped or not (self._pooled and self.is_connected)  # type: ignore[attr-defined]
        return False

    def _is_interrupted(self) -> bool:
        """Whether an exception of the program has ended a command, and the next one would get its reply or
        its number."""
        return self._unread > 0 or self.numbers.owed

    def _forget_command(self) -> None:
        """Forget what was sent on a connection that is being closed."""
        self._unread = 0
        self._answered = self.numbers.owed = False
        self.numbers.leave()
        if self._usual_s:
            self._wait_as_usual()
        if self._born != _forks:
            self.numbers.rename()
        self._born = _forks

    def _wait_longer(self, words: tuple[Any, ...]) -> bool:
        """Change the time-out for a blocking command. Returns whether that is necessary."""
        more_s = seconds(words)
        self.numbers.waits = more_s > 0
        return more_s > 0 and self._extend(more_s)

    def _extend(self, more_s: float) -> bool:
        """Add to the time-out until all replies are read. Returns whether that changes it."""
        if self._deadline is not None:
            self._deadline.blocks(more_s)
        if self.socket_timeout is None:
            return False
        self._usual_s = self._usual_s or self.socket_timeout
        self.socket_timeout = None if more_s == math.inf else self._usual_s + more_s
        return True

    def _wait_as_usual(self) -> None:
        self.socket_timeout, self._usual_s = self._usual_s, 0.0

    def _check_login(self) -> None:
        """Raise an exception if the connection must not be opened now."""
        if self._bound:
            raise _lost_transaction()
        if self._deadline is not None:
            self._deadline.listens = False
            self._deadline.check_login()

    def _opened(self, since_s: float) -> None:
        """Count the time since `since_s` for the next command, which has waited for the connection."""
        if self._deadline is not None:
            self._deadline.opened(since_s)

    def _must_renew(self) -> bool:
        """Whether the next user of the pool needs another connection."""
        if self._bound:
            return self._is_left_open()
        return self._unread == 0 and self.numbers.is_due()

    def _failed(self) -> None:
        """Forget what the last command would have changed."""
        if self._sent is Sent.STATE:
            self._bound, self._multi, self.db = self._before


def _is_of_closed_socket(error: AttributeError) -> bool:
    """Whether a parser has used its socket or its reader after they were set to None."""
    return error.obj is None and error.name is not None


def _lost_transaction() -> redis.WatchError:
    return redis.WatchError(
        "the connection broke after WATCH or MULTI, so nothing of the transaction was run; begin it again"
    )


class Careful(_Rule, ConnectionBase):
    """A mixin for connections of redis.Redis. List it before their class."""

    def __init__(self, *args: Any, **options: Any) -> None:
        super().__init__(*args, **{"command_packer": Packer(), **options})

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
        if self.pid != os.getpid():
            self.pid = os.getpid()
            self.numbers.rename()

    def connect(self) -> None:
        # The pool calls this before it hands out the connection.
        if self._is_interrupted() or self._born != _forks or self._must_renew():
            # The previous user was interrupted, for example, or has left a transaction open.
            self._start_anew()
            self._bound = self._multi = False
        # If `is_open` raises, it must do so here. Inside, redis-py would try again until its patience ends.
        if not self.is_open():
            since_s = time.monotonic()
            super().connect()
            self._opened(since_s)

    def connect_check_health(self, *args: Any, **options: Any) -> None:
        if self.is_open():
            return
        self._check_login()
        self.forget_cached()
        self._unread = 0
        self._logs_in = True
        try:
            super().connect_check_health(*args, **options)
            self._introduce()
        except BaseException as error:
            # After an exception of the program, redis-py would use a connection that has not logged in.
            self.disconnect()
            raise_own(error)
            raise
        finally:
            self._logs_in = False

    def _introduce(self) -> None:
        """Tell the node which commands come next."""
        if self._unread < 0:
            # redis-py has already subscribed to the channels of a PubSub again.
            self.numbers.known = False
            return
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

    def should_reconnect(self) -> bool:
        if self._unread > 0:
            # Nobody reads the news behind an abandoned reply, and this connection may stay idle for ever.
            self.forget_cached()
        return super().should_reconnect()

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
        try:
            # The owner may send a pipeline meanwhile, for which it does not take the cache's lock.
            if self._unread <= 0 and not timeout and self.is_cached_socket():
                return self.has_input() and self._unread <= 0
            return self._unread <= 0 and bool(super().can_read(timeout)) and self._unread <= 0
        except (AttributeError, TypeError, ValueError):
            # Another thread or a finalizer has closed the connection meanwhile.
            if self.is_connected:
                raise
            raise redis.ConnectionError("the connection was closed") from None

    def send_command(self, *args: Any, **kwargs: Any) -> None:
        name = args[0]
        if name not in OF_CONNECTIONS:
            self._next = kind_of(name)
            super().send_command(*args, **kwargs)
            if self._wait_longer(args):
                self.update_current_socket_timeout(self.socket_timeout)
        elif not self._is_for_nobody(name):
            self._next = kind_of(name)
            super().send_command(*args, **kwargs)
            self._note(name, args)

    def send_packed_command(self, command: Any, check_health: bool = True) -> None:
        sending, self._next = self._next, Sent.PIPELINE
        replies, self._replies = self._replies, 1
        blocks_s, self._blocks_s = self._blocks_s, 0.0
        if self._must_connect():
            # The caller tries again after a failure, so connecting must not retry by itself.
            self.connect_check_health(check_health=False, retry_socket_connect=False)
        if check_health and self._may_check_health():
            self.check_health()
        # If a signal handler raises an exception from here on, the connection is not used any more. Otherwise
        # the two sides could count differently.
        self._unread += replies
        self.await_readers()
        self._begin(sending, replies)
        if sending is Sent.PIPELINE or self.numbers.skips:
            command = self._with_batch(command)
        self._is_sending = True
        try:
            # While a command blocks, the node may not read the rest of its pipeline.
            if blocks_s and self._extend(blocks_s):
                self.update_current_socket_timeout(self.socket_timeout)
            super().send_packed_command(while_reading(self, command), False)
        except BROKEN as error:
            raise_own(error)
            self.avoid()
            raise self._unsent(sending, error) from None
        except AttributeError as error:
            raise_own(error)
            # redis-py has just looked whether there is a socket.
            if self.is_connected:
                raise
            raise self._unsent(sending, redis.ConnectionError(_CLOSED)) from None
        finally:
            self._is_sending = False
            if self._usual_s and not self.is_connected:
                self._wait_as_usual()
        self._sent = sending

    def read_response(self, *args: Any, **kwargs: Any) -> Any:
        """Return the next reply. Raises OutcomeUnknown if a write gets none."""
        if self._answered:
            self._answered = False
            self._unread -= 1
            return self.encoder.decode(b"OK")
        if not (self._unread or kwargs.get("push_request")) and (words := self.unsent()):
            self.send_command(*words)
        try:
            if self.has_cache and kwargs.get("push_request"):
                reply = self.read_news(*args, **kwargs)
            elif self.has_cache and self._unread > 0:
                reply = self.read_past_news(*args, **kwargs)
            else:
                reply = super().read_response(*args, **kwargs)
            # redis-py's cache also asks for messages that answer no command.
            self._unread -= not kwargs.get("push_request")
            if self._age_ms:
                self.note_answer()
            return reply
        except redis.ResponseError as error:
            self._unread -= 1
            # redis-py's cache would wait for this reply for ever.
            self.forget_cached()
            self._failed()
            other = self._refused(error)
            if isinstance(error, redis.exceptions.ClusterDownError):
                self.avoid(is_lost=False)
                self.mark_for_reconnect()
            if other is error:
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
                self.avoid()
                raise
            self._failed()
            raise_own(error)
            self.avoid(is_lost=not isinstance(error, redis.AuthenticationError))
            raise self._unanswered(error) from None
        except AttributeError as error:
            raise_own(error)
            # Older releases of redis-py do not expect that the connection is closed while they read.
            if not _is_of_closed_socket(error):
                raise
            self._failed()
            raise self._unanswered(redis.ConnectionError(_CLOSED)) from None
        finally:
            if self._usual_s and not (self._unread > 0 and self.is_connected):
                self._wait_as_usual()
                self.update_current_socket_timeout(self.socket_timeout)


class _Opening:
    """A task's attempts to open a connection.

    ended  is set when they are over
    error  why they have failed, if they have
    """

    def __init__(self) -> None:
        self.task = asyncio.current_task()
        self.loop = asyncio.get_running_loop()
        self.ended = asyncio.Event()
        self.error: redis.RedisError | None = None

    def is_of_another_task(self) -> bool:
        """Whether the caller has to wait. The tasks of another event loop may never run again."""
        return self.loop is asyncio.get_running_loop() and self.task is not asyncio.current_task()


class AsyncCareful(_Rule, AsyncConnectionBase):
    """Like Careful, for connections of redis.asyncio.Redis.

    _opening  who is opening the connection. One task of a subscriber listens while others subscribe, and
              each of them connects if it finds the connection closed
    """

    _opening: _Opening | None = None

    @property
    def retry(self) -> AsyncRetry:
        if self._is_interrupted() or self._is_foreign() or (self._age_ms and self._is_behind()):
            self._start_anew()
        return self._retry

    @retry.setter
    def retry(self, policy: redis.asyncio.retry.Retry) -> None:
        own = copy.copy(policy) if isinstance(policy, AsyncRetry) else None
        self._retry = own or converted(policy, AsyncRetry)
        attach(self._retry, self.numbers, self._deadline)

    def _is_foreign(self) -> bool:
        """Whether the connection belongs to the parent process or to another event loop. Each asyncio.run has
        a loop of its own. A command would still be sent, but its reply could not be read."""
        reader: Any = getattr(self, "_reader", None)  # redis-py sets it last.
        return self._born != _forks or (
            reader is not None and reader._loop is not asyncio._get_running_loop()
        )

    def _start_anew(self) -> None:
        reader: Any = self._reader
        writer: Any = self._writer
        if self._born != _forks:
            # Closing the stream here would stop the parent process from reading it.
            _INHERITED.append(writer)
        elif writer is not None and not self._is_foreign():
            writer.transport.abort()
        elif writer is not None:
            # If the loop was closed, the socket is closed when nobody refers to it any more.
            with contextlib.suppress(RuntimeError):
                reader._loop.call_soon_threadsafe(lambda: writer.transport.abort())
        self._reader = self._writer = None
        self._forget_command()

    def __del__(self, *args: Any) -> None:
        if self._born != _forks:
            self._start_anew()
        super().__del__(*args)

    def _close(self) -> None:
        """The finalizer of a client with a single connection calls this."""
        if self._born != _forks:
            self._start_anew()
        super()._close()

    async def disconnect(self, *args: Any, **options: Any) -> None:
        if self._is_foreign():
            self._start_anew()
        writer: Any = self._writer
        if writer is not None and writer.can_write_eof() and not writer.is_closing():
            # Closing tells the node nothing while a forked child has the socket as well. A blocking command
            # would go on waiting, and take an element for nobody. TLS sends a message when it closes.
            with contextlib.suppress(OSError):
                writer.write_eof()
        try:
            await super().disconnect(*args, **options)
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
            since_s = time.monotonic()
            self._opening = opening = _Opening()
            try:
                await super().connect()
            except redis.RedisError as error:
                opening.error = error
                raise
            finally:
                if self._opening is opening:
                    self._opening = None
                # The garbage collector ends the tasks of a closed loop, which can wake nobody.
                with contextlib.suppress(RuntimeError):
                    opening.ended.set()
            self._opened(since_s)

    async def connect_check_health(self, *args: Any, **options: Any) -> None:
        if self.is_open():
            return
        self._check_login()
        self._unread = 0
        self._logs_in = True
        try:
            await super().connect_check_health(*args, **options)
            await self._introduce()
        except BaseException as error:
            await self.disconnect(nowait=True)
            raise_own(error)
            raise
        finally:
            self._logs_in = False

    async def _introduce(self) -> None:
        if self._unread < 0:
            # redis-py has already subscribed to the channels of a PubSub again.
            self.numbers.known = False
            return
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

    async def send_command(self, *args: Any, **kwargs: Any) -> None:
        name = args[0]
        if name not in OF_CONNECTIONS:
            self._next = kind_of(name)
            await super().send_command(*args, **kwargs)
            self._wait_longer(args)
        elif not self._is_for_nobody(name):
            self._next = kind_of(name)
            await super().send_command(*args, **kwargs)
            self._note(name, args)

    async def send_packed_command(self, command: Any, check_health: bool = True) -> None:
        sending, self._next = self._next, Sent.PIPELINE
        replies, self._replies = self._replies, 1
        blocks_s, self._blocks_s = self._blocks_s, 0.0
        if self._opening is not None:
            await self._await_opening()
        if self._must_connect():
            await self.connect_check_health(check_health=False, retry_socket_connect=False)
        if check_health and self._may_check_health():
            await self.check_health()
        writer: Any = self._writer
        if writer is None:
            # Another task has closed the connection after the last reply of the login had arrived.
            raise redis.ConnectionError(_CLOSED)
        self._unread += replies
        self._begin(sending, replies)
        if sending is Sent.PIPELINE or self.numbers.skips:
            command = self._with_batch(command)
        self._is_sending = True
        try:
            if blocks_s:
                self._extend(blocks_s)
            if self.is_open():
                await send_in_parts(self, command)
        except BaseException as error:
            # The stream is closed, but a closed stream still sends what is in its buffer. If the
            # event loop was busy, it may have sent the rest between the time-out and this moment.
            # A transport of uvloop goes on sending even after `abort`, until the next pass of the loop.
            transport = writer.transport
            complete = isinstance(error, redis.TimeoutError) and (
                transport.get_write_buffer_size() == 0
                or not isinstance(transport, asyncio.BaseTransport)
            )
            transport.abort()
            if not isinstance(error, BROKEN):
                raise
            raise_own(error)
            self.avoid()
            raise self._unsent(sending, error, complete=complete) from None
        finally:
            self._is_sending = False
            if self._usual_s and not self.is_connected:
                self._wait_as_usual()
        self._sent = sending

    async def read_response(self, *args: Any, **kwargs: Any) -> Any:
        if self._opening is not None and self._opening.is_of_another_task():
            # A listener takes the connection for open during the login, and would read the replies to that.
            timeout_s = kwargs.get("timeout")
            try:
                async with asyncio.timeout(None if timeout_s == math.inf else timeout_s) as limit:
                    await self._await_opening()
            except TimeoutError:
                if limit.expired():
                    return None
                raise
        if self._answered:
            self._answered = False
            self._unread -= 1
            return self.encoder.decode(b"OK")
        try:
            reply = await super().read_response(*args, **kwargs)
            self._unread -= 1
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
                raise
            await self.disconnect(nowait=True)
            raise other from None
        except BROKEN as error:
            self._failed()
            raise_own(error)
            self.avoid(is_lost=not isinstance(error, redis.AuthenticationError))
            raise self._unanswered(error) from None
        finally:
            if self._usual_s and not (self._unread > 0 and self.is_connected):
                self._wait_as_usual()


_INHERITED: list[Any] = []
"""Streams of the parent process, which must not be finalized here."""

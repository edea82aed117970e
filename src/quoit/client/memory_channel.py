"""What takes the place of a socket in memory.py and memory_async.py, and the rules that both follow."""

import sys
from collections.abc import Sequence
from threading import get_ident
from typing import Any

import redis
from hiredis import PushNotification
from redis.backoff import NoBackoff

from quoit.client.errors import OutcomeUnknown
from quoit.client.kinds import (
    HARMLESS,
    NEWS_WORDS,
    Sent,
    is_word,
    kind_of,
    kind_of_pipeline,
    state_words,
)
from quoit.client.packing import PackedPipeline
from quoit.client.patience import TIMEOUT_S
from quoit.client.retries import BROKEN, AsyncSingleAttempt, SingleAttempt
from quoit.client.rule import has_subscriber
from quoit.client.selection import is_raising
from quoit.client.signals import uninterrupted
from quoit.client.store import Pipe, Progress, store_named
from quoit.client.versions import NOT_ENOUGH_DATA
from quoit.gateways.resp.connection import RespConnection

__all__ = ["LOST", "SILENT", "Channel", "Common", "is_news"]

_MAYBE = "maybe applied"
"""The beginning of the errors for commands that were run, and whose reply is gone."""
LOST = f"{_MAYBE}: the connection was closed before the reply"
_TAKEN = f"{_MAYBE}: there is no reply"
SILENT = "the store has sent nothing within the time-out"
_PARSER_BYTES = 64 * 1024
"""The parser gets no further replies while it has this much, because hiredis moves its unparsed bytes after
each reply."""


def is_news(message: PushNotification) -> bool:
    """Whether this is a message of CLIENT TRACKING, which comes between the replies."""
    return is_word(message[0], *NEWS_WORDS)


def _count_to_fill(writes: list[bytes], room: int) -> int:
    """How many of the first writes it takes to fill `room` bytes, or all of them."""
    count = 0
    for data in writes:
        if room <= 0:
            break
        room -= len(data)
        count += 1
    return count


class Channel:
    """A connection to the store. It takes the place of a socket, and of an asyncio stream.

    ready   redis-py has sent its first commands, such as SELECT. An exception can prevent that
    reason  why the store closed the connection, if it said so
    left    an exception of the program has ended a transaction in its middle
    lost_watch  `end_left_pop` has ended a transaction, and the program has not learned that
    is_bound  whether the latest command was sent in a transaction, and has not ended it
    is_reported  whether an error has told the program that its transaction has ended with the connection
    outer   the exception that the program was handling when the transaction began (its id)
    first_db  the database in which the latest command, pipeline or transaction began
    progress  how far the store got with the latest command or pipeline. An exception counts as "cut"
    user    the thread that has sent a command and not put the connection back, or 0
    owes    the number of replies that nobody has read. For a client that `listens`, only those to the latest
            command or pipeline count, because it may get them as messages
    backlog  the number of replies that the present user had not read before its latest command or pipeline
    listens  the client has been a subscriber, or its PubSub has asked for messages. Such clients send
             commands without reading the replies first, and go on reading while they have no channels
    """

    served: RespConnection

    def __init__(self, name: str) -> None:
        self.store = store_named(name)
        self.pipe = Pipe()
        self.transport = self
        self.ready = False
        self.reason = ""
        self.left = self.lost_watch = self.is_bound = self.is_reported = False
        self.outer = 0
        self.first_db = 0
        self.progress: Progress = "done"
        self.user = 0
        self.owes = self.backlog = 0
        self.listens = False
        uninterrupted(self._connect)

    def _connect(self) -> None:
        self.served = self.store.connect(self.pipe)

    def send(self, command: Any, replies: int = 1) -> bool:
        """Run one or more packed commands. Returns False if the client should connect again and repeat this,
        because nothing was done, and the connection was not in a transaction."""
        data = command if isinstance(command, bytes) else b"".join(command)
        self.user = get_ident()
        if self.served.subscriptions is not None:
            self.listens = True
        self.backlog = self.owes
        self.owes = replies if self.listens else self.owes + replies
        was_bound, self.is_bound = self.in_transaction(), False
        if not was_bound:
            self.outer = id(sys.exc_info()[1])
            if self.progress in ("done", "waiting"):
                self.first_db = self.served.session.db
        self.progress = "cut"
        self.progress = progress = self.store.feed(self.served, data)
        has_run = progress != "not run"
        self.is_bound = was_bound and self.in_transaction()
        if not has_run:
            self.pipe.in_doubt = False
        return has_run or not self.ready or self.in_transaction()

    def count_further_replies(self, words: tuple[Any, ...]) -> None:
        """Call this after sending a single command. UNSUBSCRIBE gets a reply for each channel, and
        `execute_command` reads only the first."""
        if (names := state_words(words[0])) and names[0].endswith("UNSUBSCRIBE"):
            self.owes += len((*names, *words[1:])[2:])

    def lasting_db(self) -> int:
        """The database for the next connection. The SELECT of an unfinished pipeline or transaction does not
        count, because the program may have meant to return at its end."""
        # The thread that ends a wait runs the rest of the pipeline, and may be between two commands now.
        is_done = self.progress == "done" or (self.progress == "waiting" and not self.owes)
        is_unfinished = not is_done or self.served.is_waiting or self.in_transaction()
        return self.first_db if is_unfinished else self.served.session.db

    def is_subscriber(self) -> bool:
        """Whether the client has ever subscribed. One thread may then send while another one reads."""
        return self.listens or self.served.subscriptions is not None

    def is_monitor(self) -> bool:
        """Whether the client has sent MONITOR."""
        return self.served.session.id in self.served.gateway.monitors.clients

    def is_lent(self) -> bool:
        """Whether only another thread may read the replies."""
        return self.user not in (0, get_ident()) and not self.is_subscriber()

    def in_transaction(self) -> bool:
        """Whether the client watches keys or has sent MULTI."""
        return bool(self.served.session.watched) or self.served.multi is not None

    def needs_transaction(self) -> bool:
        """Whether the program relies on a WATCH or MULTI of this connection, which may be closed already."""
        # The store forgets the watched keys if an event loop is closed before it has read the reply to a pop.
        is_unread = self.owes > 0 and self.pipe.closed
        has_waited = self.is_bound and (self.served.is_waiting or is_unread)
        return self.lost_watch or ((self.in_transaction() or has_waited) and not self.is_reported)

    def next_reply(self, reader: Any, decode: bool) -> Any:
        """The next reply. It has arrived already, because the store answers every command at once."""
        if self.served.subscriptions is not None or self.served.gateway.monitors.clients:
            # A forked child has a copy of its parent's unread messages.
            self.store.check_process()
        replies = self.pipe.replies
        if count := len(replies):
            if count > 1:
                # Each write of the store consists of whole replies.
                count = _count_to_fill(replies, _PARSER_BYTES - reader.len())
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
                is_last = not (replies or reader.has_data())
                if is_last and self.owes and str(reply).startswith("Protocol error"):
                    # The next read would fail like this. Before that, redis-py would shorten the refused
                    # command for an error text, which stops all threads for seconds.
                    raise self._no_reply()
            raise reply
        if reply is NOT_ENOUGH_DATA:
            raise self._no_reply()
        return reply

    def discard_replies(self, connection: Any) -> bool:
        """Discard the replies to an interrupted command. Returns whether `connection` must be opened again
        for that. A transaction would not survive it, so raises WatchError if there is no other way."""
        if self.is_subscriber() or has_subscriber(connection):
            return False
        if not (self.in_transaction() or self.needs_transaction()):
            return True
        if self.served.is_waiting or self.lost_watch:
            self.owes, self.lost_watch = 0, False
            self.progress, self.is_reported = "cut", True
            self.close()
            raise redis.WatchError("a blocking command was interrupted after WATCH; begin again")
        self.pipe.replies.clear()
        connection._parser.on_connect(connection)  # This replaces its reader.
        self.owes = 0
        return False

    def must_wait(self, reader: Any, *, wants_message: bool = False) -> bool:
        """Whether the client wants a message, is a subscriber, watches the others (MONITOR), or has sent a
        blocking command, and nothing has come."""
        if self.pipe.replies or reader.has_data():
            return False
        # Unlike in `is_spoiled`, `left` does not count: a single client goes on with its transaction.
        if self.pipe.closed or not self.ready or self.store.damaged:
            return False
        served = self.served
        if wants_message or self.is_subscriber() or self.is_monitor():
            return True
        # Another thread may have ended the blocking command, and not have written its reply yet.
        with self.store.lock:
            return served.is_waiting

    def _no_reply(self) -> redis.ConnectionError:
        if not self.pipe.closed:
            # A signal handler may have used the same connection between a command and its reply.
            return redis.ConnectionError(_TAKEN)
        if self.owes:
            # The rest of a pipeline that has waited runs after `send` has returned.
            self.progress = "cut"
        # OutcomeUnknown does not reset a pipeline, so the program may go on to its EXEC.
        self.is_reported |= not self.is_in_doubt()
        closed = f"the store closed the connection{self.reason}"
        return redis.ConnectionError(LOST if self.is_in_doubt() else closed)

    def is_in_doubt(self) -> bool:
        """Whether the latest command may have been applied, even if it has no reply."""
        return self.pipe.in_doubt and not (self.is_subscriber() or self.is_monitor())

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

    def end_left_pop(self) -> None:
        """End a blocking command that nobody waits for, because it would take an element."""
        is_left = self.owes and self.served.is_waiting and self.pipe.notify is None
        if is_left and self.user == get_ident() and not self.is_subscriber():
            self.lost_watch |= self.in_transaction()
            self.progress = "cut"
            self.close()

    def released(self) -> None:
        """Notice whether the pool gets this connection back because of an exception."""
        self.user = self.backlog = 0
        # Without one, the next commands of a pooled client belong to its transaction (careful.py).
        if self.in_transaction():
            error = sys.exc_info()[1]
            is_new = error is not None and id(error) != self.outer
            self.left = is_new and not isinstance(error, redis.RedisError)

    # The methods of sockets and stream writers that redis-py calls

    def close(self) -> None:
        self.store.hang_up(self.served)
        # A push that has begun can still serve a blocking command. Later ones see that the client is gone.
        if (self.store.user or self.store.damaged) and not self.pipe.closed:
            self.pipe.in_doubt = True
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


class Common:
    """What synchronous and asyncio connections share.

    They ignore retry policies. Nothing that fails in a store in memory gets better by itself, and redis-py
    would take a TimeoutError of the program for one of a server, and repeat a write. They ignore
    `health_check_interval` as well, because a subscriber would get the reply to a PING instead of waiting.

    _begins  whether the next thing to be sent is a new command or pipeline of redis-py, which has read all
             earlier replies unless it was interrupted. Libraries may send several commands before they read
    _was_bound  whether the connection was closed after WATCH or MULTI, and the program has not learned that
    _choice  the database and the channel's `outer` at that moment, until the pool gets the connection back
    _sent    the names of the commands that were sent last
    _interrupted  what `_sent` was when another command last began, or the connection was last closed, before
             its replies were read
    _was_answered  whether the connection was closed after all replies to `_sent` were read. Only an
             interrupted command can miss one then
    _monitor_s  how long a monitor waits for the next command, as in rule.py, or None for no limit
    """

    db: Any
    _policy: type[SingleAttempt | AsyncSingleAttempt]
    _begins = False
    _was_bound = _was_answered = False
    _choice: tuple[int, int] | None = None
    _sent: Sequence[Any] = ()
    _interrupted: Sequence[Any] = ()

    def __init__(self, **options: Any) -> None:
        options.pop("parser_class", None)  # The replies go directly to the reader of hiredis.
        timeout_s = options.get("socket_timeout")
        self._monitor_s: float | None = None if timeout_s == TIMEOUT_S else timeout_s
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

    def getpeername(self) -> None:
        """A store in memory has no IP address."""

    def get_resolved_ip(self) -> None:
        """Like `getpeername`. redis-py would look the store's name up in the DNS."""

    def update_current_socket_timeout(self, relaxed_timeout: float | None = None) -> None:
        """Do nothing, because there is no socket."""

    def _check_outcome(self, error: redis.ConnectionError) -> None:
        """Raise OutcomeUnknown if `error` says that the reply to a write is gone, or if it has ended a
        pipeline whose first writes may have been applied. Raise DataError if the store could not read a
        transaction, as rule.py does. A WatchError would make the program send the same one for ever."""
        names, text = list(self._sent), str(error)
        if text == _TAKEN or (text == LOST and self._was_answered):
            # A signal handler that has taken the reply has also replaced `_sent`.
            names += self._interrupted
        is_partial = len(names) > 1 and kind_of_pipeline(names) is Sent.PIPELINE
        has_written = any(kind_of(name) not in HARMLESS for name in names)
        if has_written and (is_partial or text.startswith(_MAYBE)):
            raise OutcomeUnknown(f"{_MAYBE}: {text.removeprefix(f'{_MAYBE}: ')}") from None
        if len(names) > 1 and "Protocol error" in text:
            raise redis.DataError(text) from None

    def _must_reopen(self, channel: Channel) -> bool:
        """Call this before sending. No pool checks the connection of a single client or of a pipeline that
        watches keys, so it may still have the reply to an interrupted command."""
        is_stale = self._begins and channel.owes > 0 and not self._sends_ahead(channel)
        if is_stale:
            self._interrupted = self._sent
        must = is_stale and channel.discard_replies(self)
        self._begins = self._retry.is_of_client = False
        self._was_answered = False
        return must

    def _sends_ahead(self, channel: Channel) -> bool:
        """Whether a library keeps several commands under way, and will read the missing replies. Since it
        last sent something, it has read as many replies as that has added, and no call has raised."""
        if channel.owes > channel.backlog or self._retry.has_raised:
            return False
        return not (getattr(self, "has_cache", False) or self._retry.is_of_client)

    def _keep_state(self, channel: Channel | None) -> None:
        """Let the next connection use the database that the client has selected on this one, as in
        careful.py. Also remember whether a transaction or an unanswered command ends with this one."""
        if channel is not None and channel.ready:
            self._was_answered = not channel.owes
            if channel.owes:
                self._interrupted = self._sent
            self.db = channel.lasting_db()
            self._was_bound = channel.needs_transaction()
            is_intact = channel.in_transaction() and not channel.pipe.closed
            self._choice = (channel.served.session.db, channel.outer) if is_intact else None

    def _end_left_pop(self, channel: Channel) -> None:
        """Call this only after an exception. Otherwise a library may read the reply later, as in rule.py."""
        channel.end_left_pop()
        self._retry.has_raised = False

    def _end_without_store(self) -> None:
        """The pool gets the connection back closed. As in rule.py, the SELECT of its transaction lasts unless
        an exception is the reason."""
        self._retry.has_raised = False
        if self._choice is not None and not is_raising(self._choice[1]):
            self.db = self._choice[0]
        self.forget_choice()

    def forget_choice(self) -> None:
        """Keep a SELECT of the lost transaction from counting for new connections."""
        self._choice = None

    def _check_transaction(self) -> None:
        """Call this before connecting for a command. Raises ConnectionError if the command would go on with a
        transaction that has lost its WATCH. A pipeline turns that into WatchError."""
        if self._was_bound:
            self._was_bound = False
            # redis-py hides the error only for its last UNWATCH. In 8.1, another task then releases the
            # connection, and sees no exception.
            if self._choice is not None and (self._begins or is_raising(self._choice[1])):
                self.forget_choice()
            raise redis.ConnectionError(
                "nothing was changed: the connection was closed after WATCH or MULTI"
            )

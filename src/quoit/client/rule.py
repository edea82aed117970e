"""What a connection remembers of its commands, and what it decides by that. careful.py explains the rule.

Nothing here sends or receives, so synchronous and asyncio connections share it.
"""

import math
import os
import re
import select
import sys
from asyncio import StreamWriter
from collections.abc import Iterable
from types import NoneType
from typing import TYPE_CHECKING, Any

import redis

from quoit.client.deadline import Deadline
from quoit.client.errors import OutcomeUnknown, in_seconds
from quoit.client.kinds import (
    ENDINGS,
    HARMLESS,
    LISTENING,
    SCRIPTS,
    Sent,
    depth_of,
    ends_watch,
    kind_of_pipeline,
    leaves_multi_open,
    name_of,
)
from quoit.client.numbers import Numbers
from quoit.client.packing import PackedPipeline, as_pipeline
from quoit.client.patience import TIMEOUT_S, seconds, seconds_of_pipeline
from quoit.client.retries import FINAL, AsyncRetry, Retry, unknown
from quoit.client.selection import Selection, is_raising, is_same_db, may_select
from quoit.client.versions import subscriber_of

__all__ = ["CLOSED", "Rule", "checking_subscriber", "has_subscriber"]

_UNKNOWN = ("UNKNOWN maybe applied", "UNKNOWN this ")
"""How nodes say that they have no reply to a write. Scripts may have other errors with this code."""
_PROVE_NOTHING = ("UNKNOWN maybe applied", "BUSY ", "DISKFULL")
"""What nodes answer if they did not run a write, or do not know. Earlier attempts may have been applied. The
same holds for CLUSTERDOWN, but redis-py removes that word from the text."""
_STOPPING = ("the server is closing this connection;", "this server is about to end;")
"""How a directory's server that stops refuses a command, in this release and in older ones."""
_BEFORE_RECEIPTS = (
    "NOPERM ", "insufficient ACL permissions", "Protocol error", "unknown command", "this node does not know",
    "shards are splitting or merging",
)  # fmt: skip
"""Parts of other errors that a node sends without looking whether a write has run before. The first attempt
may have met other rights, other limits or another release."""
_BEFORE_SCRIPTS = re.compile(
    "No matching script|shards are splitting|the slots of this shard|No permissions to access a (key|channel)"
    "|(User .*|this user) has no permissions to (run the '|access the '|access one of the)"
    "|You can't write against|command not allowed when used memory"
    "|Multiple keys request|Can not run script with|allow-oom flag is not set"
)
"""How nodes and Redis servers begin to say that a script has written nothing, after the code."""
CLOSED = "the connection was closed while a command was being sent"


def has_subscriber(connection: Any) -> bool:
    """Whether a PubSub uses the connection. It does not wait for the replies to its commands, even if it has
    no channels."""
    return subscriber_of(connection) is not None


def checking_subscriber(connection: Any, ping: tuple[Any, ...]) -> Any:
    """The PubSub whose health check `ping` is, or None. It sends only this command without the retry policy,
    so a broken connection would end the program's listener."""
    owner = subscriber_of(connection)
    return owner if owner is not None and ping[-1] is owner.HEALTH_CHECK_MESSAGE else None


def _ignores_receipts(error: redis.ResponseError) -> bool:
    """Whether `error` refuses only this attempt. Other errors are the result of the write."""
    # redis-py removes NOPERM from the beginning of the text.
    is_denied = isinstance(error, redis.exceptions.NoPermissionError)
    return is_denied or any(part in str(error) for part in _BEFORE_RECEIPTS)


def _refuses_script(error: redis.ResponseError) -> bool:
    """Whether `error` comes from the server. The code does not tell, because a script can return most codes
    after it has written."""
    is_down = isinstance(error, redis.exceptions.ClusterDownError)
    is_known = type(error) is not redis.ResponseError
    return is_down or (is_known and _BEFORE_SCRIPTS.match(str(error)) is not None)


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
    if text.startswith(_UNKNOWN):
        reason = text.removeprefix("UNKNOWN").strip()
        if sent is Sent.PIPELINE and unread > 0:
            # The reply may say that its command was applied. But the connection is closed next, and the node
            # drops the commands that it has not begun.
            reason = f"maybe applied: a pipeline stopped at a command with this reply: {reason}"
        return OutcomeUnknown(reason)
    if isinstance(error, redis.exceptions.ClusterDownError) and sent is not Sent.PIPELINE:
        return redis.ConnectionError(text)
    return error


class _Connection:
    """What Rule uses of the classes with which it is mixed. At run time this is empty, and hides nothing."""

    if TYPE_CHECKING:

        @property
        def is_connected(self) -> bool: ...
        def pack_command(self, *args: Any) -> Any: ...
        def pack_commands(self, commands: Any) -> Any: ...
        def should_reconnect(self) -> Any: ...
        def mark_for_reconnect(self) -> Any: ...
        def _is_foreign(self) -> bool: ...
        def _start_anew(self) -> None: ...


class Rule(_Connection):
    """What synchronous and asyncio connections share.

    _next      the kind of the single command that `send_packed_command` will send next, or PIPELINE
    numbers    what makes its commands recognizable
    _logs_in   whether the connection is being opened
    _is_sending  whether a command is being sent, so that the connection must not be opened
    _sent      the kind of what was sent last
    _is_alone  whether that followed no unanswered command, and no other one of the same attempt
    _may_block  whether a retry policy has sent that, and it may include a blocking command. Without a
               policy, a library may read the reply later, or not want it
    _unread    the number of replies that have yet to be read. It grows before sending and shrinks after
               reading, so an interrupted command never leaves it too small. It is -inf while the server sends
               messages that nobody has asked for
    _usual_s   the time-out that a blocking command has replaced, or 0
    _limits_silence  whether `limit_silence` has to be undone before the next command, unless it listens
    _monitors  whether the reply to MONITOR has been asked for, if that was sent last
    _bound     whether WATCH or MULTI was sent. The connection cannot be opened again while this is true.
    _multi     whether MULTI was sent as a single command
    _queues    whether a pipeline has left a MULTI open
    _unbinds   whether what was sent last is a pipeline that follows a WATCH or MULTI and ends it
    _name      the name of what was sent last, if that is a single command
    _before    `_bound`, `_multi` and `db` before the last command that changed them
    _pooled    whether that was a command of a pooled client, whose next commands belong to the transaction
    _stopped   whether an exception of the program has come since then
    _outer     the exception that the program was handling then (its id)
    _before_listening  `_unread` and `_selection` when the last command such as SUBSCRIBE had been sent
    _answered  whether the next reply is OK, although nothing was sent
    _deadline  the clock of its commands, if their time is limited
    _born      the id of the process that owns the connection; 0 if its constructor has failed early
    _age_ms    how old the data of its reads may be (max_age.py)
    _selection  follows the database while that may differ from `db`; otherwise None
    usual_db   what `db` would be if no SELECT had followed a WATCH; None stands for `db` itself
    """

    _next = Sent.PIPELINE
    _logs_in = False
    _is_sending = False
    _sent = Sent.READS
    _is_alone = True
    _may_block = False
    _unread: float = 0
    _usual_s = 0.0
    _limits_silence = False
    _monitors = False
    _bound = False
    _multi = False
    _queues = False
    _unbinds = False
    _name: Any = ""
    _before: tuple[bool, bool, Any] = (False, False, 0)
    _pooled = False
    _stopped = False
    _outer = 0
    _before_listening: tuple[float, Selection | None] = (0, None)
    _answered = False
    _deadline: Deadline | None = None
    _born = 0
    _age_ms = 0
    _selection: Selection | None = None
    usual_db: Any = None
    _retry: Retry | AsyncRetry
    db: Any
    socket_timeout: float | None

    def __init__(self, *args: Any, wait: float | str | None = None, **options: Any) -> None:
        """`wait` is the time in seconds after which each command has ended."""
        self._born = os.getpid()
        self.numbers = Numbers()
        if wait_s := in_seconds("wait", wait or 0):
            if not wait_s > 0:
                raise ValueError(f"wait must be a number of seconds, 0 or more, not {wait!r}")
            self._deadline = deadline = Deadline(wait_s)
            options["socket_timeout"] = deadline.reply_s
            options["socket_connect_timeout"] = deadline.login_s
            self.numbers.wait_ms = int(deadline.leader_s * 1000)
        super().__init__(*args, **options)

    @property
    def may_have_written(self) -> bool:
        """Whether the last commands included a write."""
        return self._sent not in HARMLESS

    def is_in_transaction(self) -> bool:
        """Whether the next command would follow a WATCH or MULTI that was sent as a single command."""
        return self._bound

    def is_plain(self, db: Any) -> bool:
        """Whether the next command goes to the database `db`, and belongs to no transaction."""
        is_free = not self._bound and not self._queues
        return is_free and self._selection is None and is_same_db(self.db, db)

    def is_open(self) -> bool:
        """Whether there is no need to connect.

        Another thread or a finalizer can close the connection while a command is being sent. redis-py would
        go on with a new one, where the command does not have its number. So this raises ConnectionError, and
        the command is sent again in the usual way."""
        if self.is_connected:
            return True
        if self._is_sending:
            raise redis.ConnectionError(CLOSED)
        return False

    def _must_connect(self) -> bool:
        """Whether the connection has to be opened before a command is sent. Raises ConnectionError if it was
        closed during its login.

        No login may begin inside another one. The rest of the outer one would be numbered like commands of
        the program, so the node would count differently, and not recognize a write that comes again."""
        if self.is_connected:
            return False
        if self._logs_in:
            raise redis.ConnectionError(CLOSED)
        return True

    def _would_lose_change(self, names: Iterable[Any]) -> bool:
        """Whether commands with these names may change users, and the node has closed this idle connection.
        Such a change is not sent again, so it needs a new connection first."""
        return "ACL" in map(name_of, names) and not self._unread and self._was_hung_up()

    def _was_hung_up(self) -> bool:
        """Whether the node is known to have closed this idle connection."""
        if not hasattr(select, "POLLRDHUP"):
            return False
        sock: Any = getattr(self, "_sock", None)
        if isinstance(writer := getattr(self, "_writer", None), StreamWriter):
            if writer.is_closing():
                return True
            sock = writer.get_extra_info("socket")
        # Eventlet removes poll(), and a simulated cluster has no real sockets.
        if not hasattr(select, "poll") or not hasattr(sock, "family") or sock.fileno() < 0:
            return False
        poll = select.poll()
        poll.register(sock.fileno(), select.POLLRDHUP)
        return bool(poll.poll(0))

    def _may_check_health(self, sending: Sent) -> bool:
        """Whether redis-py may send a PING before the next command. It would get the number of a write that
        is in doubt. If it failed during a login, redis-py would begin another one. After MULTI the server
        would queue it, and its failure before UNWATCH or a read would keep a transaction from ending."""
        if self.numbers.busy and self.numbers.sends:
            # After the PING, the next command would count as the first one of its attempt.
            return False
        if self._multi or self._queues or (self._bound and sending in HARMLESS):
            return False
        return self.numbers.doubt is None and not self._logs_in

    def avoid(self, *, is_lost: bool = True, is_stall: bool = True) -> None:
        """Prefer other nodes, if there are several, because this connection's node failed. `is_lost` tells
        whether the connection broke, and `is_stall` whether the node may be frozen or cut off, which its
        subscribers would not notice."""

    def _is_stall(self, error: Exception) -> bool:
        """Whether `error` means that the node has not answered in time. It owes a monitor no answer."""
        return isinstance(error, redis.TimeoutError) and not (self._unread < 0 and self._monitors)

    def limit_silence(self, blocks_s: float) -> None:
        """Notice a dead machine while a command blocks for so long. 0 undoes this."""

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
        commands = list(commands)
        return PackedPipeline(super().pack_commands(commands), commands)

    def note_command(self) -> None:
        """A command begins. Call this before anything can fail, or the retry policy would repeat an earlier
        write of the same attempt."""
        if self.numbers.sends and self._retry.has_written:
            # After MULTI, the write was only queued, unless a pipeline has ended that and begun another one.
            is_queued = self._multi and not self._queues
            # The tasks of a subscriber share one attempt.
            self.numbers.is_past_write |= not (is_queued or has_subscriber(self))

    def _describe(self, packed: Any) -> tuple[Any, Sent, int, float]:
        """The chunks to send, their kind, the number of replies to them, and how long they may block if they
        are a pipeline. Call this once, before a login or a health check can send something else."""
        self._leave_parent()
        self.note_command()
        single, self._next = self._next, Sent.PIPELINE
        if single is not Sent.PIPELINE and not isinstance(packed, PackedPipeline):
            return packed, single, 1, 0.0
        packed = as_pipeline(packed)
        names = packed.names
        blocks_s = seconds_of_pipeline(names, packed.commands)
        return packed, kind_of_pipeline(names), len(names), blocks_s

    def _begin(self, packed: Any, sending: Sent, replies: int, blocks_s: float) -> None:
        """Number the commands that will be sent next. Those of a login are not counted."""
        if self._limits_silence and self._unread >= 0:
            self.limit_silence(0)
        self._name = ""
        # A single command counts as blocking until `_wait_longer` has seen its words.
        is_single = not isinstance(packed, PackedPipeline)
        self._may_block = self.numbers.busy and (is_single or blocks_s > 0)
        self._retry.has_written = sending not in HARMLESS
        self.numbers.blocks_s = blocks_s if sending is Sent.PIPELINE else 0.0
        self._unbinds = False
        if self._logs_in:
            self._queues = False
            return
        if isinstance(packed, PackedPipeline):
            if self._selection is not None or may_select(packed.names):
                self._follow_db().sent(packed.commands)
        elif self._selection is not None:
            self._selection.sent([("",)])
        if sending is Sent.PIPELINE and not packed.is_counted:
            self.numbers.lose_count()
        depth, watched, follows_watch = 1, False, False
        self._unbinds = self._bound and not is_single and self._ends_transaction(packed.names)
        if self._multi or self._queues or sending is Sent.STATE:
            # The server only queues the commands, also the one that announces a pipeline.
            depth = 0
        elif replies > 1 and (self._unbinds or not self._bound):
            watched = self._unbinds
            depth = depth_of(packed.names) if sending is Sent.PIPELINE else 1
        elif self._bound or self._unread < 0:
            # A node also refuses a subscriber's CLIENT ONCE.
            depth, follows_watch = 0, self._unread >= 0
        if self._unbinds:
            self._bound = self._multi = False
        if not is_single:
            self._queues = leaves_multi_open(packed.names, was_open=self._queues)
        if self._unread <= replies:
            self.numbers.forget_writes()
        self.numbers.begin(replies, depth, watched=watched, follows_watch=follows_watch)
        is_first = self.numbers.sends == 1 or not self.numbers.busy
        self._is_alone = is_first and self._unread == replies
        if sending not in HARMLESS:
            self.numbers.note_write(is_alone=self._is_alone)

    def _ends_transaction(self, names: list[Any]) -> bool:
        """Whether a pipeline with these commands ends the present WATCH or MULTI."""
        return not leaves_multi_open(names, was_open=True) if self._multi else ends_watch(names)

    def _follow_db(self) -> Selection:
        self._selection = selection = self._selection or Selection(self.db)
        return selection

    def _note_reply(self, reply: Any, unread: float) -> None:
        """Follow the database after a reply or an error that causes no repetition."""
        if (selection := self._selection) is not None and not self._logs_in:
            selection.heard(reply, unread)
            if selection.chosen is not None and not unread:
                if self._bound:
                    selection.chosen = selection.db  # The node may have refused the number.
                elif reply is None and self._sent is Sent.ATOMIC and self.numbers.doubt is not None:
                    # The repeated EXEC has lost its WATCH, so the program begins again.
                    selection.chosen = None
                    if not selection.is_back(self.db):
                        self.mark_for_reconnect()
                else:
                    self._keep_choice(selection)
            if selection.is_back(self.db):
                self._selection = None

    def _keep_choice(self, selection: Selection) -> None:
        """Let a SELECT after WATCH last once its transaction has ended, unless that has returned to the usual
        database. No other queued SELECT counts, because a later pipeline could not undo it."""
        if self.usual_db is None:
            self.usual_db = self.db or 0
        has_returned = is_same_db(selection.db, self.usual_db)
        self.db, selection.chosen = selection.db if has_returned else selection.chosen, None

    def _end_without_server(self) -> None:
        """A transaction ends after its connection was closed. Unless an exception is the reason, the program
        never learns of that, so its SELECT has to last."""
        selection, self._selection = self._selection, None
        if selection is None or selection.chosen is None or is_raising(self._outer):
            return
        if is_same_db(selection.chosen, selection.db):
            self._keep_choice(selection)

    def forget_choice(self) -> None:
        """Keep a SELECT of the present transaction from counting for new connections."""
        if self._selection is not None:
            self._selection.chosen = None

    def _reselection(self) -> Any:
        """The packed SELECT that this login needs because a write is repeated, or None. It is a pipeline,
        because a single command would change `db`."""
        if self._selection is None or self.numbers.doubt is None:
            self._selection = None
            return None
        self._selection = selection = Selection(self._selection.db, chosen=self._selection.chosen)
        if selection.is_back(self.db):
            return None
        return self.pack_commands([("SELECT", selection.db)])

    def _with_batch(self, command: Any) -> Any:
        """The packed `command` or pipeline, and before it what lets the node recognize its commands."""
        batch = None if self._logs_in else self.numbers.batch()
        return command if batch is None else [*self.pack_command(*batch), *command]

    def _unanswered(self, error: Exception) -> Exception:
        """The exception to raise when no reply arrived to what was sent last. If it is `error` itself, the
        retry policy sends the commands again."""
        if isinstance(error, redis.TimeoutError):
            # The next login forgets that the command blocks, and the program may give up during it.
            self.numbers.leave()
            if name_of(self._name) == "UNWATCH" and not (self.numbers.busy or self.is_connected):
                # The watch has ended with the connection. A pipeline that ends ignores only this class.
                return redis.ConnectionError(str(error))
        else:
            self.numbers.stop_waiting()
        if self._sent in HARMLESS or isinstance(error, FINAL):
            self._bind_again()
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
        self._bind_again()
        return error

    def _bind_again(self) -> None:
        """What was sent last has not run, and its connection is lost. If that was to end a WATCH, the next
        attempt must not run it without one. Only redis-py's own pipelines see to that by themselves."""
        if self._unbinds and self.numbers.doubt is None:
            self._bound = True
            self.forget_choice()

    def _refused(self, error: redis.ResponseError) -> Exception:
        """The exception to raise for an error reply."""
        text, numbers = str(error), self.numbers
        is_down = isinstance(error, redis.exceptions.ClusterDownError)
        name = name_of(self._name)
        if name in LISTENING:
            self._undo_listening()
        is_result = name in SCRIPTS and not _refuses_script(error)
        if self._sent is Sent.ATOMIC and self._unread == 0 and not is_result:
            # This is the reply to a single write or to EXEC, so nothing was changed.
            self._retry.has_written = False
        if self._age_ms and not is_down:
            self.note_answer()
        if name == "EXEC" and is_down:
            # Another node would get the EXEC without the commands that were queued.
            return redis.WatchError(f"nothing of the transaction was run ({text}); begin it again")
        if self._sent is Sent.READS and self._is_alone and text.startswith("UNKNOWN maybe applied"):
            # Nodes treat a transaction like a write, even if it only reads.
            self._bind_again()
            self.avoid(is_lost=False)
            return redis.ConnectionError(text)
        if text.startswith(_UNKNOWN):
            # The node needs a pop's receipt even if the client cannot repeat the pop.
            numbers.leave()
        if self._sent not in HARMLESS and numbers.can_repeat():
            if text.startswith("UNKNOWN maybe applied"):
                numbers.stop_waiting(gave_up=True)
                numbers.doubt = error
            elif is_down and text.startswith(_STOPPING) and self._is_first_of_pipeline():
                # Go on as if the server had hung up. Later in a pipeline, that would discard replies which
                # the repetition may not bring back.
                numbers.doubt = numbers.doubt or error
            if numbers.doubt is not None and (is_down or text.startswith(_PROVE_NOTHING)):
                self.avoid(is_lost=False)
                return redis.ConnectionError(text)
            if numbers.doubt is not None and _ignores_receipts(error):
                return unknown(error)
        if is_down and self._sent is not Sent.PIPELINE:
            self._bind_again()
        return _refused(self._sent, error, self._unread)

    def _is_first_of_pipeline(self) -> bool:
        """Whether the reply that was just read is the first one to a pipeline with writes."""
        return self._sent is Sent.PIPELINE and self._unread == self.numbers.count - 1

    def _is_for_nobody(self, name: str) -> bool:
        """Whether `name` needs no server, because it ends what ended with its connection. Raises WatchError
        if the command belongs to a transaction that was lost in this way."""
        # A pipeline that ends sends UNWATCH without taking the retry policy, which would check this.
        if self._bound and self._is_foreign():
            self._start_anew()
        if self.is_connected:
            return False
        # After a failed EXEC, a WATCH begins the transaction again.
        bound = self._bound and not (self._unbinds and name == "WATCH")
        if name in ("WATCH", "UNWATCH", "EXEC", "DISCARD", "RESET"):
            self._bound = self._multi = False
        if name == "UNWATCH" or (bound and name == "DISCARD"):
            if bound:
                self._end_without_server()
            self._answered = True
            self._unread += 1
            return True
        if bound and name != "RESET":
            self.forget_choice()
            raise _lost_transaction()
        return False

    def _note(self, words: tuple[Any, ...]) -> None:
        """Remember what a command changes in its connection. Its first word is in capitals."""
        self._before = self._bound, self._multi, self.db
        if not self._bound:
            self._pooled = self._stopped = False
            self._outer = id(sys.exc_info()[1])
        is_in_transaction = self._bound or self._queues
        if self._selection is not None or (is_in_transaction and words[0] == "SELECT"):
            self._follow_db().name_last(words)
        if words[0] in ENDINGS:
            self._queues = False
        match words[0]:
            case "WATCH":
                self._bound = True
            case "MULTI":
                self._bound = self._multi = True
            case "EXEC" | "DISCARD":
                self._bound = self._multi = False
            case "UNWATCH":
                self._bound = self._multi
            case "RESET":
                self._bound = self._multi = False
                self.db = self.usual_db = 0
            case "SELECT" if not (self._multi or self._queues) and len(words) == 2:
                if self._bound:
                    self._follow_db().chosen = words[1]
                else:
                    # redis-py selects this database when it connects again.
                    self.db = words[1]
                    if not self._logs_in:
                        self.usual_db = None
            case listening if listening in LISTENING:
                self._before_listening = self._unread, self._selection
                if listening.endswith("UNSUBSCRIBE") and self._awaits_reply():
                    # No messages will come, but each channel gets a reply.
                    self._unread += len(words[2:])
                    self._may_block = False
                else:
                    self._listen()

    def _awaits_reply(self) -> bool:
        """Whether the command that was just sent is an ordinary one of a client that does not listen."""
        return self._unread == 1 and self.numbers.busy and not has_subscriber(self)

    def _listen(self) -> None:
        """Stop counting the replies, because nobody waits for them."""
        self._unread = -math.inf
        self._selection = None
        self._monitors = False
        self.limit_silence(math.inf)
        if self._deadline is not None:
            self._deadline.listens = True

    def _undo_listening(self) -> None:
        """Count the replies again if the server has refused the command that began the listening. Otherwise
        no later write on this connection would be repeated."""
        unread, selection = self._before_listening
        if unread == 1 and not has_subscriber(self):
            self._unread, self._selection = 0, selection
            if self._deadline is not None:
                self._deadline.listens = False

    def should_reconnect(self) -> bool:
        """redis-py asks this when a pool gets the connection back, and at any time for its debug log."""
        if self._bound:
            error = sys.exc_info()[1]
            if id(error) != self._outer and not isinstance(error, (redis.RedisError, NoneType)):
                self._stopped = True
            if not (self.is_connected or self.numbers.busy):
                self._end_without_server()
        if self._unread > 0 and self._may_have_left_pop():
            # After True, redis-py would connect at once, and a failure would hide the program's exception.
            self._start_anew()
        return bool(super().should_reconnect())

    def _may_have_left_pop(self) -> bool:
        """Whether an unanswered command could still take an element for nobody. redis-py closes the
        connection only for an exception that comes while it sends or reads."""
        is_in_use = self.numbers.busy or has_subscriber(self)
        return self._may_block and self.is_connected and not is_in_use

    def _is_left_open(self) -> bool:
        """Whether the previous user has left a transaction open, and nobody goes on with it.

        redis-py's pool gives the same connection to the next command. So programs with one thread can use
        WATCH and MULTI as commands of a pooled client, and the next commands belong to the transaction."""
        if self._bound:
            self._pooled = self._pooled or self._sent is Sent.STATE
            return self._stopped or not (self._pooled and self.is_connected)
        return False

    def _is_interrupted(self) -> bool:
        """Whether an exception of the program has ended a command, and the next one would get its reply or
        its number."""
        return self._unread > 0 or self.numbers.owed

    def _is_inherited(self) -> bool:
        """Whether the connection and its name belong to the parent process. This asks the system each time,
        because uWSGI forks without calling the functions of os.register_at_fork."""
        return self._born not in (os.getpid(), 0)

    def _leave_parent(self) -> None:
        """Give up the parent's socket and name. Otherwise only the pool and the retry policy do that, and a
        library may send without either."""
        if not self.numbers.busy and self._is_inherited():
            self._start_anew()

    def _is_inherited_monitor(self) -> bool:
        """Whether a read would take a line from the parent's monitor, which uses no retry policy."""
        return name_of(self._name) == "MONITOR" and self.is_connected and self._is_inherited()

    def _forget_command(self) -> None:
        """Forget what was sent on a connection that is being closed."""
        self._forget_replies()
        self._answered = self.numbers.owed = False
        self.numbers.leave()
        if self._is_inherited():
            self.numbers.rename()
        self._born = os.getpid()

    def _forget_replies(self) -> None:
        """The connection ends, or a new one logs in, so the replies that are missing will never come."""
        if self._unread > 0:
            self.numbers.leave()
        self.numbers.forget_writes()
        self._unread = 0
        if self._usual_s:
            self._wait_as_usual()

    def _leave_early(self, words: tuple[Any, ...]) -> None:
        """An exception has come before `_wait_longer`, but the node may have got this command."""
        if seconds(words) > 0:
            self.numbers.keep_receipt()

    def _wait_longer(self, words: tuple[Any, ...]) -> bool:
        """Change the time-out for a blocking command. Returns whether that is necessary."""
        more_s = seconds(words)
        self.numbers.waits = more_s > 0
        if more_s > 0:
            self.limit_silence(more_s)
        else:
            self._may_block = False
        return more_s > 0 and self._extend(more_s)

    def _wait_as_monitor(self) -> bool:
        """Lift the time-out for one read after the reply to MONITOR. Returns whether that is necessary. A
        `socket_timeout` of the program stays, because that is its only way to stop waiting."""
        if name_of(self._name) != "MONITOR":
            return False
        has_begun, self._monitors = self._monitors, True
        is_default = self._deadline is not None or self.socket_timeout == TIMEOUT_S
        return has_begun and is_default and self._extend(math.inf)

    def _extend(self, more_s: float) -> bool:
        """Add to the time-out until all replies are read. Returns whether that changes it."""
        if self._deadline is not None:
            self._deadline.blocks(more_s)
        if self.socket_timeout is None:
            return False
        self._usual_s = usual_s = self._usual_s or self.socket_timeout
        self.socket_timeout = None if more_s == math.inf else usual_s + more_s
        self._usual_s = usual_s  # A signal handler may have cleared it during the setter.
        return True

    def _wait_as_usual(self) -> None:
        # A command of a signal handler may have done this since the caller looked.
        self.socket_timeout, self._usual_s = self._usual_s or self.socket_timeout, 0.0

    def _check_login(self) -> None:
        """Raise an exception if the connection must not be opened now."""
        self._leave_parent()
        if self._bound:
            self.forget_choice()
            raise _lost_transaction()
        if self._deadline is not None:
            if self._deadline.listens and not has_subscriber(self):
                # The connection was back in the pool, and its new user waits for no message.
                self._deadline.blocks(0.0)
            self._deadline.check_login()

    def _keep_doubt(self, error: BaseException) -> None:
        """Raise OutcomeUnknown if a node has refused the login for a repetition. The program would take its
        `error` for the reply to the write."""
        if self.numbers.doubt is not None and isinstance(error, redis.ResponseError):
            raise unknown(error) from None

    def _opened(self, since_s: float) -> None:
        """Count the time since `since_s` for the next command, which has waited for the connection."""
        if self._deadline is not None:
            self._deadline.opened(since_s)

    def _must_renew(self) -> bool:
        """Whether the next user of the pool needs another connection."""
        if self._bound:
            return self._is_left_open()
        # An asyncio subscriber asks this within its own login, when it subscribes again.
        return self._unread == 0 and not self._logs_in and self.numbers.is_due()

    def _failed(self) -> None:
        """Forget what the last command would have changed."""
        if self._sent is Sent.STATE:
            self._bound, self._multi, self.db = self._before


def _lost_transaction() -> redis.WatchError:
    return redis.WatchError(
        "the connection broke after WATCH or MULTI, so nothing of the transaction was run; begin it again"
    )

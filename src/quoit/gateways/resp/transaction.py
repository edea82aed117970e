"""The queue of a MULTI, and how EXEC runs it.

The node runs the data commands. When it has, the gateway runs its own commands (PING, SELECT and others)
and inserts their replies into the node's array at the right places. If a watched key has changed, nobody runs
anything. A transaction that publishes also waits for the replies to the client's earlier commands, so that
its messages overtake nothing.
"""

from functools import partial
from typing import TYPE_CHECKING

from quoit.base import limits
from quoit.base.errors import QuoitError
from quoit.base.slots import DATABASES
from quoit.data.commands.parse import integer_or_none
from quoit.data.rights import Denial, Rights
from quoit.data.table import Spec, subcommand_error
from quoit.gateways.resp.own import run_own
from quoit.gateways.resp.sizes import memory_of, memory_of_watches
from quoit.gateways.resp.splice import elements
from quoit.wire import resp

if TYPE_CHECKING:
    from quoit.gateways.resp.connection import RespConnection

__all__ = ["Transaction"]

_MESSAGES = ("PUBLISH", "SPUBLISH")
_QUEUED = b"+QUEUED\r\n"
_BYTES_MAX = 2 * limits.BULK_BYTES_DEFAULT
_REVOKED = "NOPERM the rights have changed since MULTI, so nothing was run: "
_TOO_BIG = "ERR this transaction is too big and will be discarded"
_NO_ROOM = b"-ERR this command ran, but the replies of the transaction are too large together\r\n"
_GIVEN_UP = b"-ERR this connection is being closed; nothing was run\r\n"


class Transaction:
    """The commands between MULTI and EXEC.

    dirty  whether a command was refused, so that EXEC must discard all of them
    size   the bytes of all arguments so far, including those of refused commands
    memory about how much memory the queue takes
    db     the database for the next command, after the queued SELECTs
    _commands  (database, spec, arguments) of each queued command
    _holds     whether the client's next commands wait for the reply
    """

    __slots__ = ("_commands", "_connection", "_holds", "db", "dirty", "memory", "size")

    def __init__(self, connection: "RespConnection") -> None:
        self._connection = connection
        self._commands: list[tuple[int, Spec, list[bytes]]] = []
        self._holds = False
        self.size = self.memory = 0
        self.db = connection.session.db
        self.dirty = False

    def __len__(self) -> int:
        return len(self._commands)

    def commands(self) -> list[tuple[Spec, list[bytes]]]:
        """The queued commands and their arguments."""
        return [(spec, args) for _, spec, args in self._commands]

    def queue(self, spec: Spec, args: list[bytes]) -> bytes:
        """Queue a command for EXEC, and return the reply to the client."""
        problem = self._problem(spec, args)
        if problem:
            self.dirty = True
            return resp.error(problem)
        self._commands.append((self.db, spec, args))
        self.memory += memory_of(args)
        if spec.name == "SELECT":
            number = integer_or_none(args[1])
            if number is not None and 0 <= number < DATABASES:
                self.db = number
        return _QUEUED

    def _problem(self, spec: Spec, args: list[bytes]) -> str:
        self.size += sum(map(len, args))
        if self.size > _BYTES_MAX or len(self) >= limits.TRANSACTION_COMMANDS_MAX:
            return _TOO_BIG
        problem = subcommand_error(spec, args)
        if problem:
            return problem
        if spec.handler is None:
            if spec.unsupported:
                return spec.unsupported
            if "no_multi" in spec.flags:
                return "ERR Command not allowed inside a transaction"
        return ""

    def execute(self, ticket: int) -> bytes | None:
        """Run the queued commands. Returns the reply, or None if the node will fill the ticket later."""
        connection = self._connection
        rights = connection.rights
        if rights is not None and (denial := self._denial(rights)):
            connection.gateway.access.note(connection, denial, "multi")
            connection.session.unwatch()
            return resp.error(_REVOKED + denial.text(connection.user))
        commands = [command for command in self._commands if command[1].handler is not None]
        watches = memory_of_watches(connection.session)
        answer = connection.host.commands.submit_transaction(connection.session, ticket, commands)
        if watches and answer is None:
            # The watched keys have left the session, and the node's limits count only the commands.
            connection.count_until_reply(ticket, watches)
        has_own = len(commands) < len(self._commands)
        if not has_own and rights is None:
            return answer
        if not (has_own and any(spec.name in _MESSAGES for _, spec, _ in self._commands)):
            if answer is not None:
                return self.complete(answer)
            connection.change_reply(ticket, self.complete)
        elif answer is None:
            connection.publishing = (ticket, self)
        else:
            reply = connection.run_in_order(ticket, partial(self._begin, ticket, answer))
            if reply is not None:
                return reply
        # Later commands may depend on a SELECT that has not run so far.
        connection.completing = self._holds = has_own
        return None

    def _denial(self, rights: Rights) -> Denial | None:
        """Why a command may not run any more. The rights may have changed since it was queued."""
        return next(filter(None, (rights.denial(*command) for command in self.commands())), None)

    def _begin(self, ticket: int, answer: bytes) -> bytes:
        """Run a transaction of which the node runs nothing, unless its client may send it again."""
        return self.complete(answer if self._connection.session.may_publish(ticket) else _GIVEN_UP)

    def complete(self, answer: bytes) -> bytes:
        """Run the gateway's own commands, and insert their replies into the node's array. Note what its
        scripts were denied."""
        connection = self._connection
        if self._holds:
            connection.completing = False
        reply = self._with_own_replies(answer) if _has_run(answer) else answer
        # It may contain a CLIENT REPLY, so the mode is known only now (see `Modes._muted`).
        return b"" if self._holds and connection.skip else reply

    def _with_own_replies(self, answer: bytes) -> bytes:
        connection = self._connection
        parts = elements(answer)
        room = limits.TRANSACTION_REPLIES_BYTES_MAX - len(answer)
        for place, (_, spec, args) in enumerate(self._commands):
            if spec.handler is None:
                try:
                    reply = run_own(connection, spec, args, -1)
                except QuoitError:
                    raise
                except Exception as error:
                    # Otherwise it would count as a bug in EXEC itself, which stops the node.
                    connection.give_up(error)
                    return b""
                if reply is None:
                    reply = resp.NULL2
                elif len(reply) > max(room, len(_NO_ROOM)):
                    reply = _NO_ROOM
                room -= len(reply)
                parts.insert(place, reply)
            elif spec.name == "FUNCTION" and place < len(parts):
                connection.gateway.access.note_function(connection, args[1], "multi", parts[place])
            elif spec.group == "scripting" and place < len(parts):
                connection.gateway.access.note_script(connection, parts[place])
        if connection.caching is not None and any(
            spec.name == "CLIENT" and args[1].upper() in (b"TRACKING", b"CACHING")
            for _, spec, args in self._commands
        ):
            connection.caching.changed_late(self.commands())
        return resp.array(parts)

    # After the connection was lost, this object is the session's ReplySink.

    def fill(self, ticket: int, reply: bytes) -> None:
        """Publish the messages if the node has run the transaction, and end the session."""
        connection = self._connection
        connection.session.forget_sink()
        connection.host.commands.close_session(connection.session)
        if _has_run(reply):
            for _, spec, args in self._commands:
                if spec.name in _MESSAGES:
                    run_own(connection, spec, args, -1)

    def flush(self) -> None:
        """Do nothing, because the client has gone."""


def _has_run(answer: bytes) -> bool:
    """Whether the node has run a transaction, according to its answer."""
    return answer[:1] == b"*" and answer != resp.NULL_ARRAY2

"""Decides what becomes of a command that cannot go straight to the node: it is refused, queued for EXEC,
answered by the gateway, or run with the client's rights and cache in mind.

The functions return the reply, or None if it comes later through `connection.fill`. They know nothing of the
order of replies or of backpressure, which belong to connection.py.
"""

from typing import TYPE_CHECKING

from quoit.base.errors import QuoitError
from quoit.data.table import Spec, subcommand_error
from quoit.gateways.resp.caching import Caching
from quoit.gateways.resp.own import full_name, run_own
from quoit.wire import resp

if TYPE_CHECKING:
    from quoit.gateways.resp.connection import RespConnection

__all__ = ["answer_own", "refuse", "run_checked"]

_NOAUTH = b"-NOAUTH Authentication required.\r\n"
_ENDING = b"-CLUSTERDOWN the server is closing this connection; nothing was changed, try again\r\n"
_GUEST = frozenset(("AUTH", "HELLO", "QUIT", "RESET"))
_UNQUEUED = frozenset(("MULTI", "EXEC", "DISCARD", "WATCH", "QUIT", "RESET"))
_SUBSCRIBED = frozenset(
    (
        "PING", "PSUBSCRIBE", "PUNSUBSCRIBE", "QUIT", "RESET", "SSUBSCRIBE", "SUBSCRIBE", "SUNSUBSCRIBE",
        "UNSUBSCRIBE",
    )
)  # fmt: skip
"""What a client with subscriptions may send in RESP2, where it could mistake replies for messages."""
_CHANGE_NODE = frozenset(("EXEC", "WATCH"))
"""The commands among the gateway's own that change the node's state."""


def run_checked(
    connection: "RespConnection", spec: Spec, args: list[bytes], ticket: int, *, stops: bool
) -> bytes | None:
    """Run a command while the client is logging in, has limited rights, is in a MULTI and so on. If the
    node `stops`, refuse it."""
    gateway = connection.gateway
    if gateway.monitors.clients and not connection.guest:
        gateway.monitors.show(connection, spec, args)
    if stops:
        reply: bytes | None = gateway.count_error(_ENDING)
    elif connection.guest and spec.name not in _GUEST:
        reply = gateway.count_error(_NOAUTH)
    elif connection.rights is not None and (
        refusal := gateway.access.refusal(connection, spec, args)
    ):
        _note_refusal(connection)
        gateway.count_rejected(spec.name)
        reply = gateway.count_error(refusal)
        once = connection.session.once(ticket, write=True) if spec.name == "MULTI" else None
        if once is not None and once.is_again:
            # Its commands would run one by one, although the transaction may have been applied.
            connection.finish()
    elif (
        connection.subscriptions and connection.session.proto == 2 and spec.name not in _SUBSCRIBED
    ):
        reply = gateway.count_error(
            resp.error(
                f"ERR Can't execute '{spec.name.lower()}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING "
                "/ QUIT / RESET are allowed in this context"
            )
        )
    elif connection.multi is not None and spec.name not in _UNQUEUED:
        reply = connection.multi.queue(spec, args)
    elif connection.caching is not None:
        reply = _run_cached(connection, connection.caching, spec, args, ticket)
    else:
        reply = _run_now(connection, spec, args, ticket)
    return reply


def _run_now(
    connection: "RespConnection", spec: Spec, args: list[bytes], ticket: int
) -> bytes | None:
    if spec.handler is None:
        return answer_own(connection, spec, args, ticket)
    if spec.waits is not None:
        connection.may_block(ticket)
    if connection.rights is not None:
        return connection.gateway.access.submit(connection, connection.rights, spec, args, ticket)
    return connection.host.commands.submit(connection.session, ticket, spec, args)


def _run_cached(
    connection: "RespConnection", caching: Caching, spec: Spec, args: list[bytes], ticket: int
) -> bytes | None:
    """Run a command, and note which keys the client's cache may contain then. A CLIENT CACHING before a
    MULTI is meant for the whole transaction."""
    if spec.name in ("CLIENT", "MULTI"):
        return _run_now(connection, spec, args, ticket)
    is_exec = spec.name == "EXEC" and connection.multi is not None
    keys = caching.note(
        connection.multi.commands() if is_exec and connection.multi else [(spec, args)]
    )
    reply = _run_now(connection, spec, args, ticket)
    if spec.write and reply is not None:
        # A store in memory has already named the keys that this script has changed or found expired.
        caching.track(keys)
    # No cache keeps an error, so the keys of a refused read need not wait with its reply.
    if keys and (reply is None or (connection.is_waiting and reply[:1] != b"-")):
        caching.expect(ticket, keys)
    if spec.waits is not None and not spec.write and reply is None:
        connection.change_reply(ticket, caching.blocks(spec, args))
    return reply


def answer_own(
    connection: "RespConnection", spec: Spec, args: list[bytes], ticket: int
) -> bytes | None:
    """Run a command that the gateway answers itself."""
    connection.client.last = full_name(spec, args)
    problem = subcommand_error(spec, args)
    try:
        reply = resp.error(problem) if problem else run_own(connection, spec, args, ticket)
    except Exception as error:
        if isinstance(error, QuoitError) or spec.name in _CHANGE_NODE:
            raise
        connection.give_up(error)
        return b""
    if reply is not None and reply[:1] == b"-":
        connection.gateway.count_error(reply)
    return reply


def refuse(connection: "RespConnection", reply: bytes) -> bytes:
    """Refuse a command that does not exist or has the wrong number of arguments."""
    if connection.guest:
        reply = _NOAUTH
    else:
        _note_refusal(connection)
    return connection.gateway.count_error(reply)


def _note_refusal(connection: "RespConnection") -> None:
    """A refused command spoils its transaction, and uses up the CLIENT CACHING that was meant for it."""
    if connection.multi is not None:
        connection.multi.dirty = True
    if connection.caching is not None:
        connection.caching.next = None

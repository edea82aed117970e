"""What a signal handler of the program does while a command is under way: it raises an exception, or runs a
command itself."""

import inspect
import signal
from collections.abc import Iterable
from traceback import walk_stack, walk_tb
from types import FrameType
from typing import Any

import redis

__all__ = ["hide_login", "is_failed_login", "is_own", "raise_own", "refuse_reentry"]

_LIBRARIES = ("redis.", "quoit.client.", "asyncio.")
_CONNECTIONS = ("redis.connection", "redis.asyncio.connection", "quoit.client.")
_LOGIN = ("connect", "connect_check_health", "on_connect", "on_connect_check_health")
"""The methods in which releases of redis-py call a credential provider or a `redis_connect_func`."""
_COMMAND = ("execute_command", "_execute_command")
"""The methods in which releases of redis-py run a client's command on their variable `conn`."""
_OF_TASKS = inspect.CO_COROUTINE | inspect.CO_ASYNC_GENERATOR


def raise_own(error: BaseException) -> None:
    """If `error` is an exception of the program, or redis-py took one for an error of the socket, raise that
    exception.

    Time limits often raise TimeoutError from a signal handler, and so do sockets that time out.
    """
    if is_own(error):
        raise error
    cause = error.__context__
    while cause is not None and _was_caught_by_a_library(cause):
        if is_own(cause):
            raise cause from None
        cause = cause.__context__


def is_own(error: BaseException) -> bool:
    """Whether a signal handler has raised `error`."""
    handlers = _handlers()
    trace = error.__traceback__
    while trace is not None and trace.tb_next is not None:
        caller, trace = trace.tb_frame, trace.tb_next
        if trace.tb_frame.f_code in handlers or _was_given(trace.tb_frame, caller):
            return True
    return False


def is_failed_login(error: Exception) -> bool:
    """Whether a login has raised `error`, for example in a credential provider, and was not just interrupted.
    `is_own` alone cannot tell, because gevent and RQ have time limits without a signal handler."""
    calls = [
        (frame.f_globals["__name__"], frame.f_code.co_name)
        for frame, _ in walk_tb(error.__traceback__)
        if _is_of_connections(frame)
    ]
    if not any(name in _LOGIN for _, name in calls) or is_own(error):
        return False
    module, name = calls[-1]
    return isinstance(error, redis.RedisError) or (module.startswith("redis.") and name in _LOGIN)


def hide_login(error: BaseException) -> None:
    """Drop the variables of the libraries' frames that `error` and the errors before it have left. Error
    pages show all variables, and a login has the password in some. The traceback keeps its lines."""
    seen: set[int] = set()  # The program may have linked its exceptions in a circle.
    earlier: BaseException | None = error
    while earlier is not None and id(earlier) not in seen:
        seen.add(id(earlier))
        for frame, _ in walk_tb(earlier.__traceback__):
            # Tasks can share an exception. Clearing the frame of one that is suspended would end it.
            if _may_have_password(frame) and not frame.f_code.co_flags & _OF_TASKS:
                _clear(frame)
        earlier = earlier.__context__


def refuse_reentry(caller: FrameType, *, has_doubt: bool) -> None:
    """Raise ConnectionError if `caller` begins a command on a connection that an interrupted command is just
    opening again, or on which that has to repeat a write. The new command could run before the login has
    selected its database, or take the number of that write."""
    connection = _connection_of(caller)
    if connection is None or caller.f_back is None or _is_part_of_login(caller, connection):
        return
    logs_in = False
    for frame, _ in walk_stack(caller.f_back):
        if _connection_of(frame) is connection and (has_doubt or logs_in):
            raise redis.ConnectionError(
                "this client has a single connection, which an interrupted command is opening again; nothing "
                "was sent. In signal handlers and finalizers, use a client with a pool"
            )
        logs_in = logs_in or (frame.f_code.co_name in _LOGIN and _is_of_connections(frame))


def _module_of(frame: FrameType) -> str:
    """The name of the module that this frame runs. Generated code may have none, or None."""
    return str(frame.f_globals.get("__name__"))


def _may_have_password(frame: FrameType) -> bool:
    """Whether this frame runs a module through which a login passes."""
    module = _module_of(frame)
    return module.startswith(("redis.", "quoit.client.")) or module == "ssl"


def _clear(frame: FrameType) -> None:
    """Drop the variables of a frame, unless it still runs."""
    try:
        frame.clear()
    except RuntimeError as error:
        # A signal handler may raise this class, too. Only then does the error come from a further frame.
        if error.__traceback__ is not None and error.__traceback__.tb_next is not None:
            raise


def _is_of_connections(frame: FrameType) -> bool:
    """Whether this frame runs the code of connections or pools, and not that of a client or the program."""
    module = _module_of(frame)
    return module.startswith(_CONNECTIONS) and module != "quoit.client.single"


def _is_part_of_login(frame: FrameType, connection: Any) -> bool:
    """Whether the connection's `redis_connect_func` or one of its connect callbacks runs this frame."""
    connection = getattr(connection, "_conn", connection)  # The cache has a proxy.
    hooks = [connection.redis_connect_func, *(weak() for weak in connection._connect_callbacks)]
    codes = set()
    while (above := frame.f_back) is not None:
        codes.add(frame.f_code)
        if _is_of_connections(above):
            return frame.f_code in _code_of(hooks) and codes.isdisjoint(_handlers())
        frame = above
    return False


def _connection_of(frame: FrameType) -> object:
    """The connection on which this frame runs a client's command, or None."""
    if frame.f_code.co_name in _COMMAND and frame.f_globals.get("__name__") == "redis.client":
        return frame.f_locals.get("conn")
    return None


def _was_given(frame: FrameType, caller: FrameType) -> bool:
    """Whether a function got its caller's frame as an argument, as signal handlers do. This finds a handler
    that has set another one before it raised."""
    return any(
        value is caller or (type(value) is tuple and any(one is caller for one in value[-1:]))
        for value in list(frame.f_locals.values())
    )


def _was_caught_by_a_library(error: BaseException) -> bool:
    """Whether `error` has not reached the program yet."""
    trace = error.__traceback__
    return trace is not None and _module_of(trace.tb_frame).startswith(_LIBRARIES)


def _handlers() -> set[Any]:
    """The code of the program's signal handlers."""
    return _code_of(map(signal.getsignal, signal.valid_signals()))


def _code_of(callbacks: Iterable[Any]) -> set[Any]:
    """The code with which calls of these objects begin."""
    found = set()
    for callback in callbacks:
        if callable(callback):
            function = getattr(callback, "func", callback)  # functools.partial
            found.add(getattr(function, "__code__", None))
            found.add(getattr(type(function).__call__, "__code__", None))
    return found - {None}

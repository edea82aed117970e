"""Delays the program's signal handlers while a store in memory works.

Python runs signal handlers in the main thread, between any two steps of a program. A handler could use the
store in the middle of a command, or raise an exception there. Here it runs directly after the command.

For that, each handler is replaced for a short time. Only signals for which the program has a handler need
that, and finding them takes less time than replacing one.
"""

import _signal  # type: ignore[import-not-found]  # signal.signal takes ten times as long
import os
import signal
import sys
import threading
from collections.abc import Callable
from threading import get_ident
from types import FrameType
from typing import Any

__all__ = ["uninterrupted"]

_SIGINT = int(signal.SIGINT)
_NAMES = "INT TERM ALRM HUP QUIT USR1 USR2 CHLD PROF VTALRM XCPU WINCH"
_NUMBERS = [int(getattr(signal, f"SIG{name}", _SIGINT)) for name in _NAMES.split()]
"""The signals for which programs have handlers. Those of errors, such as SIGSEGV, cannot wait."""
_Handler = Callable[[int, FrameType | None], object]


class _Substitute:
    """Handles a signal in place of the program's handler. The program can get hold of it, for example in a
    debugger, and set it again much later. Then it passes the signals on."""

    __slots__ = ("handler",)

    def __init__(self, handler: _Handler) -> None:
        self.handler: _Handler | int = handler

    def __call__(self, number: int, frame: FrameType | None) -> None:
        waiting = _handlers.waiting
        # Other code runs in `replace` or `put_back` only if it has interrupted them. It may be a handler
        # that waits for this signal.
        is_here = frame is not None and frame.f_globals is globals()
        if isinstance(self.handler, int):
            # `replace` has found SIG_DFL or SIG_IGN, and has not put it back yet.
            _signal.signal(number, self.handler)
            _signal.raise_signal(number)
        elif not (_handlers.covers or (_handlers.holds and is_here)):
            self.handler(number, frame)
        elif number == _SIGINT and number in waiting:
            # Somebody presses Ctrl-C again, because the command takes too long.
            del waiting[number]
            self.handler(number, frame)
        else:
            waiting[number] = True


class _Handlers:
    """The handlers of this process.

    holds    the main thread is in `uninterrupted`, so signals may have to wait
    covers   all substitutes are in place. While they are set or removed, only `holds` is true
    seen     what getsignal returned for _NUMBERS at the last call
    own      signal -> the substitute for the program's handler, for the signals that have one
    waiting  signals that have arrived while `holds` was set (a dict used as an ordered set)
    """

    def __init__(self) -> None:
        self.main_thread = threading.main_thread().ident
        self.holds = self.covers = False
        self.seen: list[Any] = []
        self.own: dict[int, _Substitute] = {}
        self.waiting: dict[int, bool] = {}

    def look(self, seen: list[Any]) -> None:
        """Note the program's handlers, of which some have changed."""
        own: dict[int, _Substitute] = {}
        for number, handler in zip(_NUMBERS, seen, strict=True) if _can_set_handlers() else ():
            if isinstance(handler, _Substitute):
                handler = handler.handler
                _signal.signal(number, handler)
            if _needs_substitute(handler):
                own[number] = _Substitute(handler)
        # An exception can come before this. Then the next call looks again.
        self.own, self.seen = own, seen

    def replace(self, substitutes: dict[int, _Substitute]) -> None:
        """Put the substitutes in the place of the program's handlers."""
        for number, substitute in substitutes.items():
            found = _signal.signal(number, substitute)
            if found is not substitute.handler:
                # The program's handler has run since `look`, and has set another one.
                substitute.handler = found
                self.seen = []
                if isinstance(found, int):
                    # This is SIG_DFL or SIG_IGN. The substitute would discard a signal that ends the program.
                    _signal.signal(number, found)

    def put_back(self, substitutes: dict[int, _Substitute]) -> None:
        """Put the program's handlers back, unless the program has set others meanwhile."""
        try:
            for number, substitute in substitutes.items():
                if _signal.getsignal(number) is substitute:
                    found = _signal.signal(number, substitute.handler)
                    if found is not substitute:
                        # A handler that is back has run just now, and has set this one.
                        _signal.signal(number, found)
        except BaseException:
            # A handler that is back has run and raised this. The others must come back all the same.
            self.put_back(substitutes)
            raise

    def cover(self, function: Callable[..., object], arguments: tuple[object, ...]) -> None:
        """Call `function` for a handler that has interrupted `replace` or `put_back`. Only some substitutes
        are in place then, and the interrupted call expects to find the same ones afterwards. The
        handler may also have set handlers that `own` does not know."""
        missing = {
            number: _Substitute(handler)
            for number in (_NUMBERS if _can_set_handlers() else ())
            if _needs_substitute(handler := _signal.getsignal(number))
        }
        try:
            self.replace(missing)
            self.covers = True
            function(*arguments)
        finally:
            try:
                self.covers = False
                self.put_back(missing)
            finally:
                self.run_waiting()

    def run_waiting(self) -> None:
        """Run the program's handlers for the signals that have arrived. All of them run, even if some raise
        exceptions; the last exception continues."""
        for number in list(self.waiting):
            # The handler of a further signal may have sent a command, which has run the waiting ones.
            if not self.waiting.pop(number, False):
                continue
            handler = _signal.getsignal(number)
            if isinstance(handler, _Substitute):
                handler = handler.handler
            try:
                if callable(handler):
                    handler(number, sys._getframe())
            finally:
                if self.waiting:
                    self.run_waiting()


def _needs_substitute(handler: object) -> bool:
    """Whether this is a handler of the program. The one of asyncio does nothing, and setting it again would
    undo its siginterrupt()."""
    is_noop = getattr(handler, "__name__", "") == "_sighandler_noop"
    return callable(handler) and not (is_noop or isinstance(handler, _Substitute))


def _can_set_handlers() -> bool:
    """Whether the main thread can set signal handlers. In a subinterpreter it cannot, and none run there."""
    try:
        _signal.signal(_SIGINT, None)
    except TypeError:
        return True  # None is not a handler.
    except ValueError:
        return False
    return True


def _is_main_thread_of_eventlet() -> bool:
    """Whether the caller is one of Eventlet's greenlets in the main thread. Its `get_ident` names the
    greenlet, while `threading.main_thread` still has the ident of the thread."""
    return get_ident.__module__.startswith("eventlet.") and _can_set_handlers()


_handlers = _Handlers()


def uninterrupted(function: Callable[..., object], *arguments: object) -> None:
    """Call `function`, and let the program's signal handlers wait until it returns. Only a second Ctrl-C does
    not wait."""
    handlers = _handlers
    if handlers.covers or not (
        get_ident() == handlers.main_thread or _is_main_thread_of_eventlet()
    ):
        function(*arguments)
        return
    if handlers.holds:
        handlers.cover(function, arguments)
        return
    seen = [*map(_signal.getsignal, _NUMBERS)]
    if seen != handlers.seen:
        handlers.look(seen)
    try:
        handlers.holds = True
        handlers.replace(handlers.own)
        handlers.covers = True
        function(*arguments)
    finally:
        try:
            handlers.covers = False
            handlers.put_back(handlers.own)
        finally:
            handlers.holds = False
            if handlers.waiting:
                handlers.run_waiting()


def _forked() -> None:
    """Put the handlers back in a child process. The main thread of the parent may have been in a command, and
    it does not exist here."""
    handlers = _handlers
    handlers.holds = handlers.covers = False
    handlers.waiting.clear()
    handlers.main_thread = get_ident()
    handlers.put_back(handlers.own)


os.register_at_fork(after_in_child=_forked)

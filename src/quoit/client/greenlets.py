"""Lets other greenlets run where a socket would. gevent and Eventlet replace `select` with a function that
switches to them."""

import select
from types import BuiltinFunctionType

__all__ = ["has_greenlets", "let_greenlets_run"]


def has_greenlets() -> bool:
    """Whether `select` has been replaced."""
    return not isinstance(select.select, BuiltinFunctionType)


def let_greenlets_run() -> None:
    """Switch to the other greenlets, if there are any. They may use or close the caller's connection."""
    if has_greenlets():
        select.select([], [], [], 0)

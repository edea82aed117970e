"""Lets C code work as in the locale "C", whatever locale the program has chosen.

Lua reads and writes numbers, compares strings, and recognizes letters with the C library. A store in memory
shares that with its program, so after `locale.setlocale` a script could write 1,5 for 1.5. And Python itself
takes LC_CTYPE from the environment, so even in a server `string.lower` could damage UTF-8.
"""

from _locale import LC_COLLATE, LC_CTYPE, LC_NUMERIC, setlocale
from collections.abc import Callable
from functools import cache
from typing import Any

__all__ = ["in_c_locale"]


def in_c_locale(function: Callable[..., Any], args: tuple[object, ...]) -> Any:
    """The result of `function(*args)`. Other threads keep their locale meanwhile."""
    # C.UTF-8 treats single bytes as C does.
    letters = setlocale(LC_CTYPE).partition(".")[0]
    if setlocale(LC_NUMERIC) == setlocale(LC_COLLATE) == letters == "C":
        return function(*args)
    use, plain = _library()
    before = use(None)
    try:
        use(plain)
        return function(*args)
    finally:
        use(before)


@cache
def _library() -> tuple[Callable[[int | None], int], int]:
    """`uselocale` of the C library, and its handle of the locale "C"."""
    try:
        import ctypes
    except ImportError:  # Python was built without it. Most locales do no harm, so let scripts run.
        return lambda handle: 0, 0

    library = ctypes.CDLL(None)
    new, use = library.newlocale, library.uselocale
    new.argtypes, use.argtypes = [ctypes.c_int, ctypes.c_char_p, ctypes.c_void_p], [ctypes.c_void_p]
    new.restype = use.restype = ctypes.c_void_p
    # Categories that the mask leaves out are those of "C", too.
    return use, new(0, b"C", None)

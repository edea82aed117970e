"""Converts parameters, rows and errors as the module sqlite3 does. Its adapters, converters, exceptions and
Row are used as they are, so what a program or a framework has registered there holds here, too."""

import contextlib
import functools
import operator
import re
import sqlite3
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

import apsw

from quoit.client.interrupts import is_own

__all__ = [
    "AdapterError",
    "CollationError",
    "Columns",
    "bindings",
    "collation",
    "converted",
    "error_for",
    "guarded",
    "names_of",
    "row_maker",
]

Columns = Sequence[tuple[str, str | None]]
"""The name and the declared type of each column."""

_INTEGERS = range(-(1 << 63), 1 << 63)
_TYPE_IN_NAME = re.compile(r"\[([^\[\]]*)\]")
_DECLARED = re.compile("[ (]")
_KINDS: dict[type, type[sqlite3.Error]] = {
    apsw.ConstraintError: sqlite3.IntegrityError,
    apsw.MismatchError: sqlite3.IntegrityError,
    apsw.BindingsError: sqlite3.ProgrammingError,
    apsw.MisuseError: sqlite3.InterfaceError,
    apsw.RangeError: sqlite3.InterfaceError,
    apsw.TooBigError: sqlite3.DataError,
    apsw.InternalError: sqlite3.InternalError,
    apsw.CorruptError: sqlite3.DatabaseError,
    apsw.NotADBError: sqlite3.DatabaseError,
}


class AdapterError(sqlite3.Error):
    """Carries the exception of an adapter through apsw. The statement has not begun to run."""


class CollationError(sqlite3.OperationalError):
    """A collation has failed. SQLite cannot stop for that: it has taken the texts for equal, and gone on."""


def error_for(error: apsw.Error) -> sqlite3.Error:
    """The exception that sqlite3 raises in the same case."""
    found = _KINDS.get(type(error), sqlite3.OperationalError)(str(error))
    code = getattr(error, "extendedresult", None)
    if code is not None:
        names = apsw.mapping_extended_result_codes if code > 255 else apsw.mapping_result_codes
        found.sqlite_errorcode, found.sqlite_errorname = code, str(names.get(code))
    return found


def _plain(value: Any) -> Any:
    """`value` as a type of SQLite. Raises TypeError if it has none."""
    if isinstance(value, int):
        if int.__index__(value) not in _INTEGERS:
            raise OverflowError("Python int too large to convert to SQLite INTEGER")
        return value
    if value is None or isinstance(value, str | float | bytes):
        return value
    return bytes(memoryview(value))


def _adapted(value: Any, place: int | str) -> Any:
    value = sqlite3.adapt(value, sqlite3.PrepareProtocol, value)
    try:
        return _plain(value)
    except TypeError:
        raise sqlite3.ProgrammingError(
            f"Error binding parameter {place}: type '{type(value).__name__}' is not supported"
        ) from None


class _Named(Mapping[str, Any]):
    """Adapts only the parameters that a statement uses, and each of them only once. A statement may start
    again, and an adapter that reads a file or an iterator would then find it empty."""

    def __init__(self, given: Mapping[str, Any]) -> None:
        self._given = given
        self._values: dict[str, Any] = {}

    def __getitem__(self, name: str) -> Any:
        if name not in self._values:
            self._values[name] = self._adapt(name)
        return self._values[name]

    def _adapt(self, name: str) -> Any:
        try:
            value = self._given[name]
        except LookupError:
            text = f"You did not supply a value for binding parameter :{name}."
            raise sqlite3.ProgrammingError(text) from None
        try:
            return _adapted(value, f":{name}")
        except Exception as error:
            if is_own(error):
                raise
            raise AdapterError(error) from None

    def __iter__(self) -> Iterator[str]:
        return iter(self._given)

    def __len__(self) -> int:
        return len(self._given)


def bindings(parameters: Any) -> Any:
    """The parameters of a statement, for apsw."""
    if isinstance(parameters, Mapping):
        return _Named(parameters)
    if not hasattr(parameters, "__getitem__"):
        raise sqlite3.ProgrammingError("parameters are of unsupported type")
    return [_adapted(value, place) for place, value in enumerate(parameters, 1)]


def guarded(
    function: Callable[..., Any], what: str, kind: type[Exception] = sqlite3.OperationalError
) -> Callable[..., Any]:
    """A function of the program, for SQLite. Its errors become errors of this kind."""

    def call(*arguments: Any) -> Any:
        try:
            return _plain(function(*arguments))
        except Exception as error:
            if is_own(error):
                raise
            raise kind(f"user-defined {what}") from error

    return call


def collation(compare: Callable[[str, str], int]) -> Callable[[str, str], int]:
    """A collation of the program, for apsw, which accepts only results of 32 bits."""

    def sign(first: str, second: str) -> int:
        return max(-1, min(operator.index(compare(first, second)), 1))

    return guarded(sign, "collation raised exception", CollationError)


def names_of(columns: Columns, detect_types: int) -> tuple[str, ...]:
    """The names of the columns, without the types that PARSE_COLNAMES reads."""
    if detect_types & sqlite3.PARSE_COLNAMES:
        return tuple(re.split(r" ?\[", name)[0] for name, _ in columns)
    return tuple(name for name, _ in columns)


def _converter(name: str, declared: str | None, detect_types: int) -> Callable[[bytes], Any] | None:
    found = None
    if detect_types & sqlite3.PARSE_COLNAMES and (named := _TYPE_IN_NAME.search(name)):
        found = sqlite3.converters.get(named.group(1).upper())
    if found is None and detect_types & sqlite3.PARSE_DECLTYPES and declared:
        found = sqlite3.converters.get(_DECLARED.split(declared)[0].upper())
    return found


def converted(
    rows: list[Any], columns: Columns, detect_types: int, text_factory: Callable[[bytes], Any]
) -> Iterator[Any]:
    """The rows after the registered converters and the `text_factory`."""
    if not (rows and (detect_types or text_factory is not str)):
        return iter(rows)
    converters = [_converter(name, declared, detect_types) for name, declared in columns]
    if text_factory is str and not any(converters):
        return iter(rows)

    def convert(value: Any, converter: Callable[[bytes], Any] | None) -> Any:
        try:
            if converter is not None:
                if value is None or (isinstance(value, str | bytes) and not value):
                    return None
                return converter(value if isinstance(value, bytes) else str(value).encode())
            if text_factory is not str and isinstance(value, str):
                return text_factory(value.encode())
        except StopIteration as error:
            # `map` would take it for the end of the row.
            raise RuntimeError("a converter or the text_factory raised StopIteration") from error
        return value

    def convert_row(row: Any) -> tuple[Any, ...]:
        return tuple(map(convert, row, converters))

    # A generator would end with the first error of a converter.
    return map(convert_row, rows)


def row_maker(factory: Any, cursor: object, names: tuple[str, ...]) -> Callable[[Any], Any]:
    """The function that applies a `row_factory` to a row."""
    if isinstance(factory, type) and issubclass(factory, sqlite3.Row):
        return functools.partial(factory, _described(names))

    def make(row: Any) -> Any:
        try:
            return factory(cursor, row)
        except StopIteration as error:
            # The cursor would take it for the end of the rows.
            raise RuntimeError("the row_factory raised StopIteration") from error

    return make


@functools.lru_cache(256)
def _described(names: tuple[str, ...]) -> sqlite3.Cursor:
    """A cursor of sqlite3 with these columns. Row accepts no other kind."""
    columns = ", ".join('0 AS "{}"'.format(name.replace('"', '""')) for name in names)
    with contextlib.closing(sqlite3.connect(":memory:")) as connection:
        return connection.execute(f"SELECT {columns} WHERE 0")

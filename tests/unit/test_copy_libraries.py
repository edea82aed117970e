"""Copies libraries between which functions have moved."""

from typing import Any

import redis

import quoit
from quoit.client import store
from quoit.copying.copier import _write_libraries
from quoit.copying.errors import Refused
from quoit.copying.value import Value


def _library(name: str, functions: str) -> bytes:
    lines = [
        f"redis.register_function('{one}', function() return '{name}' end)" for one in functions
    ]
    return "\n".join([f"#!lua name={name}", *lines]).encode()


def _replace(old: dict[str, str], new: dict[str, str]) -> tuple[list[bytes], list[bytes]]:
    """Returns the libraries that were refused, and those that have the functions x and y afterwards."""
    db = quoit.connect("memory:copied-libraries")

    class Target:
        def call(self, number: int, *words: Any) -> Any:
            try:
                return db.execute_command(*words)
            except redis.ResponseError as error:
                raise Refused(str(error)) from None

    try:
        for name in old:
            db.function_load(_library(name, old[name]))
        values = {name.encode(): Value(b"string", _library(name, new[name])) for name in new}
        return list(_write_libraries(Target(), values)), [db.fcall(one, 0) for one in "xy"]
    finally:
        store.forget("copied-libraries")


def test_functions_may_move_to_libraries_that_are_written_earlier() -> None:
    old, new = {"a": "a", "b": "x", "c": "y"}, {"a": "x", "b": "y", "c": "c"}
    assert _replace(old, new) == ([], [b"a", b"b"])


def test_libraries_that_have_exchanged_functions_stay_as_they_are() -> None:
    assert _replace({"a": "x", "b": "y"}, {"a": "y", "b": "x"}) == ([b"a", b"b"], [b"a", b"b"])

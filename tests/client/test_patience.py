"""How long a client lets a blocking command wait."""

import enum
import math

import pytest

from quoit.client.patience import seconds, seconds_of_pipeline


@pytest.mark.parametrize(
    ("words", "found"),
    [
        (("GET", "a"), 0),
        (("BLPOP", "a", "b", 5), 5),
        (("blpop", "a", "0"), math.inf),
        ((b"BLMPOP", b"1.5", 1, "a", "LEFT"), 1.5),
        (("Blpop", "a", 5), 5),
        (("BLPOP a 0",), math.inf),
        ((b"xread block 500", "STREAMS", "s", "$"), 0.5),
        (("BLPOP", "a", "x"), 0),
        (("BLPOP", "a", -20), 0),
        (("BLPOP", "a", "nan"), 0),
        (("BLPOP", "a", 1e12), math.inf),
        (("XREAD", "COUNT", 1, "BLOCK", 500, "STREAMS", "s", "$"), 0.5),
        (("XREAD", b"STREAMS", "block", 0), 0),
        (("XREADGROUP", "GROUP", "block", "c", "BLOCK", 500, "STREAMS", "s", ">"), 0.5),
        (("XREAD", "BLOCK"), 0),
        (("SQL.BEGIN", "a", 7, b"12345678", "WAIT", 250), 0.25),
        (("SQL.BEGIN", "a", 7, b"12345678", "WAIT", 0), 0),
        (("SQL.BEGIN", "a", 7, b"12345678"), 0),
    ],
)
def test_the_time_of_a_command(words: tuple[object, ...], found: float) -> None:
    assert seconds(words) == found


def test_an_option_counts_as_the_text_that_is_sent() -> None:
    option = enum.Enum("option", {"WAIT": "block"}, type=str)
    for word in (option.WAIT, bytearray(b"BLOCK"), memoryview(b"BLOCK")):
        assert seconds(("XREAD", word, 500, "STREAMS", "s", "$")) == 0.5


@pytest.mark.parametrize(
    ("commands", "found"),
    [
        (["GET a", "Blpop a 5", "BLPOP b 2"], 7),
        (["multi", "BLPOP a 5", "exec"], 0),
        (["MULTI", "INCR n", "EXEC", "BLPOP a 5"], 5),
    ],
)
def test_the_time_of_a_pipeline(commands: list[str], found: float) -> None:
    assert seconds_of_pipeline(commands, [(one,) for one in commands]) == found

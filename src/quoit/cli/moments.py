"""Converts between the moments of backups and the times that people read and type."""

import re
import time
from datetime import UTC, datetime, timedelta

from quoit.cli import shared
from quoit.cli.progress import say
from quoit.cli.shared import fail

__all__ = ["local_time", "parse_moment"]

_EPOCH = datetime.fromtimestamp(0, UTC)
_MICROSECOND = timedelta(microseconds=1)
_MOMENT_DIGITS = 16
"""A number with fewer digits is before 2002, so the user has probably meant seconds or milliseconds."""
_TIME_OF_DAY = re.compile(r"\d\d?:\d\d(:\d\d(\.\d+)?)? ?(Z|[+-]\d\d:\d\d)?")
_YESTERDAY = re.compile(rf"(?i:yesterday)( (?P<clock>{_TIME_OF_DAY.pattern}))?")
_CLEAR_TIME = re.compile(
    r"""
    \d{4}-?\d\d-?\d\d
    (
        [^+\d]
        (?! \d\d-\d+$ | \d{4}-\d\d$ )  # These may end in minutes or seconds instead of an offset.
        \d\d (:?\d\d (:?\d\d ([.,]\d+)? )? )?
        ( [ ]? (Z | (\+\d\d | -0\d | -1[0-2]) (:?\d\d)? ) )?
    )?
    """,
    re.VERBOSE,
)
"""The times that need no warning. Python accepts many more, but reads 1015-10 as 10:15 in the zone -10:00,
10.15 as 10:00:00.15, 130Z as 13:00, and the zone of a date as a time. It takes even a digit for the
separator, so 20261217101530Z is 01:53."""


def local_time(moment: int) -> str:
    """A moment as a local time, from which `--at` gets the same moment again."""
    return (_EPOCH + moment * _MICROSECOND).astimezone().isoformat(" ", "microseconds")


def _moment_of(given: datetime) -> int:
    """The moment of a time, which is local unless it has an offset. Warns if the clocks repeat or skip it."""
    meant, other = given.astimezone(), given.replace(fold=1).astimezone()
    moment = (meant - _EPOCH) // _MICROSECOND
    if meant != other:
        say(
            f"quoit: warning: the clocks change at that time, and --at takes it as {local_time(moment)}; "
            f'for the other reading, write --at "{other}"'
        )
    return moment


def _recent_moment(text: str, days_ago: int) -> int:
    """The time of day in `text`, so many days before the present day in its zone. Today's time may be still
    to come: yesterday's would restore data that are a day too old if the user has mistaken the zone."""
    hour, _, rest = text.partition(":")
    clock = datetime.fromisoformat(f"1970-01-01 {hour:0>2}:{rest}")
    days_ago -= clock.day - 1  # Since 3.14, Python reads 24:00 as the start of the next day.
    day = datetime.fromtimestamp(time.time(), clock.tzinfo).date() - timedelta(days_ago)
    return _moment_of(datetime.combine(day, clock.timetz()))


def parse_moment(text: str, as_json: bool) -> int:
    """The moment that the value of `--at` means. Ends the command if it is no time."""
    try:
        if text.isdecimal() and len(text) > len("YYYYMMDD"):
            if len(text) < _MOMENT_DIGITS:
                say(
                    "quoit: warning: --at takes a number as microseconds since 1970, "
                    f"so it means {local_time(int(text))}"
                )
            return int(text)
        if _TIME_OF_DAY.fullmatch(text):
            moment = _recent_moment(text, days_ago=0)
            say(f"quoit: --at {text} has no date, so it means today: {local_time(moment)}")
            return moment
        if found := _YESTERDAY.fullmatch(text):
            now = time.strftime("%H:%M:%S", time.localtime(time.time()))
            moment = _recent_moment(found["clock"] or now, days_ago=1)
            say(f"quoit: --at {text} means {local_time(moment)}")
            return moment
        moment = _moment_of(datetime.fromisoformat(text))
        if not _CLEAR_TIME.fullmatch(text):
            say(
                f"quoit: warning: --at {text} means {local_time(moment)}; "
                'for another time, write it as in --at "2026-12-17 10:15:30"'
            )
        return moment
    except (ValueError, OverflowError):
        hint = 'write it as in --at 10:15 (today), --at "2026-12-17 10:15" or --at 2026-12-17T09:15:30Z'
        fail(shared.USAGE, "USAGE", f"{text!r} is not a time", hint, as_json=as_json)

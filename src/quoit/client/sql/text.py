"""The little that the driver has to understand of SQL: where statements end, and what kind they are."""

import re
from collections.abc import Iterator

import apsw

__all__ = [
    "creates_temporary",
    "is_busy_timeout",
    "keyword",
    "name_in",
    "pragma_in",
    "savepoint_in",
    "split",
    "stripped",
    "words",
]

_COMMENT = r"--[^\n]*|/\*.*?(?:\*/|\Z)"
_QUOTED = r"""(?:'[^']*')+|(?:"[^"]*")+|(?:`[^`]*`)+|\[[^\]]*\]"""
_WORD = r"(?!\ufeff)[\w$\x80-\U0010ffff]+"
_NOTHING = re.compile(rf"(?:[ \t\r\n\f;\ufeff]|{_COMMENT})*+", re.DOTALL)
_MARKS = re.compile(r"(?<![\w$\x80-\U0010ffff])\ufeff+")
_KEYWORD = re.compile("[A-Za-z]*")
_TOKEN = re.compile(rf"{_COMMENT}|({_QUOTED}|{_WORD})", re.DOTALL)
_SEMICOLON = re.compile(rf"{_COMMENT}|{_QUOTED}|(;)", re.DOTALL)
_BEFORE_NAME = frozenset(b"create unique virtual table index view trigger if not exists".split())
_BEFORE_PRAGMA_NAME = frozenset(b"explain query plan pragma main temp".split())


def stripped(sql: str) -> str:
    """`sql` from its first statement on."""
    found = _NOTHING.match(sql)
    return sql[found.end() :] if found else sql


def keyword(sql: str) -> str:
    """The first word of a statement, in upper case."""
    found = _KEYWORD.match(stripped(sql))
    return found.group().upper() if found else ""


def words(sql: str) -> list[str]:
    """The words and quoted names of a statement."""
    return [word for word in _TOKEN.findall(sql) if word]


def creates_temporary(sql: str) -> bool:
    """Whether a CREATE has the keyword TEMP, or a name that begins with `temp`, like `temp.t`."""
    others = (name for name in map(name_in, words(sql)) if name not in _BEFORE_NAME)
    return next(others, None) in (b"temp", b"temporary")


def pragma_in(sql: str) -> bytes:
    """The word after PRAGMA, which is its name unless it has a schema."""
    return b"".join(map(name_in, words(sql)[1:2]))


def is_busy_timeout(sql: str) -> bool:
    """Whether a PRAGMA or an EXPLAIN reads or sets the busy timeout. SQLite sets it even under EXPLAIN."""
    others = (name for name in map(name_in, words(sql)) if name not in _BEFORE_PRAGMA_NAME)
    return next(others, None) == b"busy_timeout"


def savepoint_in(sql: str) -> bytes:
    """The name in SAVEPOINT, RELEASE or ROLLBACK TO."""
    return name_in(words(sql)[-1])


def name_in(word: str) -> bytes:
    """A word without its quotes. Names that SQLite takes for the same are equal."""
    name = word
    if name[0] == "[":
        name = name[1:-1]
    elif name[0] in "'\"`":
        name = name[1:-1].replace(name[0] * 2, name[0])
    return name.encode().lower()


def split(script: str) -> Iterator[str]:
    """The statements of a script."""
    start = 0
    for found in _SEMICOLON.finditer(script):
        if found.group(1) and _is_complete(statement := script[start : found.end()]):
            yield statement
            start = found.end()
    yield script[start:]


def _is_complete(statement: str) -> bool:
    """Whether the last semicolon is outside the body of a trigger. Unlike SQLite's parser, its check for that
    takes a byte order mark for a letter."""
    return apsw.complete(_MARKS.sub(" ", statement) if "\ufeff" in statement else statement)

"""The shell of `quoit sql`. It is that of apsw, but statements run through quoit's driver.

apsw's shell works on a database in memory, which only holds each result while it is printed. So all formats
of `.mode` work. Commands that would see only this database are left out."""

import re
import sqlite3
import sys
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from typing import Any

import apsw
import redis
from apsw.shell import Shell

from quoit.client.sql import text
from quoit.client.sql.connection import Connection
from quoit.runtime.paths import expanded

__all__ = ["SqlShell"]

_COMMAND = "command_"
_WIDTH_MIN = 10
_WIDTH_MAX = 80
"""In `.mode column`, a longer value shifts the rest of its own row, instead of widening all rows."""
_READS_MAX = 50
"""How deeply `.read` may nest. Much deeper, Python's own limit could end a statement in its commit."""
_OFFERED = frozenset((
    "bail", "colour", "echo", "encoding", "exit", "header", "headers", "help", "indices", "mode", "nullvalue",
    "output", "print", "prompt", "quit", "read", "schema", "separator", "tables", "width",
))  # fmt: skip
_BARE_ESCAPE = re.compile(r"""'[^']*'|"(?:\\.|[^"\\])*"|(\\)[nrt]|\\.""")
"""Group 1 is the backslash of a tab or a line break outside quotes."""
_OPENING = re.compile(r"""--|/\*|['"`\[]""")
_CLOSING = {"/*": "*/", "[": "]"}
_MARKS = re.compile(r"(?:(?<![^; \t\r\f])|(?<=\*/))(\ufeff+)")
"""Byte order marks where a file may begin after `cat` has joined several. An empty file may have one, too."""
_OWN_OBJECTS = "from sqlite_master where name not like 'sqlite\\_%' escape '\\' and tbl_name like ?"
_OF_SHADOW = (
    "tbl_name collate nocase in (select name from temp.pragma_table_list where type = 'shadow' "
    # FTS4 reads the columns of an external content table, so that stays in its place. `_` matches a quote.
    "and name collate nocase not in "
    "(select name || '_content' from sqlite_master, (select '' as mark union select '_') "
    "where replace(sql, ' ', '') like "
    "replace('CREATE VIRTUAL %content=' || mark || replace(name, '''', '%') || '_content%', ' ', '')))"
)
"""Whether an object is a shadow table, or an index or trigger of one. SQLite goes by the name alone, so the
user may have created that table."""
_CREATION = (
    f"iif(type = 'table' and {_OF_SHADOW}, "
    "'CREATE TABLE IF NOT EXISTS' || substr(sql, length('CREATE TABLE ')), sql)"
)
"""The statement for an object. A virtual table creates its shadow tables by itself."""
_NAMES = (
    "select name from sqlite_master union select c.name from sqlite_master t, pragma_table_info(t.name) c "
    "where t.type = 'table'"
)


class SqlShell(Shell):
    """A shell for a connection that begins no transactions by itself.

    _fitting_widths  in `.mode column`, the widths for the result that is being printed
    _closing         what ends the quote or comment that a script's latest line has left open, or ""
    _lines           what a script has given so far of its latest statement
    _reads           how many files `.read` is running
    _has_arguments   the statements come from arguments, and not from standard input
    """

    widths: list[int]

    def __init__(self, connection: Connection, name: str) -> None:
        self.connection = connection
        super().__init__(db=apsw.Connection(":memory:"))
        self.dbfilename = name  # type: ignore[assignment]
        self.prompt = f"{name}> "
        self.history_file = "~/.quoit_sql_history"
        self._ends = False
        self._closing = ""
        self._lines: list[str] = []
        self._fitting_widths: list[int] = []
        self._reads = 0
        self._has_arguments = False

    def run(self, given: list[str]) -> None:
        """Run these statements and commands, or else those of standard input."""
        self._has_arguments = bool(given)
        try:
            for statements in given:
                self.process_complete_line(statements)  # type: ignore[no-untyped-call]
            if not given:
                self._run_standard_input()
        finally:
            # This closes the file of `.output`, whose buffer would be lost at the end of the process.
            with suppress(BrokenPipeError):  # It is no failure if the reader is done.
                self.command_output(["stdout"])

    def _run_standard_input(self) -> None:
        try:
            self.cmdloop(f"{self.dbfilename}: .help lists the commands\n")  # type: ignore[no-untyped-call]
        except OSError as error:
            if self.bail or not self.interactive:
                raise
            # Without `bail`, the loop handles its own errors. This one comes from saving the history at
            # the end, for example in a container without a writable home directory.
            if isinstance(error.__context__, SystemExit):
                raise error.__context__ from None

    def handle_interrupt(self) -> None:
        """Ctrl-C ends the arguments. After `.bail off` on a terminal, apsw would go on with the next one."""
        if self._has_arguments:
            self.bail = True
        super().handle_interrupt()  # type: ignore[no-untyped-call]

    def get_complete_line(self) -> str | None:
        """The next statement or command, or None at the end."""
        self._lines = []
        try:
            line: str | None = super().get_complete_line()  # type: ignore[no-untyped-call]
        except OSError:
            # apsw flushes the output before it reads. With a full disk or a closed pipe, it would report
            # the same error for ever.
            self.bail = True
            raise
        except ValueError as error:  # Invalid bytes, or a null character.
            # The script could go on inside a trigger or a text, and run that. An error ends `.read` anyway.
            # After a failure to decode, Python drops some kilobytes, which may end anywhere.
            is_torn = isinstance(error, UnicodeDecodeError) or not _is_whole(self._lines)
            if is_torn and self.stdin is sys.stdin and not self.interactive:
                self.bail = True
            raise
        return line

    def get_line(self, prompt: str = "") -> str | None:
        """The next line, or None at the end. As in `sqlite3`, a script may begin with a byte order mark, and
        its last statement needs no semicolon."""
        line: str | None = super().get_line(prompt)  # type: ignore[no-untyped-call]
        if self.interactive:
            return line
        if line is not None:
            self._ends = False
            if self._lines:
                line = self._up_to_an_end(line)
            else:
                line = _without_marks(line, "")
                self._closing = _closing_after(line, "")
            self._lines.append(line)
            return line
        # If a semicolon does not complete the statement, the next call ends it with an error.
        self._ends = prompt == self.moreprompt and not self._ends
        return ";" if self._ends else None

    def _up_to_an_end(self, line: str) -> str:
        """`line` and the next ones, up to one that may complete the statement. apsw scans the whole statement
        after each call of `get_line`, which would take minutes for an INSERT with a line for each row, or for
        a text with a semicolon in each line."""
        lines = [line]
        while True:
            lines[-1] = _without_marks(lines[-1], self._closing)
            self._closing = _closing_after(lines[-1], self._closing)
            if not self._closing and (";" in lines[-1] or "*/" in lines[-1]):
                break
            more = super().get_line()  # type: ignore[no-untyped-call]
            if more is None:
                self.input_line_number -= 1  # The next call counts the end again.
                break
            lines.append(more)
        return "\n".join(lines)

    def __dir__(self) -> list[str]:
        # `.help` and completion find the commands here.
        return [
            name
            for name in super().__dir__()
            if not name.startswith(_COMMAND) or name.removeprefix(_COMMAND) in _OFFERED
        ]

    def process_command(self, command: str) -> None:
        """Run a line that begins with a dot."""
        name = "".join(command[1:].split()[:1])
        if name not in _OFFERED:
            raise self.Error(
                f"there is no command .{name}; .help lists them; `quoit sql import` and `export` move files"
            )
        if name in ("nullvalue", "print", "prompt", "separator"):
            # apsw drops a single backslash when it splits the words, so a tab would become the letter t.
            command = _BARE_ESCAPE.sub(r"\1\g<0>", command)
        super().process_command(command)  # type: ignore[no-untyped-call]

    def set_encoding(self, enc: str) -> None:
        """Choose the encoding of later files. apsw accepts any codec, even `hex`, with which `.output` would
        empty its file and then fail."""
        before = getattr(self, "encoding", None)
        super().set_encoding(enc)  # type: ignore[no-untyped-call]
        name = enc.partition(":")[0]
        try:
            "".encode(name)
        except (LookupError, UnicodeError):
            self.encoding = before  # type: ignore[assignment]
            raise self.Error(
                f"{name} is not an encoding for text; choose one such as utf8"
            ) from None

    def process_sql(self, sql: str, bindings: Any = None, *_: Any, **__: Any) -> None:
        """Run statements and print their rows."""
        for statement in text.split(sql):
            if text.stripped(statement):
                if self.echo:
                    self.write(self.stderr, statement.strip() + "\n")  # type: ignore[no-untyped-call]
                cursor = self.connection.execute(statement, bindings or ())
                if cursor.description:
                    self._print([column[0] for column in cursor.description], cursor.fetchall())

    def complete_sql(self, line: str, token: str, beg: int, end: int) -> list[str]:
        """The keywords, and the names in the database, that begin with `token`."""
        words = {word.upper() if token.isupper() else word.lower() for word in apsw.keywords}
        with suppress(sqlite3.Error, redis.RedisError):
            words.update(name for (name,) in self.connection.execute(_NAMES))
        return sorted(word for word in words if word.lower().startswith(token.lower()))

    def output_csv(self, header: bool, line: Sequence[Any]) -> None:
        """Items with commas between them, and in double quotes where needed. A later .separator replaces
        the comma."""
        if self.separator in (",", "\t"):
            super().output_csv(header, line)  # type: ignore[no-untyped-call]
        elif self.header or not header:
            # With other separators, apsw quotes nothing, and fails at a value that contains one.
            fields = [_csv_field(self._text(value), self.separator) for value in line]
            # A reader would skip an empty line.
            self.stdout.write((self.separator.join(fields) or '""') + "\n")

    def output_column(self, header: bool, line: Sequence[Any]) -> None:
        """Items in columns that are padded with spaces. They are cut only if .width has set a width."""
        # apsw would cut all other values after ten characters, even numbers.
        chosen, shown = self.widths, list(line)
        widths = list(self._fitting_widths)
        for place, width in enumerate(chosen[: len(line)]):
            widths[place] = width or widths[place]
            if 0 < abs(width) < len(value := self._text(line[place])):
                shown[place] = value[: abs(width)]
        try:
            self.widths, self.truncate = widths, False
            super().output_column(header, shown)  # type: ignore[no-untyped-call]
        finally:
            self.widths = chosen

    output_columns = output_column

    def _fitting_width(self, name: str, values: Iterable[object]) -> int:
        longest = max((len(self._text(value)) for value in values), default=0)
        return max(_WIDTH_MIN, len(name), min(longest, _WIDTH_MAX))

    def _text(self, value: object) -> str:
        return str(self._fmt_text_col(value))  # type: ignore[no-untyped-call]

    def _fmt_json_value(self, v: object) -> str:
        # apsw breaks the Base64 of a BLOB into lines, which JSON does not allow in a string.
        return str(super()._fmt_json_value(v)).replace("\n", "")  # type: ignore[no-untyped-call]

    def _print(self, names: list[str], rows: list[Any]) -> None:
        if self.output == self.output_column:
            self._fitting_widths = list(map(self._fitting_width, names, zip(*rows, strict=True)))
        columns = [f"c{place}" for place in range(len(names))]
        quoted = map(_quoted, names)
        shown = ", ".join(f"{one} as {name}" for one, name in zip(columns, quoted, strict=True))
        self.db.execute(f"drop table if exists result; create table result({', '.join(columns)})")
        self.db.executemany(f"insert into result values ({', '.join('?' * len(names))})", rows)
        super().process_sql(f"select {shown} from result", internal=True)

    def _list(
        self, column: str, condition: str, patterns: list[str], shown: Callable[[str], str] = str
    ) -> None:
        for pattern in patterns or ["%"]:
            query = f"select {column} {_OWN_OBJECTS} and {condition}"
            for (line,) in self.connection.execute(query, (pattern,)):
                self.write(self.stdout, shown(line) + "\n")  # type: ignore[no-untyped-call]

    def command_read(self, cmd: list[str]) -> None:
        """read FILE: Runs the statements and commands in a file"""
        if self._reads >= _READS_MAX:
            raise self.Error(
                f".read cannot nest more than {_READS_MAX} files, and the earlier statements have run; "
                "check whether a file reads itself"
            )
        self._reads += 1
        try:
            super().command_read([expanded(one) for one in cmd])  # type: ignore[no-untyped-call]
        finally:
            self._reads -= 1

    def command_output(self, cmd: list[str]) -> None:
        """output FILE: Writes results to a file, or with `stdout` to the screen again"""
        super().command_output([expanded(one) for one in cmd])  # type: ignore[no-untyped-call]

    def command_tables(self, cmd: list[str]) -> None:
        """tables ?PATTERN?: Lists the tables and views, or those that match a pattern of LIKE"""
        self._list("name", "type in ('table', 'view') order by name", cmd)

    def command_indices(self, cmd: list[str]) -> None:
        """indices ?TABLE?: Lists the indexes, or those of a table"""
        self._list("name", "type = 'index' order by name", cmd)

    def command_schema(self, cmd: list[str]) -> None:
        """schema ?TABLE?: Shows the statements that create the database, or a table"""
        # VACUUM moves a virtual table behind its shadow tables, but it has to be created first.
        self._list(_CREATION, f"sql is not null order by {_OF_SHADOW}, rowid", cmd, _with_semicolon)


def _closing_after(line: str, closing: str) -> str:
    """What ends the quote or comment that is open after `line`, or "". `closing` is the same before it."""
    at = 0
    while (at := line.find(closing, at)) >= 0:
        found = _OPENING.search(line, at + len(closing))
        if found is None or found[0] == "--":
            return ""
        closing, at = _CLOSING.get(found[0], found[0]), found.end()
    return closing


def _without_marks(line: str, closing: str) -> str:
    """`line` without the byte order marks of joined files. apsw would take one for a letter, overlook a
    CREATE TRIGGER behind it, and end the statement inside the body. `closing` is as in `_closing_after`."""
    if "\ufeff" not in line:
        return line
    first, *others = _MARKS.split(line)
    parts = [first]
    for marks, part in zip(others[::2], others[1::2], strict=True):
        closing = _closing_after(parts[-1], closing)
        parts += [marks if closing else "", part]
    return "".join(parts)


def _is_whole(lines: list[str]) -> bool:
    """Whether these lines end between two statements. They may have characters that apsw refuses."""
    sql = "\n".join(lines).encode(errors="replace").decode().replace("\0", " ")
    return apsw.incomplete(sql + "\n").status in (apsw.SQLITE_OK, apsw.SQLITE_EMPTY)


def _csv_field(value: str, separator: str) -> str:
    return _quoted(value) if any(one in value for one in f'"\r\n{separator}') else value


def _quoted(value: str) -> str:
    return '"' + value.replace('"', '""') + '"'


def _with_semicolon(sql: str) -> str:
    """A complete statement. SQLite keeps a comment at the end of a view or an index, which must end first."""
    return sql + next((end for end in (";", "\n;", "*/;") if apsw.complete(sql + end)), ";")

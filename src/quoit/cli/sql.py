"""`quoit sql` opens a shell on a SQLite database in a store, and imports and exports such databases."""

import errno
import os
import re
import secrets
import sqlite3
import struct
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import IO, Annotated, NoReturn

import redis
import typer

from quoit.backup.place import sync
from quoit.cli.clients import as_typed
from quoit.cli.cluster_client import size
from quoit.cli.interruption import interruptible
from quoit.cli.progress import say, showing
from quoit.cli.server import DEFAULT_URL, AsJson, Server, Url
from quoit.cli.shared import (
    CONFLICT,
    FAILED,
    NOT_FOUND,
    USAGE,
    fail,
    new_app,
    print_json,
    run_app,
    warn_if_address,
)
from quoit.cli.sqlite_file import MAGIC, Unsuitable, steady
from quoit.client.errors import OutcomeUnknown
from quoit.client.sql.transfer import ANY_VERSION, PIECE_BYTES, download, upload
from quoit.runtime.paths import exists, expanded, is_file, status_of

__all__ = ["main"]

app = new_app(
    "Use the SQLite databases in a store. Example: quoit sql import shop shop.db", group=True
)

Name = Annotated[str, typer.Argument(help="The key of the database.")]
_REPLACE = "--replace overwrites it"
_ACL = "system.posix_acl_access"
_ACL_ENTRY = struct.Struct("<HHI")
"""A tag, the rights, and a user or group. The entries follow a version of four bytes."""
_ACL_GROUP_OBJ = 4
"""The tag of the entry for the file's own group."""
_USE_URL = "--url names the store"
_DRAFT_LETTERS = 60
"""A draft keeps so much of a name. Even with four bytes for each letter, it then fits into 255 bytes."""
_COMMANDS = ("shell", "import", "export")
_NOT_SQL = re.compile(
    r"(?!(?:alter|analyze|attach|begin|commit|create|delete|detach|drop|end|explain|insert|pragma|reindex"
    r"|release|replace|rollback|savepoint|select|update|vacuum|values|with)\b)[\w{]\S*",
    re.IGNORECASE,
)
"""A word that the shell cannot run, because no statement of SQLite begins like it."""


@app.command()
def shell(
    name: Name,
    sql: Annotated[
        list[str] | None, typer.Argument(help="Run these statements, instead of reading some.")
    ] = None,
    url: Url = DEFAULT_URL,
) -> None:
    """Run SQL on a database. The first commit creates it. `quoit sql NAME` does the same."""
    try:
        from quoit.cli.sql_shell import SqlShell
        from quoit.client.sql.connection import connect
    except ModuleNotFoundError as error:
        if error.name != "apsw":
            raise
        fail(FAILED, "FAILED", "the shell needs the package apsw", 'pip install "apsw>=3.55"')
    warn_if_address(name, "a database", _USE_URL)
    server = Server(url, False, careful=True)
    server.warn_if_new()
    server.call("SQL.PULL", name, 0)
    try:
        connection = connect(server.client, name, isolation_level=None)
    except ValueError as error:
        fail(USAGE, "USAGE", str(error))
    with closing(connection):
        lines = SqlShell(connection, name)
        # A script must not go on after an error, and perhaps commit half of a transaction.
        lines.bail = bool(sql) or not lines.interactive
        try:
            lines.run(sql or [])
        except SystemExit as end:  # from `.quit` or `.exit`
            if not isinstance(end.code, int | None):  # `sys.exit(MESSAGE)` in a file of `.read`
                fail(FAILED, "FAILED", str(end.code))
            if end.code:
                # The operating system keeps only the lowest byte, so 256 would look like a success.
                raise typer.Exit(end.code % 256 or FAILED) from None
        except (sqlite3.Error, redis.RedisError, SqlShell.Error, OSError, ValueError) as error:
            if sql:
                fail(FAILED, "FAILED", str(error))
            raise typer.Exit(FAILED) from None  # The shell has printed it.
        if connection.in_transaction:
            try:
                # This cannot succeed, but its error tells whether a COMMIT has got no answer.
                connection.execute("BEGIN")
            except OutcomeUnknown as error:
                fail(FAILED, "MAYBE_APPLIED", str(error))
            except sqlite3.Error:
                fail(FAILED, "FAILED", "the last transaction has no COMMIT, and was rolled back")


@app.command(name="import")
def import_(
    name: Name,
    file: Annotated[Path, typer.Argument(help="A SQLite file.")],
    replace: Annotated[bool, typer.Option("--replace", help="Overwrite the database.")] = False,
    url: Url = DEFAULT_URL,
    json: AsJson = False,
) -> None:
    """Store a SQLite file as a database. It appears at one moment, when all of it has arrived."""
    file = Path(expanded(str(file)))
    warn_if_address(name, "a database", _USE_URL)
    if not name:
        say(
            "quoit: warning: NAME is empty, so neither the shell nor a program can open this database"
        )
    server = Server(url, json, careful=True)
    server.warn_if_new()
    exists = f"the key {name!r} exists already; nothing was changed"
    # This also refuses a key of another type before anything is sent.
    if server.call("SQL.PULL", name, 0)[0] and not replace:
        fail(CONFLICT, "CONFLICT", exists, _REPLACE, as_json=json)
    try:
        with (
            interruptible(),
            steady(file) as source,
            server.failing(),
            showing("importing", quiet=json) as show,
        ):
            length = os.fstat(source.fileno()).st_size
            pieces = iter(partial(source.read, PIECE_BYTES), b"")
            version = upload(
                server.client, as_typed(name), ANY_VERSION if replace else 0, pieces,
                lambda done: show(done / length, done),
            )  # fmt: skip
    except (Unsuitable, OSError) as error:
        code, kind = (USAGE, "USAGE") if isinstance(error, Unsuitable) else (FAILED, "FAILED")
        fail(code, kind, f"cannot import {file}, nothing was changed: {error}", as_json=json)
    if version is None:
        fail(CONFLICT, "CONFLICT", exists, _REPLACE, as_json=json)
    _report("Imported", name, file, length, json)


@app.command()
def export(
    name: Name,
    file: Annotated[Path, typer.Argument(help="The SQLite file to write.")],
    replace: Annotated[bool, typer.Option("--replace", help="Overwrite the file.")] = False,
    url: Url = DEFAULT_URL,
    json: AsJson = False,
) -> None:
    """Write one snapshot of a database to a SQLite file, while others go on using it."""
    file = Path(expanded(str(file)))
    try:
        if file.is_symlink():
            # SQLite looks for the journal beside the file itself.
            file = Path(os.path.realpath(file))
        _check_target(file, replace, json)
    except OSError as error:
        _cannot_write(file, error, json)
    server = Server(url, json, careful=True)
    server.warn_if_new()
    missing = f"there is no database {name!r}"
    length = server.call("STRLEN", name)
    if length and server.call("GETRANGE", name, 0, len(MAGIC) - 1) != MAGIC:
        fail(NOT_FOUND, "NOT_FOUND", f"{missing}; the key holds another string", as_json=json)
    try:
        with interruptible(), _draft_of(file) as target:
            with target, server.failing(), showing("exporting", quiet=json) as show:

                def arrived(done: int) -> None:
                    show(done / max(length, done, 1), done)
                    # If all went to the disk at the end, a node on this machine would have to wait for that.
                    os.fdatasync(target.fileno())

                version = download(server.client, as_typed(name), target, arrived)
                target.flush()
                if replace:
                    _copy_rights(file, target.fileno())
                os.fsync(target.fileno())
            if not version:
                fail(NOT_FOUND, "NOT_FOUND", missing, as_json=json)
            _publish(Path(target.name), file, replace, json)
        _sync_names(file.parent)
    except OSError as error:
        _cannot_write(file, error, json)
    if os.path.exists(f"{file}-wal"):
        # An empty WAL is no reason to refuse, because read-only connections leave one behind.
        print(
            f"quoit: warning: {file}-wal exists; if a program has the old file open, its next write would "
            f"damage the new one; stop it, delete {file}-wal, and export again",
            file=sys.stderr,
        )
    _report("Exported", name, file, file.stat().st_size, json)


def _cannot_write(file: Path, error: OSError, json: bool) -> NoReturn:
    fail(FAILED, "FAILED", f"cannot write {file}: {error.strerror or error}", as_json=json)


def _check_target(file: Path, replace: bool, json: bool) -> None:
    if exists(file) and not is_file(file):
        fail(USAGE, "USAGE", f"{file} is not a plain file", as_json=json)
    if exists(file) and not replace:
        fail(CONFLICT, "CONFLICT", f"{file} exists already", _REPLACE, as_json=json)
    for journal in (Path(f"{file}-wal"), Path(f"{file}-journal")):
        if exists(journal) and journal.stat().st_size:
            message = f"{journal} exists, and SQLite would apply it to the new file"
            fail(CONFLICT, "CONFLICT", message, "choose another name", as_json=json)


@contextmanager
def _draft_of(file: Path) -> Iterator[IO[bytes]]:
    """A new file beside `file`, whose temporary name is removed at the end. Raises OSError.

    The owner of the directory can put a link in its place, so change it only through its descriptor."""
    path = file.with_name(f".{file.name[:_DRAFT_LETTERS]}.{secrets.token_hex(4)}")
    mode = 0o600 if exists(file) else 0o666
    with open(path, "xb", opener=partial(os.open, mode=mode)) as draft:
        try:
            yield draft
        finally:
            path.unlink(missing_ok=True)


def _copy_rights(file: Path, descriptor: int) -> None:
    """Give an open file the permissions, owner and group of `file`, if that exists. Raises OSError."""
    old = status_of(file)
    if old is None:
        return
    # Only root can set the owner, but each member of the group can set that.
    with suppress(OSError):
        os.fchown(descriptor, -1, old.st_gid)
    # Another group gets no more than everybody had.
    most = 0o7 if os.fstat(descriptor).st_gid == old.st_gid else old.st_mode & 0o7
    mode = old.st_mode & (0o707 | most << 3)
    if sys.platform == "linux":
        # The new file may have inherited readers from its directory.
        with suppress(OSError):
            os.removexattr(descriptor, _ACL)
        # Without the access control list, the group would get the rights of the users that it names.
        with suppress(OSError):
            os.setxattr(descriptor, _ACL, _with_group_limit(os.getxattr(file, _ACL), most))
            # The group's bits are now the limit for everybody in the list.
            mode = old.st_mode & 0o777
    os.fchmod(descriptor, mode)
    with suppress(OSError):
        os.fchown(descriptor, old.st_uid, -1)


def _with_group_limit(acl: bytes, most: int) -> bytes:
    """An access control list like `acl`, in which the file's own group has at most these rights."""
    return acl[:4] + b"".join(
        _ACL_ENTRY.pack(tag, rights & most if tag == _ACL_GROUP_OBJ else rights, who)
        for tag, rights, who in _ACL_ENTRY.iter_unpack(acl[4:])
    )


def _publish(complete: Path, file: Path, replace: bool, json: bool) -> None:
    """Give a download its name. Raises OSError."""
    # The file or a journal may have appeared during the download.
    _check_target(file, replace, json)
    if not replace:
        try:
            # Unlike a rename, this never overwrites a file.
            os.link(complete, file)
            return
        except OSError:
            # Unless the file has just appeared, the file system has no hard links.
            _check_target(file, replace, json)
    complete.replace(file)


def _sync_names(directory: Path) -> None:
    try:
        sync(directory)
    except OSError as error:
        # The user may only be allowed to write there, and some file systems cannot sync a directory.
        if error.errno not in (errno.EACCES, errno.EINVAL):
            raise


def _report(kind: str, name: str, file: Path, length: int, json: bool) -> None:
    if json:
        print_json(kind, {"name": name, "file": str(file), "bytes": length})
    else:
        source, target = (file, name) if kind == "Imported" else (name, file)
        print(f"{kind} {source} as {target} ({size(length)}).")


def _command_first(argv: list[str]) -> list[str]:
    """The words with a command at their start. After an option, the name of a command can also be that of a
    database for the shell. It is the command only if the next argument cannot be SQL."""
    end = argv.index("--") if "--" in argv else len(argv)
    arguments = [
        at for at in range(end) if not argv[at].startswith("-") and argv[at - 1 : at] != ["--url"]
    ]
    match arguments:
        case [at, after, *_] if argv[at] in _COMMANDS and _NOT_SQL.fullmatch(argv[after]):
            return [argv[at], *argv[:at], *argv[at + 1 :]]
    return ["shell", *argv]


def main(argv: list[str]) -> int:
    """Run the command and return its exit code."""
    if argv and argv[0] not in (*_COMMANDS, "-h", "--help"):
        argv = _command_first(argv)
    return run_app(app, argv, "sql")

"""The commands with which a client keeps a SQLite database in a string (collections/database.py).

SQLite runs in the client. These commands give it the pages of one version, and commit changed pages if nobody
else has written since. Version 0 means that the key does not exist. Writers take turns (writers.py)."""

from quoit.base import limits
from quoit.base.slots import slot_for
from quoit.data.collections.database import Database, pages_in
from quoit.data.commands.parse import integer_or_none
from quoit.data.errors import KEY_TOO_LONG, NO_SUCH_KEY, SYNTAX, CommandError, wrong_arity
from quoit.data.keys import physical_key
from quoit.data.record import CHUNK_BYTES
from quoit.data.scripts.contracts import Refused
from quoit.data.table import Context, command
from quoit.data.view import View
from quoit.data.writers import WAIT_MS_MAX, Writers
from quoit.wire import resp

__all__ = ["SQL_LEVEL"]

SQL_LEVEL = 9

_SENT_PAGES_MAX = 64
"""If no more pages have changed, SQL.PULL sends them along with their numbers."""
_ANY_VERSION = b"-1"
_INTEGER_MAX = (1 << 63) - 1
_LAST_PAGE = pages_in(limits.SQL_BYTES_MAX) - 1

_NO_LEVEL = "TRYAGAIN nodes may still run an older release; finish the upgrade first"
_SNAPSHOT = "SNAPSHOT the database has changed since this version; begin the transaction again"
_TOO_MANY = f"ERR more than {limits.SQL_PAGES_MAX} pages in one command, nothing was changed"
_SPANS = (
    "CROSSSLOT a transaction that writes a SQL database cannot use keys of other shards, nothing was "
    "changed; give all keys the hash tag of the database"
)
_OTHER_SLOT = (
    "CROSSSLOT SQL.SWAP needs two different keys of the same slot, nothing was changed; give them the same "
    "hash tag"
)


def _number(text: bytes, name: str, most: int = _INTEGER_MAX) -> int:
    value = integer_or_none(text)
    if value is None or not 0 <= value <= most:
        raise CommandError(f"ERR {name} must be an integer from 0 to {most}, nothing was changed")
    return value


def _owner(text: bytes) -> bytes:
    most = limits.SQL_OWNER_BYTES_MAX
    if len(text) > most:
        raise CommandError(f"ERR the owner is longer than {most} bytes, nothing was changed")
    return text


def _writers(context: Context) -> Writers:
    """The shard's writers. Raises an error if databases cannot be written here."""
    if context.writers is None:
        # The record would get another version when it returns to its shard (View.adopt). Like the
        # refusal of a contract, this ends the whole MULTI.
        raise Refused(_SPANS)
    if context.level < SQL_LEVEL:
        raise CommandError(_NO_LEVEL)
    return context.writers


def _news(database: Database, since: int, proto: int) -> bytes:
    numbers = database.changed_since(since)
    listed = resp.null(proto)
    pages: list[bytes] = []
    if numbers is not None:
        listed = resp.array([resp.integer(number) for number in numbers])
        if len(numbers) <= _SENT_PAGES_MAX:
            pages = database.read_pages(numbers)
    head = [resp.integer(database.version), resp.integer(len(database))]
    return resp.array([*head, listed, resp.bulk_array(pages)])


@command(
    "SQL.PULL",
    3,
    since="7.4.0",
    complexity="O(N) with N the number of changed pages",
    summary="Returns the version of a SQLite database, and what has changed since an earlier one.",
)
def pull(view: View, args: list[bytes], context: Context) -> bytes:
    """SQL.PULL key version: [version, length, numbers of the changed pages or null if they are not known,
    these pages if there are few]."""
    since = _number(args[2], "the version")
    return _news(Database(view, context.db, args[1]), since, context.proto)


@command(
    "SQL.READ",
    -4,
    since="7.4.0",
    complexity="O(N) with N the number of pages",
    summary="Returns pages of a SQLite database, unless they have changed since a version.",
)
def read(view: View, args: list[bytes], context: Context) -> bytes:
    """SQL.READ key version number [number ...]: the pages."""
    since = _number(args[2], "the version")
    if len(args) - 3 > limits.SQL_PAGES_MAX:
        raise CommandError(_TOO_MANY)
    numbers = [_number(text, "a page's number", _LAST_PAGE) for text in args[3:]]
    database = Database(view, context.db, args[1])
    changed = database.changed_since(since)
    if changed is None or not set(changed).isdisjoint(numbers):
        raise CommandError(_SNAPSHOT)
    return resp.bulk_array(database.read_pages(numbers))


def _wait_s(args: list[bytes]) -> float | None:
    """See Spec.waits."""
    if len(args) == 4:
        return None
    if len(args) != 6 or args[4].upper() != b"WAIT":
        raise CommandError(SYNTAX)
    return min(_number(args[5], "the time to wait"), WAIT_MS_MAX) / 1000 or None


@command(
    "SQL.BEGIN",
    -4,
    write=True,
    since="7.4.0",
    flags=("blocking", "noscript"),
    waits=_wait_s,
    complexity="O(N) with N the number of changed pages",
    summary="Queues up for the writer's lock of a SQLite database. With the lock, it replies like SQL.PULL.",
)
def begin(view: View, args: list[bytes], context: Context) -> bytes:
    """SQL.BEGIN key version owner [WAIT milliseconds]: like SQL.PULL, or how many writers come first."""
    since, owner, wait_s = _number(args[2], "the version"), _owner(args[3]), _wait_s(args)
    if len(args[1]) > limits.KEY_BYTES_MAX:
        # The queue would keep it in memory.
        raise CommandError(KEY_TOO_LONG)
    writers = _writers(context)
    database = Database(view, context.db, args[1])
    physical = physical_key(context.db, args[1])
    ahead = writers.ask(physical, owner, view.now_ms, since)
    if not ahead:
        return _news(database, since, context.proto)
    if wait_s is None:
        return resp.integer(ahead)
    return context.nothing(view, args[1:2], resp.integer(ahead), versions=[writers.turn(physical)])


@command(
    "SQL.END",
    3,
    write=True,
    since="7.4.0",
    flags=("fast", "noscript"),
    summary="Gives back the writer's lock of a SQLite database, or a place in its queue.",
)
def end(view: View, args: list[bytes], context: Context) -> bytes:
    """SQL.END key owner: OK."""
    owner = _owner(args[2])
    _writers(context).leave(physical_key(context.db, args[1]), owner)
    return resp.OK


def _pages(args: list[bytes], length: int) -> dict[int, bytes]:
    """The pages among the arguments of SQL.COMMIT, by their numbers."""
    if len(args) % 2:
        raise wrong_arity("sql.commit")
    if len(args) > 2 * limits.SQL_PAGES_MAX:
        raise CommandError(_TOO_MANY)
    pages: dict[int, bytes] = {}
    for text, page in zip(args[::2], args[1::2], strict=True):
        number = _number(text, "a page's number", _LAST_PAGE)
        rest = length - number * CHUNK_BYTES
        if rest <= 0:
            raise CommandError(f"ERR page {number} lies beyond the length, nothing was changed")
        if len(page) not in (CHUNK_BYTES, min(rest, CHUNK_BYTES)):
            raise CommandError(
                f"ERR page {number} has {len(page)} bytes instead of {CHUNK_BYTES}, nothing was changed"
            )
        if number in pages:
            raise CommandError(f"ERR page {number} is given twice, nothing was changed")
        pages[number] = page
    return pages


@command(
    "SQL.COMMIT",
    -6,
    write=True,
    since="7.4.0",
    flags=("denyoom",),
    complexity="O(N) with N the number of pages",
    summary="Writes pages of a SQLite database if it still has a version.",
)
def commit(view: View, args: list[bytes], context: Context) -> bytes:
    """SQL.COMMIT key version owner more length [number page ...]: the new version, or null if the database
    has another version. The owner loses the lock, unless `more` is 1 and nobody else waits."""
    since, owner = _number(args[2], "the version"), _owner(args[3])
    more, length = _number(args[4], "more", 1), _number(args[5], "the length", limits.SQL_BYTES_MAX)
    pages = _pages(args[6:], length)
    writers = _writers(context)
    database = Database(view, context.db, args[1])
    reply = resp.null(context.proto)
    if database.version == since:
        database.commit(length, pages)
        reply = resp.integer(database.version)
    physical = physical_key(context.db, args[1])
    if more:
        writers.go_on(physical, owner, view.now_ms)
    else:
        writers.leave(physical, owner)
    return reply


@command(
    "SQL.SWAP",
    4,
    write=True,
    last_key=3,
    key_step=2,
    since="7.4.0",
    summary="Replaces a SQLite database by one that was uploaded under another key.",
)
def swap(view: View, args: list[bytes], context: Context) -> bytes:
    """SQL.SWAP key version other: the new version, or null if the database has another version. With the
    version -1 it may have any. `other` is deleted if it has replaced the database."""
    db, key, other = context.db, args[1], args[3]
    since = None if args[2] == _ANY_VERSION else _number(args[2], "the version")
    if key == other or slot_for(db, key) != slot_for(db, other):
        raise CommandError(_OTHER_SLOT)
    _writers(context)
    database = Database(view, db, key)
    if not Database(view, db, other).version:
        raise CommandError(NO_SUCH_KEY)
    if since not in (None, database.version):
        return resp.null(context.proto)
    database.replace(other)
    return resp.integer(database.version)

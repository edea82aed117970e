"""Commands that delete, rename, move and copy keys of any type."""

from quoit.data.commands.parse import database
from quoit.data.errors import NO_SUCH_KEY, SYNTAX, CommandError
from quoit.data.record import TYPE, TYPE_NAMES
from quoit.data.table import Context, command
from quoit.data.view import View
from quoit.wire import resp

__all__ = ["delete"]

_PER_KEY = "O(N) with N the number of keys"
_MOVED = "O(1) within a slot, otherwise O(N) with N the size of the value"
_SAME = "ERR source and destination objects are the same"


@command(
    "DEL",
    -2,
    write=True,
    last_key=-1,
    group="generic",
    complexity=_PER_KEY,
    summary="Deletes keys and returns how many existed.",
)
def delete(view: View, args: list[bytes], context: Context) -> bytes:
    """DEL key [key ...]."""
    db = context.db
    return resp.integer(sum(view.delete(db, key) for key in args[1:]))


@command(
    "UNLINK",
    -2,
    write=True,
    last_key=-1,
    group="generic",
    since="4.0.0",
    flags=("fast",),
    complexity=_PER_KEY,
    summary="The same as DEL.",
)
def unlink(view: View, args: list[bytes], context: Context) -> bytes:
    """UNLINK key [key ...]."""
    return delete(view, args, context)


@command(
    "EXISTS",
    -2,
    last_key=-1,
    group="generic",
    flags=("fast",),
    complexity=_PER_KEY,
    summary="Returns how many of the keys exist. A repeated key counts each time.",
)
def exists(view: View, args: list[bytes], context: Context) -> bytes:
    """EXISTS key [key ...]."""
    db = context.db
    return resp.integer(sum(view.exists(db, key) for key in args[1:]))


@command(
    "TOUCH",
    -2,
    last_key=-1,
    group="generic",
    since="3.2.1",
    flags=("fast",),
    complexity=_PER_KEY,
    summary="Returns how many of the keys exist. Changes nothing, because quoit keeps no access times.",
)
def touch(view: View, args: list[bytes], context: Context) -> bytes:
    """TOUCH key [key ...]."""
    return exists(view, args, context)


@command("TYPE", 2, group="generic", flags=("fast",), summary="Returns the type of a key's value.")
def type_(view: View, args: list[bytes], context: Context) -> bytes:
    """TYPE key: `none` if the key does not exist."""
    record = view.get(context.db, args[1])
    return b"+%b\r\n" % (b"none" if record is None else TYPE_NAMES[record.type & TYPE])


@command(
    "RENAME",
    3,
    write=True,
    last_key=2,
    group="generic",
    complexity=_MOVED,
    summary="Renames a key and replaces any key with the new name.",
)
def rename(view: View, args: list[bytes], context: Context) -> bytes:
    """RENAME key new-key."""
    if not view.exists(context.db, args[1]):
        raise CommandError(NO_SUCH_KEY)
    if args[1] != args[2]:
        view.move(context.db, args[1], context.db, args[2])
    return resp.OK


@command(
    "RENAMENX",
    3,
    write=True,
    last_key=2,
    group="generic",
    flags=("fast",),
    complexity=_MOVED,
    summary="Renames a key if the new name does not exist.",
)
def renamenx(view: View, args: list[bytes], context: Context) -> bytes:
    """RENAMENX key new-key: 1 if the key was renamed."""
    if not view.exists(context.db, args[1]):
        raise CommandError(NO_SUCH_KEY)
    if view.exists(context.db, args[2]):
        return resp.ZERO
    view.move(context.db, args[1], context.db, args[2])
    return resp.ONE


@command(
    "COPY",
    -3,
    write=True,
    last_key=2,
    group="generic",
    since="6.2.0",
    flags=("denyoom",),
    complexity="O(N) with N the size of the value",
    summary="Copies the value and expiry time of a key to another key.",
)
def copy(view: View, args: list[bytes], context: Context) -> bytes:
    """COPY source destination [DB number] [REPLACE]: 1 if the key was copied."""
    source_db = target_db = context.db
    replace = False
    at = 3
    while at < len(args):
        option = args[at].upper()
        at += 1
        if option == b"REPLACE":
            replace = True
        elif option == b"DB" and at < len(args):
            target_db = database(args[at])
            at += 1
        else:
            raise CommandError(SYNTAX)
    source, target = args[1], args[2]
    if (source_db, source) == (target_db, target):
        raise CommandError(_SAME)
    view.require(target_db, [target])
    if not view.exists(source_db, source) or (view.exists(target_db, target) and not replace):
        return resp.ZERO
    view.copy(source_db, source, target_db, target)
    return resp.ONE


@command(
    "MOVE",
    3,
    write=True,
    group="generic",
    flags=("fast",),
    complexity="O(N) with N the size of the value",
    summary="Moves a key to another database.",
)
def move(view: View, args: list[bytes], context: Context) -> bytes:
    """MOVE key database: 1 if the key was moved."""
    key = args[1]
    target_db = database(args[2])
    if target_db == context.db:
        raise CommandError(_SAME)
    view.require(target_db, [key])
    if not view.exists(context.db, key) or view.exists(target_db, key):
        return resp.ZERO
    view.move(context.db, key, target_db, key)
    return resp.ONE

"""The command table: the name, arguments, keys and handler of every command.

A handler is `handler(view, args, context) -> reply bytes`. `args[0]` is the command's name as the client
sent it. Container commands such as OBJECT have their subcommand in `args[1]`. If a handler raises
CommandError, its caller undoes everything that it wrote to the view.
"""

from collections.abc import Callable, Container
from typing import TYPE_CHECKING

import msgspec

from quoit.base.seams import Trace
from quoit.data.scripts.cache import ScriptCache
from quoit.data.writers import Writers
from quoit.wire.handshake import UNSEALED

if TYPE_CHECKING:
    from quoit.data.rights import Rights
    from quoit.data.view import View

__all__ = [
    "COMMANDS",
    "Context",
    "Handler",
    "Nothing",
    "REDIS_VERSION",
    "Spec",
    "command",
    "decode_nothing",
    "ignore",
    "is_nothing",
    "keys_of",
    "numbered_keys",
    "subcommand_error",
]

REDIS_VERSION = "7.4.0"
"""The Redis version that quoit reports. Clients choose features by it."""


def ignore(event: str, /, **facts: object) -> None:
    """The default trace, which discards all events."""


_NOTHING = b"~"
"""The first byte of a reply that only nodes see. An encoded Nothing follows."""


class Nothing(msgspec.Struct, array_like=True):
    """Why a blocking command has to wait.

    keys      those that may get something for it
    versions  their versions (View.version) when it looked, or for SQL.BEGIN the turn (Writers.turn)
    null      the client's reply if the time is over
    args      the arguments for the next attempt, if they change
    is_lent   whether the shards have lent these versions to a transaction. In releases up to 09719bd5, the
              versions from a transaction are of no use
    """

    keys: list[bytes]
    versions: list[int]
    null: bytes
    args: list[bytes] | None = None
    is_lent: bool = False

    def as_reply(self) -> bytes:
        """The reply for the client's node."""
        return _NOTHING + _encode(self)


_encode = msgspec.msgpack.Encoder().encode
decode_nothing = msgspec.msgpack.Decoder(Nothing).decode


def is_nothing(reply: bytes) -> bool:
    """Whether the reply is a Nothing. A set in RESP3 has the same first byte, but a digit follows it."""
    return reply[:1] == _NOTHING and not reply[1:2].isdigit()


class Context(msgspec.Struct):
    """What a command needs besides the view. A batch uses one Context and changes it for each command."""

    proto: int = 2
    """The client's RESP version, 2 or 3."""
    db: int = 0
    """The client's database, 0..15."""
    scripts: ScriptCache = msgspec.field(default_factory=ScriptCache)
    """The node's cached scripts."""
    trace: Trace = ignore
    """Receives what scripts write with `redis.log`."""
    level: int = UNSEALED
    """The cluster's level. A command that would write something newer must refuse (cluster/levels.py)."""
    messages: list[tuple[bytes, bytes]] = msgspec.field(default_factory=list)
    """What scripts have published: (name, text), as in node/services/channels.py. It is sent when the batch
    is committed."""
    receivers: Callable[[bytes], int] = lambda name: 0
    """How many clients get a message with this name."""
    notify: str = ""
    """Which messages about changed keys the commands have to add to `messages` (notices.py)."""
    may_wait: bool = False
    """Whether the command was not sent in a MULTI or by a script."""
    rights: "Rights | None" = None
    """What a script may call, and which keys a transaction may list; None if its user may do everything."""
    before_command: "Callable[[int, Spec, list[bytes]], None] | None" = None
    """Gets the database and each command of a transaction or a script before it runs (shard/borrowed.py)."""
    writers: Writers | None = None
    """The writers of the shard's SQLite databases; None in a transaction over several shards."""
    in_script: bool = False
    """Whether a script, a function or a contract has called the command."""
    only_looked: Container[bytes] = ()
    """The streams in which the latest XREADGROUP, XCLAIM or XAUTOCLAIM has changed nothing but the time at
    which its consumer was last seen. They get no event (notices.py)."""

    def nothing(
        self,
        view: "View",
        keys: list[bytes],
        null: bytes,
        args: list[bytes] | None = None,
        versions: list[int] | None = None,
    ) -> bytes:
        """The reply of a blocking command that has found nothing in these keys. If it may wait, this is a
        Nothing for the client's node, and otherwise `null`. `args` replaces its arguments for the next
        attempt."""
        if not self.may_wait:
            return null
        if not versions:
            found = {key: view.version(self.db, key) for key in dict.fromkeys(keys)}
            versions = [found[key] for key in keys]
        return Nothing(keys, versions, null, args).as_reply()


Handler = Callable[["View", list[bytes], Context], bytes]


class Spec(msgspec.Struct, frozen=True, kw_only=True):
    """One row of the command table."""

    name: str
    """Upper case."""
    arity: int
    """Number of arguments including the name. Negative for a minimum, as in Redis."""
    write: bool = False
    first_key: int = 1
    """Position of the first key, or 0 if the command has no keys."""
    last_key: int = 1
    """Position of the last key, or -1 if all further arguments are keys."""
    key_step: int = 1
    find_keys: Callable[[list[bytes]], list[bytes]] | None = None
    """Finds the keys of a command that has them at no fixed positions (`numkeys`, STREAMS, STORE). It never
    raises, but returns no keys for arguments that the handler will refuse. It requires `last_key` = -1."""
    handler: Handler | None = None
    """None for connection commands, which the gateway answers itself."""
    fanout: str = ""
    """How to run the command on several shards and combine the replies.
    "": run it as a transaction on all of its shards. All others are for commands without keys:
    "all-sum": run it on every shard of the database and add the integers (DBSIZE).
    "all-concat": run it on every shard and join the arrays (KEYS).
    "all-alike": run it on every shard and return one reply (FLUSHDB, SCRIPT). If the replies differ, it is
    the smallest, so SCRIPT EXISTS returns 0 if some leader does not know the script. For the sources of
    libraries, it is the longest.
    "any": run it on shards in random order until one returns a reply that is not null (RANDOMKEY).
    "cursor": run it on the shard of the slot in the cursor `args[1]` (SCAN)."""
    group: str = "string"
    """COMMAND DOCS group: string, generic, connection, server, transactions, cluster."""
    since: str = "1.0.0"
    summary: str = ""
    complexity: str = "O(1)"
    flags: tuple[str, ...] = ()
    """Flags that COMMAND INFO shows in addition to write or readonly: fast, denyoom, loading, noscript..."""
    subcommands: dict[str, int] = {}
    """Upper-case name -> arity, which includes the command's name. Empty if there are no subcommands."""
    refused: dict[str, str] = {}
    """Subcommand of Redis that quoit does not support -> error text."""
    waits: Callable[[list[bytes]], float | None] | None = None
    """For a blocking command: returns how long it may wait, in seconds. 0 means for ever, and None not at
    all. Raises CommandError."""
    keeps_open: bool = False
    """The command changes one collection and ends with `Collection.keep_open`."""
    unsupported: str = ""
    """The error text of a command that is in the table only to explain why it is not supported."""


COMMANDS: dict[bytes, Spec] = {}
"""Upper-case name -> command. Importing quoit.data.commands fills it, and the gateway adds its own."""
INTERNAL: dict[bytes, Spec] = {}
"""Commands that nodes send to one another. Clients cannot call them."""


def command(name: str, arity: int, **options: object) -> Callable[[Handler], Handler]:
    """Add a handler to the command table: `@command("GET", 2, summary=...)`."""

    def declare(handler: Handler) -> Handler:
        spec = Spec(name=name, arity=arity, handler=handler, **options)  # type: ignore[arg-type]
        COMMANDS[name.encode()] = spec
        return handler

    return declare


def numbered_keys(at: int) -> Callable[[list[bytes]], list[bytes]]:
    """A `Spec.find_keys` for commands with a key count in `args[at]`. Arguments before it are keys, too."""

    def find(args: list[bytes]) -> list[bytes]:
        count = args[at] if len(args) > at else b""
        if not count.isdigit() or len(count) > 9:
            return []
        return args[1:at] + args[at + 1 : at + 1 + int(count)]

    return find


def keys_of(spec: Spec, args: list[bytes]) -> list[bytes]:
    """The keys among `args`, in order."""
    if spec.find_keys is not None:
        return spec.find_keys(args)
    if spec.first_key == 0:
        return []
    last = spec.last_key if spec.last_key >= 0 else len(args) + spec.last_key
    return args[spec.first_key : last + 1 : spec.key_step]


def subcommand_error(spec: Spec, args: list[bytes]) -> str:
    """Redis' error text for an unknown subcommand or a wrong number of arguments, or "" if both are right.
    Like the command's arity, this is checked before the command runs."""
    if not spec.subcommands or len(args) < 2:
        return ""
    name = args[1].upper().decode("latin-1")
    if name in spec.refused:
        return spec.refused[name]
    arity = spec.subcommands.get(name)
    if arity is None:
        shown = args[1][:128].decode("utf-8", "surrogateescape")
        return f"ERR unknown subcommand '{shown}'. Try {spec.name} HELP."
    if len(args) != arity if arity > 0 else len(args) < -arity:
        full = f"{spec.name}|{name}".lower()
        return f"ERR wrong number of arguments for '{full}' command"
    return ""

"""Changed keys from the replication stream of Redis.

The copy poses as a replica, discards the data that a new replica gets, and takes only the names of keys from
the commands that follow. Scripts, transactions and expiry appear there as their effects. The copy always
acknowledges offset 0, so that WAIT never counts it as a replica that has a write.
"""

from collections.abc import Iterable
from itertools import pairwise, product

import quoit.data.commands  # noqa: F401  (fills the table)
from quoit.copying.changes import Line, Listener, Wants
from quoit.copying.errors import Refused, Unreachable
from quoit.copying.store import Store
from quoit.data.table import COMMANDS, keys_of

__all__ = ["Replication"]

_WITHOUT_KEYS = frozenset(
    (b"PING", b"REPLCONF", b"MULTI", b"EXEC", b"PUBLISH", b"SPUBLISH", b"SCRIPT", b"FUNCTION")
)
_ALL_KEYS = frozenset((b"FLUSHALL", b"FLUSHDB", b"SWAPDB"))
_LIKE_EXPIRY = frozenset((b"DEL", b"UNLINK", b"HDEL"))


class Replication(Listener):
    """The changes of a Redis server.

    _offset  how far the stream has been read
    _lines   how many lines have been opened
    """

    def __init__(self, source: Store, wants: Wants) -> None:
        super().__init__(source, wants)
        self._offset = self._lines = 0

    def catch_up(self) -> None:
        lines = self._lines
        end = int(self._source.info("replication")["master_repl_offset"])
        self._wait(lambda: self._offset >= end or self._lines != lines)

    def _listen(self, line: Line) -> None:
        self._offset = self._begin(line)
        # A database whose last key a command deletes is no longer listed when that command arrives.
        databases = self._source.sizes().keys() | {0}
        self._lines += 1
        self._opened()
        db = None
        asked_at = 0
        for args in line.messages(b"REPLCONF", b"ACK", b"0"):
            if args is None:
                continue
            name = args[0].upper()
            if name == b"SELECT":
                db = int(args[1])
            elif name in _ALL_KEYS:
                self._lose()
            elif name not in _WITHOUT_KEYS:
                # A replica passes its master's stream on, which need not begin with SELECT.
                # One answer does for all commands that had arrived before the question.
                if db is None and asked_at < line.received:
                    databases, asked_at = self._source.sizes().keys() | databases, line.received
                self._note(databases if db is None else (db,), name, args)
            self._offset += len(b"*%d\r\n" % len(args)) + sum(
                len(b"$%d\r\n\r\n" % len(arg)) + len(arg) for arg in args
            )

    def _begin(self, line: Line) -> int:
        """Become a replica, and return the offset at which the stream begins."""
        # Redis 7 leaves the data out if it is asked to. The refusal of older ones does no harm.
        for words in ((b"capa", b"eof", b"capa", b"psync2"), (b"rdb-filter-only", b"")):
            line.send(b"REPLCONF", *words)
            line.read_line()
        line.send(b"PSYNC", b"?", b"-1")
        answer = line.read_line()
        if not answer.startswith(b"+FULLRESYNC"):
            is_passing = answer.startswith((b"-LOADING", b"-NOMASTERLINK", b"-BUSY"))
            text = self._source.says(answer[1:].decode(errors="replace"))
            raise (Unreachable if is_passing else Refused)(text)
        head = line.read_line()
        if head.startswith(b"$EOF:"):
            line.skip_past(head.removeprefix(b"$EOF:"))
        elif head.startswith(b"$"):
            line.skip(int(head[1:]))
        else:
            raise Refused(self._source.says(head.decode(errors="replace")))
        return int(answer.split()[2])

    def _note(self, databases: Iterable[int], name: bytes, args: list[bytes]) -> None:
        """Add the keys of a command that has run in one of these databases."""
        if name in COMMANDS:
            keys = keys_of(COMMANDS[name], args)
        else:
            (keys,) = self._source.ask(0, [("COMMAND", "GETKEYS", *args)])
        if not isinstance(keys, list):
            self._lose()
            return
        named = list(product(databases, keys))
        if name == b"MOVE":
            named.append((int(args[2]), args[1]))
        elif name == b"COPY":
            for option, number in pairwise(args[3:]):
                if option.upper() == b"DB":
                    named.append((int(number), args[2]))
        # The command may have written only one of them, and that one need not belong to the copy.
        is_write = name not in _LIKE_EXPIRY and all(self._wants(*one) for one in named)
        for db, key in named:
            self._add(db, key, is_write=is_write)

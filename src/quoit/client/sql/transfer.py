"""Moves whole SQLite files into and out of a store. They go in pieces, so that other clients hardly notice,
and so that their size does not matter. This needs no SQLite."""

import secrets
import warnings
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from itertools import count
from typing import IO, Any, NamedTuple
from zlib import crc32

import redis
from redis.exceptions import NoPermissionError

from quoit.base.slots import slot_of
from quoit.client.sql.patience import patiently

__all__ = ["ANY_VERSION", "PAGE_BYTES", "PIECE_BYTES", "TransferError", "download", "upload"]

PAGE_BYTES = 4096
PIECE_BYTES = 1024 * 1024
ANY_VERSION = -1
"""With this version, `upload` replaces the database whatever it contains."""

_PIECE_PAGES = PIECE_BYTES // PAGE_BYTES
_VISIBLE_BYTES = 16 * 1024 * 1024
"""Contracts get the whole value up to this length, so they may change earlier pieces along with a new one."""
_KEPT_MS = 300_000
"""An upload that does not go on for so long is deleted."""
_PATIENT_SETBACKS = 8
"""After so many setbacks, a download makes the writers wait."""
_SETBACKS_MAX = 24
_RESTART_SETBACKS = 4
_WAIT_MS = 250
_WAITING_ASKS = 4
"""After so many requests that have waited in vain, a download checks that its node reaches the leader."""
_UNCHECKED = (
    "a contract may have altered a SQL upload, and this user cannot check that; "
    "allow SQL.READ, or let your contracts skip the keys of uploads"
)
_RAW: dict[str, Any] = {"NEVER_DECODE": True}

Progress = Callable[[int], object]
"""Gets the number of bytes that have been moved."""


class TransferError(redis.ResponseError):
    """An upload or download could not be finished. The database is unchanged."""


class _Sent(NamedTuple):
    """A piece that was uploaded."""

    offset: int
    length: int
    checksum: int


def upload(
    client: redis.Redis,
    name: str | bytes,
    version: int,
    pages: Iterable[bytes],
    progress: Progress | None = None,
    swap: Callable[[bytes], int | None] | None = None,
) -> int | None:
    """Replace a database at one moment, and return its new version. Returns None and changes nothing if it
    no longer has `version`. `pages` are the bytes of the file, in parts of any length.

    They gather under another key, which begins with `name`. It expires if this process dies. If there is a
    function `swap`, it gets that key, and has to send SQL.SWAP."""
    scratch = _scratch_key(client.get_encoder().encode(name))
    uploaded = length = 0
    visible: list[_Sent] = []
    doubtful: list[_Sent] = []
    new: int | None
    try:
        for piece in _pieces(pages):
            uploaded, is_touched = patiently(_append, client, scratch, uploaded, length, piece)
            sent = _Sent(length, len(piece), crc32(piece))
            if is_touched:
                _check_piece(client, scratch, uploaded, sent)
                doubtful = visible.copy()
            if length < _VISIBLE_BYTES:
                visible.append(sent)
            length += len(piece)
            if progress is not None:
                progress(length)
        for sent in doubtful:
            _check_piece(client, scratch, uploaded, sent)
            if progress is not None:
                progress(length)  # A commit prolongs its lock there.
        if swap is None:
            new = patiently(client.execute_command, "SQL.SWAP", name, version, scratch)
        else:
            new = swap(scratch)
    except BaseException:
        with suppress(redis.RedisError):
            client.unlink(scratch)
        raise
    if new is None:
        client.unlink(scratch)
    return new


def _scratch_key(name: bytes) -> bytes:
    """A new key in the slot of `name`. It begins with the name, so that rights such as `~shop*` cover it."""
    start, slot = b"%b:upload:%b-" % (name, secrets.token_hex(8).encode()), slot_of(name)
    return next(key for number in count() if slot_of(key := start + b"%x" % number) == slot)


def _pieces(parts: Iterable[bytes]) -> Iterator[bytes]:
    """The same bytes in pieces of PIECE_BYTES, and then the rest, which may be empty."""
    gathered = bytearray()
    for part in parts:
        gathered += part
        while len(gathered) >= PIECE_BYTES:
            yield bytes(gathered[:PIECE_BYTES])
            del gathered[:PIECE_BYTES]
    yield bytes(gathered)


def _append(
    client: redis.Redis, scratch: bytes, version: int, length: int, piece: bytes
) -> tuple[int, bool]:
    """Add a piece to an upload that has this version and length. Returns its new version, and whether a
    contract may have written it."""
    key = scratch.decode(errors="backslashreplace")
    pages: list[Any] = []
    for at in range(0, len(piece), PAGE_BYTES):
        pages += [(length + at) // PAGE_BYTES, piece[at : at + PAGE_BYTES]]
    together = client.pipeline()
    together.execute_command("SQL.COMMIT", scratch, version, b"", 0, length + len(piece), *pages)
    together.pexpire(scratch, _KEPT_MS)
    together.execute_command("SQL.PULL", scratch, version)
    try:
        committed, _, pulled = together.execute(raise_on_error=False)
    except NoPermissionError as error:
        # redis-py has added the command, with bytes of the database.
        reason = str(error).rpartition("of pipeline caused error: ")[2]
        error.args = (f"{reason}; an import or a large commit writes the temporary key {key}",)
        raise
    if isinstance(committed, Exception):
        # As it is: redis-py would add the whole command to the message.
        raise committed
    if committed is None:
        raise TransferError("the upload has expired or was deleted, nothing was changed; try again")
    if isinstance(pulled, Exception) or pulled[1] != length + len(piece):
        raise _altered(scratch)
    # PEXPIRE takes one version. Further ones come from a contract.
    return int(pulled[0]), pulled[0] != committed + 1


def _check_piece(client: redis.Redis, scratch: bytes, version: int, sent: _Sent) -> None:
    """Raise TransferError if this piece has changed. A user who may not read it only gets a warning."""
    if numbers := [(sent.offset + at) // PAGE_BYTES for at in range(0, sent.length, PAGE_BYTES)]:
        try:
            stored = client.execute_command("SQL.READ", scratch, version, *numbers, **_RAW)
        except NoPermissionError:
            warnings.warn(_UNCHECKED, RuntimeWarning, stacklevel=1)
            return
        if crc32(b"".join(stored)[: sent.length]) != sent.checksum:
            raise _altered(scratch)


def _altered(scratch: bytes) -> TransferError:
    key = scratch.decode(errors="backslashreplace")
    return TransferError(
        f"a contract has altered the temporary key {key}, so the database was not changed; "
        "let your contracts skip such keys"
    )


def download(
    client: redis.Redis, name: str | bytes, file: IO[bytes], progress: Progress | None = None
) -> int:
    """Write one version of a database into a seekable file, and return this version; 0 if there is no such
    database.

    Others may commit meanwhile: the pages that they change are read again. If they keep the download from
    catching up, or make it start again twice, it takes the writer's lock for the rest."""
    copy = _Copy(client, name, file)
    owner = secrets.token_bytes(8)
    setbacks = 0
    copy.take(client.execute_command("SQL.PULL", name, 0, **_RAW))
    first_length = copy.length
    try:
        while missing := copy.missing():
            copy.read_some()
            if setbacks < _PATIENT_SETBACKS:
                news = client.execute_command("SQL.PULL", name, copy.version, **_RAW)
            else:
                news = _locked(client, name, copy.version, owner)
            if not copy.take(news):
                setbacks += _RESTART_SETBACKS
            elif copy.end * PAGE_BYTES >= min(first_length, copy.length):
                # If earlier setbacks counted, writers could have to wait for most of the file.
                setbacks += copy.missing() >= missing
            if setbacks > _SETBACKS_MAX:
                raise TransferError(
                    "the database is replaced faster than it can be read; try again"
                )
            if progress is not None:
                progress(max(copy.length - copy.missing() * PAGE_BYTES, 0))
    finally:
        if setbacks >= _PATIENT_SETBACKS:
            with suppress(redis.RedisError):
                client.execute_command("SQL.END", name, owner)
    file.truncate(copy.length)
    return copy.version


def _locked(client: redis.Redis, name: str | bytes, version: int, owner: bytes) -> Any:
    """What SQL.PULL would return, once the owner has the writer's lock."""
    words = ("SQL.BEGIN", name, version, owner, "WAIT", _WAIT_MS)
    while True:
        for _ in range(_WAITING_ASKS):
            if not isinstance(news := client.execute_command(*words, **_RAW), int):
                return news
        # A node that is cut off answers as if another writer came first. It refuses a read, and that makes
        # the client go to another node.
        client.execute_command("SQL.PULL", name, 0, **_RAW)


class _Copy:
    """A file that becomes the copy of a database.

    version, length  those of the database at the last pull
    end    the first page that was never read
    stale  earlier pages that have to be read again. Invariant after a pull: all others belong to `version`
    """

    def __init__(self, client: redis.Redis, name: str | bytes, file: IO[bytes]) -> None:
        self.client = client
        self.name = name
        self.file = file
        self.version = self.length = self.end = 0
        self.stale: set[int] = set()

    def missing(self) -> int:
        """How many pages have to be read."""
        return len(self.stale) + self._unread()

    def _unread(self) -> int:
        return max(-(-self.length // PAGE_BYTES) - self.end, 0)

    def read_some(self) -> None:
        """Read missing pages. They may be newer than `version`, but then the next pull names them."""
        if unread := min(self._unread(), _PIECE_PAGES):
            runs = [(self.end, unread)]
            self.end += unread
        else:
            runs = [(self.stale.pop(), 1) for _ in range(min(len(self.stale), _PIECE_PAGES))]
        reads = self.client.pipeline(transaction=False)
        for first, pages in runs:
            start, end = first * PAGE_BYTES, (first + pages) * PAGE_BYTES
            reads.execute_command("GETRANGE", self.name, start, end - 1, **_RAW)
        for (first, pages), data in zip(runs, reads.execute(), strict=True):
            self._write(first, data.ljust(pages * PAGE_BYTES, b"\0"))

    def take(self, news: Any) -> bool:
        """Go on to the version in a reply to SQL.PULL. Returns False if everything has to be read again."""
        self.version, self.length, numbers, pages = news
        if numbers is None:
            self.end, self.stale = 0, set()
            return False
        if not pages:
            self.stale.update(number for number in numbers if number < self.end)
        for number, page in zip(numbers, pages, strict=False):
            if number <= self.end:
                self._write(number, page)
                self.stale.discard(number)
                self.end = max(self.end, number + 1)
        return True

    def _write(self, number: int, data: bytes) -> None:
        self.file.seek(number * PAGE_BYTES)
        self.file.write(data)

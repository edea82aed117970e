"""The objects of a place. Each is msgpack, compressed with zstd, and never changes.

    SHARD/part-INDEX-HASH  some records of a copy of the shard at this index: [[engine key, value], ...]
    SHARD/base-INDEX       a Piece that names all parts of that copy, so that an interrupted run can go on
    SHARD/log-FIRST-LAST   committed entries: [[index, term, kind, data], ...]
    at-MOMENT              a Backup, which is written last

A *full* backup begins with a base of each shard. Any other one names the backup before it, and has only what
is new. A restore needs the objects of this *chain*. An object is created only if its name is free, and the
name determines the content. So runs at the same time cannot harm each other.
"""

import re
from hashlib import sha256
from typing import Any, TypeVar

import msgspec
import zstandard

from quoit.backup.coverage import Moments, Span
from quoit.backup.errors import BackupError, Conflict, Damaged
from quoit.backup.place import Place
from quoit.cluster.state import Settings
from quoit.data.users import User
from quoit.node.services.history import Head
from quoit.shard.replay import Position

__all__ = ["OTHER_STORE", "Archive", "Backup", "Piece", "Stored", "Tip"]

FORMAT = 1
OTHER_STORE = (
    "this place has backups of another store, or of one whose past has changed; name another place"
)

T = TypeVar("T")


class Stored(msgspec.Struct, frozen=True, array_like=True):
    """An object, with the size and the SHA-256 of the bytes in the place."""

    name: str
    size: int
    digest: bytes


class Piece(msgspec.Struct, frozen=True, array_like=True):
    """A base, or some entries of a log.

    start    the position of the base, or that before the first entry
    moment   the shard's moment at the end
    objects  the parts of the base, or one object with the entries
    base     None for entries
    """

    start: Position
    moment: int
    objects: list[Stored]
    base: Head | None = None

    @property
    def size(self) -> int:
        """The size of its objects."""
        return sum(one.size for one in self.objects)


class Tip(msgspec.Struct, frozen=True, array_like=True):
    """How far a shard is copied. `check` is the CRC32C of the last entry's data, or None after a base."""

    position: Position
    check: int | None = None


class Backup(msgspec.Struct, frozen=True, kw_only=True):
    """What one run has added.

    moment      the latest moment that it can restore. All writes that were acknowledged before the run began
                have earlier ones
    previous    the moment of the backup that it continues; 0 if it is a full one
    origin      that of the first shard (shard/state.py), which tells the store from others
    restores    the moments after `previous` that it can restore
    pieces      what is new; those of each shard are in order
    tips        where the next backup goes on
    spans       what is known of moments after `moment`, because logs are copied a little further
    full_bytes  the size of the full backup at the beginning of the chain
    more_bytes  what the chain has cost since then (create.py)
    """

    format: int = FORMAT
    moment: int
    previous: int
    origin: int
    restores: Moments
    pieces: list[Piece]
    tips: list[Tip]
    spans: list[Span]
    full_bytes: int
    more_bytes: int
    users: dict[str, User]
    settings: Settings

    @property
    def size(self) -> int:
        """The size of the objects that it has added."""
        return sum(piece.size for piece in self.pieces)


class _AnyFormat(msgspec.Struct):
    format: int


class Archive:
    """Reads and writes the objects of a place. Methods that read raise Damaged."""

    def __init__(self, place: Place) -> None:
        self.place = place
        self._backups: dict[int, Backup] = {}

    # Objects

    def put(self, name: str, value: object) -> Stored:
        """Store a value, unless the object is there already. Raises Conflict if it has another one."""
        plain = msgspec.msgpack.encode(value)
        data = _packed(plain)
        if not self.place.create(name, data):
            data = self._read(name)
            if _unpacked(name, data) != plain:
                raise Conflict(OTHER_STORE)
        return Stored(name, len(data), sha256(data).digest())

    def get(self, stored: Stored, kind: type[T]) -> T:
        """The value of an object."""
        data = self._read(stored.name)
        if sha256(data).digest() != stored.digest:
            raise Damaged(f"{stored.name} is damaged")
        return _decoded(stored.name, _unpacked(stored.name, data), kind)

    def _read(self, name: str) -> bytes:
        data = self.place.read(name)
        if data is None:
            raise Damaged(f"{name} is missing")
        return data

    def _numbers(self, folder: str, prefix: str) -> list[int]:
        found = (re.fullmatch(prefix + "([0-9]{16,})", name) for name in self.place.names(folder))
        return sorted(int(match[1]) for match in found if match)

    # Bases

    def add_base(self, base: Piece) -> None:
        """Note a complete base. If another run has copied the same one, either will do."""
        name = f"{base.start.shard}/base-{base.start.index:016d}"
        self.place.create(name, _packed(msgspec.msgpack.encode(base)))

    def newest_base(self, shard: int) -> Piece | None:
        """The shard's newest complete base, even if no backup names it."""
        for index in self._numbers(str(shard), f"{shard}/base-")[-1:]:
            name = f"{shard}/base-{index:016d}"
            return _decoded(name, _unpacked(name, self._read(name)), Piece)
        return None

    # Backups

    def add(self, backup: Backup) -> None:
        """Complete a backup. If another run has one with the same moment, either will do."""
        self.place.create(_name(backup.moment), _packed(msgspec.msgpack.encode(backup)))

    def moments(self) -> list[int]:
        """The moments of all backups, the oldest first."""
        return self._numbers("", "at-")

    def backup(self, moment: int) -> Backup:
        """The backup with this moment. Raises BackupError if a newer release wrote it."""
        if moment not in self._backups:
            name = _name(moment)
            plain = _unpacked(name, self._read(name))
            if _decoded(name, plain, _AnyFormat).format != FORMAT:
                raise BackupError(f"a newer release of quoit wrote {name}; upgrade this one")
            self._backups[moment] = _decoded(name, plain, Backup)
        return self._backups[moment]

    def chain(self, moment: int) -> list[Backup]:
        """The backup with this moment and all that it continues, the full one first."""
        found = [self.backup(moment)]
        while found[-1].previous:
            found.append(self.backup(found[-1].previous))
        return found[::-1]


def _name(moment: int) -> str:
    return f"at-{moment:016d}"


def _packed(plain: bytes) -> bytes:
    return zstandard.ZstdCompressor(level=3, write_checksum=True).compress(plain)


def _unpacked(name: str, data: bytes) -> bytes:
    # Unlike `decompress`, this does not trust the size in the header, which may be damaged.
    stream = zstandard.ZstdDecompressor().decompressobj()
    try:
        plain = stream.decompress(data)
    except zstandard.ZstdError as error:
        raise Damaged(f"{name} is damaged") from error
    if not stream.eof:
        raise Damaged(f"{name} is damaged")
    return plain


def _decoded(name: str, plain: bytes, kind: type[T]) -> T:
    try:
        value: Any = msgspec.msgpack.decode(plain, type=kind)
    except msgspec.MsgspecError as error:
        raise Damaged(f"{name} cannot be read: {error}") from error
    return value  # type: ignore[no-any-return]

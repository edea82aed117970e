"""The objects of a place. Each is msgpack, compressed with zstd, and never changes. With a key, it is then
encrypted (sealing.py).

    store                  the origin of the store. It is written first, and binds the place to one store, and
                           to one key or none
    SHARD/part-INDEX-HASH  some records of a copy of the shard at this index: [[engine key, value], ...]
    SHARD/base-INDEX       a Piece that names all parts of that copy, so that an interrupted run can go on
    SHARD/log-FIRST-LAST   committed entries: [[index, term, kind, data], ...]
    at-MOMENT              a Backup, which is written last
    store.pruning          an empty marker, while old objects are being removed (prune.py)

A *full* backup begins with a base of each shard. Any other one names the backup before it, and has only what
is new. A restore needs the objects of this *chain*. An object is created only if its name is free, and the
name determines the content. So runs at the same time cannot harm each other.
"""

import hmac
import re
from contextlib import suppress
from hashlib import sha256
from itertools import pairwise
from typing import Any, TypeVar

import msgspec
import zstandard

from quoit.backup.coverage import Moments, Span
from quoit.backup.errors import BackupError, Conflict, Damaged, Missing, Refused, WrongKey
from quoit.backup.place import PARTIAL, Place
from quoit.backup.sealing import is_sealed, seal, unseal
from quoit.cluster.state import Settings
from quoit.data.users import User
from quoit.node.services.history import Head
from quoit.shard.replay import Position

__all__ = ["OTHER_STORE", "Archive", "Backup", "Piece", "Stored", "Tip", "is_ahead"]

FORMAT = 1
OTHER_STORE = (
    "this place has backups of another store, or of one whose past has changed; name another place"
)

_STORE = "store"
_ZSTD = b"\x28\xb5\x2f\xfd"
_AHEAD_S = 3600.0
_NUMBER = "[0-9]{16,}"
_OF_SHARD = rf"[0-9]+/(part-{_NUMBER}-[0-9a-f]{{16}}|base-{_NUMBER}|log-{_NUMBER}-{_NUMBER})"
_LEFT = re.compile(rf"{_OF_SHARD}|({_OF_SHARD}|at-{_NUMBER}|{_STORE}){re.escape(PARTIAL)}\w+")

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
    full_moment the moment of the full backup at the beginning of the chain
    length      the number of backups in the chain, including this one
    origin      that of the first shard (shard/state.py), which tells the store from others
    restores    the moments after `previous` that it can restore
    pieces      what is new; those of each shard are in order
    tips        where the next backup goes on
    spans       what is known of moments after `moment`, because logs are copied a little further
    full_bytes  the size of the full backup
    more_bytes  what the chain has cost since then (create.py)
    """

    format: int = FORMAT
    moment: int
    previous: int
    full_moment: int
    length: int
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


def is_ahead(age_s: float, newest_s: float) -> bool:
    """Whether something is dated well after both the present and the newest backup. One of these is not
    enough: this machine's clock may be behind, and a slow full backup may end after later ones."""
    return age_s < min(newest_s, 0) - _AHEAD_S


class Archive:
    """Reads and writes the objects of a place, with a master key or without one. Methods that read raise
    Damaged and WrongKey. It remembers the backups that it has read."""

    def __init__(self, place: Place, key: bytes | None = None) -> None:
        self.place = place
        self._key = key
        self._backups: dict[int, Backup] = {}

    def claim(self, origin: int) -> None:
        """Bind the place to this store and this key. Raises Conflict or WrongKey if it has others."""
        if not self.place.has(_STORE):
            self.place.create(_STORE, self._packed(_STORE, msgspec.msgpack.encode(origin)))
        data = self._read(_STORE)
        found = self._origin_in(data)
        if found != origin:
            raise Conflict(OTHER_STORE)
        if self.place.create(_STORE, data):
            raise Refused("this place overwrites objects; backups need one with conditional writes")

    def check_claim(self) -> None:
        """Raise Damaged if `claim` would. Its object may be missing, because the next run writes it again."""
        with suppress(Missing, WrongKey):
            self._origin_in(self._read(_STORE))

    def _origin_in(self, data: bytes) -> int:
        try:
            with suppress(Damaged):
                return _decoded(_STORE, self._opened(_STORE, data), int)
        except WrongKey:
            # The object names its key, and damage can change that name.
            if self._key is None or not self._opens_newest():
                raise
        raise Damaged(f"the object '{_STORE}' is damaged; delete it, and try again")

    def _opens_newest(self) -> bool:
        for moment in self.moments()[-1:]:
            with suppress(Damaged, WrongKey):
                self.backup(moment)
                return True
        return False

    # Objects

    def fingerprint(self, value: object) -> str:
        """A word for a name that depends on the value. Without the key, nobody can test guesses with it."""
        secret = hmac.digest(self._key or b"", b"quoit backup name 1", "sha256")
        return hmac.digest(secret, msgspec.msgpack.encode(value), "sha256").hex()[:16]

    def put(self, name: str, value: object) -> Stored:
        """Store a value, unless the object is there already. Raises Conflict if it has another one."""
        plain = msgspec.msgpack.encode(value)
        data = self._packed(name, plain)
        if not self.place.create(name, data):
            try:
                data = self._read(name)
                found = self._unpacked(name, data)
            except Damaged as error:
                # If an interrupted run has left it, `verify` does not read it, but every run meets it again.
                raise type(error)(f"{error}; if that lasts, delete it, and try again") from error
            if found != plain:
                raise Conflict(OTHER_STORE)
        return Stored(name, len(data), sha256(data).digest())

    def get(self, stored: Stored, kind: type[T]) -> T:
        """The value of an object."""
        data = self._read(stored.name)
        if sha256(data).digest() != stored.digest:
            raise Damaged(f"{stored.name} is damaged")
        return _decoded(stored.name, self._unpacked(stored.name, data), kind)

    def _read(self, name: str) -> bytes:
        data = self.place.read(name)
        if data is None:
            raise Missing(f"{name} is missing")
        return data

    def object_ages(self) -> dict[str, float]:
        """Name -> age in seconds, for the objects of all shards and for files that were never completed.
        Whatever else the place has is left out."""
        folders = ["", *filter(str.isdecimal, self.place.folders())]
        found = (pair for folder in folders for pair in self.place.ages(folder).items())
        return {name: age_s for name, age_s in found if _LEFT.fullmatch(name)}

    def _numbered(self, folder: str, prefix: str) -> dict[int, float]:
        return {
            int(name.removeprefix(prefix)): age_s
            for name, age_s in self.place.ages(folder).items()
            if re.fullmatch(prefix + _NUMBER, name)
        }

    def _packed(self, name: str, plain: bytes) -> bytes:
        data = zstandard.ZstdCompressor(level=3, write_checksum=True).compress(plain)
        return data if self._key is None else seal(name, data, self._key)

    def _unpacked(self, name: str, data: bytes) -> bytes:
        try:
            return self._opened(name, data)
        except WrongKey:
            # If the key fits the place, the fault lies with this object.
            if self._fits_key():
                raise Damaged(f"{name} is damaged, or comes from another place") from None
            raise

    def _fits_key(self) -> bool:
        with suppress(Damaged, WrongKey):
            self._opened(_STORE, self._read(_STORE))
            return True
        return False

    def _opened(self, name: str, data: bytes) -> bytes:
        if self._key is None:
            if is_sealed(data):
                raise WrongKey("these backups are encrypted, and no key was given")
            return _decompressed(name, data)
        if data.startswith(_ZSTD):
            raise WrongKey(
                "a key was given, but these backups are not encrypted; leave it out, or name another place"
            )
        return _decompressed(name, unseal(name, data, self._key))

    # Bases

    def add_base(self, base: Piece) -> None:
        """Note a complete base. If another run has copied the same one, either will do."""
        name = f"{base.start.shard}/base-{base.start.index:016d}"
        self.place.create(name, self._packed(name, msgspec.msgpack.encode(base)))

    def newest_base(self, shard: int) -> Piece | None:
        """The shard's newest complete base, even if no backup names it."""
        for index in sorted(self._numbered(str(shard), f"{shard}/base-"))[-1:]:
            name = f"{shard}/base-{index:016d}"
            return _decoded(name, self._unpacked(name, self._read(name)), Piece)
        return None

    # Backups

    def add(self, backup: Backup) -> bool:
        """Complete a backup. If another run has stored one with the same moment, that one stays. Returns
        False if ours is a full backup and that one is not, because ours may have to replace a damaged chain.
        Raises BackupError if something that it needs was removed during the run."""
        needed = [one.name for piece in backup.pieces for one in piece.objects]
        for name in [*needed, _name(backup.previous)] if backup.previous else needed:
            if not self.place.has(name):
                raise BackupError(f"no backup was made: {name} was removed meanwhile; try again")
        name = _name(backup.moment)
        is_new = self.place.create(name, self._packed(name, msgspec.msgpack.encode(backup)))
        if is_new or backup.previous:
            return True
        with suppress(Damaged):
            return not self.backup(backup.moment).previous
        return False

    def remove(self, moment: int) -> None:
        """Remove a backup, but not the objects that it names."""
        self._backups.pop(moment, None)
        self.place.delete(_name(moment))

    def ages(self) -> dict[int, float]:
        """Moment -> age in seconds, for all backups. One that was written while the place's clock was ahead
        counts as old as the next one."""
        ages = self._numbered("", "at-")
        moments = sorted(ages, reverse=True)
        for later, moment in pairwise(moments):
            if is_ahead(ages[moment], ages[moments[0]]):
                ages[moment] = ages[later]
        return ages

    def moments(self) -> list[int]:
        """The moments of all backups, the oldest first."""
        return sorted(self.ages())

    def backup(self, moment: int) -> Backup:
        """The backup with this moment. Raises BackupError if a newer release wrote it."""
        if moment not in self._backups:
            name = _name(moment)
            plain = self._unpacked(name, self._read(name))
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


def _decompressed(name: str, data: bytes) -> bytes:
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

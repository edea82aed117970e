"""Keeps spare copies of the few bytes of the engine on which all other data depend.

One bad block among a table's records costs these records. But one bad block in the index at the table's end
would cost the whole table, and one in the manifest the whole engine. A node whose peers have no copy of its
data could not repair that, so the directory `data/spare` has a copy of

    the end of each table, from its filter on: one to three percent of it
    the manifest
    `own`: the node's own records, and the cluster's record, as they were at the last flush

RocksDB never changes bytes that it has written, so a copy can only be shorter than its original. Each copy is
named like its original:

    crc32 u32 of all that follows | offset u64 in the original | bytes

A copy of the manifest needs the tables that it names, so merged tables stay until the next copy.

Other files need no copies. CURRENT names the newest manifest. `OPTIONS-*` and `rocksdict-config.json` repeat
the options, which the node sets itself, so it deletes both before it opens the engine.
"""

import contextlib
import os
import re
import struct
import time
import zlib
from collections.abc import Callable
from functools import partial
from pathlib import Path

import msgspec
import structlog

from quoit.base.errors import DiskFault, DiskFull, EngineDamaged
from quoit.base.slots import META_SLOT
from quoit.data.keys import shard_ranges
from quoit.runtime.descriptors import tables_possible
from quoit.runtime.disk import RealDisk, Shortage, is_io_error, patiently, survived
from quoit.runtime.engine_messages import EngineMessages
from quoit.runtime.paths import exists, matching
from quoit.shard.state import state_key
from quoit.storage.engine import RocksEngine
from quoit.storage.small_file import replace_file

__all__ = [
    "OWN_RANGES",
    "SparedEngine",
    "forget_options",
    "has_all_tables",
    "has_copy",
    "has_later_copy",
    "mend",
    "read_around",
    "read_copy",
    "read_own",
    "replace_whole",
    "session_of",
]

OWN_RANGES = ((state_key(0), b'"'), *shard_ranges(META_SLOT, META_SLOT))
"""Engine ranges of the node's own records and of the cluster's record."""

_DIRECTORY = "spare"
_OWN = "own"
_PARTIAL = "new"
_TABLE = ".sst"
_MANIFEST = "MANIFEST-"
_VITAL = re.compile(r"[0-9]+\.sst|MANIFEST-[0-9]+")
_CURRENT = "CURRENT"
_IDENTITY = "IDENTITY"
_MAGIC = 0x88E241B785F4CFF7.to_bytes(8, "little")
"""The last bytes of a complete table."""
_PROPERTIES_BYTES = 16 * 1024
"""The properties of a table are in its last bytes."""
_DATA_SIZE = b"data.size"
_SESSION = re.compile(rb"session\.identity([0-9A-Z]{20})")
_BLOCK_BYTES = 4096
_CHUNK_BYTES = 1024 * 1024
_ROOM_BYTES = 1024 * 1024
"""Copies leave this much of the disk free. A node needs some of it to start."""
_head = struct.Struct("<IQ")

logger = structlog.get_logger("quoit")


class SparedEngine(RocksEngine):
    """A RocksDB engine that keeps its spare copies up to date. `keep` and `flush` must not run at the same
    time, so call both in the same thread.

    _copied  file -> size of its original when it was copied; -1 if that was in an earlier life of the
             process. It has `own` only while that copy is up to date
    _held    manifest -> its descriptor. If another program deletes or replaces the file, RocksDB goes on
             writing to the one that it has open, so the copy has to follow that one
    _changed  a copy was replaced, but the directory is not synced yet
    _own     the records that belong into `own`
    _failure  why the last call of `keep` failed, or ""
    """

    def __init__(
        self, path: str, free_bytes: Callable[[], int] = lambda: 1 << 62, *, is_paced: bool = False
    ) -> None:
        self._path = Path(path)
        forget_options(self._path)
        super().__init__(
            path, free_bytes, time.monotonic, is_paced=is_paced, open_max=tables_possible()
        )
        self._messages = EngineMessages(self._path)
        self._spare = RealDisk(str(self._path / _DIRECTORY))
        self._copied = dict.fromkeys(self._spare.list(), -1)
        self._copied.pop(_PARTIAL, None)
        self._copied.pop(_OWN, None)
        self._held: dict[str, int] = {}
        self._changed = False
        self._failure = ""
        try:
            self._own = self._read_own()
        except EngineDamaged:
            super().close()
            raise

    def _size_of_tables(self, data: Path) -> int:
        # Do not skip a table after a fault. RocksDB would take it for damaged, although the fault may pass.
        return patiently(partial(super()._size_of_tables, data))

    def _read_own(self) -> dict[bytes, bytes]:
        return {key: value for low, high in OWN_RANGES for key, value in self.scan(low, high)}

    def flush(self) -> None:
        """See Engine. The caller then shortens the log, so the copies must exist by then."""
        # Read this before the flush. A copy that is newer than the durable data would hide entries of the log
        # that have to be applied again.
        own = self._read_own()
        super().flush()
        self._own = own
        self._copied.pop(_OWN, None)
        self.keep()
        if self._failure:
            self.keep()  # Only the second attempt creates a missing directory.

    def keep(self) -> None:
        """Copy what is new since the last call. Blocks. If that fails, the next call tries it again."""
        self._messages.trim()
        failure = ""
        with self.pinning_tables():
            try:
                self._keep()
            except (OSError, DiskFault) as error:
                failure = survived(error)
        if self._closed:
            self._release(set(self._held))
        if failure and not self._failure:
            logger.warning("no_spare_copies", reason=failure)
        self._failure = failure

    def _keep(self) -> None:
        with os.scandir(self._path) as found:
            names = {one.name for one in found if _is_vital(one.name)}
        failure: OSError | DiskFault | None = None
        unneeded = self._copied.keys() - names - {_OWN}
        if not any(name.startswith(_MANIFEST) for name in names):
            # Another program has deleted the manifest, so a start after a crash depends on its copy.
            unneeded = {name for name in unneeded if not name.startswith(_MANIFEST)}
            names.update(self._held)
        self._release(self._held.keys() - names)
        # First make room.
        for name in unneeded:
            try:
                with contextlib.suppress(FileNotFoundError):
                    self._spare.remove(name)
                del self._copied[name]
            except DiskFault as error:
                failure = error
        if self._failure:
            # Create a missing directory only at the second attempt. Somebody may be deleting the whole store,
            # and would fail with "Directory not empty".
            self._spare = RealDisk(str(self._path / _DIRECTORY))
        for name in self._copied.keys() - self._spare.list():
            del self._copied[name]  # Another program has deleted this copy.
        if _OWN not in self._copied:
            try:
                self._write(_OWN, 0, msgspec.msgpack.encode(self._own))
                self._copied[_OWN] = 0
            except DiskFault as error:
                failure = error
        for name in names:
            is_table = name.endswith(_TABLE)
            # A table never changes once it is complete.
            if not (is_table and name in self._copied):
                try:
                    self._copy(name, is_table=is_table)
                except FileNotFoundError:
                    pass  # RocksDB has just deleted it.
                except (OSError, DiskFault) as error:
                    failure = error  # The others need their copies all the more.
        if self._changed:
            self._spare.sync_directory()
            self._changed = False
        if failure is not None:
            raise failure

    def _copy(self, name: str, *, is_table: bool) -> None:
        path = self._path / name
        if not (is_table or name in self._held):
            self._held[name] = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        source = self._held.get(name, path)
        size = os.stat(source).st_size
        if self._copied.get(name, -1) >= size:
            return  # Only damage makes a file shorter.
        start, known = 0, b""
        if is_table:
            found = _start_of_end(path, size)
            if found is None:
                return  # RocksDB is still writing it.
            start = found
        elif 0 < self._copied.get(name, 0) < size:
            # Read only what is new, because the older part of the original may have decayed since.
            with contextlib.suppress(Shortage):
                known = read_copy(self._path, name)
        with open(source, "rb", closefd=is_table) as file:
            at = file.seek(start + len(known))
            self._write(name, start, known + file.read(size - at))
        self._copied[name] = size

    def _release(self, manifests: set[str]) -> None:
        for name in manifests:
            with contextlib.suppress(OSError):
                os.close(self._held.pop(name))

    def _write(self, name: str, offset: int, data: bytes) -> None:
        """Replace a copy atomically. It is durable when `_keep` ends."""
        if self._spare.free_bytes() < len(data) + _ROOM_BYTES:
            raise DiskFull("the disk is nearly full")
        body = offset.to_bytes(8, "little") + data
        with contextlib.closing(self._spare.open(_PARTIAL, create=True)) as file:
            file.truncate(0)
            file.pwrite(0, zlib.crc32(body).to_bytes(4, "little") + body)
            file.sync()
        self._spare.rename(_PARTIAL, name)
        self._changed = True

    def close(self) -> None:
        """See Engine. After that, RocksDB changes nothing any more, so the copies are complete."""
        if not self._closed:
            if self._held:
                # Closing deletes the merged tables that the last copy names. If another program has taken the
                # manifest, RocksDB writes a new one only after that.
                with contextlib.suppress(OSError, DiskFault):
                    self._keep()
            self._release(set(self._held))  # Closing may fail, and then no `keep` follows.
            super().close()
            self.keep()


def _is_vital(name: str) -> bool:
    """Whether RocksDB gives this name to a table or a manifest. `MANIFEST-000005.bak` is neither."""
    return _VITAL.fullmatch(name) is not None


def _manifests(data: Path) -> list[str]:
    """The names of the engine's manifests, oldest first."""
    names = filter(_is_vital, (path.name for path in matching(data, f"{_MANIFEST}*")))
    return sorted(names, key=len)


def _later_manifests(manifest: Path) -> list[Path]:
    """The manifests that RocksDB has begun after this one."""
    data, place = manifest.parent, (len(manifest.name), manifest.name)
    return [data / name for name in _manifests(data) if (len(name), name) > place]


def _start_of_end(table: Path, size: int) -> int | None:
    """Where the records of a table end, or None if the table is not complete yet."""
    with open(table, "rb") as file:
        file.seek(max(0, size - _PROPERTIES_BYTES))
        end = file.read()
    if not end.endswith(_MAGIC):
        return None
    # The properties contain the size of the records as a varint.
    at = end.rfind(_DATA_SIZE)
    start = shift = 0
    if at >= 0:
        for byte in end[at + len(_DATA_SIZE) :][:9]:
            start |= (byte & 0x7F) << shift
            shift += 7
            if byte < 0x80:
                break
    return start if 0 < start < size else max(0, size - size // 8 - _PROPERTIES_BYTES)


def forget_options(data: Path) -> None:
    """Delete the files in which RocksDB and rocksdict note the options. A changed bit in them would prevent
    the start, and the node sets all options itself."""
    for path in (*data.glob("OPTIONS-*"), data / "rocksdict-config.json"):
        path.unlink(missing_ok=True)


def _read_spare(path: Path) -> tuple[int, bytes] | None:
    """(offset in the original, bytes) of a copy, or None if it is damaged or missing."""
    try:
        data = patiently(path.read_bytes)
    except OSError:
        return None
    if len(data) < _head.size or zlib.crc32(data[4:]) != _head.unpack_from(data)[0]:
        return None
    return _head.unpack_from(data)[1], data[_head.size :]


def has_copy(data: Path, name: str) -> bool:
    """Whether there is an intact copy of this file."""
    return _read_spare(data / _DIRECTORY / name) is not None


def has_later_copy(manifest: Path) -> bool:
    """Whether there is a copy of a manifest that RocksDB has begun after this one. Raises OSError."""
    return bool(_later_manifests(manifest.parent / _DIRECTORY / manifest.name))


def has_all_tables(data: Path) -> bool:
    """Whether the newest table of which there is a copy exists, and none of them is incomplete. Older ones
    may be missing, because a merged table is deleted before its copy."""
    # Archives from macOS have files such as `._000012.sst`, which are no tables.
    tables = [data / copy.name for copy in (data / _DIRECTORY).glob(f"[0-9]*{_TABLE}")]
    newest = max(tables, key=lambda one: (len(one.name), one.name), default=None)
    try:
        return patiently(
            lambda: all(
                _start_of_end(one, one.stat().st_size) is not None
                for one in tables
                if one == newest or exists(one)
            )
        )
    except OSError:
        return False


def read_copy(data: Path, name: str) -> bytes:
    """The bytes in the copy of this file. Empty if the copy is damaged or missing."""
    found = _read_spare(data / _DIRECTORY / name)
    return b"" if found is None else found[1]


def read_own(data: Path) -> dict[bytes, bytes]:
    """The node's own records and the cluster's record as they were at the last flush, or nothing if there is
    no copy."""
    found = _read_spare(data / _DIRECTORY / _OWN)
    return {} if found is None else msgspec.msgpack.decode(found[1], type=dict[bytes, bytes])


def mend(data: Path, is_finished: Callable[[Path], bool] = lambda _: True) -> list[str]:
    """Replace what differs from its copy in the engine's files, and return the names of the files that were
    repaired. The engine must be closed. `is_finished` says whether CURRENT can have named a manifest.
    Raises OSError."""
    mended = []
    for path in sorted(path for path in data.iterdir() if _is_vital(path.name)):
        # A disk may try for seconds to read a bad sector, and gaps.py reads around it again and again.
        if not _is_readable(path):
            replace_whole(path, bytes(read_around(path)))
            mended.append(path.name)
    # The newest manifest comes first, because only its repair may show that it is finished.
    for path in reversed(matching(data / _DIRECTORY, "*")):
        found = _read_spare(path) if _is_vital(path.name) else None
        original = data / path.name
        if found is None:
            continue
        is_missing_manifest = path.name.startswith(_MANIFEST) and not exists(original)
        if is_missing_manifest and any(map(is_finished, _later_manifests(original))):
            continue  # RocksDB has gone on to a new one since.
        start, copy = found
        if _is_same(original, start, copy) or _is_of_another(original, copy):
            continue
        if not exists(original):
            # Perhaps RocksDB has deleted it, so the file must not take the room of a table.
            with open(original, "xb") as file:
                file.seek(start)
                file.write(copy)
                file.flush()
                os.fsync(file.fileno())
            mended.append(path.name)
            continue
        content = read_around(original)
        content.extend(bytes(max(0, start - len(content))))
        content[start : start + len(copy)] = copy
        replace_whole(original, bytes(content))
        mended.append(path.name)
    if _name_manifest(data, is_finished):
        mended.append(_CURRENT)
    if _set_identity_aside(data):
        mended.append(_IDENTITY)
    return mended


def _set_identity_aside(data: Path) -> bool:
    """Rename IDENTITY if the disk cannot read it, and return whether that was necessary. RocksDB opens an
    engine without this file, but not with an unreadable one."""
    try:
        patiently((data / _IDENTITY).read_bytes)
    except OSError as error:
        if is_io_error(error):
            (data / _IDENTITY).rename(data / f"unreadable-{_IDENTITY}.orig")
            return True
    return False


def _name_manifest(data: Path, is_finished: Callable[[Path], bool]) -> bool:
    """Write CURRENT again if it does not name a manifest. Returns whether that was necessary."""
    manifests = _manifests(data)
    with contextlib.suppress(OSError):
        if patiently((data / _CURRENT).read_bytes) in [f"{name}\n".encode() for name in manifests]:
            return False
    if manifests:
        # After a crash, the newest one may be only a beginning.
        finished = (name for name in reversed(manifests) if is_finished(data / name))
        replace_whole(data / _CURRENT, f"{next(finished, manifests[-1])}\n".encode())
    return bool(manifests)


def _is_readable(path: Path) -> bool:
    at = 0
    with open(path, "rb", buffering=0) as file:
        try:
            while size := len(os.pread(file.fileno(), _CHUNK_BYTES, at)):
                at += size
        except OSError:
            return False
    return True


def _is_same(original: Path, start: int, copy: bytes) -> bool:
    try:
        with open(original, "rb") as file:
            file.seek(start)
            return file.read(len(copy)) == copy
    except OSError:
        return False


def _is_of_another(original: Path, copy: bytes) -> bool:
    """Whether this is the copy of an earlier table with the same name. After a power cut, RocksDB may use the
    number of a table again that was not durable yet, although its copy was."""
    if not exists(original):
        return False
    sessions = {session_of(original), _session(copy)}
    return None not in sessions and len(sessions) == 2


def session_of(table: Path) -> bytes | None:
    """The life of the engine in which a table was written, or None if that cannot be read."""

    def read() -> bytes:
        with open(table, "rb") as file:
            file.seek(max(0, table.stat().st_size - _PROPERTIES_BYTES))
            return file.read()

    try:
        return _session(patiently(read))
    except OSError:
        return None


def _session(end: bytes) -> bytes | None:
    found = _SESSION.findall(end[-_PROPERTIES_BYTES:])
    return found[-1] if found else None


def read_around(path: Path, bytes_max: int = 1 << 62, *, may_replace: bool = True) -> bytearray:
    """The content of a file, with zeros where the disk cannot read it. Empty if there is no such file.

    The fault may pass. So if the caller `may_replace` the file with this, and zeros stand for a part of a
    table or a manifest, the original gets the second name `unreadable-NAME.orig`."""
    content = bytearray()
    has_zeros = False
    if not exists(path):
        return content
    with open(path, "rb", buffering=0) as file:
        size = min(os.fstat(file.fileno()).st_size, bytes_max)
        while len(content) < size:
            wanted = min(_CHUNK_BYTES, size - len(content))
            try:
                content += os.pread(file.fileno(), wanted, len(content)) or bytes(wanted)
            except OSError:
                for at in range(len(content), len(content) + wanted, _BLOCK_BYTES):
                    part = min(_BLOCK_BYTES, size - at)
                    read = partial(os.pread, file.fileno(), part, at)
                    try:
                        # Wait in vain only once, because a file can have thousands of bad blocks.
                        content += patiently(read, has_bad_blocks=has_zeros).ljust(part, b"\0")
                    except OSError:
                        content += bytes(part)
                        has_zeros = True
    if may_replace and has_zeros and _is_vital(path.name):
        # The link can exist already, and some file systems have none.
        with contextlib.suppress(OSError):
            path.with_name(f"unreadable-{path.name}.orig").hardlink_to(path)
    return content


def replace_whole(path: Path, content: bytes) -> None:
    """Replace a file of the engine. The new one is in other sectors of the disk."""
    try:
        replace_file(RealDisk(str(path.parent)), path.name, content)
    except DiskFull:
        # A part of a table would keep the last room of the disk from other programs.
        with contextlib.suppress(OSError):
            path.with_name(f"{path.name}.new").unlink()
        raise

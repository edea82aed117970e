"""A simulated disk that fails in the ways of real disks, and always in the same way for the same seed.

The fault model
---------------
A file is a sequence of 4096-byte pages. A write changes the cache. A sync copies the changed pages and the
file's size to the platter, which survives a power failure. The faults are:

    kill        The process ends. Cache and platter stay, but its open files cannot be used any more.
    crash       The power fails, and only the platter stays. Pages that were not synced are lost. In a torn
                crash some of them survive: any subset, or the first ones, perhaps followed by a page of which
                only the first sectors (512 bytes each) are new. Each creation, removal or renaming that was
                not synced is either done or undone. Room that was allocated but not synced may be lost.
    sync_error  The next syncs fail. As on Linux, the pages of a failed sync then count as clean. Some have
                reached the platter. The others never will, although reads still return them and the next sync
                succeeds.
    lie         Syncs succeed but do nothing.
    full        No more room can be allocated. Pages that have room can still be written.
    readonly    Every change fails.
    flip        One bit of a file changes. A zone says in which files: log, mark or identity.
    misdirect   A page is overwritten with the content of another one.
    stale       A page loses what was written to it.
    unreadable  Reading a page fails until it is written again.
    wipe        The disk is emptied.
    restore     The disk is replaced by an older copy (see `image`).

machine.py simulates slow and hanging disks. All random decisions come from the generator that the disk was
given, and it is used only if a fault needs it.
"""

import random
from collections.abc import Callable
from fnmatch import fnmatchcase
from typing import TypeAlias

from quoit.base.errors import DiskFault, DiskFull

Place: TypeAlias = "tuple[str, int]"
"""(file, page)."""
Places: TypeAlias = "list[Place]"

__all__ = ["PAGE_BYTES", "SECTOR_BYTES", "ZONES", "Image", "SimDisk", "SimFile"]

PAGE_BYTES = 4096
SECTOR_BYTES = 512
ZONES = {"log": "*.log", "mark": "*.mark", "identity": "*.json"}
"""Zone -> pattern of the file names in it."""

Image: TypeAlias = "dict[str, tuple[dict[int, bytes], int]]"
"""A copy of the platter: file name -> (pages, size)."""

_ZEROS = bytes(PAGE_BYTES)
_ROOM_BYTES = 1 << 40


class _Inode:
    """The content of a file, independent of its name.

    pages    the cache: page number -> bytes; missing pages are zeros
    durable  the platter, in the same form
    dirty    the pages that were written since the last sync, in the order of their first write
    room     how many bytes from the start of the file are allocated; writing them needs no more room
    bad      the pages that cannot be read
    """

    __slots__ = ("bad", "dirty", "durable", "durable_room", "durable_size", "pages", "room", "size")

    def __init__(self) -> None:
        self.pages: dict[int, bytes] = {}
        self.durable: dict[int, bytes] = {}
        self.dirty: dict[int, None] = {}
        self.bad: dict[int, None] = {}
        self.size = 0
        self.durable_size = 0
        self.room = 0
        self.durable_room = 0

    def settle(self) -> None:
        """Make the cache equal to the platter."""
        self.pages = dict(self.durable)
        self.dirty = {}
        self.size = self.durable_size
        self.room = self.durable_room


class SimFile:
    """An open file. It implements base.seams.File."""

    __slots__ = ("_disk", "_inode", "_life", "name")

    def __init__(self, disk: "SimDisk", inode: _Inode, name: str) -> None:
        self._disk = disk
        self._inode = inode
        self._life = disk.life
        self.name = name

    def _check_usable(self, what: str) -> None:
        if self._life != self._disk.life:
            raise DiskFault(f"{what} {self.name}: the process that opened it is gone")

    def _check_writable(self, what: str) -> None:
        self._check_usable(what)
        if self._disk.is_readonly:
            self._disk.on_fault("readonly")
            raise DiskFault(f"{what} {self.name}: read-only file system")

    def pread(self, offset: int, size: int) -> bytes:
        self._check_usable("reading")
        if size < 0:
            raise DiskFault(f"reading {self.name}: invalid argument")  # As a real disk does.
        pages = self._inode.pages
        size = min(size, self._inode.size - offset)
        if size <= 0:
            return b""
        first, last = offset // PAGE_BYTES, (offset + size - 1) // PAGE_BYTES
        if any(first <= page <= last for page in self._inode.bad):
            raise DiskFault(f"reading {self.name}: input/output error")
        data = b"".join([pages.get(page, _ZEROS) for page in range(first, last + 1)])
        start = offset - first * PAGE_BYTES
        return data[start : start + size]

    def pwrite(self, offset: int, data: bytes) -> None:
        """Write `data` to the cache. If the disk is full, the part that has room is written."""
        self._check_writable("writing")
        self._disk.on_step("pwrite", self.name)
        inode = self._inode
        end = offset + len(data)
        for edge in (offset, end) if inode.bad else ():
            if edge % PAGE_BYTES:
                # Linux reads a page before it writes a part of it.
                self.pread(edge - edge % PAGE_BYTES, 1)
        if self._disk.is_full and end > inode.room:
            self._write(offset, data[: max(0, inode.room - offset)])
            self._disk.on_fault("full")
            raise DiskFull(f"writing {self.name}: the disk is full; make room")
        self._write(offset, data)
        inode.room = max(inode.room, -(-end // PAGE_BYTES) * PAGE_BYTES)

    def _write(self, offset: int, data: bytes) -> None:
        inode = self._inode
        pages, dirty = inode.pages, inode.dirty
        at = 0
        while at < len(data):
            page, start = divmod(offset + at, PAGE_BYTES)
            part = data[at : at + PAGE_BYTES - start]
            if len(part) == PAGE_BYTES:
                pages[page] = part
            else:
                old = pages.get(page, _ZEROS)
                pages[page] = old[:start] + part + old[start + len(part) :]
            dirty[page] = None
            inode.bad.pop(page, None)
            at += len(part)
        inode.size = max(inode.size, offset + len(data))

    def sync(self) -> None:
        """Copy the changed pages from the cache to the platter, unless a fault prevents it."""
        self._check_usable("syncing")
        self._disk.on_step("sync", self.name)
        disk, inode = self._disk, self._inode
        if disk.sync_errors > 0:
            disk.sync_errors -= 1
            disk.on_fault("sync_error")
            disk.fail_sync(inode)
            raise DiskFault(f"syncing {self.name}: input/output error")
        if disk.is_lying:
            return
        pages, durable = inode.pages, inode.durable
        for page in inode.dirty:
            if page in pages:
                durable[page] = pages[page]
            else:
                durable.pop(page, None)
        inode.dirty = {}
        inode.durable_size = inode.size
        inode.durable_room = inode.room

    def allocate(self, size: int) -> None:
        """Reserve room for `size` bytes. A file that is shorter is extended with zeros."""
        self._check_writable("reserving room for")
        self._disk.on_step("allocate", self.name)
        inode = self._inode
        if self._disk.is_full and size > inode.room:
            self._disk.on_fault("full")
            raise DiskFull(f"reserving {size} bytes for {self.name}: the disk is full; make room")
        inode.room = max(inode.room, size)
        inode.size = max(inode.size, size)

    def truncate(self, size: int) -> None:
        """Cut the file to `size` bytes, or extend it with zeros."""
        self._check_writable("truncating")
        inode = self._inode
        keep, rest = divmod(size, PAGE_BYTES)
        for page in [page for page in inode.pages if page >= keep]:
            if page == keep and rest:
                inode.pages[page] = inode.pages[page][:rest] + _ZEROS[rest:]
            else:
                del inode.pages[page]
            inode.dirty[page] = None
        inode.size = size
        inode.room = min(inode.room, -(-size // PAGE_BYTES) * PAGE_BYTES)

    def size(self) -> int:
        self._check_usable("looking at")
        return self._inode.size

    def close(self) -> None:
        """Do nothing. Closing a file does not sync it."""


class SimDisk:
    """A directory on a simulated disk. It implements base.seams.Disk.

    life         the number of the process that uses the disk; files that an earlier one opened are unusable
    sync_errors  how many of the next syncs fail
    on_fault     called with the kind of each fault that makes an operation fail
    on_step      called before each change, with the operation and the file's name ("" for the directory)
    """

    def __init__(self, rng: random.Random) -> None:
        self._rng = rng
        self._names: dict[str, _Inode] = {}
        self._durable_names: dict[str, _Inode] = {}
        self._unsynced: list[tuple[str, str, _Inode | None]] = []
        self.life = 1
        self.sync_errors = 0
        self.is_full = False
        self.is_readonly = False
        self.is_lying = False
        self.on_fault: Callable[[str], None] = _ignore
        self.on_step: Callable[[str, str], None] = _ignore_step

    # base.seams.Disk

    def _check_writable(self, what: str) -> None:
        if self.is_readonly:
            self.on_fault("readonly")
            raise DiskFault(f"{what}: read-only file system")

    def open(self, name: str, *, create: bool = False) -> SimFile:
        """Open a file for reading and writing."""
        inode = self._names.get(name)
        if inode is None:
            if not create:
                raise FileNotFoundError(name)
            self._check_writable(f"creating {name}")
            inode = self._names[name] = _Inode()
            self._unsynced.append(("create", name, inode))
        return SimFile(self, inode, name)

    def list(self) -> list[str]:
        return sorted(self._names)

    def remove(self, name: str) -> None:
        """Delete a file. If it is open, it stays usable."""
        self._check_writable(f"removing {name}")
        self.on_step("remove", name)
        if name not in self._names:
            raise FileNotFoundError(name)
        del self._names[name]
        self._unsynced.append(("remove", name, None))

    def rename(self, old: str, new: str) -> None:
        """Rename a file. An existing file `new` is replaced."""
        self._check_writable(f"renaming {old}")
        self.on_step("rename", old)
        if old not in self._names:
            raise FileNotFoundError(old)
        self._names[new] = self._names.pop(old)
        self._unsynced.append(("rename", f"{old}/{new}", None))

    def sync_directory(self) -> None:
        """Make all creations, removals and renamings durable."""
        self.on_step("sync", "")
        if self.sync_errors > 0:
            self.sync_errors -= 1
            self.on_fault("sync_error")
            raise DiskFault("syncing the directory: input/output error")
        if not self.is_lying:
            self._durable_names = dict(self._names)
            self._unsynced = []

    def free_bytes(self) -> int:
        """How many bytes can still be allocated."""
        return 0 if self.is_full else _ROOM_BYTES

    # Faults that make operations fail

    def sync_error(self, times: int = 1) -> None:
        """Let the next `times` syncs fail."""
        self.sync_errors = times

    def full(self, on: bool = True) -> None:
        """Let the disk be full, or end that fault."""
        self.is_full = on

    def readonly(self, on: bool = True) -> None:
        """Let the disk be read-only, or end that fault."""
        self.is_readonly = on

    def lie(self, on: bool = True) -> None:
        """Let syncs succeed without doing anything, or end that fault."""
        self.is_lying = on

    def clear_faults(self) -> None:
        """End all faults of this kind. Lost data stays lost."""
        self.sync_errors = 0
        self.is_full = self.is_readonly = self.is_lying = False

    def fail_sync(self, inode: _Inode) -> None:
        """Copy some of the changed pages to the platter, and treat the others as if they had been synced."""
        for page in inode.dirty:
            if page in inode.pages and self._rng.random() < 0.5:
                inode.durable[page] = inode.pages[page]
        inode.dirty = {}
        inode.durable_size = inode.size
        inode.durable_room = inode.room

    # The process and the power

    def kill(self) -> None:
        """End the process. The operating system goes on, so no written data is lost."""
        self.life += 1

    def crash(self, *, torn: bool = False) -> None:
        """Cut the power (see the module's docstring)."""
        self.life += 1
        for name in sorted(self._names):
            self._crash_file(self._names[name], torn)
        self._crash_names()
        for name in sorted(self._names):
            self._names[name].settle()

    def _crash_file(self, inode: _Inode, torn: bool) -> None:
        dirty = list(inode.dirty)
        rng = self._rng
        kept: list[int] = []
        if torn and dirty:
            if rng.random() < 0.5:
                kept = [page for page in dirty if rng.random() < 0.5]
            else:
                kept = dirty[: rng.randrange(0, len(dirty) + 1)]
                if len(kept) < len(dirty):
                    self._tear(inode, dirty[len(kept)])
        for page in kept:
            inode.durable[page] = inode.pages.get(page, _ZEROS)
        if torn and rng.random() < 0.5:
            inode.durable_size = inode.size
            inode.durable_room = inode.room
        else:
            ends = [inode.durable_size, *((page + 1) * PAGE_BYTES for page in kept)]
            inode.durable_size = min(max(ends), max(inode.size, inode.durable_size))

    def _tear(self, inode: _Inode, page: int) -> None:
        """Write only the first sectors of a page to the platter."""
        sectors = self._rng.randrange(0, PAGE_BYTES // SECTOR_BYTES)
        new, old = inode.pages.get(page, _ZEROS), inode.durable.get(page, _ZEROS)
        if sectors:
            cut = sectors * SECTOR_BYTES
            inode.durable[page] = new[:cut] + old[cut:]
            inode.durable_size = max(inode.durable_size, min(inode.size, page * PAGE_BYTES + cut))

    def _crash_names(self) -> None:
        names = dict(self._durable_names)
        for kind, name, inode in self._unsynced:
            if self._rng.random() < 0.5:
                continue
            if kind == "create" and inode is not None:
                names[name] = inode
            elif kind == "remove":
                names.pop(name, None)
            elif kind == "rename":
                old, _, new = name.partition("/")
                if old in names:
                    names[new] = names.pop(old)
        self._names = names
        self._durable_names = dict(names)
        self._unsynced = []

    # Damage, backups and other changes from outside

    def flip(self, zone: str = "log") -> tuple[str, int] | None:
        """Change one bit in a byte that is not zero. Returns (file, byte), or None if there is no such
        byte."""
        places = []
        for name in sorted(self._names):
            if fnmatchcase(name, ZONES[zone]):
                inode = self._names[name]
                places += [(name, page) for page in sorted(inode.pages) if any(inode.pages[page])]
        if not places:
            return None
        name, page = places[self._rng.randrange(0, len(places))]
        held = self._names[name].pages[page]
        written = [at for at, byte in enumerate(held) if byte]
        offset = page * PAGE_BYTES + written[self._rng.randrange(0, len(written))]
        self.flip_at(name, offset, self._rng.randrange(0, 8))
        return name, offset

    def written_pages(self, zone: str) -> Places:
        """(file, page) of each page in the zone that is on the platter and contains more than zeros."""
        return [
            (name, page)
            for name in sorted(self._names)
            if fnmatchcase(name, ZONES[zone])
            for page in sorted(self._names[name].durable)
            if any(self._names[name].durable[page])
        ]

    def misdirect(self, zone: str = "log") -> tuple[str, int] | None:
        """Overwrite a page with another one. Returns (file, byte of the page), or None if nothing changed."""
        places = self.written_pages(zone)
        if len(places) < 2:
            return None
        (source, page), (name, at) = self._rng.sample(places, 2)
        wrong = self._names[source].durable[page]
        if wrong == self._names[name].durable[at]:
            return None
        self._put(name, at, wrong)
        return name, at * PAGE_BYTES

    def stale(self, zone: str = "log") -> tuple[str, int] | None:
        """Fill a synced page with zeros, as if it had never been written. Returns (file, byte of the page),
        or None if there is no such page."""
        places = self.written_pages(zone)
        if not places:
            return None
        name, page = places[self._rng.randrange(0, len(places))]
        self._put(name, page, _ZEROS)
        return name, page * PAGE_BYTES

    def unreadable(self, zone: str = "log") -> tuple[str, int] | None:
        """Let a synced page be unreadable. Returns (file, byte of the page), or None if there is no such
        page."""
        places = self.written_pages(zone)
        if not places:
            return None
        name, page = places[self._rng.randrange(0, len(places))]
        self.lose(name, page)
        return name, page * PAGE_BYTES

    def lose(self, name: str, page: int) -> None:
        """Let this page be unreadable."""
        self._names[name].bad[page] = None

    def _put(self, name: str, page: int, data: bytes) -> None:
        inode = self._names[name]
        inode.pages[page] = inode.durable[page] = data

    def flip_at(self, name: str, offset: int, bit: int = 0) -> None:
        """Change one bit of a file, in the cache and on the platter."""
        inode = self._names[name]
        page, at = divmod(offset, PAGE_BYTES)
        for pages in (inode.pages, inode.durable):
            if page in pages or pages is inode.pages:
                changed = bytearray(pages.get(page, _ZEROS))
                changed[at] ^= 1 << bit
                pages[page] = bytes(changed)

    def image(self) -> Image:
        """Copy the platter, as a backup does."""
        return {
            name: (dict(inode.durable), inode.durable_size)
            for name, inode in sorted(self._durable_names.items())
        }

    def restore(self, image: Image) -> None:
        """Replace the disk's content by a copy. No process may be using the disk."""
        self.wipe()
        for name, (pages, size) in image.items():
            inode = _Inode()
            inode.durable = dict(pages)
            inode.durable_size = inode.durable_room = size
            inode.settle()
            self._names[name] = inode
        self._durable_names = dict(self._names)

    def wipe(self) -> None:
        """Delete everything on the disk."""
        self.life += 1
        self._names = {}
        self._durable_names = {}
        self._unsynced = []


def _ignore(kind: str) -> None:
    """The default of `on_fault`."""


def _ignore_step(operation: str, name: str) -> None:
    """The default of `on_step`."""

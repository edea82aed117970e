"""The audit log of a node: who changed what, as a chain of hashes in the directory `audit`.

A line is a JSON object that ends with its hash:

    {"n":812,"at":1798223254.120,"node":"n1","what":"admin.settings","by":"ada",...,"hash":"..."}

    n     counts the lines of this node from 1
    hash  the first 32 hex digits of SHA-256(hash of the line before + this line up to `,"hash":`)

So a changed, removed or inserted line breaks the chain. Whoever may write the files could make a whole new
chain, or cut off its end. Therefore nodes write each other's newest hashes into their own logs
(node/services/witnesses.py), and audit_check.py compares them.

A file is named after its first line. The oldest file is deleted only after a line has announced that, so a
log whose beginning is missing for another reason does not pass the check.
"""

import contextlib
import hashlib
import json
import os
import re
from collections.abc import Callable
from concurrent.futures import Executor
from pathlib import Path
from threading import Lock
from typing import Any

import structlog

from quoit.base import limits
from quoit.base.errors import DiskFault, QuoitError
from quoit.data.users import readable
from quoit.runtime.disk import RealDisk

__all__ = [
    "DROPPED",
    "START",
    "WITNESS",
    "Audit",
    "Head",
    "NotAudited",
    "OptionalAudit",
    "chained",
    "parsed",
]

Head = tuple[int, str]
"""The number of a line, and its hash."""
Event = dict[str, object]

START: Head = (0, "0" * 32)
WITNESS = "audit.witness"
DROPPED = "audit.dropped"

_FILE_BYTES = 8 * 1024 * 1024
_FILES = 8
_BLOCK_BYTES = 4096
_SUM_MS = 60_000
_SUMS_MAX = 32
"""How many different events of one kind are counted in a minute. All others become one line, so that an
attacker can fill neither the memory nor, within days, the log, and cannot hide events of another kind."""
_RETRY_MS = 10_000
_TEXT_MAX = 1000
_COUNTED_TEXT_MAX = 64
_NAME = re.compile(r"audit-\d{12}\.log")
_HASH = b',"hash":"'
_OWN_FIELDS = frozenset(("n", "at", "node", "hash", "times"))
_SECRET_FIELDS = frozenset(("password", "passwords", "secret", "token", "proof", "value"))
_WHOLE_FIELDS = ("rules", "users")
"""`record` never cuts these, because their last word may be the one that matters."""

logger = structlog.get_logger("quoit")


class NotAudited(QuoitError):
    """A line could not be written, so the change that it describes must not be made."""


def chained(before: str, line: bytes) -> str:
    """The hash with which `line` must end if it follows the line with the hash `before`."""
    return hashlib.sha256(before.encode() + line.rpartition(_HASH)[0]).hexdigest()[:32]


def parsed(line: bytes) -> dict[str, Any] | None:
    """The fields of a line, or None if it is not a line of an audit log."""
    try:
        event = json.loads(line)
    except (ValueError, RecursionError):
        return None
    kinds = {"n": int, "at": float, "node": str, "what": str, "by": str, "hash": str}
    if not isinstance(event, dict) or any(type(event.get(k)) is not v for k, v in kinds.items()):
        return None
    return event if line.endswith(_HASH + ascii(event["hash"])[1:-1].encode() + b'"}') else None


class Audit:
    """Writes the log. Any thread may call `record`, `files` and `read`; the rest belongs to the event loop.

    head       the newest durable line that is not a witness. Peers do not repeat witnesses, or two idle nodes
               would answer each other for ever
    is_closed  whether `close` has run. From then on, `place` may no longer lead to the node's files
    _last      the newest durable line; None until the files have been read
    _name, _size  the newest file, and its size up to this line. A failed write may have left more
    _has_refused_lines  whether such a write could not be removed, so that the next one has to replace it
    _sums      what `count` has seen since `_since_ms` -> how often
    _heads     peer -> its newest head, if that is not written yet
    _witnessed  peer -> the head that was written last
    _waiting   lines that the other thread is writing, or has to try again at `_retry_ms`
    _lock      is held while the files are read or written
    """

    def __init__(
        self,
        directory: Path,
        node: str,
        wall_ms: Callable[[], int],
        file_bytes: int = _FILE_BYTES,
    ) -> None:
        """`directory` is the node's data directory. This also succeeds on a full or damaged disk."""
        self.place = directory / "audit"
        self.head = START
        self.is_closed = False
        self._node = node
        self._wall_ms = wall_ms
        self._file_bytes = file_bytes
        self._last: Head | None = None
        self._name, self._size = "", 0
        self._has_refused_lines = False
        self._sums: dict[tuple[tuple[str, object], ...], int] = {}
        self._since_ms = self._retry_ms = 0
        self._heads: dict[int, Head] = {}
        self._witnessed: dict[int, Head] = {}
        self._waiting: list[Event] = []
        self._is_writing = False
        self._lock = Lock()
        with contextlib.suppress(OSError):
            self._last = self._resume()

    def record(self, what: str, by: str, **facts: object) -> None:
        """Write a line durably, before the change that it describes. Blocks for one sync. Raises NotAudited.
        Facts whose names announce a secret, such as `password`, are left out."""
        whole = {name: str(facts[name]) for name in _WHOLE_FIELDS if name in facts}
        if any(len(text) > limits.USERS_BYTES_MAX for text in whole.values()):
            raise NotAudited(
                "ERR this change is too long for the audit log, so nothing was changed; send it in parts"
            )
        self._append([_event(what, by, facts, _TEXT_MAX) | whole])

    def count(self, what: str, by: str, **facts: object) -> None:
        """Note an event that may come very often. Equal ones within a minute become one line with the field
        `times`. Does no I/O and never raises."""
        key = tuple(_event(what, by, facts, _COUNTED_TEXT_MAX).items())
        if not self._sums:
            self._since_ms = self._wall_ms()
        elif key not in self._sums and sum(one[0] == key[0] for one in self._sums) >= _SUMS_MAX:
            key = (("what", "audit.others"), ("by", "quoit"))
        self._sums[key] = self._sums.get(key, 0) + 1

    def witness(self, peer: int, head: Head) -> None:
        """Write a peer's newest hash soon."""
        if self._witnessed.get(peer) != head:
            self._heads[peer] = head

    def tick(self, executor: Executor) -> None:
        """Let `executor` write the witnesses and the sums that are due."""
        if self._is_writing or not (self._waiting or self._heads or self._sums):
            return
        now_ms = self._wall_ms()
        if not self._waiting:
            self._waiting = self._take(sums=abs(now_ms - self._since_ms) >= _SUM_MS)
        elif 0 < self._retry_ms - now_ms <= _RETRY_MS:
            return
        if self._waiting:
            self._retry_ms = now_ms + _RETRY_MS
            self._is_writing = True
            executor.submit(self._write_waiting)

    def close(self) -> None:
        """Write what still waits, and refuse further lines. Call it after the last tick, when `tick`'s
        executor has finished."""
        self._waiting += self._take(sums=True)
        if self._waiting:
            self._write_waiting()
        with self._lock:
            self.is_closed = True

    def files(self) -> list[str]:
        """The names of the files in `place`, oldest first. Raises OSError."""
        try:
            return sorted(name for name in os.listdir(self.place) if _NAME.fullmatch(name))
        except FileNotFoundError:
            return []

    def read(self, name: str) -> bytes:
        """The whole lines in one of `files`. Blocks. Raises OSError."""
        if not _NAME.fullmatch(name):
            raise FileNotFoundError(name)
        data = (self.place / name).read_bytes()
        return data[: data.rfind(b"\n") + 1]

    def _take(self, *, sums: bool) -> list[Event]:
        events: list[Event] = [
            {"what": WITNESS, "by": "quoit", "peer": peer, "line": number, "head": digest}
            for peer, (number, digest) in self._heads.items()
        ]
        self._witnessed |= self._heads
        self._heads = {}
        if sums:
            events += [{**dict(key), "times": times} for key, times in self._sums.items()]
            self._sums = {}
        return events

    def _write_waiting(self) -> None:
        try:
            self._append(self._waiting)
            self._waiting = []
        except NotAudited as error:
            logger.warning("audit_not_written", reason=str(error.__cause__))
        finally:
            self._is_writing = False

    def _resume(self) -> Head:
        """The number and the hash that the next line follows. After damage, the lines may have a lower number
        than the name of their file. The next file would then count as an older one, or replace one."""
        number, digest = self._recover()
        if self._name:
            first = int(self._name[6:-4])
            number = max(number, first if self._size else first - 1)
        return number, digest

    def _recover(self) -> Head:
        """Find the newest line. Bytes after the last line break were never synced, so nobody relies on them.
        Damaged lines stay for the check to report."""
        last = None
        self._name, self._size = "", 0
        for name in reversed(self.files()):
            try:
                data = self.read(name)
            except OSError:
                if last:
                    break
                data = _behind_damage(self.place / name)
                if not any(map(parsed, data.splitlines())):
                    raise  # The newest line is unknown, and the fault may pass.
            if not self._name:
                self._name, self._size = name, len(data)
            for event in filter(None, map(parsed, reversed(data.splitlines()))):
                last = last or (event["n"], event["hash"])
                if event["what"] != WITNESS:
                    self.head = (event["n"], event["hash"])
                    return last
        return last or START

    def _append(self, events: list[Event]) -> None:
        with self._lock:
            if self.is_closed:
                raise NotAudited(
                    f"AUDIT cannot be written, because node {self._node} is stopping, so nothing was "
                    "changed; send the change to another node"
                )
            try:
                self._write(events)
            except (OSError, DiskFault) as error:
                cause = error if isinstance(error, OSError) else error.__cause__
                reason = getattr(cause, "strerror", None) or str(error)
                raise NotAudited(
                    f"AUDIT cannot be written on node {self._node} ({reason}), so nothing was changed; make "
                    "room on its disk, or send the change to another node"
                ) from error

    def _needs_file(self) -> bool:
        """Whether the next line begins a file. One that was moved away is not created again, so that it can
        be put back."""
        is_usable = self._name and self._size < self._file_bytes
        return not (is_usable and (self.place / self._name).exists())

    def _would_replace_lines(self) -> bool:
        """Whether the next line would take the place of later lines that somebody has put back since the
        files were read."""
        if self._needs_file():
            return max(self.files(), default="") > self._name
        if (self.place / self._name).stat().st_size <= self._size:
            return False
        if not self._size:
            return not self._has_refused_lines
        if self._last and not self._has_refused_lines:
            with contextlib.suppress(OSError):  # A bad block in old lines must not refuse new ones.
                lines = self.read(self._name)
                return len(lines) > max(self._size, _end_of_chain(lines, self._last[1]))
        return False

    def _write(self, events: list[Event]) -> None:
        if self._would_replace_lines():
            self._last = None
        number, digest = self._last = self._last or self._resume()
        disk = RealDisk(str(self.place))
        name, size, head = self._name, self._size, self.head
        dropped: list[str] = []
        if self._needs_file():
            name, size = f"audit-{number + 1:012}.log", 0
            # Even a failed write can create the file, whose name promises that the next line is in it.
            self._name, self._size = name, size
        if not size:
            older = [one for one in self.files() if one < name]
            if dropped := older[: 1 - _FILES]:
                first = int(older[len(dropped)][6:-4])
                try:
                    # The check needs the last hash that is dropped for the first line that is kept.
                    follows = self.read(dropped[-1])[-35:-3].decode(errors="replace")
                except OSError:
                    dropped = []  # The next rotation deletes this file without reading it.
                else:
                    note = {"what": DROPPED, "by": "quoit", "first_kept": first, "follows": follows}
                    events = [note, *events]
        else:
            with contextlib.suppress(OSError):  # A bad block in old lines must not refuse new ones.
                if (self.place / name).stat().st_size > size:
                    size = max(size, _end_of_chain(self.read(name), digest))
        data = b""
        for event in events:
            number += 1
            fields = {"n": number, "at": self._wall_ms() / 1000, "node": self._node, **event}
            line = json.dumps(fields, separators=(",", ":")).encode()[:-1] + _HASH
            digest = chained(digest, line)
            data += line + digest.encode() + b'"}\n'
            if event["what"] != WITNESS:
                head = (number, digest)
        with contextlib.closing(disk.open(name, create=True)) as file:
            # Somebody may have cut or deleted the file. The check then finds the gap.
            size = min(size, file.size())
            try:
                file.truncate(size)
                file.pwrite(size, data)
                file.sync()
                if not size:
                    disk.sync_directory()
            except DiskFault:
                self._has_refused_lines = True
                with contextlib.suppress(DiskFault):
                    file.truncate(size)
                    self._has_refused_lines = False
                raise
        self._has_refused_lines = False
        self._name, self._size = name, size + len(data)
        self._last, self.head = (number, digest), head
        # Going on after a failure would leave a gap in the chain. The next rotation tries again.
        with contextlib.suppress(OSError, DiskFault):
            for old in dropped:
                disk.remove(old)


class OptionalAudit:
    """The log of a stopped node. A failed write refuses no change, because no other node could make it."""

    def __init__(self, audit: Audit) -> None:
        self._audit = audit

    def record(self, what: str, by: str, **facts: object) -> None:
        """Like `Audit.record`, but a failure is only logged."""
        try:
            self._audit.record(what, by, **facts)
        except NotAudited as error:
            refusal = "the server is stopping" if self._audit.is_closed else "it is too long"
            logger.warning("audit_not_written", reason=str(error.__cause__ or refusal))

    def count(self, what: str, by: str, **facts: object) -> None:
        """See `Audit.count`."""
        self._audit.count(what, by, **facts)


def _behind_damage(path: Path) -> bytes:
    """The whole lines of a file, with zeros up to the end of its last bad block. Raises OSError."""
    blocks = []
    with open(path, "rb", buffering=0) as file:
        size = os.fstat(file.fileno()).st_size
        with contextlib.suppress(OSError):
            for at in reversed(range(0, size, _BLOCK_BYTES)):
                blocks.append(os.pread(file.fileno(), _BLOCK_BYTES, at))
    data = b"".join(reversed(blocks)).rjust(size, b"\0")
    return data[: data.rfind(b"\n") + 1]


def _end_of_chain(lines: bytes, digest: str) -> int:
    """The end of the newest line, whose hash is `digest`, or of all `lines` if it is missing. What follows it
    is from a failed write, but somebody may have put lines back in front of it."""
    ending = _HASH + digest.encode() + b'"}\n'
    at = lines.rfind(ending)
    return len(lines) if at < 0 else at + len(ending)


def _event(what: str, by: str, facts: dict[str, object], most: int) -> Event:
    event: Event = {"what": what, "by": str(_plain(readable(by), most))}
    for name, fact in facts.items():
        if name not in _SECRET_FIELDS:
            event[f"{name}_" if name in _OWN_FIELDS else name] = _plain(fact, most)
    return event


def _plain(fact: object, most: int) -> object:
    """The fact as a number, or as a text of at most `most` characters."""
    if fact is None or (isinstance(fact, (int, float)) and abs(fact) < 1 << 64):
        return fact
    text = fact[: most + 1].decode(errors="replace") if isinstance(fact, bytes) else str(fact)
    return text if len(text) <= most else text[: most - 3] + "..."

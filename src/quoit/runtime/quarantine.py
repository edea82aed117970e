"""Handles damage to the files of the engine (docs/decisions.md, "A damaged engine is set aside as a whole").

If other nodes have all its data, the node sets the files aside, starts with an empty engine, and gets its
data from them:

    found      The node records the damage durably in `damage.json`, and its process starts again.
    set aside  Before it opens anything, the next start renames `data` to `data.damaged` and updates
               `damage.json`. The engine is then empty and so behind the log's compaction point. Its
               replicas do not vote, lead or count until a leader has rebuilt them.
    released   When all replicas are whole, and all other shards in its log have ended or have moved to other
               nodes, the node deletes `data.damaged`.

If this node is the only voter of some shard, nobody could send it the data of that shard:

    found      The same, but with another note.
    salvaged   The next start copies all that can be read to `data.new` (salvage.py), renames `data` to
               `data.damaged-N` and `data.new` to `data`. The old files stay until somebody deletes them, and
               the node remembers what is lost (lost.py). If the log still has everything from its first entry
               on, the node starts with an empty engine instead, and nothing is lost.

A crash between any two of these steps leads to the same result. Nothing is deleted before the last step, so
that people can examine the damaged files.

After damage to the log, the process starts again as well, because recovery finds out what is left of the
log (storage/recovery.py), and whether a node without peers can do without the rest (storage/salvage.py). If
a disk damages files for the fourth time within an hour, the node stays down, because somebody has to check
the machine.
"""

import errno
import os
import shutil
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from threading import Lock

import msgspec
import structlog

from quoit.base.errors import Corruption, DiskFault, Diverged, EngineDamaged
from quoit.base.seams import Disk
from quoit.placement.shard_map import ShardRange
from quoit.runtime.disk import RealDisk, Shortage, may_pass, patiently, survived
from quoit.runtime.foreign_data import delete_engine
from quoit.runtime.gaps import Gap
from quoit.runtime.lost import kept_at, marks_of, next_kept, note_loss
from quoit.runtime.newest_tables import leave_out_newest, leave_out_torn_record
from quoit.runtime.own_records import (
    is_behind,
    log_has_all,
    may_lack_sole_replica,
    newest_own,
    voters_of,
)
from quoit.runtime.paths import exists, matching, unused_path
from quoit.runtime.salvage import is_complete, salvage
from quoit.runtime.spares import read_own
from quoit.storage.api import Recovery
from quoit.storage.small_file import read_file, replace_file

__all__ = ["Quarantine", "lacks_salvaged_data"]

_PEERS = "; it starts again, and its peers repair the damage"
_ALONE = "; it starts again, and keeps all data that can still be read"
_STAYS = (
    "; the node stays down, because this was the fourth time within an hour: check disk and memory, then "
    "start it again"
)
_HOPELESS = (
    ". Nothing in it can be read, and this node knows of no other copy. Nothing was removed, so a backup of "
    "the damaged files, or a repaired disk, can still bring the data back. If `quoit status` on another node "
    "shows a leader for every shard and for `record`, you can replace this node instead"
)
_MAY_PASS = "; nothing was removed: check the disk, then start the node again"
_IN_IMAGE = (
    "; overlayfs cannot rename a folder of a container's image: replace that folder by a copy of itself, "
    "then start the node again"
)
_GIVEN_UP = (
    "the newest data file could not be read, and the log was older than the data, so the writes behind the "
    "end of the log were given up"
)

_NAME = "damage.json"
_DATA = "data"
_ASIDE = "data.damaged"
_LEFTOVER = "data.damaged.old-"
_FRESH = "data.new"
_HOUR_MS = 3_600_000
_TIMES_MAX = 3

logger = structlog.get_logger("quoit")


class _Note(msgspec.Struct):
    """The content of `damage.json`.

    found_ms  when damage was found lately, as Unix times
    reason    a description of the damage that the peers have to repair, or ""
    waits     whether `data` still has to be set aside because of it
    salvages  why the next start has to copy what can be read from `data`, or "". Older releases ignore this,
              so they meet the damage again and stop
    copied    the N of `data.damaged-N` that `data` becomes once the copy is complete, or 0
    """

    found_ms: list[int] = []
    reason: str = ""
    waits: bool = False
    salvages: str = ""
    copied: int = 0


def lacks_salvaged_data(directory: Path) -> bool:
    """Whether a salvage has ended between its two renames. Until `Quarantine.repair` has completed it, nobody
    may open the engine, because that would create an empty one in the place of the copy."""
    return exists(directory / _FRESH) and not exists(directory / _DATA)


def _discard(fresh: Path) -> None:
    """Delete the copy of an earlier salvage. Raises DiskFault if files stay, because they would become a part
    of the new data."""
    shutil.rmtree(fresh, ignore_errors=True)
    if matching(fresh, "*"):
        raise DiskFault(
            f"{fresh} is left from an earlier salvage and could not be deleted: check the disk, delete or "
            "rename that directory, then start the node again"
        )


def _advised(error: OSError) -> str:
    """Why a folder could not be renamed, and what to do if the cause is known."""
    return f"{error}{_IN_IMAGE}" if error.errno == errno.EXDEV else str(error)


class Quarantine:
    """The damage in one node's data directory.

    advice    what happens next, to be added to the reason of a failure
    given_up  which writes `repair` has given up although no read will report them, for people, or ""
    _lock     is held while `found` or `release` changes the note, because they run in different threads
    """

    def __init__(self, path: str, *, alone: bool, node: int = 0, knows_ends: bool = True) -> None:
        """`alone` says whether the cluster keeps only one copy of the data. It matters if neither the caller
        of `found` nor the engine's spare copies know who has them. `knows_ends`: see `salvage`."""
        self._path = Path(path)
        self._disk = RealDisk(path)
        self._node = node
        self._alone = alone
        self._knows_ends = knows_ends
        note = self._read()
        self._has_lost_note = note is None
        self._note = note or _Note()
        self.advice = self.given_up = ""
        self._lock = Lock()

    @property
    def rebuilding(self) -> str:
        """Why the engine is being rebuilt, or "" if it is not."""
        return self._note.reason

    def found(self, error: BaseException, wall_ms: int, alone: bool | None = None) -> bool:
        """Record `error` if it is damage that the next start can repair. Returns whether it is, so that the
        process should start again. `alone` says whether nobody else has the data of some shard."""
        self.advice = ""
        if not isinstance(error, Corruption) or isinstance(error, Diverged):
            return False
        engine = isinstance(error, EngineDamaged)
        if alone is None:
            alone = self._has_only_copy()
        recent = [one for one in self._note.found_ms if 0 <= wall_ms - one < _HOUR_MS]
        again = len(recent) < _TIMES_MAX
        if not again:
            logger.error("damage_again", times=len(recent) + 1, hint="check memory and disk")
            self.advice = _STAYS
            if not alone:
                self.advice += f". Within that hour, first delete {_NAME} in its directory"
                return False
        reason = self._reason(error)
        with self._lock:
            note = msgspec.structs.replace(self._note, found_ms=[*recent, wall_ms])
            if engine and alone:
                note.salvages = reason
            elif engine:
                note.reason, note.waits = reason, True
            try:
                if engine and not self.rebuilding:
                    self._move_leftover()
                self._write(note)
            except DiskFault as fault:
                logger.error("damage_not_noted", reason=str(fault))
                return False
        logger.error("engine_damaged" if engine else "log_damaged", reason=reason)
        if again:
            self.advice = _ALONE if alone else _PEERS
        return again

    def _move_leftover(self) -> None:
        """Rename a `data.damaged` of which the note says nothing, because `_set_aside` would take it for that
        of a rebuild under way. It is kept, because the note may have been lost before that rebuild ended."""
        aside = self._path / _ASIDE
        if os.path.lexists(aside):
            kept = unused_path(self._path, _LEFTOVER)
            self._rename(aside, kept)
            logger.warning(
                "leftover_renamed", kept=kept.name, hint="delete it unless data are missing"
            )

    def ask_for_salvage(self, error: EngineDamaged) -> None:
        """Record damage that a tool has found while a node without peers is stopped. Raises DiskFault."""
        self._write(msgspec.structs.replace(self._note, salvages=self._reason(error)))

    def _reason(self, error: Corruption) -> str:
        # The path may mean nothing outside this process (see DirectoryLock.place).
        return str(error).replace(f"{self._path}/", "")

    def _has_only_copy(self) -> bool:
        """Whether this node is the only voter of a shard, according to the last flush."""
        voters = voters_of(read_own(self._path / _DATA))
        return (self._node,) in voters if voters else self._alone

    def repair(
        self,
        read_log: Callable[[], Recovery],
        shards: int,
        log: Disk | None = None,
        first: Sequence[ShardRange] = (),
    ) -> None:
        """Replace a damaged engine if necessary. Call this before the engine is opened. `read_log`
        returns what the `log` has of a cluster that began with this number of shards. A `log` needs their
        `first` places. Raises DiskFault, and Corruption if nothing can be read."""
        if self._has_lost_note and self._is_between_renames():
            self._rename(self._path / _FRESH, self._path / _DATA)
        if self._note.waits and self._has_lost_peers(read_log()):
            note = self._note
            # An earlier rebuild may still be under way.
            rebuilding = note.reason if exists(self._path / _ASIDE) else ""
            self._write(_Note(note.found_ms, rebuilding, salvages=note.reason))
        if self._note.salvages:
            recovery = read_log()
            if self._has_peers(recovery):
                note = self._note
                self._write(_Note(note.found_ms, note.salvages, waits=True))
            else:
                self._salvage(recovery, shards, log, first)
        if self._note.waits:
            self._set_aside()

    def avoid_rebuild(self, read_log: Callable[[], Recovery]) -> bool:
        """Call this if the engine cannot be opened. Returns whether a torn record was cut off its manifest,
        so that another attempt may succeed. An only voter leaves that to its salvage."""
        return not self._has_only_copy() and leave_out_torn_record(self._path / _DATA, read_log)

    def _is_between_renames(self) -> bool:
        """Whether the directories show that a salvage has only its second rename left to do."""
        if not lacks_salvaged_data(self._path):
            return False
        fresh, number = self._path / _FRESH, next_kept(self._path)[0] - 1
        # The copy is empty if the log has everything.
        return not matching(fresh, "*") or is_complete(fresh, marks_of(number))

    def _has_peers(self, recovery: Recovery) -> bool:
        """Whether all shards have got other voters since the last flush. Then these have all data."""
        own = read_own(self._path / _DATA)
        was_alone = (self._node,) in voters_of(own)
        if may_lack_sole_replica(own, recovery, self._node):
            return False
        return was_alone and (self._node,) not in voters_of(own, recovery)

    def _has_lost_peers(self, recovery: Recovery) -> bool:
        """Whether this node has become the only voter of a shard since the last flush."""
        own = read_own(self._path / _DATA)
        was_alone = (self._node,) in voters_of(own)
        return not was_alone and (self._node,) in voters_of(own, recovery)

    def _salvage(
        self, recovery: Recovery, shards: int, log: Disk | None, first: Sequence[ShardRange]
    ) -> None:
        """Copy what can be read from `data`, and keep `data` itself."""
        note = self._note
        data, fresh = self._path / _DATA, self._path / _FRESH
        reason = note.salvages
        # After a crash behind the first rename, `data` is missing or already the new engine.
        if exists(data) and not (note.copied and exists(kept_at(self._path, note.copied))):
            number, kept = next_kept(self._path)
            logger.warning(
                "engine_salvage", reason=reason,
                meaning="the node copies all data that can be read; this takes a while",
            )  # fmt: skip
            if note.copied:
                # The process ended before the first rename. Its complete copy is about to be deleted.
                self._write(msgspec.structs.replace(note, copied=0))
            _discard(fresh)
            lost: list[Gap] = []
            rebuilt = False
            own = newest_own(data)
            # Without a spare copy, a scan that ends at the damage may have missed some shards.
            from_log = bool(read_own(data)) and log_has_all(recovery, shards, own)
            try:
                if from_log:
                    RealDisk(str(fresh))
                else:
                    older = leave_out_newest(data, recovery)
                    lost, rebuilt = salvage(
                        older or data,
                        fresh,
                        self._node,
                        marks_of(number),
                        knows_ends=self._knows_ends,
                        recovery=recovery,
                        log=log,
                        first=first,
                        newest=own if older else None,
                    )
                    if older is not None:
                        shutil.rmtree(older, ignore_errors=True)
                        if is_behind(recovery, own):
                            self.given_up = _GIVEN_UP
                            logger.error("writes_given_up", reason=_GIVEN_UP, kept=kept.name)
                if lost:
                    note_loss(data, reason, lost)
                peers = reason if rebuilt else note.reason
                note = _Note(note.found_ms, peers, note.waits, reason, number)
                self._write(note)
            except EngineDamaged as error:
                if may_pass(error):
                    raise DiskFault(f"{error}{_MAY_PASS}") from error
                raise Corruption(f"{error}{_HOPELESS}") from error
            except (DiskFault, Shortage):
                shutil.rmtree(fresh, ignore_errors=True)  # Others need the room.
                raise
            self._rename(data, kept)
            logger.warning("engine_salvaged", kept=kept.name, lost=len(lost), from_log=from_log)
        # After a crash between the two renames, only this one is left to do. If somebody has removed `data`
        # after an earlier crash, the copy is incomplete.
        if note.copied and exists(fresh):
            self._rename(fresh, data)
        self._write(_Note(note.found_ms, note.reason, note.waits))

    def _rename(self, old: Path, new: Path) -> None:
        try:
            old.rename(new)
        except OSError as error:
            raise DiskFault(f"{old} could not be renamed: {_advised(error)}") from error
        self._disk.sync_directory()

    def _set_aside(self) -> None:
        note = self._note
        aside, data = self._path / _ASIDE, self._path / _DATA
        try:
            if exists(data) and exists(aside):
                # The engine was damaged again while it was being rebuilt. Keep the first files, which had
                # all data.
                delete_engine(data)
            elif exists(data):
                data.rename(aside)
        except OSError as error:
            raise DiskFault(
                f"the damaged data could not be set aside: {_advised(error)}"
            ) from error
        self._disk.sync_directory()
        self._write(_Note(note.found_ms, note.reason, False))
        logger.warning(
            "engine_set_aside", reason=note.reason, kept=aside.name,
            meaning="this node's data are rebuilt from its peers",
        )  # fmt: skip

    def release(self) -> None:
        """Delete the damaged files, because the data have been rebuilt. Blocks."""
        with suppress(OSError):
            delete_engine(self._path / _ASIDE, ignore_errors=True)
        with self._lock:
            # The node may have found new damage meanwhile, which the next start has to repair.
            if not self._note.waits:
                self._write(_Note(self._note.found_ms, salvages=self._note.salvages))
        logger.warning("engine_rebuilt")

    def _read(self) -> _Note | None:
        """The note, which is empty if there is no file. None if the file cannot be read."""
        try:
            data = patiently(lambda: read_file(self._disk, _NAME))
            return _Note() if data is None else msgspec.json.decode(data, type=_Note)
        except (DiskFault, msgspec.MsgspecError, ValueError) as error:
            # This is no reason to set data aside. If they are damaged, the node finds out when it reads them.
            logger.warning("damage_note_unreadable", reason=survived(error))
            return None

    def _write(self, note: _Note) -> None:
        replace_file(self._disk, _NAME, msgspec.json.encode(note) + b"\n")
        self._note = note

"""Opens the data directory of a node, in this order:

1. The small files say which node of which cluster this is. The directory of another one is refused.
2. An engine in which damage was found is set aside or salvaged (quarantine.py).
3. The engine is opened, and then the log, which recovers what the engine does not have yet.
"""

import random
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import NamedTuple

import msgspec
import structlog

from quoit.base.errors import BadRequest, DiskFull, EngineDamaged
from quoit.base.seams import Clock
from quoit.base.version import VERSION
from quoit.cluster.state import ClusterState
from quoit.node.first_placement import first_shards
from quoit.node.rollback_guard import RESTORED
from quoit.runtime.alone import open_log
from quoit.runtime.directory import DirectoryLock
from quoit.runtime.disk import PatientDisk, RealDisk, fault, survived, sync_parents
from quoit.runtime.former_peers import check_founders
from quoit.runtime.manifest import check_manifest
from quoit.runtime.nodes_file import (
    NODES_FILE,
    completed,
    read_view,
    view_of,
    with_recorded_moves,
    without_removed,
    write_view,
)
from quoit.runtime.options import NodeOptions
from quoit.runtime.own_records import read_log
from quoit.runtime.paths import matching
from quoit.runtime.quarantine import Quarantine
from quoit.runtime.record_file import RECORD_FILE, read_record
from quoit.runtime.threads import check_threads
from quoit.runtime.upgraded_file import read_upgraded, write_upgraded
from quoit.storage.api import Engine, Recovery
from quoit.storage.identity import IDENTITY_FILE, Identity, claim, restore, sealed_at
from quoit.storage.log import Log
from quoit.storage.peer_marks import PeerMark, PeerMarks, read_peer_marks
from quoit.storage.rocks import THREADS
from quoit.storage.tight import give_room
from quoit.wire.handshake import UNSEALED

__all__ = ["DataDirectory", "Found"]

_BUFFER_BYTES = 64 * 1024 * 1024
_EVER_US = 1 << 60

logger = structlog.get_logger("quoit")


class Found(NamedTuple):
    """What the node begins with."""

    recovery: Recovery
    marks: dict[int, PeerMark]
    """How far the peers' logs were."""
    record: ClusterState | None
    """The copy of the cluster's record."""


class DataDirectory:
    """The data directory of a node, which this process uses alone. `open` sets the last five fields.

    lock        keeps other processes away
    files       the small files
    keep_spares  copies what the engine depends on (spares.py)
    lost        which data earlier damage has taken, as text for people, or ""
    quarantine  handles damage to the engine
    engine, log  the data
    upgraded_ms  since when no older release has used the directory, as `upgraded.json` says it
    """

    quarantine: Quarantine
    engine: Engine
    log: Log
    upgraded_ms: int

    def __init__(self, options: NodeOptions, lock: DirectoryLock, clock: Clock) -> None:
        self.lock = lock
        self.files = RealDisk(str(lock.place))
        self.keep_spares: Callable[[], None] = lambda: None
        self.lost = ""
        self._options = options
        self._clock = clock

    def named(self, message: str) -> str:
        """`message` with the path of the directory that people know (see DirectoryLock.place)."""
        return message.replace(str(self.lock.place), self._options.data_dir)

    def open(self) -> Found:
        """Open everything, and complete the node's settings with what the directory says. Raises BadRequest
        if the directory belongs to another node, and DiskFault or Corruption if it cannot be used.
        Raises RuntimeError if the system allows too few threads for the engine."""
        if self._options.engine != "memory":
            check_threads(THREADS)
        # After a failed read, a file's copy takes its place, and the copy may be outdated.
        patient = PatientDisk(str(self.lock.place))
        for file in (IDENTITY_FILE, NODES_FILE, RECORD_FILE):
            if reason := file.replaced(patient):
                logger.warning("copy_used", file=file.name, reason=survived(reason))
        view = read_view(patient)
        node = completed(self._options.node, view)
        if view is None:
            check_founders(self.lock.place, node)
        identity = Identity(
            node.cluster_id,
            node.node_id,
            node.shards,
            node.replication_factor,
            node.agreement,
            node.lease_us,
            node.drift_ppm,
        )
        # The peers would take a directory with a new number for an emptied one, and refuse the node for good.
        if matching(self.lock.place / "log", "*.log") and restore(patient, identity):
            logger.warning("copy_used", file=IDENTITY_FILE.name, reason="the file is missing")
        if IDENTITY_FILE.name not in self.files.list():
            # Otherwise a power cut could remove a new directory, together with the synced files in it.
            sync_parents(self.lock.place)
        marks = read_peer_marks(patient) or PeerMarks()
        fresh = random.SystemRandom().randrange(1, RESTORED)
        # A node that joins has been told the directories of the members.
        if self._options.restores or any(one.directory > RESTORED for one in marks.marks.values()):
            fresh += RESTORED
        number = claim(patient, identity, fresh)
        is_new = number == fresh
        self._options.node = node = msgspec.structs.replace(
            node,
            directory=number,
            version=VERSION,
            sealed=sealed_at(patient),
            upgraded_us=self._upgraded_us(patient, is_new=is_new),
        )
        if marks.refused:
            raise BadRequest(f"the cluster refused this node: {marks.refused}")
        record = read_record(patient)
        if record is not None:
            self._options.node = node = with_recorded_moves(node, record)
        if view is not None and record is not None:
            self._options.node = node = without_removed(node, view, record)
        with _unless_full(is_new=is_new):
            write_view(self.files, view_of(node, node.nodes))
        RECORD_FILE.mend(patient)
        alone = min(len(node.nodes), node.replication_factor) < 2
        # Build 6bffdb3 leaves the old entry in the expiry index when a key gets another time or none.
        self.quarantine = Quarantine(
            str(self.lock.place), node=node.node_id, alone=alone, knows_ends=node.sealed > UNSEALED
        )

        has_run = record is not None and not is_new
        return Found(self._recover(has_run=has_run), marks.marks, record)

    def _recover(self, *, has_run: bool) -> Recovery:
        disk = PatientDisk(str(self.lock.place / "log"))
        # The engine has a lock of its own. If somebody has removed that of the directory, it stops a second
        # process before that can open the log, which would void what the first one writes.
        give_room(disk)
        first = first_shards(self._options.node)
        self.quarantine.repair(partial(read_log, disk), len(first), disk, first)
        try:
            self.engine = self._open_engine()
        except EngineDamaged:
            if not self.quarantine.avoid_rebuild(partial(read_log, disk)):
                raise
            self.engine = self._open_engine()
        try:
            self.log, recovery = open_log(
                disk, self._options.node, self.engine, self._options.data_dir, has_run=has_run
            )
        finally:
            # RocksDB has begun a new manifest, which needs a copy even if this start fails. The log comes
            # first, because the disk may not have room for both.
            self.keep_spares()
        disk.stop_waiting()
        for note in recovery.notes:
            logger.warning("recovered", note=note)
        recovery.mended = "; ".join(filter(None, (self.quarantine.given_up, recovery.mended)))
        return recovery

    def _open_engine(self) -> Engine:
        if self._options.engine == "memory":
            from quoit.storage.memory import MemoryEngine

            return MemoryEngine()
        from quoit.runtime.lost import open_engine

        path = str(self.lock.place / "data")
        # RocksDB would create the directory without syncing its parent, and a power cut could remove it.
        disk = RealDisk(path)
        try:
            check_manifest(Path(path), must_be_newest=True)
            engine, self.keep_spares, lost = open_engine(
                path, self._options.cache_bytes, _BUFFER_BYTES, disk.free_bytes
            )
        except OSError as error:
            raise fault(f"opening the data at {error.filename or path}", error) from error
        self.lost = self.named(lost)
        return engine

    def _upgraded_us(self, disk: PatientDisk, *, is_new: bool) -> int:
        """For how long no older release has used the directory."""
        now_ms = self._clock.wall_ms()
        since_ms = 0 if is_new else read_upgraded(disk, self.lock.found_ns, now_ms)
        self.lock.mark_used()
        self.note_upgraded(since_ms, is_new=is_new)
        # The clock may say 1970, so it does not tell how long ago "never" is.
        return (now_ms - since_ms) * 1000 if since_ms else _EVER_US

    def note_upgraded(self, since_ms: int, *, is_new: bool = False) -> None:
        """Write down since when no older release has used the directory."""
        self.upgraded_ms = since_ms
        with _unless_full(is_new=is_new):
            write_upgraded(self.files, since_ms, self.lock.taken_ns)


@contextmanager
def _unless_full(*, is_new: bool) -> Iterator[None]:
    """Ignore that a small file cannot be written, because a node must also start on a full disk. The file has
    its old content then. Only a new directory has none."""
    try:
        yield
    except DiskFull as error:
        if is_new:
            raise
        logger.warning("not_saved", reason=survived(error))

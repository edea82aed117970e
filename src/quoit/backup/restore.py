"""Builds the directory of a new store, with the data that the backups have for one moment.

The store has one node and one shard, like any new `file:` directory. It is built beside its final place and
renamed at the end, so that no node starts with half of the data.
"""

import asyncio
import heapq
import os
import shutil
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import closing
from itertools import islice
from pathlib import Path
from typing import TypeVar

import msgspec

from quoit.backup.archive import Archive, Backup, Piece, Stored
from quoit.backup.create import Progress
from quoit.backup.errors import BackupError, Conflict, Damaged, NoSuchMoment
from quoit.backup.place import sync
from quoit.base.limits import SLOTS
from quoit.base.slots import META_DB
from quoit.cluster.command import RECORD_KEY, record_in
from quoit.cluster.state import ClusterState, decode_cluster, encode_cluster
from quoit.data.effects import index_keys
from quoit.data.keys import MAIN
from quoit.data.record import decode_record, encode_record
from quoit.data.scripts.library import libraries_range
from quoit.data.tally import keys_of_databases
from quoit.node.config import NodeConfig, PeerAddress
from quoit.quorum.agreement import Entry
from quoit.runtime.disk import RealDisk
from quoit.runtime.driver import Driver
from quoit.runtime.options import NodeOptions
from quoit.runtime.record_file import write_record
from quoit.runtime.spares import SparedEngine
from quoit.shard.history_clock import HISTORY_LEVEL
from quoit.shard.replay import Base, Replay, Step, steps
from quoit.shard.splitting import Census
from quoit.shard.state import decode_state, encode_state, state_key
from quoit.storage.api import Engine

__all__ = ["Restored", "replayed", "restore"]

_RECORDS = 5000
_START_S = 120.0
_POLL_S = 0.005

T = TypeVar("T")


class Restored(msgspec.Struct, frozen=True):
    """moment       the moment that was restored
    keys         the number of its keys, including those that have expired since
    needed_tls   whether `plain` was off in the store that was backed up; it is on in the new one
    """

    moment: int
    keys: int
    needed_tls: bool


def restore(
    archive: Archive,
    directory: Path,
    moment: int | None = None,
    progress: Progress = lambda part, size: None,
) -> Restored:
    """Restore a moment, or the newest one, into a directory that is empty or missing. Raises BackupError, and
    then the directory is as it was."""
    moments = archive.moments()
    if not moments:
        raise NoSuchMoment("this place has no backups")
    moment = moments[-1] if moment is None else moment
    if moment > moments[-1]:
        raise NoSuchMoment(
            "this moment is after the newest backup, so nothing was restored; "
            "if the store still runs, back it up to this place and try again"
        )
    damage = None
    # Runs at the same time, and the ends of chains, have some moments in common.
    for candidate in (one for one in moments if one >= moment):
        try:
            if any(first <= moment <= last for first, last in archive.backup(candidate).restores):
                return _restore(archive, archive.chain(candidate), directory, moment, progress)
        except Damaged as error:
            damage = damage or error
        except OSError as error:
            raise BackupError(f"cannot restore into {directory}: {error}") from error
    if damage is not None:
        raise Damaged(f"{damage}, so nothing was restored")
    raise NoSuchMoment("no backup has this moment, so nothing was restored")


def _restore(
    archive: Archive, chain: list[Backup], directory: Path, moment: int, progress: Progress
) -> Restored:
    directory = directory.resolve()
    if directory.exists() and (not directory.is_dir() or any(directory.iterdir())):
        raise Conflict(f"{directory} is not empty, so nothing was restored; name a new directory")
    if os.path.ismount(directory):
        raise Conflict(f"{directory} is a mount point; name a new directory inside it")
    directory.parent.mkdir(parents=True, exist_ok=True)
    building = Path(tempfile.mkdtemp(prefix=f".{directory.name}.restoring-", dir=directory.parent))
    try:
        shard = asyncio.run(_run_node(building))
        with closing(
            SparedEngine(str(building / "data"), RealDisk(str(building)).free_bytes)
        ) as engine:
            seq = replayed(archive, chain, engine, moment, progress)
            state = decode_state(engine.get(state_key(shard)))
            # The store that was backed up has gone on counting. Clients that still have pages of a SQLite
            # database from there must never meet the same version again.
            seq = max(seq, time.time_ns() // 1000)
            # Without an origin, the store's own history begins with its first write.
            state.counts, state.seq, state.moment = _index(engine), seq, moment
            # The data count as an entry that no log has. Otherwise a node that loses its engine would apply
            # its log again, and believe that it has everything.
            state.applied_index += 1
            engine.write([([], {state_key(shard): encode_state(state)})])
            write_record(RealDisk(str(building)), _restore_record(engine, chain[-1]))
            engine.flush()
        asyncio.run(_run_node(building))  # This lets the log begin after that entry.
        building.rename(directory)
        sync(directory.parent)
    finally:
        shutil.rmtree(building, ignore_errors=True)
    keys = sum(keys_of_databases(state.counts).values())
    return Restored(moment, keys, not chain[-1].settings.plain)


async def _run_node(directory: Path) -> int:
    """Run the directory's node, or a new one, until it serves at a level that allows moments and users.
    Returns the id of its shard."""
    config = NodeConfig(node_id=1, cluster_id="local", nodes=(PeerAddress(1, "n1"),))
    driver = Driver(NodeOptions(node=config, secret=b"", data_dir=str(directory), peer_port=0))
    await driver.start()
    try:
        member, end_s = driver.member, time.monotonic() + _START_S
        (shard,) = member.commands.router.all_shards
        while member.commands.level < HISTORY_LEVEL or shard not in member.shards.serving:
            if driver.failed.done() or time.monotonic() > end_s:
                reason = driver.failed.result() if driver.failed.done() else "it does not start"
                raise BackupError(f"cannot create the new store: {reason}")
            await asyncio.sleep(_POLL_S)
        return shard
    finally:
        await driver.stop()


class _Reader:
    """Reads the objects of these pieces when their steps are needed."""

    def __init__(self, archive: Archive, pieces: list[Piece], progress: Progress) -> None:
        self.archive = archive
        self.pieces = pieces
        self.progress = progress
        self.total = sum(piece.size for piece in pieces)
        self.size = 0

    def steps_of(self, shard: int) -> Iterator[Step]:
        """All steps of a shard, in order."""
        for piece in self.pieces:
            if piece.start.shard != shard:
                continue
            if piece.base is not None:
                parts = (self._get(one, list[tuple[bytes, bytes]]) for one in piece.objects)
                yield piece.start, Base(piece.base.seq, parts)
            else:
                yield from steps(piece.start, self._get(piece.objects[0], list[Entry]))

    def _get(self, stored: Stored, kind: type[T]) -> T:
        value = self.archive.get(stored, kind)
        self.size += stored.size
        self.progress(self.size / self.total, self.size)
        return value


def replayed(
    archive: Archive,
    chain: list[Backup],
    engine: Engine,
    moment: int,
    progress: Progress = lambda part, size: None,
) -> int:
    """Write the records and pages of a moment that the chain can restore into the engine. Returns a write
    counter that is not below any of their versions and generations."""
    pieces = [one for backup in chain for one in backup.pieces if one.start.moment <= moment]
    reader = _Reader(archive, pieces, progress)
    replay = Replay(engine)
    shards = dict.fromkeys(piece.start.shard for piece in pieces)
    for step in heapq.merge(*map(reader.steps_of, shards), key=lambda step: step[0].order):
        if step[0].moment > moment:
            break
        replay.apply(step)
    replay.finish({piece.start.shard for piece in pieces if piece.moment >= moment})
    return replay.seq


def _index(engine: Engine) -> dict[int, int]:
    """Write the expiry index, and delete the libraries of all shards but the first. Returns the counts."""
    copies = [libraries_range(slot) for slot in range(1, SLOTS)]
    engine.write([([pair for pair in copies if next(engine.scan(*pair), None)], {})])
    records = engine.scan(MAIN, MAIN + bytes((META_DB,)))
    counts: Counter[int] = Counter()
    while part := dict(islice(records, _RECORDS)):
        census = Census(iter(part.items()))
        census.step(_RECORDS)
        counts.update(census.total())
        engine.write([([], index_keys(part))])
    return dict(counts)


def _restore_record(engine: Engine, backup: Backup) -> ClusterState:
    """Put the users and the settings into the new store's record, and return that."""
    raw = engine.get(RECORD_KEY) or b""
    record, stored = decode_cluster(record_in(raw) or b""), decode_record(raw)
    # The backup has no certificates, so the new store could not be reached without plain connections.
    settings = msgspec.structs.replace(backup.settings, plain=True)
    record = msgspec.structs.replace(
        record, version=record.version + 1, users=backup.users, settings=settings
    )
    raw = encode_record(stored.type, stored.version, 0, encode_cluster(record))
    engine.write([([], {RECORD_KEY: raw})])
    return record

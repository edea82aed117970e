"""Builds the directory of a new store, with the data that the backups have for one moment."""

import heapq
from collections.abc import Iterator
from pathlib import Path
from typing import TypeVar

import msgspec

from quoit.backup.archive import Archive, Backup, Piece, Stored
from quoit.backup.create import Progress
from quoit.backup.errors import BackupError, Damaged, NoSuchMoment
from quoit.backup.new_store import build_store
from quoit.cluster.state import ClusterState
from quoit.quorum.agreement import Entry
from quoit.shard.replay import Base, Replay, Step, steps
from quoit.storage.api import Engine

__all__ = ["Restored", "replayed", "restore"]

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
    then the directory is as it was, except after NotDurable."""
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
    backup = chain[-1]
    keys = build_store(
        directory,
        lambda engine: replayed(archive, chain, engine, moment, progress),
        moment,
        ClusterState(users=backup.users, settings=backup.settings),
    )
    return Restored(moment, keys, not backup.settings.plain)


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

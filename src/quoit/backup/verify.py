"""Finds out which moments the backups of a place can restore."""

import msgspec

from quoit.backup.archive import Archive, Backup
from quoit.backup.coverage import Moments, joined
from quoit.backup.create import Progress
from quoit.backup.errors import Damaged

__all__ = ["Survey", "survey"]

_NEVER = 1 << 63


class Survey(msgspec.Struct):
    """backups   those that can be read, the oldest first
    restores  the moments that can be restored
    problems  a sentence for each object that is damaged or missing
    """

    backups: list[Backup]
    restores: Moments
    problems: list[str]


def survey(
    archive: Archive, *, reads_all: bool, progress: Progress = lambda part, size: None
) -> Survey:
    """Read the list of backups, and with `reads_all` every object that they need. Backups that are removed
    meanwhile are left out."""
    problems: list[tuple[int, str]] = []  # Each is behind the moment of the backup that has it.
    backups = []
    for moment in archive.moments():
        try:
            backups.append(archive.backup(moment))
        except Damaged as error:
            problems.append((moment, str(error)))
    total, size = sum(backup.size for backup in backups), 0
    lost_from = {0: _NEVER}  # backup -> the first moment that damage in its chain has taken
    for backup in backups:
        if backup.previous not in lost_from:
            try:
                archive.backup(backup.previous)
            except Damaged as error:
                problems.append((backup.moment, str(error)))
        lost = lost_from.get(backup.previous, 0)
        for piece in backup.pieces if reads_all else ():
            for stored in piece.objects:
                try:
                    archive.get(stored, msgspec.Raw)
                except Damaged as error:
                    problems.append((backup.moment, str(error)))
                    lost = min(lost, piece.start.moment)
                size += stored.size
                progress(size / total, size)
        lost_from[backup.moment] = lost
    # prune.py removes a backup before anything that it needs.
    left = set(archive.moments())
    backups = [backup for backup in backups if backup.moment in left]
    restores = joined(
        (first, min(last, lost_from[backup.moment] - 1))
        for backup in backups
        for first, last in backup.restores
    )
    texts = dict.fromkeys(text for moment, text in problems if moment in left)
    return Survey(backups, restores, [*texts, *(_claim_problems(archive) if reads_all else ())])


def _claim_problems(archive: Archive) -> list[str]:
    """Damage that costs no restore, but stops new backups."""
    try:
        archive.check_claim()
    except Damaged as error:
        return [str(error)]
    return []

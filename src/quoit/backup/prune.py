"""Removes old backups. A backup needs all earlier ones of its chain, so they go together.

Ages are those of the objects, and count from the newest backup. So only the place's own clock matters,
except to recognize what is dated in the future.
"""

from collections.abc import Iterable, Iterator
from contextlib import suppress

import msgspec

from quoit.backup.archive import Archive, Backup, is_ahead
from quoit.backup.errors import BackupError, Damaged, Missing, Unreadable

__all__ = ["KEEP_MIN_S", "prune"]

KEEP_MIN_S = 3600.0
"""A restore may still read what was the newest backup so long ago, and a run may still need what it wrote."""
_UNFINISHED = "store.pruning"
"""This empty object exists during a removal. After an interruption, no backup may name what is left."""


def prune(archive: Archive, keep_s: float) -> int:
    """Remove what is older than `keep_s`, unless a younger backup needs it. Returns the number of backups
    that are gone. Raises BackupError; after Damaged, nothing was removed."""
    keep_s = max(keep_s, KEEP_MIN_S)
    ages = archive.ages()
    if not ages:
        return 0
    # Most calls end here, after they have read one or two objects.
    first = next(_readable(archive, sorted(_wanted(ages, keep_s))), None)
    if first is None or (first.full_moment <= min(ages) and not archive.place.has(_UNFINISHED)):
        return 0
    _read_all(archive, max(ages))

    # That took time, in which other runs may have added backups. Later ones have only young objects.
    objects, ages = archive.object_ages(), archive.ages()
    if not ages:
        return 0
    limit_s = ages[max(ages)] + keep_s
    kept = _wanted(ages, keep_s)
    needed: set[str] = set()
    for backup in _readable(archive, (one for one in sorted(ages, reverse=True) if one in kept)):
        kept.add(backup.previous)
        needed.update(_names(backup))
    with suppress(BackupError):  # The place may be full.
        archive.place.create(_UNFINISHED, b"")
    # The newest goes first, so that whatever an interruption leaves can still be restored.
    gone = sorted(ages.keys() - kept, reverse=True)
    # An object that is dated in the future may be from a later run, unless an old backup names it.
    ahead = {name for name, age_s in objects.items() if is_ahead(age_s, ages[max(ages)])} - needed
    misdated: set[str] = set()
    for moment in gone:
        if ahead:
            with suppress(BackupError):
                misdated |= ahead & _names(archive.backup(moment))
        archive.remove(moment)
    for name, age_s in objects.items():
        if name in misdated or (age_s > limit_s and name not in needed):
            archive.place.delete(name)
    archive.place.delete(_UNFINISHED)
    return len(gone)


def _names(backup: Backup) -> set[str]:
    return {one.name for piece in backup.pieces for one in piece.objects}


def _wanted(ages: dict[int, float], keep_s: float) -> set[int]:
    """The backups that stay for their own sake."""
    newest_s = ages[max(ages)]
    wanted = {moment for moment, age_s in ages.items() if age_s <= newest_s + keep_s}
    earlier = [moment for moment, age_s in ages.items() if age_s > newest_s + KEEP_MIN_S]
    return wanted | set(sorted(earlier)[-1:])


def _readable(archive: Archive, moments: Iterable[int]) -> Iterator[Backup]:
    """These backups without the damaged ones, which restore nothing and so need nothing. Raises
    Unreadable, because such a backup may be whole."""
    listed = None
    for moment in moments:
        if listed is not None and moment not in listed:
            continue
        try:
            yield archive.backup(moment)
        except Unreadable as error:
            raise Unreadable(f"no old backup was removed, because {error}") from error
        except Missing as error:
            # Another run may have removed it, but no run removes all backups.
            listed = archive.ages()
            if moment in listed or not listed:
                raise Unreadable(
                    f"no old backup was removed, because {error} although the place has listed it"
                ) from error
        except Damaged:
            continue


def _read_all(archive: Archive, moment: int) -> None:
    """Raise Damaged unless this backup can be restored."""
    try:
        for backup in archive.chain(moment):
            for piece in backup.pieces:
                for stored in piece.objects:
                    archive.get(stored, msgspec.Raw)
    except Damaged as error:
        raise Damaged(
            f"the newest backup cannot be restored, because {error}. No old one was removed; make a new one "
            "with --full"
        ) from error

"""Finds each FLUSHALL and FLUSHDB in the logs of a place's backups, and the last moment before it.

A flush of several shards is a transaction (shard/intents.py). It takes effect with its decision, although
each shard deletes its keys later, and the home may have none to delete.
"""

import heapq
from collections import Counter, defaultdict
from collections.abc import Iterator

import msgspec

from quoit.backup.archive import Archive, Piece
from quoit.backup.coverage import Moments
from quoit.backup.create import Progress
from quoit.backup.errors import Damaged, NoSuchMoment
from quoit.backup.verify import Survey, survey
from quoit.data.effects import Effects
from quoit.data.keys import MAIN
from quoit.quorum.agreement import Entry
from quoit.shard.intents import Id, decode_decision, decode_intent, intent_key, is_intent, split_key
from quoit.shard.replay import steps

__all__ = ["Flush", "find_flushes"]


class Flush(msgspec.Struct, frozen=True):
    """moment     the first moment without the keys
    before     the last earlier moment that can be restored, or None
    databases  those that had keys
    keys       how many keys it has deleted
    is_exact   False if `keys` may be too low, because the backups may lack a shard's deletion
    """

    moment: int
    before: int | None
    databases: list[int]
    keys: int
    is_exact: bool = True


def find_flushes(
    archive: Archive, progress: Progress = lambda part, size: None
) -> tuple[list[Flush], list[str]]:
    """The flushes that have deleted keys, the oldest first, and a sentence for each damaged object, which may
    hide others. Raises NoSuchMoment if there are no backups."""
    found = survey(archive, reads_all=False)
    if not (found.backups or found.problems):
        raise NoSuchMoment("this place has no backups")
    pieces = [piece for backup in found.backups for piece in backup.pieces if piece.base is None]
    logs = _Logs(archive, pieces, progress)
    transactions = _Transactions()
    deleted: dict[int, Counter[int]] = defaultdict(Counter)
    for effects in logs.in_order():
        moment = transactions.follow(effects)
        if moment is not None:
            for db in {low[1] for low, _ in effects.ranges}:
                deleted[moment][db] += _count_flushed(effects, db)
    for moment, databases in transactions.unfinished.values():
        deleted[moment].update(dict.fromkeys(databases, 0))
    inexact = transactions.guessed.union(transactions.awaited.values())
    if logs.problems:
        # A restore cannot get past the damage.
        found = survey(archive, reads_all=True)
    flushes = []
    for moment, keys in sorted(deleted.items()):
        before = _last_before(found.restores, moment)
        # In a time that cannot be restored, the backups may lack all steps of a shard.
        is_exact = before == moment - 1 and moment not in inexact
        flushes.append(Flush(moment, before, sorted(keys), max(0, keys.total()), is_exact))
    return flushes, _problems(found, logs.problems)


def _problems(found: Survey, unread: dict[str, str]) -> list[str]:
    """The problems of the survey, and those of the unread objects that a backup still needs. Another run may
    have removed old backups meanwhile, but no run removes all of them."""
    pieces = (piece for backup in found.backups for piece in backup.pieces)
    needed = {one.name for piece in pieces for one in piece.objects}
    texts = [text for name, text in unread.items() if name in needed or not found.backups]
    return list(dict.fromkeys([*found.problems, *texts]))


def _count_flushed(effects: Effects, db: int) -> int:
    """How many keys a database had before these effects flushed it. Afterwards it has only their keys."""
    start = MAIN + bytes([db])
    added = sum(
        record is not None and key.startswith(start) for key, record in effects.items.items()
    )
    return added - effects.counts.get(db, 0)


def _last_before(restores: Moments, moment: int) -> int | None:
    return max((min(last, moment - 1) for first, last in restores if first < moment), default=None)


class _Logs:
    """Reads pieces of logs. They may overlap, because backups can run at the same time.

    problems  name -> a sentence, for each damaged or missing object so far
    """

    def __init__(self, archive: Archive, pieces: list[Piece], progress: Progress) -> None:
        self._archive = archive
        self._progress = progress
        self._pieces: dict[int, list[Piece]] = defaultdict(list)
        for piece in sorted(pieces, key=lambda piece: piece.start.index):
            self._pieces[piece.start.shard].append(piece)
        self._total = sum(piece.size for piece in pieces)
        self._size = 0
        self.problems: dict[str, str] = {}

    def in_order(self) -> Iterator[Effects]:
        """The effects of all shards, each once."""
        return heapq.merge(*map(self._effects, self._pieces.values()), key=lambda one: one.moment)

    def _effects(self, pieces: list[Piece]) -> Iterator[Effects]:
        last = 0
        for piece in pieces:
            for at, what in steps(piece.start, self._entries(piece)):
                if at.index > last:
                    last = at.index
                    if isinstance(what, Effects):
                        yield what

    def _entries(self, piece: Piece) -> list[Entry]:
        self._size += piece.size
        self._progress(self._size / self._total, self._size)
        try:
            return self._archive.get(piece.objects[0], list[Entry])
        except Damaged as error:
            self.problems[piece.objects[0].name] = str(error)
            return []


class _Transactions:
    """The transactions that are under way.

    unfinished  engine key of an intent that flushes and is decided -> the moment of that, and the databases
    awaited     the moment of the decision for each decided intent, even one that only a base has
    guessed     the moments of intents whose decisions the backups lack, and with them the home's deletion
    _prepared   engine key of an intent -> its moment if it flushes, else None
    _flushing   engine key of an intent that flushes -> the databases
    _decided    the moments of the decisions, or that of an intent if the backups lack the decision
    """

    def __init__(self) -> None:
        self.unfinished: dict[bytes, tuple[int, list[int]]] = {}
        self.awaited: dict[bytes, int] = {}
        self.guessed: set[int] = set()
        self._prepared: dict[bytes, int | None] = {}
        self._flushing: dict[bytes, list[int]] = {}
        self._decided: dict[Id, int] = {}

    def follow(self, effects: Effects) -> int | None:
        """Take in the next effects, and return the moment from which a flush in them holds. None if they
        commit a transaction of which the backups have no earlier step."""
        moment: int | None = effects.moment
        for key, record in effects.transactions.items():
            transaction = split_key(key)
            self.awaited.pop(key, None)
            if not is_intent(key):
                if record is None:
                    self._decided.pop(transaction, None)
                else:
                    self._decide(transaction, effects.moment, decode_decision(record))
            elif record is not None:
                flushed = decode_intent(record).flushed
                self._prepared[key] = effects.moment if flushed else None
                if flushed:
                    self._flushing[key] = flushed
            elif key not in self._prepared:
                moment = self._decided.get(transaction)
            elif (prepared := self._prepared.pop(key)) is not None:
                del self._flushing[key]
                self.unfinished.pop(key, None)
                if transaction not in self._decided:
                    # The decision may be in a gap. All keys were locked when the intent was written.
                    self._decided[transaction] = prepared
                    self.guessed.add(prepared)
                moment = self._decided[transaction]
        return moment

    def _decide(self, transaction: Id, moment: int, others: list[int]) -> None:
        self._decided[transaction] = moment
        for key in (intent_key(shard, transaction) for shard in others):
            self.awaited[key] = moment
            if key in self._flushing:
                self.unfinished[key] = moment, self._flushing[key]

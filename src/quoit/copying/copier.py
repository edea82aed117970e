"""Brings keys and libraries of the target up to date, or compares them.

There is one step for everything: read a key on both sides, and write it if they differ. So every step can be
repeated, and the first copy, a continued one and the comparison are the same pass over all keys.
"""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import cached_property, partial
from typing import TypeVar

import msgspec

from quoit.base.limits import COPY_BATCH_KEYS
from quoit.base.words import excerpt
from quoit.copying.errors import Denied, Refused, Unreachable
from quoit.copying.ledger import Ledger
from quoit.copying.reading import Unread, read_large, read_small
from quoit.copying.store import Store, facts
from quoit.copying.times import SKEW_MS, lead_ms
from quoit.copying.value import Value, agree, digest, fingerprint
from quoit.copying.writing import is_scratch, scratch_prefix, write
from quoit.data.glob import Glob

__all__ = ["CONFLICT", "Copier", "Options", "Tally", "announcing_waits", "patiently", "scan"]

CONFLICT = "the target has another value"

_T = TypeVar("_T")
_Pairs = dict[bytes, tuple[Value | None, Value | None]]
"""name -> (what the source has, what the target has)"""

_LIBRARIES = -1
"""Stands in the place of a database for libraries."""
_PATIENCE_S = 60.0
_SILENT_S = 2.0
_say_wait: ContextVar[Callable[[str], None] | None] = ContextVar("say_wait", default=None)
_EXAMPLES = 10
_SLACK_MS = 1000
"""How exact an expiry time is that was computed from a time to live."""


class Options(msgspec.Struct, frozen=True):
    """What the user has asked for.

    pattern  copy only the keys that match, and no libraries
    replace  also overwrite keys that somebody else has written to the target
    delete   also delete keys that only the target has
    """

    pattern: bytes | None = None
    replace: bool = False
    delete: bool = False


class Tally(msgspec.Struct):
    """What some steps have found and done. From `written` on, keys and libraries count alike.

    keys, size   how many keys the source has, and about how many bytes
    libraries    how many libraries the source has
    written      differed, and were written or deleted
    deleted      those of `written` that were deleted
    extra        only the target has them, and they were left alone
    conflicts    somebody else has written them to the target, and they were left alone
    different    differ for another reason
    examples     the first conflicts and differences, each with its reason
    lost         whether the source has lost keys to damage. SCAN leaves them out, so no number has them
    """

    keys: int = 0
    size: int = 0
    libraries: int = 0
    written: int = 0
    deleted: int = 0
    extra: int = 0
    conflicts: int = 0
    different: int = 0
    examples: list[str] = []
    lost: bool = False

    def complain(self, db: int, name: bytes, reason: str, *, is_conflict: bool = False) -> None:
        self.conflicts += is_conflict
        self.different += not is_conflict
        if len(self.examples) < _EXAMPLES:
            shown = repr(excerpt(name, 100))
            what = f"library {shown}" if db == _LIBRARIES else f"{shown} in database {db}"
            self.examples.append(f"{what}: {reason}")


def patiently(step: Callable[[], _T]) -> _T:
    """Repeat a step while a store is unreachable, for up to a minute."""
    began_s, deadline, say = time.monotonic(), None, _say_wait.get()
    while True:
        try:
            return step()
        except Unreachable as error:
            deadline = deadline or time.monotonic() + _PATIENCE_S
            if time.monotonic() > deadline:
                raise
            if say and time.monotonic() - began_s >= _SILENT_S:
                say(f"still waiting, for at most {_PATIENCE_S:.0f} s: {error}")
                say = None
            time.sleep(0.5)


@contextmanager
def announcing_waits(say: Callable[[str], None]) -> Iterator[None]:
    """Inside this block, `patiently` says why it waits, once for each wait of more than a moment."""
    token = _say_wait.set(say)
    try:
        yield
    finally:
        _say_wait.reset(token)


def scan(store: Store, db: int) -> Iterator[list[bytes]]:
    """All keys, in batches. The caller matches them, so that it knows the progress and finds scratch keys."""
    cursor = None
    while cursor != b"0":
        cursor, keys = patiently(partial(store.call, db, "SCAN", cursor or 0, "COUNT", 1000))
        yield keys


class Copier:
    """The steps of one copy. Databases have the numbers that they have in the source.

    writes    False while it only compares
    verifies  whether it reads again what it has written
    follows   whether more writes are to come after this pass
    _only     (source's, target's) if the addresses name a database
    """

    def __init__(self, source: Store, target: Store, ledger: Ledger, options: Options) -> None:
        self._source, self._target, self._ledger, self._options = source, target, ledger, options
        self._glob = Glob(b"*" if options.pattern is None else options.pattern)
        self._prefix = scratch_prefix(ledger.token)
        named = [db for db in (source.db, target.db) if db is not None]
        self._only = (named[0], named[-1]) if named else None
        self.writes = True
        self.verifies = self.follows = False

    def wants(self, db: int, key: bytes) -> bool:
        """Whether a key of the source belongs to this copy."""
        is_chosen = self._only is None or db == self._only[0]
        return is_chosen and self._glob.matches(key) and not is_scratch(key)

    def everything(self, tally: Tally) -> Iterator[float]:
        """A pass over all keys of both sides. After each step it yields the part that is done."""
        sizes = patiently(partial(self._sizes, self._source))
        total, seen = sum(sizes.values()), 0
        self.libraries(tally)
        for db in sizes:
            for keys in scan(self._source, db):
                self.keys(db, [key for key in keys if self.wants(db, key)], tally)
                seen += len(keys)
                yield min(seen / total, 1.0)
        for there in patiently(partial(self._sizes, self._target)):
            db = self._only[0] if self._only else there
            for keys in scan(self._target, there):
                self._sweep(db, keys, tally)
                yield 1.0
        # Contracts would refuse older keys, and repeat effects that the source's keys have already.
        if not self.follows:
            self.libraries(tally, with_contracts=True)

    def keys(self, db: int, keys: list[bytes], tally: Tally) -> None:
        """The step for these keys."""
        keys = list(dict.fromkeys(keys))
        for at in range(0, len(keys), COPY_BATCH_KEYS):
            batch = keys[at : at + COPY_BATCH_KEYS]
            for key in patiently(partial(self._small, db, batch, tally)):
                patiently(partial(self._large, db, key, tally))

    def libraries(self, tally: Tally, *, with_contracts: bool = False) -> None:
        """The step for the libraries of functions that have no contracts, or for the others."""
        if self._options.pattern is None:
            patiently(partial(self._libraries, tally, with_contracts))

    def only_target_has_libraries(self) -> bool:
        """Whether libraries belong to this copy, and the target has some while the source has none."""
        if self._options.pattern is not None:
            return False
        ours, theirs = self._read_libraries()
        return bool(theirs) and not ours

    def target_contract_libraries(self) -> list[bytes]:
        """The names of the target's libraries with contracts. Raises Denied if its user may not list them."""
        if not self._target.is_quoit:
            return []
        libraries = patiently(partial(_libraries_of, self._target))
        return sorted(name for name, code in libraries.items() if _has_contracts(code))

    def target_has_contracts(self) -> bool:
        """Whether a write to the target may change other keys there."""
        try:
            return bool(self.target_contract_libraries())
        except Denied:
            return True

    def target_has_evicted(self) -> bool:
        """Whether a write to the target may have deleted other keys there."""
        return patiently(self._target.has_evicted)

    def source_may_have_lost_data(self) -> bool:
        """Whether the source has restarted or was replaced since the copy began."""
        return patiently(self._source.may_have_lost_data)

    def target_may_have_lost_data(self) -> bool:
        """Whether the target has restarted or was replaced since the copy began."""
        return patiently(self._target.may_have_lost_data)

    def _there(self, db: int) -> int:
        return self._only[1] if self._only else db

    def _sizes(self, store: Store) -> dict[int, int]:
        if self._only is None:
            return store.sizes()
        db = self._only[store is self._target]
        return {db: size} if (size := store.call(db, "DBSIZE")) else {}

    def _sweep(self, db: int, keys: list[bytes], tally: Tally) -> None:
        """The step for those of the target's keys that the source lacks."""
        left = [("UNLINK", key) for key in keys if key.startswith(self._prefix)]
        patiently(partial(self._target.run, self._there(db), left))
        keys = [key for key in keys if self.wants(db, key)]
        if not patiently(partial(self._source.has_database, db)):
            tally.extra += len(keys)
            return
        found = patiently(partial(self._source.run, db, [("EXISTS", key) for key in keys]))
        self.keys(db, [key for key, n in zip(keys, found, strict=True) if n != 1], tally)

    def _read_small(self, db: int, keys: list[bytes]) -> _Pairs:
        ours = read_small(self._source, db, keys)
        theirs = read_small(self._target, self._there(db), keys)
        return {
            key: (one, other)
            for key, one, other in zip(keys, ours, theirs, strict=True)
            if not isinstance(one, Unread) and not isinstance(other, Unread)
        }

    def _read_large(self, db: int, key: bytes) -> tuple[Value | None, Value | None]:
        return read_large(self._source, db, key), read_large(self._target, self._there(db), key)

    def _small(self, db: int, keys: list[bytes], tally: Tally) -> list[bytes]:
        """Returns the keys that are not small. They are taken one at a time, which bounds the memory."""
        pairs = self._read_small(db, keys)
        self._reconcile(db, pairs, tally)
        return [key for key in keys if key not in pairs]

    def _is_extra(self, db: int, key: bytes) -> bool:
        """Whether only the target has this key, and keeps it whatever its value is."""
        return (
            not self._options.delete
            and not self._ledger.has_claimed(db, key)
            and self._source.call(db, "TYPE", key) == b"none"
            and self._target.call(self._there(db), "TYPE", key) != b"none"
        )

    def _large(self, db: int, key: bytes, tally: Tally) -> None:
        try:
            # Such a key may be unreadable, or a SQL database of gigabytes.
            if self._is_extra(db, key):
                tally.extra += 1
                return
            pair = self._read_large(db, key)
        except Refused as error:
            tally.keys += 1
            tally.complain(db, key, str(error))
        else:
            self._reconcile(db, {key: pair}, tally)

    def _read_libraries(self) -> tuple[dict[bytes, Value], dict[bytes, Value]]:
        """Those of the source and of the target. One of ours is missing there if a shard has lost it to
        damage, which only the list without code shows."""
        ours, theirs = _libraries_of(self._source), _libraries_of(self._target)
        if theirs and self._target.is_quoit:
            listed = self._target.call(0, "FUNCTION", "LIST")
            whole = {facts(one)[b"library_name"] for one in listed}
            theirs = {
                name: one for name, one in theirs.items() if name in whole or one != ours.get(name)
            }
        return ours, theirs

    def _libraries(self, tally: Tally, with_contracts: bool) -> None:
        ours, theirs = self._read_libraries()
        pairs = {
            name: (ours.get(name), theirs.get(name))
            for name in ours | theirs
            if _has_contracts(ours.get(name)) == with_contracts
        }
        self._reconcile(_LIBRARIES, pairs, tally)

    def _agree(self, one: Value | None, other: Value | None) -> bool:
        now_ms = max(self._source.now_ms(), self._target.now_ms())
        return agree(one, other, now_ms, self._slack_ms())

    def _slack_ms(self) -> int:
        return 0 if self._source.has_expire_times else _SLACK_MS

    def _is_asked(self, ours: Value | None) -> bool:
        """Whether the user wants this value in the target, whatever is there."""
        return self._options.delete if ours is None else self._options.replace

    def _may_change(self, db: int, name: bytes, ours: Value | None, theirs: Value | None) -> bool:
        if theirs is None or self._is_asked(ours):
            return True
        return self._ledger.owns(db, name, fingerprint(theirs))

    def _reconcile(self, db: int, pairs: _Pairs, tally: Tally) -> None:
        differing = {
            name: pair
            for name, pair in pairs.items()
            if pair[0] != pair[1] and not self._agree(*pair)
        }
        allowed = {
            name: pair
            for name, pair in pairs.items()
            if pair[0] == pair[1] or self._may_change(db, name, *pair)
        }
        # These are equal except for details such as an inexact expiry time, so they become ours unwritten.
        # With the time 0, values that are about to expire must be equal, too.
        alike: _Pairs = {
            name: (theirs, theirs)
            for name, (ours, theirs) in pairs.items()
            if name not in allowed and agree(ours, theirs, 0, self._slack_ms())
        }
        failures = {}
        if self.writes:
            failures = self._too_early(allowed)
            sound = {name: pair for name, pair in allowed.items() if name not in failures}
            failures |= self._write(db, sound | alike)
        # Everything that can raise Unreachable comes before the counting, or a repetition would count twice.
        if self.verifies or not self.writes:
            for name in differing:
                if name in allowed and name not in failures and (reason := self._recheck(db, name)):
                    failures[name] = reason
        values = [ours for ours, _ in pairs.values() if ours is not None]
        if db == _LIBRARIES:
            tally.libraries += len(values)
        else:
            tally.keys += len(values)
            tally.size += sum(value.size() for value in values)
        for name, (ours, _) in differing.items():
            if name in failures:
                tally.complain(db, name, failures[name])
            elif name in allowed:
                tally.written += self.writes
                tally.deleted += self.writes and ours is None
            elif ours is None:
                tally.extra += 1
            else:
                tally.complain(db, name, CONFLICT, is_conflict=True)

    def _too_early(self, pairs: _Pairs) -> dict[bytes, str]:
        """The keys that would expire early in the target, each with a message for the user."""
        return {
            name: f"the target's time is {self._lead_ms // 1000} s ahead after a wrong clock, so the key "
            "would expire early; copy to a new store instead"
            for name, (ours, theirs) in pairs.items()
            if ours is not None
            and (ours.expires_ms or ours.fields_ms)
            and ours != theirs
            and self._lead_ms > SKEW_MS
        }

    @cached_property
    def _lead_ms(self) -> int:
        return lead_ms(self._source, self._target)

    def _write(self, db: int, pairs: _Pairs) -> dict[bytes, str]:
        """Make the target's values those of the source. Returns why for each that was not written."""
        rows = [
            (name, fingerprint(theirs), fingerprint(ours)) for name, (ours, theirs) in pairs.items()
        ]
        overwrites = any(theirs is not None and ours != theirs for ours, theirs in pairs.values())
        if overwrites and self._source.may_have_lost_data():
            # The target may have the only copy by now.
            # A Redis with the same run ID has followed another master. It may be a master again in the next
            # run, which must compare its identity all the same.
            self._ledger.note("role", "replica")
            raise Refused(
                f"{self._source.name} {self._source.how_lost()} and may have lost data; the target still "
                "has what was copied. If the source's keys are the right ones, go on with --replace"
            )
        values = {name: ours for name, (ours, theirs) in pairs.items() if ours != theirs}
        # A value that only --replace or --delete may change must not become ours. The write may not happen,
        # and the next run may lack that option.
        foreign = {
            name
            for name, before, _ in rows
            if before and name in values and not self._ledger.owns(db, name, before)
        }
        claims = [(name, b"" if name in foreign else before, after) for name, before, after in rows]
        self._ledger.claim(db, claims)
        if db == _LIBRARIES:
            failures = _write_libraries(self._target, values)
        else:
            expected = {
                name: before
                for name, before, _ in rows
                if name in values and not self._is_asked(values[name])
            }
            failures = write(self._target, self._there(db), values, self._prefix, expected)
        # From now on, the old value would be somebody else's.
        done = [(name, b"", after) for name, before, after in rows if before and name in values]
        self._ledger.claim(db, [row for row in done if row[0] not in failures])
        return failures

    def _recheck(self, db: int, name: bytes) -> str:
        """Read both sides again. Returns how they differ, or ""."""
        try:
            if db == _LIBRARIES:
                ours, theirs = (side.get(name) for side in self._read_libraries())
            else:
                ours, theirs = self._read_large(db, name)
        except Refused as error:
            return str(error)
        if self._agree(ours, theirs):
            return ""
        if ours is None or theirs is None:
            return f"the {'source' if ours is None else 'target'} lacks it"
        return (
            "it expires at another time" if digest(ours) == digest(theirs) else "the values differ"
        )


def _has_contracts(library: Value | None) -> bool:
    return library is not None and b"register_contract" in library.data


def _libraries_of(store: Store) -> dict[bytes, Value]:
    (reply,) = store.run(0, [("FUNCTION", "LIST", "WITHCODE")])
    if isinstance(reply, Exception):
        # `says` hides the password, which may be a part of these words.
        if "unknown command" in str(reply):
            return {}
        raise Refused(store.says(reply))
    return {
        one[b"library_name"]: Value(b"string", one[b"library_code"]) for one in map(facts, reply)
    }


def _write_libraries(store: Store, values: dict[bytes, Value | None]) -> dict[bytes, str]:
    failures = {}
    # Deletions come first, because a function may have moved to another library.
    for name, value in sorted(values.items(), key=lambda item: item[1] is not None):
        try:
            if value is None:
                store.call(0, "FUNCTION", "DELETE", name)
            else:
                store.call(0, "FUNCTION", "LOAD", "REPLACE", value.data)
        except Refused as error:
            failures[name] = str(error)
    if 0 < len(failures) < len(values):
        # A library that was replaced later may have had the function until then.
        return _write_libraries(store, {name: values[name] for name in failures})
    return failures

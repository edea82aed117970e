"""The order of the work: check both sides, copy everything, follow the changes, and compare."""

import re
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager
from functools import partial
from pathlib import Path
from typing import Protocol

from quoit.base.limits import COPY_CHANGED_KEYS_MAX
from quoit.copying.changes import Changes
from quoit.copying.copier import CONFLICT, Copier, Options, Tally, patiently, scan
from quoit.copying.errors import Denied, Refused, Unreachable, Unsuitable
from quoit.copying.ledger import Ledger
from quoit.copying.notifications import SETTING, Notifications, restore_setting
from quoit.copying.replication import Replication
from quoit.copying.store import Store
from quoit.copying.times import SKEW_MS
from quoit.copying.writing import is_scratch, scratch_prefix
from quoit.data.glob import Glob

__all__ = ["Operator", "move"]

_ROUND_S = 0.05
_LIBRARIES_S = 1.0
_GLOB_TOKEN = re.compile(rb"\[\^?(?:\\.|[^]]-.|[^]])*]?|\\?.", re.DOTALL)
"""A class, an escaped byte or any other byte of a pattern."""
_FILLERS = [b"7305918264073519", b"qzjxkvwqgzyjxmvk"]
"""What stands for a `*` in sample names. They share no byte, so a rule that needs one refuses a sample."""


class Operator(Protocol):
    """Whoever watches a copy and decides when it ends."""

    def say(self, text: str) -> None:
        """Something has happened that is worth a line."""

    def showing(self, what: str) -> AbstractContextManager[Callable[[float, int], None]]:
        """A pass begins. The function takes the part that is done, and its bytes."""

    def cuts_over(self, written: int, backlog: int, *, is_in_use: bool, is_complete: bool) -> bool:
        """Whether to stop following, after so many keys were written since the last call. `is_in_use`
        says that a client has written to the source meanwhile, even if that has left nothing to copy.
        Unless `is_complete`, changes since the last call may be known only at the next one."""


def move(
    source: Store,
    target: Store,
    options: Options,
    operator: Operator,
    state: Path,
    *,
    follow: bool = False,
    only_check: bool = False,
) -> Tally:
    """Copy, and return what the comparison at the end has found; its `written` are keys that it repaired.

    The state file in the directory `state` stays until a run ends without differences. Later runs then take
    no key of the target for theirs, so they cannot undo what clients have written there since."""
    for store in (source, target):
        if store.find_port():
            operator.say(f"the {store.role} is {store.name}")
        # A wrong address fails at once, but an election is waited for.
        store.connect()
        patiently(store.greet)
    patiently(partial(_check, source, target))
    patiently(partial(_check_databases, source, target, options.pattern))
    patiently(partial(_check_rights, source, options.pattern))
    _warn_of_other_databases(source, target, operator)
    job = [source.name, source.db, target.name, target.db, options.pattern, only_check]
    ledger = Ledger(state, repr(job))
    is_done = only_check
    try:
        copier = Copier(source, target, ledger, options)
        work = _Work(copier, operator)
        if only_check:
            return _with_losses(work.compare(), source, operator)
        patiently(partial(_probe, source, target, ledger))
        patiently(partial(restore_setting, source, ledger))
        if options.delete:
            patiently(partial(_check_direction, source, target, copier))
        _resume(source, ledger, operator)
        _warn_of_contracts(copier, operator)
        if follow:
            with _changes(source, copier, ledger, operator) as changes:
                tally = work.follow(changes)
        else:
            work.copy()
            tally = work.compare()
        tally = _with_losses(tally, source, operator)
        is_done = not tally.different
        return tally
    finally:
        ledger.close(remove=is_done)


def _with_losses(tally: Tally, source: Store, operator: Operator) -> Tally:
    # This comes after the last pass, whose reads may be the first to find the damage.
    tally.lost = patiently(source.has_lost_keys)
    if patiently(source.is_cut_off):
        operator.say(
            "warning: the source is a replica that is not connected to its master, so both sides may "
            "lack the master's latest writes"
        )
    return tally


def _warn_of_other_databases(source: Store, target: Store, operator: Operator) -> None:
    """Warn if the user may not have meant to copy only one database, because addresses often end in /0.
    Two different numbers are deliberate, and removing the source's would copy another database."""
    named = target if source.db is None else source
    if source.db or named.db is None or target.db not in (None, named.db):
        return
    try:
        others = sorted(source.sizes().keys() - {named.db})
    except (Denied, Refused, Unreachable):
        return  # A copy of one database needs no access to the others.
    if others:
        operator.say(
            f"warning: the {named.role}'s address names database {named.db}, so the source's keys in other "
            f"databases ({', '.join(map(str, others))}) are left out. To include them, remove that number"
        )


def _warn_of_contracts(copier: Copier, operator: Operator) -> None:
    try:
        names = b", ".join(copier.target_contract_libraries()).decode(errors="replace")
    except (Denied, Refused):
        return  # A copy with --keys needs no access to libraries.
    if names:
        operator.say(
            f"warning: the target has contracts (libraries: {names}). They run for each matching key that "
            "is written, and may repeat effects that the source already has. To avoid that, save their code "
            "(FUNCTION LIST WITHCODE), delete them before you copy, and load them again afterwards"
        )


def _itself(source: Store, target: Store) -> Unsuitable:
    return Unsuitable(f"{source.name} and {target.name} are the same store; nothing was copied")


def _check(source: Store, target: Store) -> None:
    # The nodes of different clusters can have equal identities, so `_probe` decides for them.
    if source.name == target.name or (source.identity == target.identity and not source.is_quoit):
        raise _itself(source, target)
    if not target.has_expire_times:
        raise Unsuitable(f"{target.name} is older than Redis 7, so it can only be a source")
    if (skew_ms := abs(source.ahead_ms - target.ahead_ms)) > SKEW_MS:
        raise Unsuitable(
            f"the clocks of the two stores differ by {skew_ms // 1000} s, so keys would expire at the "
            "wrong time; set the clocks first"
        )


def _check_databases(source: Store, target: Store, pattern: bytes | None) -> None:
    """Refuse a database that a side lacks although its address has no number. `greet` checks the others."""
    for store, other in ((source, target), (target, source)):
        if store.db is None and other.db and not store.has_database(other.db):
            raise Unsuitable(
                f"{store.name} has no database {other.db}; nothing was copied. Name another number in "
                f"the {store.role}'s address"
            )
    if source.db is None and target.db is None:
        for db in source.sizes():
            if not target.has_database(db) and (target.is_quoit or _has_keys(source, db, pattern)):
                raise Unsuitable(
                    f"the source has keys in database {db}, which the target lacks; copy one database "
                    f"at a time, as in {source.name}{'?db=' if source.directory else '/'}{db}, and give "
                    "this one another number in the target's address"
                )


def _has_keys(source: Store, db: int, pattern: bytes | None) -> bool:
    """Whether the database has keys to copy. Its size also counts expired and temporary ones."""
    glob = Glob(b"*" if pattern is None else pattern)
    return any(
        glob.matches(key) and not is_scratch(key) for keys in scan(source, db) for key in keys
    )


def _check_rights(source: Store, pattern: bytes | None) -> None:
    """Refuse a user from whom SCAN hides keys, because the comparison would not miss them either."""
    if not source.is_quoit:
        return
    reads = [("EXISTS", name) for name in _samples(b"*" if pattern is None else pattern)]
    try:
        # The source logs each refusal, and the first name usually decides.
        source.run(0, reads[:1])
        source.run(0, reads[1:])
    except Denied:
        raise Denied(
            f"the user of {source.name} may not read all keys that are to be copied; use another one, "
            "or name this user's keys with --keys"
        ) from None


def _samples(pattern: bytes) -> list[bytes]:
    """At most 256 names that match. Each byte that a class or a `?` allows is in one of them."""
    every_byte = [bytes([byte]) for byte in range(256)]
    choices = [
        _FILLERS if token == b"*" else list(filter(Glob(token).matches, every_byte))
        for token in _GLOB_TOKEN.findall(pattern)
    ]
    count = max(map(len, choices), default=1) if all(choices) else 0
    return [b"".join(one[n % len(one)] for one in choices) for n in range(count)]


def _check_direction(source: Store, target: Store, copier: Copier) -> None:
    """Refuse to let an empty source empty the target."""
    db = target.db if source.db is None else source.db
    there = db if target.db is None else target.db
    if any(_has_keys(source, one, None) for one in source.sizes() if db in (None, one)):
        return
    theirs = target.sizes()
    has_keys = bool(theirs) if db is None else there in theirs
    if has_keys or copier.only_target_has_libraries():
        what = "those" if has_keys else "the libraries"
        raise Unsuitable(
            f"{source.name} has no keys, so --delete would only delete {what} of {target.name}; nothing "
            "was changed. Are source and target swapped?"
        )


def _resume(source: Store, ledger: Ledger, operator: Operator) -> None:
    identity = ledger.recall("identity") or source.identity
    has_left = patiently(partial(source.has_left, identity, ledger.recall("role") == "replica"))
    if has_left or not source.continues(ledger.recall("run_id") or ""):
        # The target may have the only copy of what the earlier run has written.
        ledger.disown()
        operator.say(
            f"the source {source.how_lost()} and may have lost data since the earlier copy, so only "
            "--replace overwrites what was copied then, and only --delete deletes it"
        )
    elif ledger.is_resumed:
        operator.say("continuing an earlier copy; keys that are equal are not written again")
    _remember(source, ledger)


def _remember(source: Store, ledger: Ledger) -> None:
    ledger.note("run_id", source.run_id)
    ledger.note("identity", source.identity)
    ledger.note("role", "replica" if source.is_replica else "master")


def _probe(source: Store, target: Store, ledger: Ledger) -> None:
    """Refuse a source that sees what is written to the target: another node, or a proxy."""
    key = scratch_prefix(ledger.token)
    db = (source.db or 0) if target.db is None else target.db
    try:
        target.call(db, "SET", key, "", "PX", 60_000)
    except (Denied, Refused) as error:
        if isinstance(error, Refused) and "REFUSED" not in str(error):
            raise
        raise type(error)(
            f"{error} (the target must accept temporary keys named quoit:copy:*)"
        ) from None
    try:
        # A user who may read only some keys gets an error, which proves nothing.
        is_seen = source.has_database(db) and source.ask(db, [("EXISTS", key)]) == [1]
    finally:
        target.call(db, "UNLINK", key)
    if is_seen:
        raise _itself(source, target)


@contextmanager
def _changes(
    source: Store, copier: Copier, ledger: Ledger, operator: Operator
) -> Iterator[Changes]:
    """The best source of changed keys that this store has."""
    with ExitStack() as stack:
        if not source.is_quoit:
            operator.say("asking the source for its replication stream")
            stream = stack.enter_context(closing(Replication(source, copier.wants)))
            try:
                stream.open()
            except (Refused, Denied) as error:
                stream.close()
                operator.say(f"following keyspace notifications, because PSYNC fails at {error}")
            else:
                # A master takes a new identity with its first replica. A failover continues only that one.
                if not patiently(source.may_have_lost_data):
                    _remember(source, ledger)
                yield stream
                return
        notifications = stack.enter_context(closing(Notifications(source, copier.wants, ledger)))
        notifications.open()
        if not notifications.is_confirmed:
            operator.say(
                f"the source refuses CONFIG; unless its {SETTING} is KA, changes are copied only at the end"
            )
        yield notifications


class _Work:
    """The passes and rounds of one run."""

    def __init__(self, copier: Copier, operator: Operator) -> None:
        self._copier, self._operator = copier, operator

    def copy(self, changes: Changes | None = None) -> int:
        """Copy everything, and again for as long as changes are lost meanwhile. Returns how many keys the
        passes have written."""
        is_complete, written = False, 0
        while not is_complete:
            is_complete, tally = True, Tally()
            with self._operator.showing("copying") as progress:
                for part in self._copier.everything(tally):
                    progress(part, tally.size)
                    if changes and changes.backlog() > COPY_CHANGED_KEYS_MAX // 4:
                        is_complete &= self._round(changes, Tally())
            written += tally.written
        self._operator.say(
            f"copied: {tally.written - tally.deleted:,} written, of {tally.keys + tally.libraries:,} in the "
            "source" + (f"; {tally.deleted:,} deleted" if tally.deleted else "")
        )
        # The comparison will not know why a write has failed, and comes when the clients have stopped.
        # Without following it comes at once, and lists the conflicts itself.
        for example in tally.examples:
            if changes or not example.endswith(CONFLICT):
                self._operator.say(f"not copied: {example}")
        return written

    def follow(self, changes: Changes) -> Tally:
        """Copy everything and then what changes, until the operator cuts over. Compare at the end."""
        self._copier.follows = True
        self.copy(changes)
        followed = Tally()
        try:
            self._follow(changes, followed)
            patiently(changes.catch_up)
            self._round(changes, followed)
        finally:
            self._operator.say(
                f"followed: {followed.written:,} written or deleted since the first copy"
            )
        return self._finish(changes)

    def compare(self) -> Tally:
        self._copier.writes = False
        return self._last_pass()

    def _follow(self, changes: Changes, tally: Tally) -> None:
        """Copy what changes until the operator cuts over."""
        libraries_s, writes, is_complete = 0.0, 0, True
        while True:
            earlier = tally.written
            # A client may flush some database during every pass, so the operator is asked after each one.
            if not (is_complete and self._round(changes, tally)):
                self._operator.say(
                    "the source was flushed, or changes were missed; passing over all keys"
                )
                tally.written += self.copy(changes)
                is_complete = self._round(changes, tally)
            if time.monotonic() >= libraries_s:
                self._copier.libraries(tally)
                libraries_s = time.monotonic() + _LIBRARIES_S
            before, writes = writes, changes.writes()
            if self._operator.cuts_over(
                tally.written - earlier,
                changes.backlog(),
                is_in_use=writes > before,
                is_complete=is_complete,
            ):
                return
            time.sleep(_ROUND_S)

    def _finish(self, changes: Changes) -> Tally:
        # This pass also repairs what the source has not announced.
        self._copier.verifies, self._copier.follows = True, False
        has_contracts = self._copier.target_has_contracts()
        tally = self._last_pass()
        # A repair can change keys of the target that were compared before it.
        if tally.written and (has_contracts or self._copier.target_has_evicted()):
            repaired, tally = tally.written, self.compare()
            tally.written = repaired
        # Keys that were compared early differ by now if a client still writes to the source.
        self._copier.writes = False
        patiently(changes.catch_up)
        late = Tally()
        if not self._round(changes, late):
            writes = changes.writes()
            tally = self._last_pass()
            patiently(changes.catch_up)
            if not self._round(changes, late) and changes.writes() > writes:
                late.different, late.examples = 1, ["a key was written during the comparison"]
        if (late.different and not tally.different) or (late.conflicts and not tally.conflicts):
            tally.different = tally.different or late.different
            tally.conflicts = tally.conflicts or late.conflicts
            tally.examples += [
                f"{example}; the source is still in use" for example in late.examples
            ]
        return tally

    def _last_pass(self) -> Tally:
        tally = self._pass()
        # The target may no longer have the keys that were compared first. A Redis that has restarted orders
        # its keys differently, so the scan of the source may have skipped some.
        if self._copier.target_may_have_lost_data() or self._copier.source_may_have_lost_data():
            self._copier.writes = False
            again = self._pass()
            again.written = tally.written
            # A source that has lost its keys differs from no target, so earlier differences still count.
            if again.different or again.conflicts or not (tally.different or tally.conflicts):
                return again
        return tally

    def _pass(self) -> Tally:
        tally = Tally()
        with self._operator.showing("comparing") as progress:
            for part in self._copier.everything(tally):
                progress(part, tally.size)
        return tally

    def _round(self, changes: Changes, tally: Tally) -> bool:
        """Take the step for the keys that have changed. Returns False if nobody knows which they are."""
        changed = patiently(changes.take)
        for db, keys in (changed or {}).items():
            self._copier.keys(db, keys, tally)
        return changed is not None

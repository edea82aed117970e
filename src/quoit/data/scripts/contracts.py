"""Contracts: functions of libraries that run inside every write to their keys, and can refuse or change it.

    redis.register_contract{name='stock', keys='stock:*', callback=function(key, old, new) ... end}

They run after a command or a whole script, once for each key that it has written. The view's undo log tells
which keys these are, so no command can avoid them. What they write belongs to the same command, and is not
checked again. Expiry and flushes ask no contract, and neither do the steps of a transaction over several
shards, whose home has asked already.
"""

import re
from collections.abc import Callable
from functools import lru_cache

from quoit.base.slots import DATABASES
from quoit.data.errors import BatchFull, CommandError, KeyElsewhere
from quoit.data.glob import Glob
from quoit.data.keys import HEAD_BYTES, split_physical
from quoit.data.scripts import library
from quoit.data.scripts.interpreter import interpreter
from quoit.data.scripts.library import Contract
from quoit.data.table import Context, Spec
from quoit.data.view import View

__all__ = ["CONTRACTS_MAX", "LEVEL", "Contracts", "Refused"]

LEVEL = 8
"""Libraries may have contracts from this level on. Older leaders would not enforce them."""
CONTRACTS_MAX = 256
"""How many contracts all libraries may have together. A write may have to look at all their patterns."""

_COVER_WORK_MAX = 500_000
"""How much matching `cover` may do, because it runs without a deadline."""
_QUICK_WORK_MAX = 2048
"""The same if a needless True only makes a command a little slower."""
_SPECIAL = re.compile(rb"[*?\[\\]")
_TOO_LONG = (
    "REFUSED the contracts of this command ran for too long (at most {} ms together), nothing was changed; "
    "write fewer keys at once"
)


def _work(key: bytes) -> int:
    """What matching a key with one pattern counts (see deadline.py)."""
    return 1 + (len(key) >> 6)


@lru_cache(maxsize=1)
def _compiled(patterns: tuple[bytes, ...]) -> tuple[Glob, ...]:
    """Each transaction over several shards reads the contracts again, and compiling their patterns can take
    much longer than the transaction. All shards have the same ones, and earlier ones may take much memory."""
    return tuple(map(Glob, patterns))


class Refused(CommandError):
    """An error that refuses all commands of a MULTI, as when a contract has refused a write."""


class Contracts:
    """The contracts of one shard, as the commands of its batches have left them.

    may_apply   False if the shard is known to have none. Then writes need not ask
    is_locked   whether a transaction has locked a key that a command (database, spec, arguments) may use
    first_slot  that of the shard for which calls are counted, or None for the view's own
    is_binding  False while the commands run only to find their keys. A refusal then counts as a mere call
    _rules      each contract with its compiled pattern, or None if they have to be read again
    _prefixes   every key that has a contract begins with one of these
    _term       the term in which this node has read them as the shard's leader
    """

    __slots__ = (
        "_prefixes",
        "_rules",
        "_term",
        "first_slot",
        "is_binding",
        "is_locked",
        "may_apply",
    )

    def __init__(self) -> None:
        self.is_locked: Callable[[int, Spec, list[bytes]], bool] | None = None
        self.first_slot: int | None = None
        self.is_binding = True
        self.may_apply = True
        self._rules: list[tuple[Glob, Contract]] | None = None
        self._prefixes: tuple[bytes, ...] = ()
        self._term = 0

    def forget(self) -> None:
        """Read the contracts again before the next write, because they may have changed."""
        self._rules = None
        self.may_apply = True

    def lead(self, term: int) -> None:
        """The next batch runs in this term. Within one term, only the leader's batches change libraries."""
        if term != self._term:
            self._term = term
            self.forget()

    def _read(self, view: View) -> list[tuple[Glob, Contract]]:
        if self._rules is None:
            found = library.contracts(view)
            globs = _compiled(tuple([one.keys for one in found]))
            self._rules = list(zip(globs, found, strict=True))
            self._prefixes = tuple([_SPECIAL.split(one.keys)[0] for one in found])
            self.may_apply = bool(found)
        return self._rules

    def cover(self, view: View, keys: list[bytes], *, quickly: bool = False) -> bool:
        """Whether one of these keys has a contract. Also True if finding that out would take long."""
        rules = self._read(view)
        candidates = [key for key in keys if key.startswith(self._prefixes)]
        work = len(rules) * sum(map(_work, candidates))
        return work > (_QUICK_WORK_MAX if quickly else _COVER_WORK_MAX) or any(
            glob.matches(key) for key in candidates for glob, _ in rules
        )

    def _matching(self, view: View, key: bytes) -> list[Contract]:
        """The contracts of a key. Raises Overdue."""
        rules, work = self._read(view), _work(key)
        if work == 1:
            view.spend(len(rules))
            return [one for glob, one in rules if glob.matches(key)]
        found = []
        for glob, one in rules:
            # One pattern can take tens of milliseconds on a long key.
            view.spend(work)
            if glob.matches(key):
                found.append(one)
        return found

    def due(self, view: View) -> list[bytes]:
        """The engine keys that the running command has written and that have contracts. Raises Overdue."""
        if not self._rules:
            self._read(view)
        written = view.written(self._prefixes)
        if not written:
            return written
        return [
            physical
            for physical in written
            if physical[1] < DATABASES and self._matching(view, physical[HEAD_BYTES:])
        ]

    def enforce(self, view: View, context: Context, due: list[bytes], ran_us: int) -> None:
        """Run the contracts of the keys that `due` has returned. Raises Refused or Overdue, and then the
        caller must undo the command and forget the variables of its libraries. Raises BatchFull and
        KeyElsewhere as commands do. If the command is a script, it has run for `ran_us`, and its contracts
        get only the rest of its time."""
        scripts = context.scripts
        db, rights, used_us = context.db, context.rights, scripts.used_us
        began_us = scripts.now_us() - ran_us
        deleted = view.deleted_among(due)
        context.rights = None
        view.is_locked = self.is_locked
        try:
            for physical, old in view.values_before(due):
                if old is False and physical in deleted:
                    # The key has only expired, or a script has created and deleted it. If an earlier
                    # contract has written it since, that calls no further contract.
                    continue
                context.db, key = split_physical(physical)
                for contract in self._matching(view, key):
                    new = view.value(physical)
                    if old is False and new is False:
                        # The new key has expired at once, or an earlier contract has deleted it.
                        break
                    scripts.used_us = used_us + scripts.now_us() - began_us
                    if scripts.used_us > scripts.run_us_max:
                        raise Refused(_TOO_LONG.format(scripts.run_us_max // 1000))
                    self._call(contract, [key, old, new], view, context)
        finally:
            context.db, context.rights, scripts.used_us = db, rights, used_us
            view.is_locked = None

    def _call(
        self, contract: Contract, args: list[bytes | bool], view: View, context: Context
    ) -> None:
        scripts = context.scripts
        first_slot = view.slot_low if self.first_slot is None else self.first_slot
        usage = scripts.usage.get((first_slot, contract.name))
        if usage is None:
            existing = (one.name for _, one in self._read(view))
            usage = scripts.new_usage(first_slot, contract.name, existing)
        began_us = scripts.now_us()
        try:
            loaded = library.loaded(view, contract.library, contract.digest, context)
            problem = interpreter(scripts).call_contract(loaded, contract.name, args, view, context)
        except (BatchFull, KeyElsewhere):
            raise
        except CommandError as error:
            problem = str(error)
        finally:
            usage.time_us += scripts.now_us() - began_us
        usage.calls += 1
        if problem is not None:
            if self.is_binding:
                usage.refusals += 1
            # Clients act on the first word of an error. They would repeat the write after TRYAGAIN.
            if not problem.startswith("REFUSED "):
                name = contract.name.decode()
                problem = f"REFUSED by the contract {name}: {problem.removeprefix('ERR ')}"
            raise Refused(problem)

"""What a transaction over several shards writes, and the steps in which the shards' leaders write it.

One of the shards is the transaction's home, whose leader coordinates it (node/services/coordinator.py). The
steps run as commands in ordinary batches, so their effects are ordinary entries of the shard's log:

    LEND     returns the records of the keys that the transaction uses
    PREPARE  stores an intent, which says what COMMIT will write
    DECIDE   at the home: writes the home's records, and stores the decision. The transaction is committed
    COMMIT   writes the records of the intent and deletes it
    ABORT    deletes the intent
    CONFIRM  does nothing: its reply proves that the intent was deleted earlier
    FORGET   at the home: deletes decisions that all other shards have confirmed

Intents and decisions are records in the engine beside the shard's data:

    "t" shard(u32 BE) "i" id -> intent
    "t" shard(u32 BE) "d" id -> decision
    id = home(u32 BE) term(u64 BE) number(u64 BE)
"""

import struct
from collections.abc import Container
from typing import Any

import msgspec

from quoit.base import limits
from quoit.base.slots import DATABASES
from quoit.data.errors import TOO_MUCH_LENT, BatchFull, CommandError
from quoit.data.glob import Glob
from quoit.data.keys import MAIN, PAGE, generation_prefix, physical_key
from quoit.data.layers import item_bytes
from quoit.data.record import (
    EXPIRES,
    FIELDS_EXPIRE,
    LOST_RECORD,
    PAGED,
    expiry_of,
    field_expiry_of,
    generation_of,
    head_of,
    version_of,
    with_generation,
)
from quoit.data.scripts.library import with_own_contracts
from quoit.data.table import INTERNAL, Context, Spec
from quoit.data.view import View
from quoit.shard.excerpts import Lender
from quoit.wire import resp

__all__ = [
    "ABORT", "BORROWED_SEQ", "COMMIT", "CONFIRM", "DECIDE", "EXCERPTS", "FORGET", "HELD", "LEND",
    "MATCHING", "MATCHING_FEW", "NEED_NO_VALUES", "PREPARE",
    "RECHECK", "SHOW", "Change", "Decide", "Forget", "Id", "Intent", "Key", "Lend", "Lent", "Step",
    "decision_key", "decode_decision", "decode_intent", "decode_lent", "intent_key", "is_intent", "mark",
    "split_key", "transactions_range",
]  # fmt: skip

Id = tuple[int, int, int]
"""(home, term of its leader, number): identifies a transaction. Only the leader of that term can decide
it."""
Key = tuple[int, bytes]
"""(database, key)."""

NEED_NO_VALUES = frozenset(("DEL", "EXISTS", "TOUCH", "UNLINK"))
"""Commands that only need to know which of their keys exist, however large the values are."""
BORROWED_SEQ = 1 << 60
"""The write counter of a view over lent records starts here. So the generations that the view creates are
greater than those of lent records, and PREPARE and DECIDE can replace them by numbers that are unique in
their shard."""

_GENERATION_BYTES = len(generation_prefix(bytes(8), 0))
_COMMIT_HEAD_BYTES = 256
"""What the entry of a COMMIT usually has besides its items."""
_id = struct.Struct(">IQQ")


class Step(msgspec.Struct):
    """The argument of a step."""

    @property
    def size(self) -> int:
        """Roughly how much memory it uses, in bytes."""
        return 0


class Lend(Step):
    """The argument of LEND."""

    id: Id
    keys: list[Key]
    whole: bool
    """Whether all keys of the shard are locked. The reply contains only `keys`, and the shard's counts."""
    heads: bool = False
    """Whether the records are lent without their values (record.head_of) and pages."""
    due: dict[Key, int] | None = None
    """Key -> when it, or the first of its fields, expires. Keys that never do are left out. None until LEND
    has run."""
    excerpts: list[int] = []
    """The places in `keys` of those for which an excerpt is enough (excerpts.py)."""


class Lent(msgspec.Struct, array_like=True):
    """The reply to LEND."""

    versions: list[int]
    """The versions of the keys, which WATCH compares."""
    records: list[tuple[bytes, bytes]]
    """(engine key, record or page) of the keys that exist."""
    counts: dict[int, int]
    """The shard's counts (data/tally.py), if all its keys are locked. They leave out lost keys, so a shard
    that may have some also lists the databases whose count is 0. Releases up to f6b7f206 do not."""
    now_ms: int
    """The shard's time."""
    moment_us: int = 0
    """Scripts must get a later TIME than this. Older releases neither say nor read it."""
    excerpts: list[int] = []
    """The places in `records` of those that lack pages. Only a node that has asked for excerpts gets any."""


class Intent(msgspec.Struct, array_like=True):
    """The changes of one transaction in one shard."""

    keys: list[Key] | None
    """The locked keys. The transaction may only have read some of them. None if all keys are locked."""
    flushed: list[int]
    """Databases whose keys are deleted first."""
    items: dict[bytes, bytes | None]
    """Engine key -> new record or page. None deletes it."""

    @property
    def commit_bytes(self) -> int:
        """About how much room its COMMIT needs in the log."""
        return _COMMIT_HEAD_BYTES + sum(map(item_bytes, self.items, self.items.values()))


class Change(Step):
    """The argument of PREPARE, COMMIT, ABORT and CONFIRM. The last two ignore the intent."""

    shard: int
    id: Id
    intent: Intent

    @property
    def size(self) -> int:
        """See Step."""
        return sum(len(key) + len(record or b"") for key, record in self.intent.items.items())


class Decide(Change):
    """The argument of DECIDE. The intent contains the home's own changes, which are written at once."""

    others: list[int]
    """The other shards of the transaction."""
    reply: bytes
    """The client's reply."""
    pops: bool = False
    """Whether the reply may have the only copy of something (batch.pops)."""
    waits_on: bool = False
    """Whether the command may go on waiting although the reply is an error (batch.waits_on)."""


class Forget(Step):
    """The argument of FORGET."""

    keys: list[bytes]
    """The engine keys of the decisions."""


# The records


def transactions_range(shard: int) -> tuple[bytes, bytes]:
    """The engine's range [low, high) of a shard's intents and decisions."""
    return b"t" + shard.to_bytes(4, "big"), b"t" + (shard + 1).to_bytes(4, "big")


def intent_key(shard: int, transaction: Id) -> bytes:
    """The engine key of an intent."""
    return b"t" + shard.to_bytes(4, "big") + b"i" + _id.pack(*transaction)


def decision_key(shard: int, transaction: Id) -> bytes:
    """The engine key of a decision."""
    return b"t" + shard.to_bytes(4, "big") + b"d" + _id.pack(*transaction)


def mark(shard: int) -> Forget:
    """The argument of a FORGET that changes nothing, because no transaction has the term 0. Its entry, a
    *mark*, shows that the shard's log has nothing more before the entry's moment (history_clock.py)."""
    return Forget([decision_key(shard, (shard, 0, 0))])


def is_intent(key: bytes) -> bool:
    """Whether an engine key from the range of transactions is that of an intent."""
    return key[5:6] == b"i"


def split_key(key: bytes) -> Id:
    """The transaction of an intent's or decision's engine key."""
    return _id.unpack(key[6:])


_encode = msgspec.msgpack.Encoder().encode
decode_intent = msgspec.msgpack.Decoder(Intent).decode
decode_decision = msgspec.msgpack.Decoder(list[int]).decode
decode_lent = msgspec.msgpack.Decoder(Lent).decode


# The steps


def _lend(view: View, args: Any, context: Context) -> bytes:
    args.due = {}
    reply = _lent(
        view,
        context,
        args.keys,
        args.due,
        whole=args.whole,
        heads=args.heads,
        excerpts=set(args.excerpts),
    )
    if view.left_expired:
        # The transaction could replace a key that it does not know. Nobody would delete its pages.
        raise BatchFull
    return reply


def _show(view: View, args: list[bytes], context: Context) -> bytes:
    return _shown(view, args, context, ())


def _excerpts(view: View, args: list[bytes], context: Context) -> bytes:
    return _shown(view, args, context, range(len(args)))


def _shown(view: View, args: list[bytes], context: Context, excerpts: Container[int]) -> bytes:
    due: dict[Key, int] = {}
    reply = _lent(view, context, [(context.db, key) for key in args[1:]], due, excerpts=excerpts)
    is_log_full = view.is_batch and view.size > view.bytes_max
    if due and min(due.values()) < view.now_ms and not is_log_full:
        # The reader will see that a field has expired, so the log needs this time. Otherwise a leader with a
        # slower clock would have the field again.
        view.saw_expired = True
    return reply


def _matching(view: View, args: list[bytes], context: Context) -> bytes:
    records: list[tuple[bytes, bytes]] = []
    size = 0
    bytes_max = int(args[2]) if len(args) > 2 else limits.LENT_BYTES_MAX
    for physical, raw in view.lend_matching(context.db, Glob(args[1]).matches):
        size += len(physical) + len(raw)
        if size > bytes_max:
            raise CommandError(TOO_MUCH_LENT)
        records.append((physical, raw))
    return _encode(Lent([], records, {}, view.now_ms))


def _held(view: View, args: list[bytes], context: Context) -> bytes:
    records: list[tuple[bytes, bytes]] = []
    size = 0
    for key in args[1:]:
        for physical, raw in view.lend_locked(context.db, key):
            size += len(physical) + len(raw)
            if size > limits.LENT_BYTES_MAX:
                raise CommandError(TOO_MUCH_LENT)
            records.append((physical, raw))
    return _encode(Lent([], records, {}, view.now_ms))


def _recheck(view: View, args: list[bytes], context: Context) -> bytes:
    return _encode([view.version(context.db, key) for key in args[1:]])


def _lent(
    view: View,
    context: Context,
    keys: list[Key],
    due: dict[Key, int],
    *,
    whole: bool = False,
    heads: bool = False,
    excerpts: Container[int] = (),
) -> bytes:
    """The encoded Lent. Adds to `due` when the keys expire (see Lend)."""
    versions = []
    records: list[tuple[bytes, bytes]] = []
    size = 0
    incomplete = []
    lender = Lender()
    for place, (db, key) in enumerate(keys):
        versions.append(view.version(db, key))
        if heads and versions[-1] == version_of(LOST_RECORD):
            # A damaged disk has lost the value, but the key can be deleted without it.
            records.append((physical_key(db, key), LOST_RECORD))
            continue
        pairs, is_excerpt = (
            lender.lend(view, db, key) if place in excerpts else (view.lend(db, key), False)
        )
        if is_excerpt:
            incomplete.append(len(records))
        for physical, raw in pairs:
            if physical[:1] == MAIN and raw[0] & (EXPIRES | FIELDS_EXPIRE):
                times = [expiry_of(raw), field_expiry_of(raw)]
                if any(times):
                    due[db, key] = min(filter(None, times))
            if heads:
                records.append((physical, head_of(raw)))
                break
            size += len(physical) + len(raw)
            if size > limits.LENT_BYTES_MAX:
                raise CommandError(TOO_MUCH_LENT)
            records.append((physical, raw))
    records += lender.end_pages(view, limits.LENT_BYTES_MAX - size)
    # The counts come last, because lending has deleted the keys that had expired.
    counts = view.totals() if whole else {}
    if whole and not view.is_counted:
        counts = dict.fromkeys(range(DATABASES), 0) | counts
    moment_us = context.scripts.last_moment(view.now_ms, view.slot_low)
    return _encode(Lent(versions, records, counts, view.now_ms, moment_us, incomplete))


def _prepare(view: View, args: Any, context: Context) -> bytes:
    intent = args.intent
    # A transaction that changes libraries locks all keys.
    items = with_own_contracts(view, intent.items) if intent.keys is None else intent.items
    stored = Intent(intent.keys, intent.flushed, _renumbered(view, items))
    view.put_transaction(intent_key(args.shard, args.id), _encode(stored))
    return resp.OK


def _commit(view: View, args: Any, context: Context) -> bytes:
    _write(view, args.intent.flushed, args.intent.items)
    view.put_transaction(intent_key(args.shard, args.id), None)
    return resp.OK


def _abort(view: View, args: Any, context: Context) -> bytes:
    view.put_transaction(intent_key(args.shard, args.id), None)
    return resp.OK


def _confirm(view: View, args: Any, context: Context) -> bytes:
    return resp.OK


def _decide(view: View, args: Any, context: Context) -> bytes:
    _write(view, args.intent.flushed, _renumbered(view, args.intent.items))
    view.put_transaction(decision_key(args.shard, args.id), _encode(args.others))
    reply: bytes = args.reply
    return reply


def _forget(view: View, args: Any, context: Context) -> bytes:
    for key in args.keys:
        view.put_transaction(key, None)
    return resp.OK


def _write(view: View, flushed: list[int], items: dict[bytes, bytes | None]) -> None:
    for db in flushed:
        view.flush_db(db)
    for physical, raw in items.items():
        view.adopt(physical, raw)


def _renumbered(view: View, items: dict[bytes, bytes | None]) -> dict[bytes, bytes | None]:
    """The items with generations that are unique in this shard."""
    new: dict[int, int] = {}
    renumbered: dict[bytes, bytes | None] = {}
    for physical, raw in items.items():
        if physical[:1] == PAGE:
            old = int.from_bytes(physical[4:_GENERATION_BYTES], "big")
            if old > BORROWED_SEQ:
                new[old] = new.get(old) or view.generation()
                physical = generation_prefix(physical, new[old]) + physical[_GENERATION_BYTES:]
        elif raw is not None and raw[0] & PAGED:
            old = generation_of(raw)
            if old > BORROWED_SEQ:
                new[old] = new.get(old) or view.generation()
                raw = with_generation(raw, new[old])
        renumbered[physical] = raw
    return renumbered


def _step(name: str, handler: Any, *, write: bool = True) -> Spec:
    return Spec(name=name, arity=1, write=write, first_key=0, handler=handler)


LEND = _step("LEND", _lend)
PREPARE = _step("PREPARE", _prepare)
COMMIT = _step("COMMIT", _commit)
ABORT = _step("ABORT", _abort)
CONFIRM = _step("CONFIRM", _confirm, write=False)
DECIDE = _step("DECIDE", _decide)
FORGET = _step("FORGET", _forget)
SHOW = Spec(name="SHOW", arity=-2, last_key=-1, handler=_show)
"""An internal command. It returns the records of keys without locking them (node/moment.py)."""
EXCERPTS = Spec(name="EXCERPTS", arity=-2, last_key=-1, handler=_excerpts)
"""Like SHOW, with excerpts of large collections. Releases up to 52d8a66b refuse it."""
RECHECK = Spec(name="RECHECK", arity=-2, last_key=-1, handler=_recheck)
"""An internal command. It returns the versions of keys."""
MATCHING = Spec(name="MATCHING", arity=2, first_key=0, complexity="O(N)", handler=_matching)
"""An internal command. It returns the records of all keys that match a pattern, without locking them. Its
complexity gives it a deadline. It may fail, because its transaction has written nothing yet."""
MATCHING_FEW = Spec(name="MATCHING_FEW", arity=3, first_key=0, complexity="O(N)", handler=_matching)
"""Like MATCHING, with a limit for the size of the records. Releases up to d4b7303a refuse it."""
HELD = Spec(name="HELD", arity=-2, last_key=-1, handler=_held)
"""An internal command. It returns the records of keys to the transaction that locks them."""
INTERNAL[b"SHOW"] = SHOW
INTERNAL[b"EXCERPTS"] = EXCERPTS
INTERNAL[b"HELD"] = HELD
INTERNAL[b"MATCHING"] = MATCHING
INTERNAL[b"MATCHING_FEW"] = MATCHING_FEW
INTERNAL[b"RECHECK"] = RECHECK

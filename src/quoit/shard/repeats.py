"""How a leader treats commands that may be sent again. Before a batch, it answers those that have run
already. After the batch, it chooses the receipts for the entry. receipts.py stores them.
"""

from bisect import bisect_right
from collections.abc import Iterable
from itertools import accumulate, islice
from typing import TYPE_CHECKING

from quoit.base import limits
from quoit.data.effects import HEAD_BYTES_MAX
from quoit.data.errors import DISK_FULL
from quoit.data.layers import item_bytes
from quoit.data.table import decode_nothing, is_nothing
from quoit.shard.account import Account
from quoit.shard.batch import STOPPED, pops, waits_on
from quoit.shard.holders import HOLDERS_LEVEL
from quoit.shard.intents import (
    DECIDE,
)
from quoit.shard.items import Item
from quoit.shard.receipts import OVERTAKEN, UNCHANGED, Kept, Once
from quoit.wire import resp

if TYPE_CHECKING:
    from quoit.shard.replica import Replica

__all__ = [
    "RECEIPTS_PART",
    "answer_again",
    "answer_before_locks",
    "answer_repeated",
    "hold_behind",
    "receipts_of",
]

RECEIPTS_PART = 26
"""This part of an entry, 2 MiB, is kept free for receipts. The replies of a batch have little more than half
of that (limits.REPLIES_BYTES_MAX)."""
_RECEIPTS_MAX = 4000
"""How many commands of a batch may get receipts, so that they fit there. Besides its reply, a repetition
takes 86 bytes with its pin and its holder. The changes of old receipts need room there, too."""
_RECEIPT_BYTES = 160
"""A receipt with a short reply takes at most this much of an entry."""
_NOTHING_BYTES_MAX = 900
"""Receipts can drop long replies, so a longer "found nothing" reply is stored as null."""
_DISK_FULL = resp.error(DISK_FULL)


def answer_before_locks(replica: "Replica", items: list[Item]) -> list[Item]:
    """Answer the repetitions whose receipts have their replies, and return the other commands. Those use no
    keys, and a lock can outlast a receipt, which may have the only copy of a popped element."""
    others = []
    for item in items:
        once, owner = item.once, item.origin.owner
        # The commands of a pipeline keep their order, and the steps of transactions never wait for locks.
        is_alone = owner.under_way == 1 and item.spec is not DECIDE
        if is_alone and once is not None and once.is_again and not once.gives_back:
            below = [batch.effects.receipts for batch in replica.inflight]
            answer = replica.receipts.answer(once, below, owner)
            if answer is not None and answer[0] not in (OVERTAKEN, UNCHANGED):
                answer_again(replica, item, *answer)
                continue
        others.append(item)
    return others


def answer_repeated(replica: "Replica", items: list[Item], now_ms: int, now_us: int) -> list[Item]:
    """Answer the commands that have run before, and refuse writes if the log has no room for their
    receipts. Returns the commands that have to run. `now_ms` is the shard's time in their batch."""
    on_disk = replica.host.entry_bytes_max(ends=False)
    is_full = on_disk < HEAD_BYTES_MAX
    most = _RECEIPTS_MAX if is_full else min(_RECEIPTS_MAX, on_disk // _RECEIPT_BYTES)
    if len(items) > most:
        replica.put_back(items[most:], now_us)
        items = items[:most]
    below = [batch.effects.receipts for batch in replica.inflight]
    places: dict[bytes, int] = {}
    newest: dict[bytes, int] = {}
    waiting: set[Account] = set()
    left: set[Account] = set()
    fresh: list[Item] = []
    later: list[Item] = []
    skipped: list[Item] = []
    refused: list[Item] = []
    for item in items:
        once, owner = item.once, item.origin.owner
        if owner in waiting or (once is not None and _must_wait(once, places, newest)):
            waiting.add(owner)
            later.append(item)
            continue
        if once is not None:
            answer = replica.receipts.answer(once, below, owner)
            if left and once.is_kept and owner in left:
                answer = OVERTAKEN, -1
            skips = answer is not None and _is_skipped(item, answer[0]) and _keeps(replica, item)
            if is_full and item.spec.write and (skips or answer is None):
                replica.answer([item], [_DISK_FULL])
                refused.append(item)
                if once.is_again and once.is_kept:
                    waiting.add(owner)  # Its reads in this batch have to go back, too.
                continue
            if skips:
                skipped.append(item)
                places[once.place] = once.number
                continue
            if answer is not None:
                if answer[0] == OVERTAKEN:
                    # The client has given up this pipeline, and its newer commands may be in flight.
                    left.add(owner)
                answer_again(replica, item, *answer)
                below = [batch.effects.receipts for batch in replica.inflight]
                continue
            places[once.place] = once.number
            newest[once.session] = max(once.number, newest.get(once.session, -1))
        fresh.append(item)
    if skipped:
        _skip(replica, skipped, now_ms)
    if later:
        replica.put_back(later, now_us)
    if refused:
        hold_behind(replica, refused)
    return fresh


def hold_behind(replica: "Replica", refused: list[Item], *, throttled: bool = False) -> None:
    """Send back the commands that are queued behind a repetition in `refused`.

    A refusal leaves no receipt. So the delayed original could run after those commands, and the next
    repetition would report its success. With `throttled`, they come again at once, a few at a time."""
    owners = {
        item.origin.owner: None
        for item in refused
        if item.once is not None and item.once.is_again and item.spec is not DECIDE
    }
    for owner in owners:
        owner.hold()
    if owners:
        replica.return_waiting(lambda item: item.origin.owner in owners, throttled=throttled)


def _must_wait(once: Once, places: dict[bytes, int], newest: dict[bytes, int]) -> bool:
    """Whether the receipts of this batch decide if the command may run. The dicts have the batch's greatest
    number so far in each place, and in each session."""
    # A repetition must not run after a later command of its session, whose changes it could undo.
    # The late original of a pipeline's read could see them.
    is_overtaken = (once.is_again or once.is_kept) and once.number < newest.get(once.session, -1)
    # The receipt of an older command in its place would replace one that only stops a repetition's original.
    shares_place = once.is_again and once.place in places
    return is_overtaken or shares_place or once.number <= places.get(once.place, -1)


def _keeps(replica: "Replica", item: Item) -> bool:
    """Whether the command may get a receipt. Nothing refuses reads, so theirs would fill the log of a
    full disk."""
    return item.spec.write or replica.host.has_room


def answer_again(replica: "Replica", item: Item, reply: bytes, place: int) -> None:
    """Answer a command that has run before. See Receipts.answer."""
    if _is_skipped(item, reply) and _keeps(replica, item):
        _skip(replica, [item], replica.now_ms())
        return
    below = [batch.effects.receipts for batch in replica.inflight]
    # A batch that is being formed has its time already, and may come after this entry.
    stamp_ms = replica.inflight[-1].effects.stamp_ms if below else replica.state.stamp_ms
    amended = item.once and replica.receipts.amended(item.once, reply, below, stamp_ms)
    if amended:
        _answer_with(replica, amended, stamp_ms, [item], [reply])
        return
    replica.host.counters["writes_recognized"] += 1
    if place < 0:
        # It is committed, so this node need not prove that it still leads.
        replica.answer([item], [reply])
    else:
        # It shares the outcome of the batch that has its receipt.
        replica.inflight[place].items.append(item)
        replica.inflight[place].replies.append(reply)


def _skip(replica: "Replica", items: list[Item], now_ms: int) -> None:
    """Answer commands that later ones have passed. They get receipts first, because their originals may
    still come."""
    below = [batch.effects.receipts for batch in replica.inflight]
    kept: Kept = {}
    replies = [STOPPED if _has_parts(replica, item, below) else UNCHANGED for item in items]
    for item, reply in zip(items, replies, strict=True):
        if item.once is not None:
            kept |= replica.receipts.skipped(item.once, now_ms, below, reply)
    kept |= _pins(replica, [item.once for item in items if item.once], now_ms)
    _answer_with(replica, kept, now_ms, items, replies)


def _has_parts(replica: "Replica", item: Item, below: list[Kept]) -> bool:
    """Whether an attempt has done a part of this removal. The log notes only the latest removal of a session,
    and none on a full disk, so the leader's memory counts, too."""
    is_noted = item.once is not None and replica.receipts.has_begun(item.once, below)
    return is_noted or replica.runner.is_unfinished(item)


def _pins(replica: "Replica", repetitions: list[Once], now_ms: int) -> Kept:
    """What keeps the receipts of these commands for late originals. A full disk has no room for that."""
    return replica.receipts.pins(repetitions, now_ms) if replica.host.has_room else {}


def _answer_with(
    replica: "Replica", receipts: Kept, stamp_ms: int, items: list[Item], replies: list[bytes]
) -> None:
    """Give the commands their replies once the receipts are committed. The entry gets their stamp,
    `stamp_ms`. If the next leader's time were before it, they and all later receipts would stay."""
    if replica.splitting or not replica.core.takes_proposals():
        for item in items:
            replica.host.redispatch(replica.id, item)
    elif replica.propose_own(receipts, {}, stamp_ms, replica.host.clock.now_us()):
        replica.inflight[-1].items += items
        replica.inflight[-1].replies += replies
        replica.host.counters["writes_recognized"] += len(items)
    else:
        replica.answer(items, [_DISK_FULL] * len(items))


def receipts_of(
    replica: "Replica",
    ran: Iterable[tuple[Item, bytes]],
    now_ms: int,
    now_us: int,
    *,
    changes: bool,
    prepares: bool,
) -> Kept:
    """The receipts that belong into the entry of these commands. If they have changed nothing, some need
    none, because they may run again. `prepares` says whether the entry has an intent."""
    below = [batch.effects.receipts for batch in replica.inflight]
    kept: list[tuple[Once, bytes, object]] = []
    repeated: list[Once] = []
    void: Kept = {}
    popped: set[Once] = set()
    on_disk = replica.host.entry_bytes_max(ends=False)
    for item, reply in ran:
        once = item.once
        if once is None or not (changes or once.is_kept or once.is_again):
            continue
        if reply == _DISK_FULL:
            continue  # A refusal from a receipt would look like that of the repetition itself.
        if reply is STOPPED and item.may_be_resumed():
            continue
        if not _keeps(replica, item):
            if not is_nothing(reply) and not waits_on(item, reply):
                replica.receipts.omit(once)
            continue
        # A blocking command that has found nothing runs again, under its client's number.
        goes_on = item.spec is DECIDE and item.args.waits_on
        if (
            not is_nothing(reply)
            and not (item.spec.waits and waits_on(item, reply))
            and not goes_on
        ):
            # The steps of transactions belong to no pipeline.
            kept.append((once, reply, None if item.spec is DECIDE else item.origin.owner))
            if once.is_again:
                repeated.append(once)
            if item.args.pops if item.spec is DECIDE else pops(item.spec, item.args):
                popped.add(once)
        elif replica.runner.context.level >= HOLDERS_LEVEL:
            if _ends_its_number(once, reply):
                is_short = len(reply) <= min(_NOTHING_BYTES_MAX, on_disk // 32)
                kept.append((once, reply if is_short else resp.NULL_ARRAY2, None))
                repeated.append(once)
            elif voided := replica.receipts.voided(once, now_ms, below):
                # It lasts by itself, but the receipt that replaces it does not.
                void |= voided
                repeated.append(once)
    if not (kept or void or changes):
        return {}
    old = replica.receipts.forgetting.outdated(
        now_ms, now_us, below, has_room=replica.host.has_room
    )
    room = limits.ENTRY_BYTES_MAX - replica.runner.size
    most = min(room, on_disk)
    if on_disk < limits.ENTRY_BYTES_MAX:
        # The disk is nearly full. Large replies would use up the room that its log keeps for deletions.
        room = min(room, on_disk // 16)
    if old:
        # As long as the disk takes new writes, receipts must go as fast as they come.
        old = _first_within(old, (most if replica.host.has_room else room) // 4)
    noted = old | void | replica.receipts.note(kept, now_ms, below, room, popped)
    if prepares:
        # A write of this batch may have the place of an omitted read. The greater number has to stay.
        noted |= replica.receipts.owed(most // (2 * _RECEIPT_BYTES), now_ms, [*below, noted])
    return noted | _pins(replica, repeated, now_ms) if repeated else noted


def _first_within(old: Kept, room: int) -> Kept:
    """The first of these changes, as many as fit into `room` bytes of an entry."""
    count = bisect_right(list(accumulate(map(item_bytes, old, old.values()))), room)
    return dict(islice(old.items(), count))


def _ends_its_number(once: Once, reply: bytes) -> bool:
    """Whether the receipt keeps the reply of a blocking command that has found nothing. If its node has
    numbered it, the next attempt gets a new number, so nobody would learn what a delayed repetition takes."""
    # A node that asks for the outcome of a pipeline's pop sends its attempt, but not `is_kept`.
    if not once.is_again or once.is_blocking or once.is_kept or once.attempt:
        return False
    # XREAD takes nothing, and null would lose the IDs for its next attempt.
    return not (is_nothing(reply) and decode_nothing(reply[1:]).args)


def _is_skipped(item: Item, reply: bytes) -> bool:
    """Whether a command has got this reply because later ones have run, and needs a receipt that stops its
    original. For a single blocking command, the later receipts do that."""
    once = item.once
    return reply == UNCHANGED and once is not None and (once.is_kept or not once.is_blocking)

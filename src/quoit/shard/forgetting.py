"""How long receipts (receipts.py) and their replies stay. The leader decides that, and puts the deletions
into the entries of later writes.

An ordinary receipt stays for two minutes. That is enough to recognize repetitions, because they state their
age. Two kinds stay for a day, though without their replies:

- If a repetition runs, its original may still wait in a proxy, a socket or a paused node, and an original has
  no age. So the repetition leaves a *pin*, which keeps all receipts of its session in that shard, including
  those that replace its own.
- A receipt whose holders have changed is *lasting*. A shard without writes never forgets the copy that a
  split has given it, and after a merge, that copy could hand out an element that has gone back.
"""

from collections import deque
from collections.abc import Iterable, Mapping
from itertools import chain, filterfalse, islice

from quoit.shard.holders import MARK, Holders
from quoit.shard.pinned import Pinned
from quoit.shard.receipt_format import (
    BLOCKING_PLACES,
    HEAD_SIZE,
    NAME_END,
    REPLY_BYTES_MAX,
    TOO_LARGE,
    TOO_OLD,
    Kept,
    stamp_of,
    with_reply,
)

__all__ = ["FORGET_MS", "Forgetting", "Marks", "has_lost_job"]

FORGET_MS = 120_000
"""How long receipts are kept if nothing follows in their place. Repetitions come much earlier."""
LASTING_MS = 86_400_000
"""How long pins and lasting receipts are kept, by the shard's time."""
LASTING_MAX = 10_000
"""If a shard has more lasting receipts than this, it forgets the oldest ones like ordinary receipts."""
_OUTAGE_MS = 1_800_000
"""After an outage this long, erasure (runtime/erasure.py) could drop replies that nobody has been able to
ask for. Shorter ones do not count, because frequent stalls would put off erasure for ever."""
_SHORTENED_MAX = 200
"""How many receipts one entry of the log strips of their replies at most. Each takes more room in
the entry than a deletion."""
LARGE_BYTES_MAX = 32 * 1024 * 1024
"""Above this size, a shard drops its oldest large replies. It still knows that these commands have run.
Each kind of reply has this much room (`_kind`)."""
_LARGE = 1024
_FORGOTTEN_MAX = 2000
"""How many receipts one entry of the log deletes at most, and how many large replies. It must be more than a
batch adds (limits.BATCH_COMMANDS_MAX)."""
_MARKS_MAX = 32
"""More than enough: eight marks span FORGET_MS, and a new half gets its parent's marks of both kinds."""
_POPPED = (MARK, b"*2\r\n", b"*3\r\n")
"""How the receipt of a blocking pop can begin, after its head."""
_WITHOUT_DATA = (b"", TOO_OLD, b"+OK\r\n")

Marks = deque[tuple[int, int]]
"""See `Forgetting._marks`."""


class Forgetting:
    """Chooses the receipts of one shard that can go. It never changes them itself.

    _applied   engine key -> receipt, those that were written last at the end. `Receipts` owns this
    _large     engine key -> size of the receipt, for those with large replies, in the same order. There is a
               dict for each `_kind`
    _large_bytes  the sum of the sizes in each of them
    _lasting   engine key -> whether it still has a reply, for the lasting receipts
    _pinned    those that stay only because of a pin. None of them is in `_lasting`
    _forgets   whether old receipts are deleted
    _next_ms   when to look for old receipts again
    _marks     (the node's monotonic clock, the shard's time) at some moments when this node led. Receipts up
               to that time are at least as old. The shard's time can jump, for instance when another node
               begins to lead, so it cannot say how old a receipt is
    _followed  the same for moments when it did not lead. They do not count for the receipts of blocking pops,
               because a follower cannot know whether their nodes were able to ask for them. A split or a
               merge can put a leader's marks here, too
    _stuck     (applied index, since when) if the replica waits there for a leader or for a commit
    _spared_us  until when erasure leaves the replies alone, because the replica was stuck or frozen for long
    """

    __slots__ = (
        "_applied", "_followed", "_forgets", "_large", "_large_bytes", "_lasting", "_marks", "_next_ms",
        "_pinned", "_spared_us", "_stuck",
    )  # fmt: skip

    def __init__(self, applied: Mapping[bytes, bytes]) -> None:
        self._applied = applied
        self._forgets = True
        self._spared_us = 0
        self.reset()

    def reset(self) -> None:
        """All receipts are about to be replaced."""
        self._lasting: dict[bytes, bool] = {}
        self._pinned = Pinned(self._applied)
        self._next_ms = 0
        self._large: list[dict[bytes, int]] = [{}, {}, {}]
        self._large_bytes = [0, 0, 0]
        self._marks: Marks = deque(maxlen=_MARKS_MAX)
        self._followed: Marks = deque(maxlen=_MARKS_MAX)
        self._stuck: tuple[int, int] | None = None

    def count(self, changes: Kept) -> None:
        """These changes are about to be applied."""
        self._pinned.follow(changes)
        applied, large, lasting = self._applied, self._large, self._lasting
        for key, receipt in changes.items():
            older = applied.get(key)
            if older is not None and len(older) > _LARGE:
                kind = _kind(key, older)
                self._large_bytes[kind] -= large[kind].pop(key)
            if receipt is not None and len(receipt) > _LARGE:
                kind = _kind(key, receipt)
                large[kind][key] = len(receipt)
                self._large_bytes[kind] += len(receipt)
            if lasting:
                lasting.pop(key, None)
            if receipt is not None and receipt.startswith(MARK, HEAD_SIZE):
                holders, reply = Holders.split(receipt[HEAD_SIZE:])
                if holders.have_changed and key not in self._pinned:
                    lasting[key] = reply not in (b"", TOO_OLD)

    def large_bytes(self) -> int:
        """The size of all receipts with large replies."""
        return sum(self._large_bytes)

    def needs_renewal(self, receipt: bytes, now_ms: int) -> bool:
        """Whether a pop that still waits should write its lasting receipt again."""
        age_ms = FORGET_MS // 8 if len(self._lasting) > LASTING_MAX // 2 else LASTING_MS // 2
        return stamp_of(receipt) < now_ms - age_ms

    def outdated(
        self, now_ms: int, now_us: int, below: list[Kept], *, has_room: bool = True
    ) -> Kept:
        """The deletions of receipts that nobody needs any more, and of large replies if there are too many.
        They hold only for the next entry of the log. If it takes just the first ones, a later call finds the
        rest. `now_us` is the node's monotonic clock. This leaves out the places that the batches in flight
        change, because they may have newer receipts there. Unless the disk `has_room`, pinned receipts keep
        short replies, which leaves the log's reserve to deletions."""
        old: Kept = {}
        if max(self._large_bytes) > LARGE_BYTES_MAX:
            self._drop_large(old, set().union(*below))
        if now_ms >= self._next_ms and self._forgets:
            before_ms = self._forget_before(now_ms, now_us)
            stamps = before_ms, max(before_ms, _old_stamp(self._followed, now_us))
            self._forget(old, now_ms, stamps, set().union(*below), has_room=has_room)
        return old

    def _forget(
        self,
        old: Kept,
        now_ms: int,
        stamps: tuple[int, int],
        in_flight: set[bytes],
        *,
        has_room: bool,
    ) -> None:
        """Put into `old` what becomes of the receipts of blocking pops up to the first of `stamps`, and of
        the others up to the second. Ordinary ones are deleted. Pinned and lasting ones lose their replies,
        and go if they are too old or too many."""
        before_ms, others_before_ms = stamps
        pinned, most, steps = self._pinned, len(old) + _FORGOTTEN_MAX, 0
        surplus = len(self._lasting) - LASTING_MAX
        # If the shard's time jumps ahead, `before_ms` follows late enough for waiting pops to renew theirs.
        ended_ms = before_ms - LASTING_MS
        lasting: list[bytes] = []
        popped = 0
        for key in pinned.unnoted():
            stamp_ms = stamp_of(self._applied[key])
            if stamp_ms > others_before_ms or steps == _FORGOTTEN_MAX:
                break
            if stamp_ms > before_ms and self._applied[key].startswith(_POPPED, HEAD_SIZE):
                popped += 1
                continue
            is_lasting = key in self._lasting
            may_last = is_lasting and surplus <= 0 and stamp_ms >= ended_ms
            surplus -= is_lasting
            if key in in_flight:
                continue
            if may_last:
                lasting.append(key)
                continue
            steps += 1
            if pinned.keeps(key, ended_ms):
                self._lasting.pop(key, None)
                pinned.note(key, has_reply=self._has_reply(key))
            else:
                old[key] = None
        ended = filterfalse(in_flight.__contains__, pinned.ended(ended_ms))
        old.update(dict.fromkeys(islice(ended, most - len(old))))
        if steps == _FORGOTTEN_MAX or len(old) == most:
            self._next_ms = now_ms
            return
        keys = chain(filter(self._lasting.get, lasting), self._worth_shortening(has_room=has_room))
        free = (key for key in keys if key not in old and key not in in_flight)
        shortened = list(islice(free, min(_SHORTENED_MAX, most - len(old))))
        for key in shortened:
            old[key] = with_reply(self._applied[key], TOO_OLD)
        # Each look passes over all receipts that stay. Those of pops can go after the next mark.
        staying = max(len(self._lasting), len(pinned) // 2, min(popped, FORGET_MS // 8))
        self._next_ms = now_ms + max(1000, 0 if shortened else staying)

    def _worth_shortening(self, *, has_room: bool) -> Iterable[bytes]:
        """The pinned receipts that should lose their replies."""
        keys = self._pinned.with_replies
        return keys if has_room else filter(keys.__contains__, chain(*self._large))

    def _has_reply(self, key: bytes) -> bool:
        """Whether the receipt has a reply that may contain data."""
        body = self._applied[key][HEAD_SIZE:]
        return (Holders.split(body)[1] if body.startswith(MARK) else body) not in _WITHOUT_DATA

    def without_replies(self, before_ms: int) -> Kept:
        """Some of the receipts from before this time without their replies, which may contain deleted values.
        They still say that their commands have run, so no write runs twice if the time has jumped."""
        old: Kept = {}
        for key, receipt in self._applied.items():
            if stamp_of(receipt) >= before_ms or len(old) == _FORGOTTEN_MAX:
                break
            if self._lasting.get(key) is not False and self._has_reply(key):
                old[key] = with_reply(receipt, TOO_OLD)
        return old

    def may_erase(self, now_us: int) -> bool:
        """Whether other nodes have had the time to ask what their pops took before a long outage."""
        return now_us >= self._spared_us

    def _drop_large(self, old: Kept, in_flight: set[bytes]) -> None:
        for sizes, total in zip(self._large, self._large_bytes, strict=True):
            left = total
            for key, size in sizes.items():
                if left <= LARGE_BYTES_MAX or len(old) == _FORGOTTEN_MAX:
                    break
                left -= size
                if key not in in_flight:
                    old[key] = with_reply(self._applied[key], TOO_LARGE)

    def _forget_before(self, now_ms: int, now_us: int) -> int:
        """By this node's count as the leader, receipts up to this stamp have been here for FORGET_MS."""
        _add_mark(self._marks, now_ms, now_us)
        return _old_stamp(self._marks, now_us)

    def watch(self, applied: int, now_us: int, *, waits: bool) -> None:
        """The replica has applied the entries up to this index. It `waits` for a leader or for a commit.

        The leader's count begins anew if the shard was stuck for long. Other nodes could not ask what their
        pops had taken (node/services/returning.py), and the first write would delete the only copy."""
        stuck = self._stuck
        if stuck is not None:
            self.was_away(now_us - stuck[1], now_us)
        if not waits:
            self._stuck = None
        elif stuck is None or stuck[0] != applied:
            self._stuck = applied, now_us

    def was_away(self, lost_us: int, now_us: int) -> None:
        """The replica could not answer for `lost_us`. If that was long, the leader's count begins anew. After
        an outage, erasure also has to wait."""
        if lost_us >= FORGET_MS * 125:
            self._marks.clear()
        if lost_us >= _OUTAGE_MS * 1000:
            self._spared_us = now_us + FORGET_MS * 1000

    def follow(self, stamp_ms: int, now_us: int) -> None:
        """As a follower, this node has applied the entries up to this stamp, though more may come with the
        same one. If only leaders counted the age of receipts, none would go while leaders change often."""
        _add_mark(self._followed, stamp_ms - 1, now_us)

    def marks(self, stamp_ms: int) -> Marks:
        """What this node knows of the age of the receipts up to `stamp_ms`, for a new half of the shard."""
        # After `renew_pops`, a moment can be in both. Its copies must not displace older marks.
        return _up_to(dict(sorted([*self._followed, *self._marks])).items(), stamp_ms)

    @property
    def spared_us(self) -> int:
        """Until when erasure leaves the replies alone, for a new half of the shard."""
        return self._spared_us

    def inherit(self, marks: Marks, spared_us: int) -> None:
        """The shard has just split off, with a copy of the receipts of which its parent knew this."""
        self._followed = marks
        self._spared_us = spared_us

    def note_merge(self, added: Kept) -> None:
        """A merge adds these receipts, whose age begins now. A leader of a build up to bd7f650c may have left
        them the stamps of a shard whose time is behind."""
        stamps = [stamp_of(receipt) for receipt in added.values() if receipt is not None]
        if stamps:
            self._marks = _up_to(self._marks, min(stamps) - 1)
            self._followed = _up_to(self._followed, min(stamps) - 1)

    def renew_pops(self, shared: Mapping[bytes, bytes], stamp_ms: int) -> None:
        """Both shards of a merge have these receipts, and nobody could ask for them between GIVE and TAKE.
        So the count for pops begins anew. Other receipts up to `stamp_ms` keep their age, or none would go
        while the shard keeps splitting and merging."""
        stamps = [stamp_of(one) for one in shared.values() if one.startswith(_POPPED, HEAD_SIZE)]
        if stamps:
            self._followed = self.marks(stamp_ms)
            self._marks = _up_to(self._marks, min(stamps) - 1)
        waiting = filter(shared.__contains__, self._pinned.with_replies)
        self._pinned.renew([key for key in waiting if shared[key].startswith(_POPPED, HEAD_SIZE)])

    def trust_wall_clock(self, wall_ms: int, now_us: int) -> None:
        """Let receipts go at once that are long outdated by the wall clock. This is for a node that has just
        started, and whose clients share its clock, so that they count a jump as age, too."""
        # If the clock is set back, the stamps of later writes are below `wall_ms`, but above this one.
        newest_ms = max(map(stamp_of, self._applied.values()), default=-1)
        before_ms = min(wall_ms - 5 * FORGET_MS, newest_ms)
        self._marks.appendleft((now_us - FORGET_MS * 1000, before_ms))

    def keep_for_ever(self) -> None:
        """Delete no receipts because of their age. This is for nodes whose time passes faster than that of
        their clients, who would understate the age of a repetition."""
        self._forgets = False

    def stop(self, stamp_ms: int) -> None:
        """This node does not lead the shard any more. Other leaders' receipts may be younger than the times
        that it saw, but their stamps are above `stamp_ms`, the last applied one."""
        self._marks = _up_to(self._marks, stamp_ms)
        self._next_ms = 0


def has_lost_job(copy: bytes, receipt: bytes) -> bool:
    """Whether `receipt` may have what a blocking pop took, and `copy` has dropped that reply."""
    own, other = (Holders.split(one[HEAD_SIZE:])[1] for one in (copy, receipt))
    has_job = receipt.startswith(_POPPED, HEAD_SIZE) and other not in (*_WITHOUT_DATA, TOO_LARGE)
    return has_job and own in (TOO_OLD, TOO_LARGE)


def _add_mark(marks: Marks, stamp_ms: int, now_us: int) -> None:
    if not marks or now_us >= marks[-1][0] + FORGET_MS * 125:
        marks.append((now_us, stamp_ms))


def _old_stamp(marks: Marks, now_us: int) -> int:
    """Receipts up to this stamp have been here for FORGET_MS, whatever the clocks of the nodes say."""
    old_us = now_us - FORGET_MS * 1000
    return next((stamp_ms for at_us, stamp_ms in reversed(marks) if at_us <= old_us), -1)


def _up_to(marks: Iterable[tuple[int, int]], stamp_ms: int) -> Marks:
    return deque([(at_us, min(seen_ms, stamp_ms)) for at_us, seen_ms in marks], maxlen=_MARKS_MAX)


def _kind(key: bytes, receipt: bytes) -> int:
    """Which large replies this one competes with. A few of the largest ones, or one long pipeline, would
    otherwise displace the jobs that other clients have just popped."""
    if len(receipt) > REPLY_BYTES_MAX:
        return 2
    return int(0 < int.from_bytes(key[NAME_END:], "big") < BLOCKING_PLACES)

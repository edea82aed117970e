"""Receipts: what writes were answered, so that a write that comes again is not run again.

A node or a client that gets no reply sends its write again. So that the leader recognizes it, writes have
numbers, which rise within a session. The leader puts the reply into the same log entry as the changes.

A session has a place for each write that it may have in progress. The next write in a place proves that the
reply to the one before has arrived, so a place needs only one receipt. It is a record in the engine:

    "r" shard(u32 BE) name(8) place(u16 BE) -> number(u64 BE) stamp_ms(u64 BE) reply

    name      random, and secret: whoever knows it could read a reply
    stamp_ms  the shard's time when the write ran

A write without a receipt has never changed anything. So a repetition runs, unless a later command of its
session has a receipt: then it ran before that one, changed nothing, and its reply is lost.

If a client has gone before it got what a blocking command took for it, its node gives the element back. But
the client may also have sent the command again through another node. So the element goes back only if no
other node got it from the receipt, and then the receipt is void: the command can run again. The receipt says
who has got it (holders.py). Below level 9, only the memory of the leader does. A client that has given up a
blocking command sends the next one at once, so these commands have places of their own (node/numbering.py).

A split gives both halves all receipts, and only one of them goes on changing each. A merge keeps the newer
one. But a shard without writes never forgets its copy, so a receipt whose holders have changed is *lasting*:
it stays for a day, though without its reply. Otherwise the copy could hand out an element that has gone back.
"""

import struct
from collections import deque
from collections.abc import Container, Iterable, Sequence

import msgspec

from quoit.shard.holders import MARK, UNNAMED, Holders
from quoit.storage.api import Engine

__all__ = [
    "BLOCKING_PLACES", "FIRST_PLACE", "FORGET_MS", "LEVEL", "OVERTAKEN", "UNCHANGED", "Kept", "Once",
    "Receipts", "receipts_range", "renewed",
]  # fmt: skip

LEVEL = 8
"""The cluster's level from which leaders write receipts. Older releases would drop them."""
FORGET_MS = 120_000
"""How long receipts are kept if nothing follows in their place. Repetitions come much earlier."""
LASTING_MS = 86_400_000
"""How long lasting receipts are kept, by the shard's time."""
LASTING_MAX = 10_000
"""If a shard has more lasting receipts than this, it forgets the oldest ones like ordinary receipts."""
_SHORTENED_MAX = 200
"""How many lasting receipts one entry of the log strips of their replies at most. Each takes more room in
the entry than a deletion."""
REPLY_BYTES_MAX = 64 * 1024
POPPED_BYTES_MAX = 1024 * 1024
"""The limit for the replies of pops, which have the only copy of what they took."""
LARGE_BYTES_MAX = 32 * 1024 * 1024
"""Above this size, a shard drops its oldest large replies. It still knows that these commands have run.
Each kind of reply has this much room (`_kind`)."""
_LARGE = 1024
_FORGOTTEN_MAX = 2000
"""How many receipts one entry of the log deletes at most, and how many large replies. It must be more than a
batch adds (limits.BATCH_COMMANDS_MAX)."""
_OMITTED_MAX = 1000
"""For how many sessions a leader remembers that a read has got no receipt."""
_TOO_LARGE = b"-UNKNOWN this was applied, but its reply was too large to be kept and is lost\r\n"
_TOO_OLD = b"-UNKNOWN this was applied long ago, and its reply is lost\r\n"
OVERTAKEN = (
    b"-UNKNOWN this write is older than the newest one of its connection; its reply is lost\r\n"
)
"""The reply to an original that arrives late. Nobody waits for it."""
UNCHANGED = (
    b"-TRYAGAIN this command changed nothing, and its reply is lost; later commands of its pipeline have "
    b"run\r\n"
)
"""The reply to a repetition that has no receipt although a later command has one."""
_NOT_YET = b"-BUSY this node does not know what that command has taken; try again\r\n"
"""The reply to a push that gives an element back, from a leader that may have been replaced."""
_RELEASED = b"*0\r\n"
"""The reply to the repetition of a transaction that has released an element as its last holder."""
_NAME_END = 13
"""Length of the prefix, the shard's number and the session's name in an engine key."""

FIRST_PLACE = b"\0\0"
"""The place of a command that is sent alone, and of the first one of a pipeline."""
BLOCKING_PLACES = 0xFF00
"""The first of the places for blocking commands. Pipelines with more commands than this may use them, too."""

_head = struct.Struct(">QQ")
_HEAD_SIZE = _head.size

Kept = dict[bytes, bytes | None]
"""Engine key -> receipt, or None to delete it."""


class Once(msgspec.Struct, eq=False):
    """What makes a command recognizable.

    place     the session's name, and the number of the command's place in it
    number    the command's number in the session
    is_kept   whether it gets a receipt even if it changes nothing: later commands of its pipeline may change
              what it has seen. With `gives_back`: whether it only releases the element
    is_again  whether it was sent before, so that the original may have run, or be on its way
    gives_back  whether the command puts back what the one with this number has taken
    attempt   which of the client's attempts to run a blocking pop this is (holders.py), or 0
    since_us  since when it waits on this node to be sent again; 0 if it never did
    """

    place: bytes
    number: int
    is_kept: bool = False
    is_again: bool = False
    gives_back: bool = False
    attempt: int = 0
    since_us: int = 0

    @property
    def session(self) -> bytes:
        """The session's name."""
        return self.place[:-2]

    @property
    def is_blocking(self) -> bool:
        """Whether it has one of the places for blocking commands."""
        return self.place[-2] == BLOCKING_PLACES >> 8


def receipts_range(shard: int) -> tuple[bytes, bytes]:
    """The engine's range [low, high) of a shard's receipts."""
    return b"r" + shard.to_bytes(4, "big"), b"r" + (shard + 1).to_bytes(4, "big")


class Receipts:
    """The receipts of one shard. All of its replicas have them.

    _applied   engine key -> receipt, those that were written last at the end
    _large     engine key -> size of the receipt, for those with large replies, in the same order. There is a
               dict for each `_kind`
    _large_bytes  the sum of the sizes in each of them
    _lasting   engine key -> whether it still has a reply, for the lasting receipts
    _newest    engine key without the place -> the greatest number of the session
    _got       engine key -> (number of the receipt, accounts of the pipelines that got its reply). None
               stands for one that got it from an earlier leader, or from a transaction. Only known if this
               node has run a blocking command, or has sent the reply once more. Receipts that list their
               holders do not need it
    _omitted   session's name -> its latest read that has got no receipt because the disk is full, the newest
               at the end. Only the leader knows them
    _forgets   whether old receipts are deleted
    _next_ms   when to look for old receipts again
    _marks     (the node's monotonic clock, the shard's time) at some moments when this node led. Receipts up
               to that time are at least as old. The shard's time can jump, for instance when another node
               begins to lead, so it cannot say how old a receipt is
    """

    __slots__ = (
        "_applied", "_forgets", "_got", "_large", "_large_bytes", "_lasting", "_marks", "_newest",
        "_next_ms", "_omitted", "_prefix",
    )  # fmt: skip

    def __init__(self, engine: Engine, shard: int) -> None:
        self._prefix = receipts_range(shard)[0]
        self._forgets = True
        self.load(engine.scan(*receipts_range(shard)))

    def load(self, records: Iterable[tuple[bytes, bytes]]) -> None:
        """Replace all receipts by those in the engine."""
        self._applied: dict[bytes, bytes] = {}
        self._lasting: dict[bytes, bool] = {}
        self._newest: dict[bytes, int] = {}
        self._got: dict[bytes, tuple[int, list[object]]] = {}
        self._omitted: dict[bytes, Once] = {}
        self._next_ms = 0
        self._large: list[dict[bytes, int]] = [{}, {}, {}]
        self._large_bytes = [0, 0, 0]
        self._marks: deque[tuple[int, int]] = deque()
        oldest_first = sorted(records, key=lambda pair: pair[1][8:16])
        changes: Kept = dict(oldest_first)
        self.apply(changes)

    def apply(self, changes: Kept) -> None:
        """Note what was written into the engine."""
        applied, newest, large, lasting = self._applied, self._newest, self._large, self._lasting
        for key, receipt in changes.items():
            older = applied.pop(key, None)
            if key in self._got and (receipt is None or self._got[key][0] != _number(receipt)):
                del self._got[key]
            if older is not None and len(older) > _LARGE:
                kind = _kind(key, older)
                self._large_bytes[kind] -= large[kind].pop(key)
            if receipt is not None and len(receipt) > _LARGE:
                kind = _kind(key, receipt)
                large[kind][key] = len(receipt)
                self._large_bytes[kind] += len(receipt)
            if lasting:
                lasting.pop(key, None)
            name = key[:_NAME_END]
            if receipt is not None:
                applied[key] = receipt
                if receipt.startswith(MARK, _HEAD_SIZE):
                    holders, reply = Holders.split(receipt[_HEAD_SIZE:])
                    if holders.have_changed:
                        lasting[key] = reply not in (b"", _TOO_OLD)
                newest[name] = max(newest.get(name, 0), _number(receipt))
            elif older is not None and newest.get(name) == _number(older):
                del newest[name]

    def answer(self, once: Once, below: list[Kept], owner: object) -> tuple[bytes, int] | None:
        """The reply to a command that must not run, and the place in `below` of the batch on which that
        depends, or -1 if everything is applied. `below` are the receipts of the batches in flight, and
        `owner` is the account of the command's pipeline. None if the command has to run. The reply may leave
        only after what `amended` returns has been committed."""
        key = self._prefix + once.place
        receipt, place = self._latest(key, below)
        if receipt is not None and _number(receipt) == once.number:
            holders, reply = Holders.split(receipt[_HEAD_SIZE:])
            if holders.holds:
                if once.gives_back and once.attempt and once.attempt not in holders.holds:
                    return _NOT_YET, -1  # A newer leader has given it the element.
                if once.gives_back and once.is_kept and holders.was_last(once.attempt):
                    return _RELEASED, place
                if once.gives_back:
                    return None if holders.is_last(once.attempt) else (OVERTAKEN, place)
                if not holders.admits(_attempt(once)):
                    return OVERTAKEN, place
                if not holders.is_void:
                    return (reply if once.is_again else OVERTAKEN), place
                receipt = None
        if once.gives_back and once.attempt:
            if receipt is None or _number(receipt) < once.number:
                return _NOT_YET, -1
            if once.is_again:
                # It has no holders, and may be about an element that was taken after this one went back.
                return OVERTAKEN, place
        if once.gives_back:
            has_it = receipt is not None and _number(receipt) == once.number
            return None if has_it and self._is_last(key, once, owner) else (OVERTAKEN, -1)
        if receipt is not None and once.number <= _number(receipt):
            is_same = once.is_again and once.number == _number(receipt)
            if is_same:
                number, owners = self._got.get(key, (0, []))
                if number != once.number:
                    self._got[key] = once.number, [None, owner]
                elif owner not in owners:
                    owners.append(owner)
            # The original may arrive after its repetition. Then nobody waits for its reply.
            return (receipt[_HEAD_SIZE:] if is_same else OVERTAKEN), place
        if once.is_again or (self._omitted and self._follows_repetition(once)):
            if self._is_overtaken(key[:_NAME_END], once.number, below):
                return UNCHANGED, len(below) - 1
        elif once.is_blocking and not once.is_kept:
            if self._newest.get(key[:_NAME_END], 0) > once.number:
                return OVERTAKEN, -1
        elif once.is_kept and self._newest.get(key[:_NAME_END], 0) > once.number:
            # Either two shards have merged, or the client has given up this pipeline and sent something else,
            # which began with the first place again.
            first = self._applied.get(key[:_NAME_END] + FIRST_PLACE)
            if first is not None and _number(first) > once.number:
                return OVERTAKEN, -1
        return None

    def amended(self, once: Once, reply: bytes, below: list[Kept], now_ms: int) -> Kept:
        """The receipt with its new holders, if they change because `answer` has given this reply."""
        key = self._prefix + once.place
        holders, kept = self._holders(once, below)
        attempt = _attempt(once)
        if not holders.holds:
            return {}
        if once.gives_back:
            if not holders.holds.get(once.attempt) or holders.is_last(once.attempt):
                return {}
            holders.release(once.attempt)
        elif reply[:1] == b"-" or attempt in holders.holds:
            return {}
        else:
            holders.add(attempt)
        return {key: _head.pack(once.number, now_ms) + holders.before(kept)}

    def _latest(self, key: bytes, below: Sequence[Kept]) -> tuple[bytes | None, int]:
        """The newest receipt with this key, and the place of its batch in `below`, or -1."""
        receipt, place = self._applied.get(key), -1
        for later, kept in enumerate(below):
            newer = kept.get(key)
            if newer is not None:
                receipt, place = newer, later
        return receipt, place

    def _holders(self, once: Once, below: Sequence[Kept]) -> tuple[Holders, bytes]:
        """The holders and the reply in the receipt of this command. Both are empty if it has none."""
        receipt, _ = self._latest(self._prefix + once.place, below)
        is_own = receipt is not None and _number(receipt) == once.number
        return Holders.split(receipt[_HEAD_SIZE:] if receipt and is_own else b"")

    def _is_last(self, key: bytes, once: Once, owner: object) -> bool:
        """The pipeline gives back what it has got. Returns whether no other one has got it, too."""
        _, owners = self._got.get(key, (0, []))
        if owner in owners:
            owners.remove(owner)
        elif None in owners and not once.is_again:
            owners.remove(None)
        return not owners

    def _follows_repetition(self, once: Once) -> bool:
        """Whether this original may be that of a read which was repeated and has got no receipt."""
        read = self._omitted.get(once.session)
        return read is not None and read.is_again and once.number <= read.number

    def _is_overtaken(self, name: bytes, number: int, below: list[Kept]) -> bool:
        """Whether a later command of the session has a receipt."""
        if self._newest.get(name, 0) > number:
            return True
        return any(
            key.startswith(name) and receipt is not None and _number(receipt) > number
            for kept in below
            for key, receipt in kept.items()
        )

    def note(
        self,
        ran: list[tuple[Once, bytes, object]],
        now_ms: int,
        below: Sequence[Kept] = (),
        room: int = 2 * REPLY_BYTES_MAX,
        pops: Container[Once] = (),
    ) -> Kept:
        """The receipts for commands that have run, with their replies and the accounts of their pipelines.
        An account may be None if it is not known. Their entry of the log has `room` bytes left. Those in
        `pops` may have longer replies."""
        noted: Kept = {}
        # Only the last reply of a batch can be large.
        reply_bytes_max = max(len(_TOO_LARGE), min(REPLY_BYTES_MAX, room // 2))
        for once, whole, owner in ran:
            key = self._prefix + once.place
            fits = len(whole) <= reply_bytes_max or (
                once in pops and len(whole) <= min(POPPED_BYTES_MAX, room // 16)
            )
            reply = whole if fits else _TOO_LARGE
            number = once.number - once.gives_back
            if once.attempt:
                holders, _ = self._holders(once, below)
                if not once.gives_back:
                    holders.add(once.attempt)
                elif holders.holds:
                    holders.release(once.attempt)
                    if once.is_kept:
                        holders.note_last(once.attempt)
                    number, reply = once.number, b""
                reply = holders.before(reply)
            elif once.is_again and (holders := self._holders(once, below)[0]).is_void:
                # Otherwise a merge would prefer a copy of the void receipt.
                holders.add(UNNAMED)
                reply = holders.before(reply)
            elif once.is_blocking and owner is not None:
                self._got[key] = number, [owner]
            noted[key] = _head.pack(number, now_ms) + reply
        return noted

    def skipped(self, once: Once, now_ms: int, below: Sequence[Kept]) -> Kept:
        """The receipt for a command that is answered UNCHANGED. A void one keeps its former holders."""
        body = self._holders(once, below)[0].before(UNCHANGED)
        return {self._prefix + once.place: _head.pack(once.number, now_ms) + body}

    def omit(self, once: Once) -> None:
        """A read of a pipeline has run, and gets no receipt because the disk is full."""
        name = once.place[:-2]
        other = self._omitted.pop(name, None)
        if other is not None and once.number <= other.number:
            # Another attempt has got further.
            once = msgspec.structs.replace(other, is_again=other.is_again or once.is_again)
        self._omitted[name] = once
        if len(self._omitted) > _OMITTED_MAX:
            del self._omitted[next(iter(self._omitted))]

    def owed(self, most: int, now_ms: int, below: Sequence[Kept]) -> Kept:
        """Receipts that keep the omitted reads of at most so many sessions from running again. An intent
        needs them: it may be a later write of such a pipeline, and has its own receipt in another shard."""
        owed: Kept = {}
        while self._omitted and len(owed) < most:
            _, once = self._omitted.popitem()
            receipt, _ = self._latest(self._prefix + once.place, below)
            if receipt is None or _number(receipt) < once.number:
                owed |= self.skipped(once, now_ms, below)
        return owed

    def voided(self, once: Once, now_ms: int, below: Sequence[Kept]) -> Kept:
        """The void receipt that a blocking command needs if it is a repetition and has found nothing.

        For as long as the command waits, it is renewed before it could be forgotten."""
        if _attempt(once) % 2 == 0:
            return {}
        key, head = self._prefix + once.place, _head.pack(once.number, now_ms)
        holders, reply = self._holders(once, below)
        if not holders.holds:
            return {key: head + Holders({0: False}).before(b"")}
        receipt, _ = self._latest(key, below)
        age_ms = FORGET_MS // 8 if len(self._lasting) > LASTING_MAX // 2 else LASTING_MS // 2
        is_old = receipt is not None and _head.unpack_from(receipt)[1] < now_ms - age_ms
        return {key: head + holders.before(reply)} if is_old else {}

    def outdated(self, now_ms: int, now_us: int, below: list[Kept]) -> Kept:
        """The deletions of receipts that nobody needs any more, and of large replies if there are too many.
        The next entry of the log must contain them. `now_us` is the node's monotonic clock. This leaves out
        the places that the batches in flight change, because they may have newer receipts there."""
        old: Kept = {}
        if max(self._large_bytes) > LARGE_BYTES_MAX:
            self._drop_large(old, set().union(*below))
        if now_ms >= self._next_ms and self._forgets:
            # Each look passes over all lasting receipts.
            self._next_ms = now_ms + max(1000, len(self._lasting))
            self._forget(old, now_ms, self._forget_before(now_ms, now_us), set().union(*below))
        return old

    def _forget(self, old: Kept, now_ms: int, before_ms: int, in_flight: set[bytes]) -> None:
        """Put into `old` what becomes of the receipts up to the stamp `before_ms`. Ordinary ones are
        deleted. Lasting ones lose their replies, and are deleted if they are too old or too many."""
        most, shortened = len(old) + _FORGOTTEN_MAX, 0
        surplus = len(self._lasting) - LASTING_MAX
        # If the shard's time jumps ahead, `before_ms` follows late enough for waiting pops to renew theirs.
        ended_ms = before_ms - LASTING_MS
        for key, receipt in self._applied.items():
            stamp_ms = _head.unpack_from(receipt)[1]
            if stamp_ms > before_ms:
                break
            has_reply = self._lasting.get(key)
            if key in in_flight:
                surplus -= has_reply is not None  # That batch may delete it.
                continue
            if has_reply is None:
                old[key] = None
            elif surplus > 0 or stamp_ms < ended_ms:
                old[key] = None
                surplus -= 1
            elif has_reply and shortened < _SHORTENED_MAX:
                old[key] = _with_reply(receipt, _TOO_OLD)
                shortened += 1
                self._next_ms = now_ms + 1000
            if len(old) == most:
                self._next_ms = now_ms
                break

    def without_replies(self, before_ms: int) -> Kept:
        """Some of the receipts from before this time without their replies, which may contain deleted values.
        They still say that their commands have run, so it does no harm if the time has jumped."""
        old: Kept = {}
        for key, receipt in self._applied.items():
            if _head.unpack_from(receipt)[1] >= before_ms or len(old) == _FORGOTTEN_MAX:
                break
            if self._lasting.get(key) is False:
                continue
            if Holders.split(receipt[_HEAD_SIZE:])[1] not in (_TOO_OLD, b"+OK\r\n"):
                old[key] = _with_reply(receipt, _TOO_OLD)
        return old

    def _drop_large(self, old: Kept, in_flight: set[bytes]) -> None:
        for sizes, total in zip(self._large, self._large_bytes, strict=True):
            left = total
            for key, size in sizes.items():
                if left <= LARGE_BYTES_MAX or len(old) == _FORGOTTEN_MAX:
                    break
                left -= size
                if key not in in_flight:
                    old[key] = _with_reply(self._applied[key], _TOO_LARGE)

    def _forget_before(self, now_ms: int, now_us: int) -> int:
        """Receipts up to this stamp have been here for FORGET_MS, whatever the clocks of the nodes say."""
        marks = self._marks
        if not marks or now_us >= marks[-1][0] + FORGET_MS * 125:
            marks.append((now_us, now_ms))
        old_us = now_us - FORGET_MS * 1000
        while len(marks) > 1 and marks[1][0] <= old_us:
            marks.popleft()
        return marks[0][1] if marks[0][0] <= old_us else -1

    def keep_for_ever(self) -> None:
        """Delete no receipts because of their age. This is for nodes whose time passes faster than that of
        their clients, who would understate the age of a repetition."""
        self._forgets = False

    def stop_forgetting(self, stamp_ms: int) -> None:
        """This node does not lead the shard any more. Other leaders' receipts may be younger than the times
        that it saw, but their stamps are above `stamp_ms`, the last applied one."""
        self._marks = deque([(now_us, min(seen_ms, stamp_ms)) for now_us, seen_ms in self._marks])
        self._next_ms = 0
        self._got.clear()
        self._omitted.clear()

    def copy_for(self, shard: int) -> Kept:
        """The same receipts for a new shard, which gets a part of the slots."""
        prefix = receipts_range(shard)[0]
        return {prefix + key[len(prefix) :]: receipt for key, receipt in self._applied.items()}

    def merge(self, others: Iterable[tuple[bytes, bytes]]) -> Kept:
        """Those of another shard's receipts that this one needs, because it takes the other's slots."""
        added: Kept = {}
        for other, receipt in others:
            key = self._prefix + other[len(self._prefix) :]
            own = self._applied.get(key)
            if own is None or _age(own) < _age(receipt):
                added[key] = receipt
        return added


def renewed(records: Iterable[tuple[bytes, bytes]], now_ms: int) -> list[tuple[bytes, bytes]]:
    """Receipts as if their writes had run at the time `now_ms`."""
    return [
        (key, _head.pack(_number(receipt), now_ms) + receipt[_HEAD_SIZE:])
        for key, receipt in records
    ]


def _kind(key: bytes, receipt: bytes) -> int:
    """Which large replies this one competes with. A few of the largest ones, or one long pipeline, would
    otherwise displace the jobs that other clients have just popped."""
    if len(receipt) > REPLY_BYTES_MAX:
        return 2
    return int(0 < int.from_bytes(key[_NAME_END:], "big") < BLOCKING_PLACES)


def _attempt(once: Once) -> int:
    """The command's number among the holders of a receipt."""
    return once.attempt or (UNNAMED if once.is_again else 0)


def _with_reply(receipt: bytes, reply: bytes) -> bytes:
    """The same receipt with another reply."""
    return receipt[:_HEAD_SIZE] + Holders.split(receipt[_HEAD_SIZE:])[0].before(reply)


def _age(receipt: bytes) -> tuple[int, int]:
    """Of two receipts for one place, the newer one has the greater value. Replicas use this when they apply
    a merge, so it must be the same in all releases."""
    return _number(receipt), Holders.split(receipt[_HEAD_SIZE:])[0].age


def _number(receipt: bytes) -> int:
    number: int = _head.unpack_from(receipt)[0]
    return number

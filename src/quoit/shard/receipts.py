"""Receipts: what writes were answered, so that a write that comes again is not run again.

A node or a client that gets no reply sends its write again. So that the leader recognizes it, writes have
numbers, which rise within a session. The leader puts the reply into the same log entry as the changes.

A session has a place for each write that it may have in progress. The next write in a place proves that the
reply to the one before has arrived, so a place needs only one receipt. receipt_format.py has its bytes, and
forgetting.py decides how long it stays.

A write without a receipt has never changed anything. So a repetition runs, unless a later command of its
session has a receipt: then it ran before that one, changed nothing, and its reply is lost.

If a client has gone before it got what a blocking command took for it, its node gives the element back. But
the client may also have sent the command again through another node. So the element goes back only if no
other node got it from the receipt, and then the receipt is void: the command can run again. The receipt says
who has got it (holders.py). Below level 9, only the memory of the leader does. A client that has given up a
blocking command sends the next one at once, so these commands have places of their own (node/numbering.py).

A split gives both halves all receipts, and only one of them goes on changing each. A merge keeps the newer
one. Of two equal ones it keeps the taker's, which first gets a pop's reply back if it has dropped it.
"""

from collections.abc import Container, Iterable, Iterator, Sequence

import msgspec

from quoit.shard.forgetting import Forgetting, has_lost_job
from quoit.shard.holders import UNNAMED, Holders
from quoit.shard.receipt_format import (
    BLOCKING_PLACES,
    FIRST_PLACE,
    HEAD,
    HEAD_SIZE,
    LAST_PLACE,
    NAME_END,
    REPLY_BYTES_MAX,
    TOO_LARGE,
    Kept,
    number_of,
    pin_key,
)
from quoit.storage.api import Engine

__all__ = [
    "BLOCKING_PLACES", "FIRST_PLACE", "LEVEL", "OVERTAKEN", "POPPED_BYTES_MAX", "UNCHANGED", "Kept", "Once",
    "Receipts", "receipts_range", "renewed",
]  # fmt: skip

LEVEL = 8
"""The cluster's level from which leaders write receipts. Older releases would drop them."""
POPPED_BYTES_MAX = 1024 * 1024
"""The limit for the replies of pops, which have the only copy of what they took."""
_OMITTED_MAX = 1000
"""For how many sessions a leader remembers that a read has got no receipt."""
_NO_RECEIPT = 0, b""
"""Stands for a session that is not in `Receipts._newest`."""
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
    forgetting  decides which of them go
    _newest    engine key without the place -> (the greatest number of the session, the engine key that got
               it). The entry ends with the receipt under that key, whose number may have fallen meanwhile
    _in_flight  `id` of a batch's receipts -> (these receipts, so that no others get that `id`, and the
               greatest number of each session in them). It is emptied whenever receipts are applied
    _got       engine key -> (number of the receipt, accounts of the pipelines that got its reply). None
               stands for one that got it from an earlier leader, or from a transaction. Only known if this
               node has run a blocking command, or has sent the reply once more. Receipts that list their
               holders do not need it
    _omitted   session's name -> its latest read that has got no receipt because the disk is full, the newest
               at the end. Only the leader knows them
    """

    __slots__ = ("_applied", "_got", "_in_flight", "_newest", "_omitted", "_prefix", "forgetting")

    def __init__(self, engine: Engine, shard: int) -> None:
        self._prefix = receipts_range(shard)[0]
        self._applied: dict[bytes, bytes] = {}
        self._in_flight: dict[int, tuple[Kept, dict[bytes, int]]] = {}
        self.forgetting = Forgetting(self._applied)
        self.load(engine.scan(*receipts_range(shard)))

    def load(self, records: Iterable[tuple[bytes, bytes]]) -> None:
        """Replace all receipts by those in the engine."""
        self._applied.clear()
        self.forgetting.reset()
        self._newest: dict[bytes, tuple[int, bytes]] = {}
        self._got: dict[bytes, tuple[int, list[object]]] = {}
        self._omitted: dict[bytes, Once] = {}
        oldest_first = sorted(records, key=lambda pair: pair[1][8:16])
        changes: Kept = dict(oldest_first)
        self.apply(changes)

    def apply(self, changes: Kept) -> None:
        """Note what was written into the engine."""
        self.forgetting.count(changes)
        self._in_flight.clear()
        applied, newest = self._applied, self._newest
        for key, receipt in changes.items():
            applied.pop(key, None)
            if key in self._got and (receipt is None or self._got[key][0] != number_of(receipt)):
                del self._got[key]
            name = key[:NAME_END]
            if receipt is not None:
                applied[key] = receipt
                number = number_of(receipt)
                if number >= newest.get(name, _NO_RECEIPT)[0]:
                    newest[name] = number, key
            elif newest.get(name, _NO_RECEIPT)[1] == key:
                del newest[name]

    def answer(self, once: Once, below: list[Kept], owner: object) -> tuple[bytes, int] | None:
        """The reply to a command that must not run, and the place in `below` of the batch on which that
        depends, or -1 if everything is applied. `below` are the receipts of the batches in flight, and
        `owner` is the account of the command's pipeline. None if the command has to run. The reply may leave
        only after what `amended` returns has been committed."""
        key = self._prefix + once.place
        receipt, place = self._latest(key, below)
        if receipt is not None and number_of(receipt) == once.number:
            holders, reply = Holders.split(receipt[HEAD_SIZE:])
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
            if receipt is None or number_of(receipt) < once.number:
                return _NOT_YET, -1
            if once.is_again:
                # It has no holders, and may be about an element that was taken after this one went back.
                return OVERTAKEN, place
        if once.gives_back:
            has_it = receipt is not None and number_of(receipt) == once.number
            return None if has_it and self._is_last(key, once, owner) else (OVERTAKEN, -1)
        if receipt is not None and once.number <= number_of(receipt):
            is_same = once.is_again and once.number == number_of(receipt)
            if is_same:
                number, owners = self._got.get(key, (0, []))
                if number != once.number:
                    self._got[key] = once.number, [None, owner]
                elif owner not in owners:
                    owners.append(owner)
            # The original may arrive after its repetition. Then nobody waits for its reply.
            return (receipt[HEAD_SIZE:] if is_same else OVERTAKEN), place
        if once.is_again or (self._omitted and self._follows_repetition(once)):
            if self._is_overtaken(key[:NAME_END], once.number, below):
                return UNCHANGED, len(below) - 1
        elif once.is_blocking and not once.is_kept:
            if self._has_later(key[:NAME_END], once.number):
                return OVERTAKEN, -1
        elif once.is_kept and self._has_later(key[:NAME_END], once.number):
            # Either two shards have merged, or the client has given up this pipeline and sent something else,
            # which began with the first place again.
            first = self._applied.get(key[:NAME_END] + FIRST_PLACE)
            if first is not None and number_of(first) > once.number:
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
        return {key: HEAD.pack(once.number, now_ms) + holders.before(kept)}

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
        is_own = receipt is not None and number_of(receipt) == once.number
        return Holders.split(receipt[HEAD_SIZE:] if receipt and is_own else b"")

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

    def _has_later(self, name: bytes, number: int) -> bool:
        """Whether the receipt of a later command of the session is applied."""
        return self._newest.get(name, _NO_RECEIPT)[0] > number

    def _is_overtaken(self, name: bytes, number: int, below: list[Kept]) -> bool:
        """Whether a later command of the session has a receipt."""
        if self._has_later(name, number):
            return True
        return any(self._newest_in(kept).get(name, 0) > number for kept in below if kept)

    def _newest_in(self, kept: Kept) -> dict[bytes, int]:
        """The greatest number of each session in a batch in flight. After a fault, each of thousands of
        commands asks for this, so the batch is read only once."""
        if id(kept) not in self._in_flight:
            newest: dict[bytes, int] = {}
            for key, receipt in kept.items():
                if receipt is not None:
                    name = key[:NAME_END]
                    newest[name] = max(newest.get(name, 0), number_of(receipt))
            self._in_flight[id(kept)] = kept, newest
        return self._in_flight[id(kept)][1]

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
        reply_bytes_max = max(len(TOO_LARGE), min(REPLY_BYTES_MAX, room // 2))
        for once, whole, owner in ran:
            key = self._prefix + once.place
            fits = len(whole) <= reply_bytes_max or (
                once in pops and len(whole) <= min(POPPED_BYTES_MAX, room // 16)
            )
            reply = whole if fits else TOO_LARGE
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
            noted[key] = HEAD.pack(number, now_ms) + reply
        return noted

    def pins(self, repetitions: Iterable[Once], now_ms: int) -> Kept:
        """The pins for the sessions of these commands (forgetting.py)."""
        pins: Kept = {}
        for once in repetitions:
            head = HEAD.pack(max(0, once.number - 1), now_ms)
            pins[pin_key(self._prefix + once.place)] = head + b"+OK\r\n"
        return pins

    def begun(self, once: Once, now_ms: int, below: Sequence[Kept]) -> Kept:
        """The receipt for a command that has done a part of its work. Like that of its last part, it keeps
        earlier commands of the session from running again and seeing that work. In the command's own place,
        it would also stop the next part."""
        place = once.session + LAST_PLACE
        other, _ = self._latest(self._prefix + place, below)
        if place == once.place or (other is not None and number_of(other) > once.number):
            return {}
        return {self._prefix + place: HEAD.pack(once.number, now_ms) + b"+OK\r\n"}

    def has_begun(self, once: Once, below: Sequence[Kept]) -> bool:
        """Whether the session's receipt from `begun` is that of this command."""
        place = once.session + LAST_PLACE
        receipt, _ = self._latest(self._prefix + place, below)
        return place != once.place and receipt is not None and number_of(receipt) == once.number

    def skipped(
        self, once: Once, now_ms: int, below: Sequence[Kept], reply: bytes = UNCHANGED
    ) -> Kept:
        """The receipt for a command that later ones have passed. A void one keeps its former holders."""
        body = self._holders(once, below)[0].before(reply)
        return {self._prefix + once.place: HEAD.pack(once.number, now_ms) + body}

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
            if receipt is None or number_of(receipt) < once.number:
                owed |= self.skipped(once, now_ms, below)
        return owed

    def voided(self, once: Once, now_ms: int, below: Sequence[Kept]) -> Kept:
        """The void receipt that a blocking command needs if it is a repetition and has found nothing.

        For as long as the command waits, it is renewed before it could be forgotten."""
        if _attempt(once) % 2 == 0:
            return {}
        key, head = self._prefix + once.place, HEAD.pack(once.number, now_ms)
        holders, reply = self._holders(once, below)
        if not holders.holds:
            return {key: head + Holders({0: False}).before(b"")}
        receipt, _ = self._latest(key, below)
        is_old = receipt is not None and self.forgetting.needs_renewal(receipt, now_ms)
        return {key: head + holders.before(reply)} if is_old else {}

    def step_down(self, stamp_ms: int) -> None:
        """This node does not lead the shard any more. `stamp_ms` is the last applied stamp."""
        self.forgetting.stop(stamp_ms)
        self._got.clear()
        self._in_flight.clear()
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

    def shared_with(self, others: Iterable[tuple[bytes, bytes]]) -> dict[bytes, bytes]:
        """This shard's own copies of another one's receipts. They come from a split, and `merge` leaves them
        their old stamps."""
        return {key: own for key, own, _ in self._copies(others)}

    def restored(self, others: Iterable[tuple[bytes, bytes]], now_ms: int) -> Kept:
        """The receipts that restore replies of pops which this shard has dropped and another one still has.
        The leader writes them before a merge, because `merge` would keep the copies without replies."""
        copies = self._copies(others)
        found = [(key, other) for key, own, other in copies if has_lost_job(own, other)]
        return dict(renewed(found, now_ms))

    def _copies(
        self, others: Iterable[tuple[bytes, bytes]]
    ) -> Iterator[tuple[bytes, bytes, bytes]]:
        """(engine key, own receipt, the other shard's receipt) wherever both are equally new."""
        for other, receipt in others:
            key = self._prefix + other[len(self._prefix) :]
            own = self._applied.get(key)
            if own is not None and _age(own) == _age(receipt):
                yield key, own, receipt


def renewed(records: Iterable[tuple[bytes, bytes]], now_ms: int) -> list[tuple[bytes, bytes]]:
    """Receipts as if their writes had run at the time `now_ms`."""
    return [
        (key, HEAD.pack(number_of(receipt), now_ms) + receipt[HEAD_SIZE:])
        for key, receipt in records
    ]


def _attempt(once: Once) -> int:
    """The command's number among the holders of a receipt."""
    return once.attempt or (UNNAMED if once.is_again else 0)


def _age(receipt: bytes) -> tuple[int, int]:
    """Of two receipts for one place, the newer one has the greater value. Replicas use this when they apply
    a merge, so it must be the same in all releases."""
    return number_of(receipt), Holders.split(receipt[HEAD_SIZE:])[0].age

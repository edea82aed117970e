"""Splits a command over several shards and combines the replies (`Spec.fanout`).

The parts are independent reads. Each part is linearizable, but the combined reply does not show all shards at
the same moment. FUNCTION also writes: a transaction over all shards changes their libraries together.
"""

from collections.abc import Callable
from typing import Protocol

from msgspec.structs import replace

from quoit.base import limits
from quoit.base.seams import Clock, Rng
from quoit.data.commands.functions import CHANGES_LIBRARIES, FUNCTION_ALL, check_library_length
from quoit.data.commands.keyspace import WITHIN, scan_count, within
from quoit.data.commands.scripting import check_script_length
from quoit.data.errors import SLOTS_MOVED, CommandError
from quoit.data.glob import Glob
from quoit.data.keys import cursor_slot, parse_cursor
from quoit.data.own_keys import OwnPage
from quoit.data.rights import Rights, decode_rights
from quoit.data.scripts.cache import source_in
from quoit.data.table import Spec
from quoit.node.config import NodeConfig
from quoit.node.router import Router
from quoit.node.session import Session
from quoit.shard.batch import MOMENT, SPANNING, Transaction
from quoit.shard.items import Item, Origin
from quoit.shard.replica import Replica
from quoit.wire import resp

__all__ = [
    "MOVED", "MOVING", "NO_LEADER", "Dispatcher", "await_leader", "begins_script", "fan_out",
    "holds_pipeline", "leaderless", "led_here", "probe",
]  # fmt: skip


MOVED = resp.error(SLOTS_MOVED)
"""The reply to a part of a command whose shard has other slots now, or has ended. All shards that have the
slots now must be asked."""
_OLDER_RELEASE = b"-EXECABORT this node does not know one of the commands"
MOVING = b"-TRYAGAIN shards are splitting or merging; nothing was changed, try again\r\n"
NO_LEADER = b"-CLUSTERDOWN"
"""How the reply to a `probe` begins if no leader has answered in time."""
_REPEATED = ("DBSIZE", "FUNCTION", "KEYS", "SCRIPT")
"""Later commands of the client wait for the reply to these, because they run again after MOVED."""
_OWN_PAGE_KEYS = 1000
_OWN_PAGES = (20, 40)
"""A SCAN for a user's own keys ends early after the keys of this many full pages. The number of keys and the
size of each page are drawn, so that the user cannot tell whether one particular key was among them."""
_PARTLY = b"-UNKNOWN maybe applied: some shards ran it and others did not answer; send it again\r\n"


class Dispatcher(Protocol):
    """What a fan-out needs from its node."""

    config: NodeConfig
    clock: Clock
    router: Router
    rng: Rng
    serving: dict[int, Replica]

    def leader_of(self, shard: int) -> int:
        """The shard's leader as far as this node knows, or 0."""
        ...

    def dispatch(self, shard: int, item: Item, after_write: bool) -> None:
        """Have the item run by the shard's leader."""
        ...

    def repeat(self, ask: Callable[[], None]) -> None:
        """Call `ask` at the next tick."""
        ...

    def reply(self, session: Session, ticket: int, reply: bytes) -> None:
        """Send the reply to the client."""
        ...

    def submit_on(
        self, session: Session, ticket: int, transaction: Transaction, shards: list[int]
    ) -> bytes | None:
        """Run a transaction that uses these shards. Returns its reply, or None if a later turn brings it."""
        ...


class Leaders(Protocol):
    """What `led_here` needs from its node."""

    config: NodeConfig
    router: Router

    def leader_of(self, shard: int) -> int:
        """The shard's leader as far as this node knows, or 0."""
        ...


def leaderless(dispatcher: Leaders, shards: list[int]) -> int | None:
    """One of the shards for whose leader a client with `led_only` has to wait, or None. The next leader may
    have answered that client already, without the shard's keys."""
    if len(dispatcher.router.all_shards) == 1:
        return None
    return next((shard for shard in shards if not dispatcher.leader_of(shard)), None)


def led_here(dispatcher: Leaders, shards: list[int]) -> list[int]:
    """Those of the shards for which this node answers a client with `led_only`.

    If there is only one shard, the client knows one master and asks that, even if it no longer leads."""
    if len(dispatcher.router.all_shards) == 1:
        return shards
    own = dispatcher.config.node_id
    return [shard for shard in shards if dispatcher.leader_of(shard) in (0, own)]


def probe(router: Router, shard: int) -> list[bytes]:
    """A cheap read that only serves to wait for the shard's leader, as long as any other command would."""
    low, high = next((low, high) for one, low, high in router.ranges() if one == shard)
    return [b"WITHIN", b"%d" % low, b"%d" % high, b"DBSIZE"]


def _changes_libraries(spec: Spec, args: list[bytes]) -> bool:
    return spec.name == "FUNCTION" and args[1].upper() in CHANGES_LIBRARIES


def _exports_libraries(spec: Spec, args: list[bytes]) -> bool:
    words = [one.upper() for one in args[1:]]
    return spec.name == "FUNCTION" and (words == [b"DUMP"] or b"WITHCODE" in words)


class _FanOut(Origin):
    """session   the client's
    spec      the client's command
    counted   ticket -> the shard for which a part counts in `Session.unanswered`
    until_us  when to stop asking again; 0 before the first repetition
    """

    __slots__ = ("counted", "dispatcher", "session", "spec", "ticket", "until_us")

    def __init__(self, dispatcher: Dispatcher, session: Session, ticket: int, spec: Spec) -> None:
        self.dispatcher = dispatcher
        self.session = session
        self.ticket = ticket
        self.spec = spec
        self.counted: dict[int, int] = {}
        self.until_us = 0

    def _send(self, shard: int, item: Item) -> None:
        """Have a part run by the shard's leader. Like any read, it joins a batch if an earlier write of its
        session has no reply yet, and then it counts as well."""
        unanswered = self.session.unanswered
        after_write = shard in unanswered
        if after_write or self.spec.write:
            unanswered[shard] = unanswered.get(shard, 0) + 1
            self.counted[item.ticket] = shard
        self.dispatcher.dispatch(shard, item, after_write)

    def _received(self, ticket: int) -> None:
        """The part with this ticket has its reply."""
        shard = self.counted.pop(ticket, None)
        if shard is not None:
            self.session.outcome_known(shard)

    @property
    def owner(self) -> Session:
        return self.session

    def place(self, ticket: int) -> int:
        return self.ticket

    def _may_repeat(self) -> bool:
        """The map of this node or of a leader is old. Whether there is time to wait for news of the slots."""
        now_us = self.dispatcher.clock.now_us()
        self.until_us = self.until_us or now_us + self.dispatcher.config.leader_wait_us
        return now_us < self.until_us

    def _ask_again(self, ask: Callable[[], None]) -> None:
        """Call `ask` at the next tick. The client's later commands wait, so that this one cannot see them."""
        session = self.session
        session.sent()
        session.hold()

        def again() -> None:
            session.came_back()
            ask()

        self.dispatcher.repeat(again)


class _LeaderWait(_FanOut):
    """See `await_leader`. The probe has the command's place in its pipeline. If the command waited outside of
    that, it would count as under way, and the earlier ones that are parked could neither run nor end."""

    __slots__ = ("then",)

    def __init__(
        self, dispatcher: Dispatcher, session: Session, ticket: int, then: Callable[[], None]
    ) -> None:
        super().__init__(dispatcher, session, ticket, WITHIN)
        self.then = then

    def ask(self, shard: int) -> None:
        """Send the probe."""
        self._send(shard, Item(self, 0, WITHIN, probe(self.dispatcher.router, shard), 0, 2))
        self.session.hold()

    def deliver(self, ticket: int, reply: bytes) -> None:
        self._received(ticket)
        if reply.startswith(NO_LEADER):
            self.dispatcher.reply(self.session, self.ticket, reply)
        else:
            self._ask_again(self.then)


def await_leader(
    dispatcher: Dispatcher, session: Session, ticket: int, shard: int, then: Callable[[], None]
) -> None:
    """Call `then` at a tick after the shard has got a leader, or refuse the command with this ticket if it
    gets none. The client's later commands wait, so that this one cannot see them."""
    _LeaderWait(dispatcher, session, ticket, then).ask(shard)


class _Gather(_FanOut):
    """Combines the replies to all parts of a command.

    db, proto, numbering, rights  those of the session when the client sent the command
    slots      shard -> its first and last slot, when it was asked last
    apart      whether each shard has to change its libraries alone, because a node of an older release leads
               one of them
    ran        a write must not run twice: (first slot, last slot, reply) of the shards that ran it before
               others had to be asked again
    """

    __slots__ = (
        "apart", "args", "db", "kind", "missing", "numbering", "parts", "proto", "ran", "rights",
        "shards", "slots", "write",
    )  # fmt: skip

    def __init__(
        self, dispatcher: Dispatcher, session: Session, ticket: int, spec: Spec, args: list[bytes]
    ) -> None:
        super().__init__(dispatcher, session, ticket, spec)
        self.args = args
        self.db = session.db
        self.proto = session.proto
        self.numbering = session.numbering
        self.rights = session.rights
        self.kind = spec.fanout
        self.write = spec.write
        self.apart = False
        self.ran: list[tuple[int, int, bytes]] = []

    def ask(self) -> None:
        """Send the command to all shards that it concerns."""
        if self.session.given_up:
            # The gateway keeps the connection until each command has a reply.
            self.parts = [MOVING]
            self._finish()
            return
        router, session, spec = self.dispatcher.router, self.session, self.spec
        changes = _changes_libraries(spec, self.args)
        # Only a transaction carries the client's rights.
        if changes and (len(router.all_shards) > 1 or self.rights) and not self.apart:
            self._change_together()
            return
        # FUNCTION and SCRIPT concern no database, so every shard runs them.
        everywhere = spec.name in ("FUNCTION", "SCRIPT")
        shards = router.all_shards if everywhere else router.database(self.db)
        if session.led_only and not (everywhere or spec.write):
            missing = leaderless(self.dispatcher, shards)
            if missing is not None and self._may_repeat():
                await_leader(self.dispatcher, session, self.ticket, missing, self.ask)
                return
            shards = led_here(self.dispatcher, shards)
        self.slots = slots = {shard: (low, high) for shard, low, high in router.ranges()}
        self.shards = [shard for shard in shards if not self._has_run(slots[shard][0])]
        self.parts = [b""] * len(self.shards)
        self.missing = len(self.shards)
        if not self.shards:
            self._finish()
        guard = within(spec)
        for number, shard in enumerate(self.shards):
            low, high = slots[shard]
            guarded = [guard.name.encode(), b"%d" % low, b"%d" % high, *self.args]
            self._send(shard, Item(self, number, guard, guarded, self.db, self.proto))
        if spec.name in _REPEATED:
            session.hold()

    def _change_together(self) -> None:
        """Let a transaction over all shards change the libraries."""
        command = (0, FUNCTION_ALL, [b"FUNCTION.ALL", *self.args[1:]])
        shards, serving = self.dispatcher.router.all_shards, self.dispatcher.serving
        once = self.numbering.once(self.ticket, write=True) if self.numbering else None
        home = shards[0]
        if once is None:
            home = next((one for one in shards if one in serving), home)
        self.shards, self.parts, self.missing = [home], [b""], 1
        transaction = Transaction({}, [command], alone=True, rights=self.rights)
        self._send(home, Item(self, 0, SPANNING, transaction, self.db, self.proto, once))

    def _has_run(self, slot: int) -> bool:
        """Whether the shard whose first slot this is has run the write. A new shard gets a copy of its
        parent's libraries, and one that was merged keeps those of its first slot."""
        return any(low <= slot <= high for low, high, _ in self.ran)

    def deliver(self, ticket: int, reply: bytes) -> None:
        self._received(ticket)
        if self.kind == "all-alike" and len(reply) > limits.REPLY_BYTES_SMALL:
            # Keep equal replies only once. Each of hundreds of shards may send the sources of all libraries.
            reply = next((part for part in self.parts if part == reply), reply)
        self.parts[ticket] = reply
        self.missing -= 1
        if self.missing:
            return
        if self.parts[0].startswith(_OLDER_RELEASE):
            self.apart = True
            self._ask_again(self.ask)
            return
        if MOVED in self.parts:
            # These answers are not used, so that no key counts twice.
            if self._may_repeat():
                if self.write:
                    answered = zip(self.shards, self.parts, strict=True)
                    self.ran += [
                        (*self.slots[one], part) for one, part in answered if part != MOVED
                    ]
                if self.write or not self.session.closed:
                    self._ask_again(self.ask)
                return
            self.parts = [MOVING if part == MOVED else part for part in self.parts]
        self._finish()

    def _finish(self) -> None:
        self.parts += [part for _, _, part in self.ran]
        self.dispatcher.reply(self.session, self.ticket, self._combined())

    def _combined(self) -> bytes:
        errors = [part for part in self.parts if part[:1] == b"-"]
        if self.kind == "all-alike" and not self.write and len(errors) < len(self.parts):
            # Some shards are enough. All have the same libraries, and clients can handle NOSCRIPT.
            parts = [part for part in self.parts if part[:1] != b"-"]
            if self.spec.name == "SCRIPT" and self.args[1].upper() == b"EXISTS":
                # Each leader knows other scripts.
                return b"\r\n".join(
                    map(min, zip(*[part.split(b"\r\n") for part in parts], strict=True))
                )
            if _exports_libraries(self.spec, self.args):
                # Damage to a disk may have taken some from a shard.
                return max(parts, key=len)
            return min(parts, key=lambda part: (len(part), part))
        if errors:
            if self.write and len(errors) < len(self.parts):
                return _PARTLY
            return next((error for error in errors if error.startswith(b"-UNKNOWN")), errors[0])
        if self.kind == "all-sum":
            return resp.integer(sum(int(part[1:-2]) for part in self.parts))
        if self.kind == "all-concat":
            bodies = []
            count = 0
            for part in self.parts:
                head, _, body = part.partition(b"\r\n")
                count += int(head[1:])
                bodies.append(body)
            return b"*%d\r\n%b" % (count, b"".join(bodies))
        return min(self.parts)


def holds_pipeline(item: Item) -> bool:
    """Whether the item is a part of a command for whose reply the later ones of its client have to wait."""
    origin = item.origin
    if type(origin) is _LeaderWait:
        return True
    return type(origin) is _Gather and origin.spec.name in _REPEATED


def begins_script(item: Item) -> bool:
    """Whether the item is the first part of a SCRIPT, which the other parts follow. All shards of a node
    share one cache of scripts, so SCRIPT could overtake a script in another shard."""
    origin = item.origin
    return type(origin) is _Gather and origin.spec.name == "SCRIPT" and item.ticket == 0


class _Any(_FanOut):
    """Asks one shard after the other, in random order, until one has a result.

    rest  (shard, first slot, last slot) of those that were not asked yet. A shard with other slots answers
          MOVED, because this node may not know the shard that has the keys now
    """

    __slots__ = ("args", "db", "proto", "rest")

    def __init__(
        self, dispatcher: Dispatcher, session: Session, ticket: int, spec: Spec, args: list[bytes]
    ) -> None:
        super().__init__(dispatcher, session, ticket, spec)
        self.args = args
        self.db = session.db
        self.proto = session.proto
        self.rest = self._ranges()
        for last in range(len(self.rest) - 1, 0, -1):
            other = dispatcher.rng.randrange(0, last + 1)
            self.rest[last], self.rest[other] = self.rest[other], self.rest[last]

    def _ranges(self) -> list[tuple[int, int, int]]:
        router = self.dispatcher.router
        return [one for one in router.ranges() if not self.db or one[0] == router.home[self.db]]

    def ask(self) -> None:
        """Send the command to the next shard."""
        shard, low, high = self.rest.pop()
        guarded = [b"WITHIN", b"%d" % low, b"%d" % high, *self.args]
        # The command's own `fanout` makes the later ones of its client wait.
        guard = replace(self.spec, handler=WITHIN.handler)
        self._send(shard, Item(self, 0, guard, guarded, self.db, self.proto))

    def deliver(self, ticket: int, reply: bytes) -> None:
        self._received(ticket)
        if reply == MOVED and self._may_repeat():
            self.rest = self._ranges()
            self._ask_again(self.ask)
        elif self.rest and reply in (resp.NULL2, resp.NULL3):
            self.ask()
        else:
            self.dispatcher.reply(self.session, self.ticket, reply)


class _Scan(_FanOut):
    """Runs SCAN on one shard after the other until it has COUNT keys. As in Redis, one reply is then enough
    for a database with fewer keys. It asks no further shard once their names exceed the limit of KEYS.

    cursor  where the next shard begins
    count   the COUNT of the client's command
    found   the encoded keys so far; `keys` is their number
    """

    __slots__ = ("args", "count", "cursor", "db", "found", "keys", "shard")

    def __init__(
        self, dispatcher: Dispatcher, session: Session, ticket: int, spec: Spec, args: list[bytes]
    ) -> None:
        super().__init__(dispatcher, session, ticket, spec)
        self.args = args
        self.db = session.db
        self.cursor = args[1]
        self.count = scan_count(args)
        self.found = b""
        self.keys = 0
        self.shard = self._shard_at(self.cursor)

    def _shard_at(self, cursor: bytes) -> int:
        router = self.dispatcher.router
        return router.home[self.db] if self.db else router.slot_to_shard[cursor_slot(cursor)]

    def ask(self) -> None:
        """Send the command to the shard of the cursor. The first shard checks it as it was typed."""
        args = self.args
        if self.cursor != args[1]:
            # If a command has several COUNTs, the last one applies.
            args = [args[0], self.cursor, *args[2:], b"COUNT", b"%d" % (self.count - self.keys)]
        self._send(self.shard, Item(self, 0, self.spec, args, self.db, self.session.proto))

    def deliver(self, ticket: int, reply: bytes) -> None:
        self._received(ticket)
        if reply == MOVED and self._may_repeat():
            self.shard = self._shard_at(self.cursor)
            self._ask_again(self.ask)
        elif (answer := self._add(reply)) is None:
            self.shard = self._shard_at(self.cursor)
            self.ask()
        else:
            self.dispatcher.reply(self.session, self.ticket, answer)

    def _add(self, reply: bytes) -> bytes | None:
        """Take a shard's reply. Returns the reply to the client, or None to go on at the new cursor."""
        if reply[:1] == b"*":
            _, _, self.cursor, head, keys = reply.split(b"\r\n", 4)
            self.found += keys
            self.keys += int(head[1:])
            is_next = self.cursor != b"0" and self._shard_at(self.cursor) != self.shard
            if is_next and self.keys < self.count and len(self.found) <= limits.KEYS_BYTES_MAX:
                return None
        elif self.cursor == self.args[1]:
            return reply
        # After an error, return the keys found so far. The next SCAN begins at the shard that failed.
        return resp.array([resp.bulk(self.cursor), b"*%d\r\n%b" % (self.keys, self.found)])


class _OwnScan(_Scan):
    """Runs SCAN until it has COUNT keys that the user may see.

    step       the largest COUNT of the next page. It doubles, because most keys may belong to others
    keys_left  how many keys it may still ask for
    """

    __slots__ = ("keys_left", "page", "step")

    def __init__(
        self,
        dispatcher: Dispatcher,
        session: Session,
        ticket: int,
        spec: Spec,
        args: list[bytes],
        rights: Rights,
    ) -> None:
        super().__init__(dispatcher, session, ticket, spec, args)
        self.page = OwnPage(rights, self.db, parse_cursor(args[1]) or 0, self.count)
        self.step = max(1, min(2 * self.count, _OWN_PAGE_KEYS))
        least, most = (pages * _OWN_PAGE_KEYS for pages in _OWN_PAGES)
        self.keys_left = dispatcher.rng.randrange(least, most)

    def ask(self) -> None:
        """Send the command to the shard of the cursor, which also checks it."""
        args = self.args
        count = self.step - self.dispatcher.rng.randrange(0, self.step // 2 + 1)
        count = max(1, min(count, self.keys_left))
        self.keys_left -= count
        if len(args) % 2 == 0:  # Otherwise an option lacks its value, and would take the COUNT.
            args = [args[0], self.cursor, *args[2:], b"COUNT", b"%d" % count]
        self._send(self.shard, Item(self, 0, self.spec, args, self.db, self.session.proto))

    def _add(self, reply: bytes) -> bytes | None:
        if reply[:1] != b"*":
            return reply
        _, _, self.cursor, _, keys = reply.split(b"\r\n", 4)
        self.page.add(keys)
        self.step = min(2 * self.step, _OWN_PAGE_KEYS)
        if self.cursor != b"0" and self.keys_left > 0 and not self.page.is_full:
            return None
        return self.page.reply(int(self.cursor))


def _length_error(spec: Spec, args: list[bytes]) -> bytes | None:
    """The error that every shard would answer to a pattern, script or library that is too long. Their
    copies of it could fill this node's memory and its queues to the other nodes."""
    try:
        if spec.name == "KEYS" and len(args[1]) > limits.PATTERN_BYTES_MAX:
            Glob(args[1])
        elif spec.name == "SCRIPT" and (source := source_in(args)) is not None:
            check_script_length(source)
        elif spec.name == "FUNCTION" and args[1].upper() == b"LOAD":
            check_library_length(args[-1])
    except CommandError as error:
        return resp.error(str(error))
    return None


def fan_out(
    dispatcher: Dispatcher, session: Session, ticket: int, spec: Spec, args: list[bytes]
) -> bytes | None:
    """Run a command without keys or with keys on several shards. Return an error, or None."""
    router = dispatcher.router
    db = session.db
    kind = spec.fanout
    # The parts of a `_Gather` do not have the client's number, so a repetition would not be recognized.
    needs_receipt = (
        _changes_libraries(spec, args)
        and len(router.all_shards) == 1
        and session.once(ticket, write=True) is not None
    )
    if not kind or spec.name in ("FLUSHDB", "FLUSHALL") or needs_receipt:
        transaction = Transaction({}, [(db, spec, args)], alone=True)
        if needs_receipt:
            transaction.rights = session.rights
        shards = router.transaction({}, transaction.commands)
        return dispatcher.submit_on(session, ticket, transaction, shards)
    if (error := _length_error(spec, args)) is not None:
        return error
    if spec.name == "KEYS" and any(byte in args[1] for byte in b"*?[\\"):
        transaction = Transaction({}, [(db, spec, args)], alone=True, rights=session.rights)
        item = Item(session, ticket, MOMENT, transaction, db, session.proto)
        dispatcher.dispatch(router.database(db)[0], item, False)
        return None
    if kind == "cursor":
        rights = decode_rights(session.rights) if session.rights else None
        if rights is None or rights.reads_all:
            _Scan(dispatcher, session, ticket, spec, args).ask()
        else:
            _OwnScan(dispatcher, session, ticket, spec, args, rights).ask()
        return None
    if kind == "any":
        _Any(dispatcher, session, ticket, spec, args).ask()
        return None
    if spec.name == "FUNCTION" and not _changes_libraries(spec, args):
        spec = replace(spec, write=False)
    _Gather(dispatcher, session, ticket, spec, args).ask()
    return None

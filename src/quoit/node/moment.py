"""Reads over several shards that see all of them at the same moment, without locks.

The client's node first reads the keys' records with their versions, and then the versions again. If none has
changed, all records were current together at every moment between the two rounds. The node runs the client's
commands on these records. If keys keep changing, the commands run as a transaction, which locks them
(services/coordinator.py).
"""

from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Protocol

import msgspec

from quoit.base.seams import Clock
from quoit.data.deletions import ABSENT
from quoit.data.errors import TOO_MUCH_LENT, KeyElsewhere
from quoit.data.keys import physical_key, split_physical
from quoit.data.record import STRING, encode_record
from quoit.data.scripts.cache import ScriptCache
from quoit.data.table import INTERNAL, Spec, keys_of
from quoit.node.config import NodeConfig
from quoit.node.copies import Copies, collections_of
from quoit.node.fetching import SIZES_MAX, Fetching
from quoit.node.listing import Listing
from quoit.node.router import Router
from quoit.node.session import Pipeline
from quoit.shard.batch import EXEC, SPANNING, Transaction
from quoit.shard.borrowed import Borrowed
from quoit.shard.excerpts import keys_for_excerpts
from quoit.shard.intents import EXCERPTS, NEED_NO_VALUES, RECHECK, SHOW, Key, Lent, decode_lent
from quoit.shard.items import Item, Origin
from quoit.wire import resp

__all__ = ["Moments", "Request"]

Request = tuple[int, int, list[bytes]]
"""(shard, database, internal command with its arguments)."""

_ATTEMPTS_MAX = 3
_HUNG_UP_US_MAX = 5_000_000
"""How long a read may wait for room to copy if its client has hung up."""
_FIRST_PIPELINE = 1 << 38
"""Ids of clients' sessions are smaller."""


class Dispatcher(Protocol):
    """What these reads need from their node."""

    clock: Clock
    config: NodeConfig
    router: Router
    scripts: ScriptCache

    def leader_of(self, shard: int) -> int:
        """The shard's leader as far as this node knows, or 0."""
        ...

    def dispatch(self, shard: int, item: Item, after_write: bool) -> None:
        """Have the item run by the shard's leader."""
        ...

    def answer(self, shard: int, item: Item, reply: bytes) -> None:
        """Send the item's final reply to its origin."""
        ...

    def redispatch(
        self, shard: int, item: Item, until_us: int = 0, throttled: bool = False
    ) -> None:
        """Run the item in its pipeline's next burst."""
        ...

    def repeat(self, ask: Callable[[], None]) -> None:
        """Call `ask` at the next tick."""
        ...


class Moments:
    """The reads of one node.

    idle     pipelines that no round uses at the moment. Each round has a pipeline of its own, because its
             parts must not wait for the client's other commands
    crowd    each read that has lacked pages -> about how many bytes it copies instead, or 0. A read leaves
             when it is answered or becomes a transaction
    _paused  the reads that have their records and wait for a tick, oldest first
    _seeds   how many seeds were taken
    """

    __slots__ = ("_dispatcher", "_next_pipeline", "_paused", "_seeds", "copies", "crowd", "idle")

    def __init__(self, dispatcher: Dispatcher) -> None:
        self._dispatcher = dispatcher
        self._next_pipeline = _FIRST_PIPELINE
        self.idle: list[Pipeline] = []
        self.copies = Copies(dispatcher.repeat)
        self.crowd: dict[_Read, int] = {}
        self._paused: deque[Callable[[], None]] = deque()
        self._seeds = 0

    def begin(self, shard: int, item: Item) -> None:
        """Run an item with the spec MOMENT. `shard` is one of those that it uses."""
        commands = item.args.commands
        # A transaction without commands only compares its watched keys.
        if commands and commands[0][1].name == "KEYS":
            Listing(self._dispatcher, self.ask, shard, item).begin()
        else:
            _Read(self, self._dispatcher, shard, item).ask(SHOW)

    def ask(self, requests: list[Request], then: Callable[[list[bytes]], None]) -> None:
        """Send internal commands to several shards at once. `then` gets the replies in the same order."""
        if not self.idle:
            self.idle.append(Pipeline(self._next_pipeline))
            self._next_pipeline += 1
        waiting = _Round(self, self.idle.pop(), len(requests), then)
        for number, (shard, db, args) in enumerate(requests):
            item = Item(waiting, number, INTERNAL[args[0]], args, db, 2)
            self._dispatcher.dispatch(shard, item, False)

    def take_seed(self) -> int:
        """A new `Transaction.seed`. Without one, all reads of a millisecond would draw the same members."""
        self._seeds += 1
        return (self._dispatcher.clock.wall_ms() << 20) + self._seeds

    def run_soon(self, read: Callable[[], None]) -> None:
        """Run a read now, unless long commands have already kept the node from sending heartbeats. The
        records of many reads can arrive together."""
        if not self._dispatcher.scripts.must_pause():
            read()
            return
        if not self._paused:
            self._dispatcher.repeat(self._resume)
        self._paused.append(read)

    def _resume(self) -> None:
        """Run paused reads for a while. They get time of their own. Otherwise other commands could starve
        them, and they could starve the transactions that go on at the same tick and hold locks."""
        scripts = self._dispatcher.scripts
        spent_us, scripts.spent_us = scripts.spent_us, 0
        while self._paused and not scripts.must_pause():
            # It stays in the queue meanwhile, so that a read that it begins does not ask for a second tick.
            self._paused[0]()
            self._paused.popleft()
        scripts.spent_us = spent_us
        if self._paused:
            self._dispatcher.repeat(self._resume)


class _Round(Origin):
    """Collects the replies to commands for several shards."""

    __slots__ = ("missing", "moments", "replies", "session", "then")

    def __init__(
        self,
        moments: Moments,
        pipeline: Pipeline,
        count: int,
        then: Callable[[list[bytes]], None],
    ) -> None:
        self.moments = moments
        self.session = pipeline
        self.replies = [b""] * count
        self.missing = count
        self.then = then

    @property
    def owner(self) -> Pipeline:
        return self.session

    def deliver(self, ticket: int, reply: bytes) -> None:
        self.replies[ticket] = reply
        self.missing -= 1
        if not self.missing:
            self.then(self.replies)
            self.moments.idle.append(self.session)


class _Read:
    """One client's read.

    heads     whether the commands only need to know which keys exist
    parts     (shard, database) -> the keys there
    replies   the replies of this round, in the order of the parts
    versions  the versions that the first round found
    map       how many times the map of slots had changed when `parts` were found
    asked_us  when the records were asked for
    excerpts  the keys of which the commands need few pages (shard/excerpts.py)
    fetching  fetches the pages that their excerpts lack; None until the first one is missing
    unsized   the parts that need whole collections, but only get excerpts for now (node/copies.py)
    is_limited  whether the read may have to wait for room to copy
    """

    __slots__ = (
        "asked_us", "attempts", "borrowed", "dispatcher", "excerpts", "fetching", "heads", "is_limited",
        "item", "map", "moments", "parts", "replies", "shard", "spec", "unsized", "versions",
    )  # fmt: skip

    def __init__(self, moments: Moments, dispatcher: Dispatcher, shard: int, item: Item) -> None:
        self.moments = moments
        self.dispatcher = dispatcher
        self.shard = shard
        self.item = item
        self.attempts = 1
        self.is_limited = True
        self.fetching: Fetching | None = None
        self.heads = all(spec.name in NEED_NO_VALUES for _, spec, _ in item.args.commands)

    def _divide(self) -> None:
        """Find out which shards have the keys."""
        router = self.dispatcher.router
        self.map = router.changes
        self.parts: dict[tuple[int, int], list[bytes]] = {}
        transaction: Transaction = self.item.args
        self.excerpts = set() if self.heads else keys_for_excerpts(transaction)
        keys = list(transaction.watched)
        for db, spec, args in transaction.commands:
            keys += [(db, key) for key in keys_of(spec, args)]
        for db, key in dict.fromkeys(keys):
            self.parts.setdefault((router.shard(db, key), db), []).append(key)
        self.unsized: set[tuple[int, int]] = set()
        if self.is_limited and not self.heads and (collections := collections_of(transaction)):
            whole = {
                (shard, db)
                for (shard, db), some in self.parts.items()
                if not self._needs_few(db, some) and any((db, key) in collections for key in some)
            }
            if whole and not self.moments.copies.admit_unsized(self):
                self.unsized = whole

    def ask(self, spec: Spec) -> None:
        """Begin a round: SHOW reads the records, RECHECK only the versions. If shards have split or merged
        since the records were read, read them again."""
        if spec is SHOW or self.map != self.dispatcher.router.changes:
            spec = SHOW
            self._divide()
            self.asked_us = self.dispatcher.clock.now_us()
        self.spec = spec
        requests = [
            (shard, db, [self._reader(shard, db, keys).name.encode(), *keys])
            for (shard, db), keys in self.parts.items()
        ]
        self.moments.ask(requests, self._answered)

    def _reader(self, shard: int, db: int, keys: list[bytes]) -> Spec:
        """The command that this round sends for one part."""
        if self.heads or self.spec is RECHECK:
            return RECHECK
        return EXCERPTS if (shard, db) in self.unsized or self._needs_few(db, keys) else SHOW

    def _needs_few(self, db: int, keys: list[bytes]) -> bool:
        return bool(self.excerpts) and all((db, key) in self.excerpts for key in keys)

    def _answered(self, replies: list[bytes]) -> None:
        self.replies = replies
        errors = [reply for reply in replies if reply[:1] == b"-"]
        if resp.error(TOO_MUCH_LENT) in errors and self.dispatcher.router.changes != self.map:
            # After a split, a part may have run as a transaction, which needs whole values.
            self.ask(SHOW)
        elif errors:
            self._fail(errors[0])
        elif self.spec is SHOW:
            if large := self._collect():
                self._ask_for_sizes(large)
            else:
                self.ask(RECHECK)
        elif self.map != self.dispatcher.router.changes:
            # A part may have run as a transaction, which does not know the versions of missing keys.
            self.ask(SHOW)
        elif [msgspec.msgpack.decode(reply) for reply in self.replies] == self.versions:
            self.moments.run_soon(self._complete)
        else:
            self._read_again()

    def _ask_for_sizes(self, keys: list[Key]) -> None:
        known = sum(map(len, self.replies))
        del self.borrowed, self.replies  # They take room, and the read will begin again.
        self.moments.crowd.pop(self, None)
        shard = self.dispatcher.router.shard
        requests = [(shard(db, key), db, [b"ABOUT_BYTES", key]) for db, key in keys[:SIZES_MAX]]

        def sized(replies: list[bytes]) -> None:
            if errors := [reply for reply in replies if reply[:1] == b"-"]:
                self._fail(errors[0])
            else:
                size = known + sum(map(int, replies)) * len(keys) // len(replies)
                self.item.origin.waits_to_copy = True
                self.moments.copies.queue(self, size)

        self.moments.ask(requests, sized)

    def is_wanted(self) -> bool:
        """See copies.Read."""
        if self.item.origin.closed:
            return False
        until_us = self.asked_us + _HUNG_UP_US_MAX
        return not self.has_hung_up() or self.dispatcher.clock.now_us() < until_us

    def has_hung_up(self) -> bool:
        """See copies.Read."""
        return bool(self.item.origin.ended or self.item.origin.has_hung_up)

    def resume(self) -> None:
        """See copies.Read."""
        self.item.origin.waits_to_copy = False
        if self.is_wanted():
            self.ask(SHOW)
        else:
            self._finish(resp.error("ERR the client has disconnected"))

    def _fail(self, error: bytes) -> None:
        transaction: Transaction = self.item.args
        is_older = error.startswith((b"-ERR this node does not know", b"-EXECABORT"))
        if is_older and (self.excerpts or self.unsized):
            # The shard's leader runs an older release.
            self.is_limited = False
            self._read_whole()
        elif transaction.has_missed_pages and error == resp.error(TOO_MUCH_LENT):
            transaction.needs_whole = transaction.has_missed_pages = False
            self._lock()
        else:
            if error.startswith(b"-CLUSTERDOWN") and self in self.moments.copies.running:
                self.moments.copies.release_all()
            self._finish(error)

    def _read_whole(self, *, is_late: bool = False) -> None:
        self.item.args.needs_whole, self.item.args.has_missed_pages = True, is_late
        self.moments.copies.leave(self)
        if is_late:
            self.is_limited = False  # `Fetching` has taken the crowd into account.
        if self.fetching is not None:
            self.moments.crowd[self] = self.fetching.size
        self.ask(SHOW)

    def _read_again(self) -> None:
        """A key has changed meanwhile. If only the crowd has kept this read from copying, it does that before
        it locks: with locks, the whole crowd would take its round trips one read after the other."""
        fetching = self.fetching if self.excerpts else None
        if self.attempts < _ATTEMPTS_MAX:
            self.attempts += 1
            self.ask(SHOW)
        elif fetching is None or not fetching.prefers_copy_to_locks(self.dispatcher.clock.now_us()):
            self._lock()
        elif fetching.fits_beside(sum(self.moments.crowd.values())):
            self.attempts = 1
            self._read_whole(is_late=True)
        else:
            self.ask(SHOW)

    def _complete(self) -> None:
        try:
            self._finish(self._run())
        except KeyElsewhere as elsewhere:
            if self.borrowed.excerpts.missing is not None:
                self._fetch()
                return
            self.item.args.more = elsewhere.keys
            self._lock()

    def _fetch(self) -> None:
        """Fetch the pages that the commands have lacked, and run them again."""
        now_us = self.dispatcher.clock.now_us()
        fetching = self.fetching = self.fetching or Fetching(self.dispatcher.router, now_us)
        self.moments.crowd[self] = 0
        requests = fetching.page_requests(self.borrowed.excerpts, now_us)
        if not requests:
            self._read_whole()
        elif fetching.should_read_whole(now_us, len(self.moments.crowd)):
            self._read_whole(is_late=True)
        else:
            self.moments.ask(requests, partial(self._fetched, fetching))

    def _fetched(self, fetching: Fetching, replies: list[bytes]) -> None:
        errors = [reply for reply in replies if reply[:1] == b"-"]
        if errors:
            self._fail(errors[0])
        elif self.dispatcher.router.changes != self.map:
            # A merge can move the times in pages without a new version (shard/retiming.py).
            self.ask(SHOW)
        elif fetching.add_pages(self.borrowed.excerpts, replies):
            self.moments.run_soon(self._complete)
        elif fetching.should_copy(self.dispatcher.clock.now_us(), len(self.moments.crowd)):
            self._read_whole(is_late=True)
        else:
            self._read_again()

    def _lock(self) -> None:
        """Run the commands as a transaction instead."""
        self.moments.crowd.pop(self, None)
        self.moments.copies.leave(self)
        self.item.origin.becomes_write(self.shard, self.item.ticket)
        self.dispatcher.redispatch(self.shard, self.item.becomes(SPANNING, self.item.args))

    def _collect(self) -> list[Key]:
        """Take the records from the replies. Returns the keys that are needed whole, but are excerpts."""
        large = []
        self.borrowed = Borrowed(self.dispatcher.scripts)
        self.versions = []
        for ((shard, db), keys), reply in zip(self.parts.items(), self.replies, strict=True):
            lent = self._existing(db, keys, reply) if self.heads else decode_lent(reply)
            self.borrowed.add([(db, key) for key in keys], lent)
            self.versions.append(lent.versions)
            if (shard, db) in self.unsized:
                large += [split_physical(lent.records[place][0]) for place in lent.excerpts]
        return large

    def _existing(self, db: int, keys: list[bytes], reply: bytes) -> Lent:
        """Records without values for the keys that exist, judging by their versions."""
        versions: list[int] = msgspec.msgpack.decode(reply)
        records = [
            (physical_key(db, key), encode_record(STRING, version, 0, b""))
            for key, version in zip(keys, versions, strict=True)
            if not version & ABSENT
        ]
        return Lent(versions, records, {}, self.dispatcher.clock.wall_ms())

    def _run(self) -> bytes:
        """All records were current at one moment: run the client's commands on them."""
        transaction = self.item.args
        known: dict[Key, int] = {}
        for ((_, own_db), keys), versions in zip(self.parts.items(), self.versions, strict=True):
            known.update(zip([(own_db, key) for key in keys], versions, strict=True))
        if any(known[key] != version for key, version in transaction.watched.items()):
            return resp.null_array(self.item.proto)
        unwatched = transaction.unwatched()
        unwatched.seed = self.moments.take_seed()
        item = self.item.becomes(EXEC, unwatched)
        clock = self.dispatcher.clock
        age_ms = (clock.now_us() - self.asked_us) // 1000
        _, reply = self.borrowed.run(item, clock.wall_ms(), 0, age_ms)
        return reply

    def _finish(self, reply: bytes) -> None:
        self.moments.crowd.pop(self, None)
        self.moments.copies.leave(self)
        self.dispatcher.answer(self.shard, self.item, reply)

"""The change feed: a stream that nobody writes, because its entries are read from the logs of the shards.

    XREAD [COUNT n] [BLOCK ms] STREAMS __keyspace@DB__:PATTERN ID

    ID = Unix time in ms - (us within it << 40 | shard << 24 | number within the entry)

An ID names a moment (shard/history_clock.py), so it means the same on every node, and after splits, merges
and elections. feed_reader.py finds the changes.

Each such XREAD is a blocking command (waiting.py) whose attempt comes here, and lasts until there is a reply
or the wait has ended. So time-outs, CLIENT UNBLOCK, changed rights and the node's stop work as for any other.
If a key with the stream's name exists, the attempt is an ordinary XREAD.
"""

import re
from collections.abc import Callable
from functools import partial

import msgspec

from quoit.base.errors import BadRequest
from quoit.base.seams import Clock
from quoit.data.commands.parse import integer
from quoit.data.commands.streams import FEED_NAME
from quoit.data.errors import SYNTAX, CommandError
from quoit.data.glob import Glob
from quoit.data.rights import decode_rights
from quoit.data.table import COMMANDS, keys_of
from quoit.node.dispatcher import Dispatcher
from quoit.node.links import Links
from quoit.node.parking import FOLLOW
from quoit.node.service import Service, reader
from quoit.node.services.feed_reader import (
    FIRST,
    HEAD,
    LAST,
    TICK_BYTES,
    Asking,
    Change,
    FeedReader,
    Gone,
    Place,
    Stalled,
    index_of,
    progress,
)
from quoit.node.services.history import LOG, Done, Head, History, Question
from quoit.node.services.waiting import Waiting
from quoit.node.session import Pipeline, Session
from quoit.node.shards import Shards
from quoit.shard.batch import BLOCKED, Blocked
from quoit.shard.history_clock import HISTORY_LEVEL
from quoit.shard.items import Item, Origin
from quoit.shard.replay import Position
from quoit.wire import resp

__all__ = ["Feed", "reads_changes"]

_ID = re.compile(rb"(\d{1,19})(?:-(\d{1,20}))?")
_XREAD, _EXISTS = COMMANDS[b"XREAD"], COMMANDS[b"EXISTS"]

_COUNT_MAX = 1000
_READS_MAX = 256
_FETCHES_MAX = 2
"""How many parts of one shard's log may be on their way to a node."""
_KEPT_MAX = 1024
_KEPT_BYTES_MAX = 32 * 1024 * 1024
_KEPT_US = 60_000_000
_ANSWER_US = 3_000_000
_AGAIN_US = 100_000
"""When to look again after a failure, or if this node lacks some shards and so cannot see what is new."""
_IDLE_US = 1_000_000
"""When to look again although the replicas here have nothing new."""

_GONE = b"-GONE the changes behind this ID are no longer kept; get an ID with +, read the keys, and go on\r\n"
_STALLED = b"-CLUSTERDOWN a shard does not answer, so the changes cannot be read now; try again\r\n"
_NO_ANSWER = b"-TRYAGAIN\r\n"
_TOO_MANY = b"-BUSY too many clients read changes from this node; try another one\r\n"
_DENIED = b"-NOPERM No permissions to access a key\r\n"
_NO_LEVEL = "TRYAGAIN nodes may still run an older release; finish the upgrade first"
_NOT_ALONE = "ERR a stream of changes must be the only stream of its XREAD"
_IN_MEMORY = "ERR a store in memory keeps no changes; use file:DIRECTORY or a simulated cluster"


class Look(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """Asks the leader how far its shard is."""

    number: int
    shard: int


class Seen(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """The RESP reply to the `Look` with this number, as to PASS (history.py)."""

    number: int
    reply: bytes


_read = reader(Look | Seen)

_Key = tuple[bytes, bytes, Place]
"""The stream's name, the client's rights, and the place that it knows."""


def reads_changes(args: list[bytes]) -> bool:
    """Whether this XREAD has one stream, with the name of a stream of changes."""
    keys = keys_of(_XREAD, args)
    return len(keys) == 1 and FEED_NAME.fullmatch(keys[0]) is not None


class _Request(list[bytes]):
    """The arguments of an attempt. They name one stream, so that it never becomes a transaction.

    words   the client's arguments
    names   those of its streams that have the name of a stream of changes
    rights  the client's, when it sent the command
    blocks  whether it has the option BLOCK
    """

    __slots__ = ("blocks", "names", "rights", "words")

    def __init__(self, words: list[bytes], names: list[bytes], rights: bytes, blocks: bool) -> None:
        super().__init__((b"XREAD", b"STREAMS", names[0], b"0"))
        self.words, self.names, self.rights, self.blocks = words, names, rights, blocks


class _Command(Origin):
    """Receives the reply to a command that runs for an attempt."""

    __slots__ = ("attempt", "done")

    def __init__(self, attempt: Item, done: Callable[[bytes], None]) -> None:
        self.attempt, self.done = attempt, done

    @property
    def owner(self) -> Pipeline:
        """See Origin."""
        owner: Pipeline = self.attempt.origin.owner
        return owner

    def deliver(self, ticket: int, reply: bytes) -> None:
        self.done(reply)


class _Read(msgspec.Struct, eq=False):
    """An attempt that reads changes.

    count     how many it wants; 0 if it only wants the present ID
    work      what the reader is doing, or None between two looks
    replies   to the questions of `work`; None for those that are missing
    is_first  whether the first look is still under way. A time-out does not end that one
    again_us  when to look again, or earlier if `_applied` is no longer `applied`
    stalled_us  since when a shard does not answer, or 0
    granted   the rights that its user has got since the command was sent, if the reader has used them. Such
              a reader is not kept, because it fits neither the old rights nor the new ones
    """

    attempt: Item
    reader: FeedReader
    count: int
    work: Asking[list[Change]] | None = None
    replies: list[bytes | None] = []
    is_first: bool = True
    again_us: int = 0
    applied: int | None = None
    stalled_us: int = 0
    granted: bytes | None = None


class _Fetching:
    """Gets parts of one shard's log for all readers of a node.

    A part may have an entry of many megabytes, and too many parts at once would fill the queue between the
    nodes, which breaks their connection. So readers with the same question share one answer, and the others
    take turns. Nobody joins a question that is under way, since its answer may lack writes that the client
    knows of.

    asked    the questions that are under way -> who gets the answer
    waiting  the same for those that come next, the oldest first. Empty if `asked` is
    """

    def __init__(self, history: History) -> None:
        self.history = history
        self.asked: dict[Question, list[Done]] = {}
        self.waiting: dict[Question, list[Done]] = {}
        self._is_asking = False

    def ask(self, question: Question, done: Done) -> None:
        """See History.ask."""
        self.waiting.setdefault(question, []).append(done)
        self._ask_next()

    def _ask_next(self) -> None:
        if self._is_asking:
            return  # The answer has come at once, and the loop below goes on.
        self._is_asking = True
        while len(self.asked) < _FETCHES_MAX:
            question = next((one for one in self.waiting if one not in self.asked), None)
            if question is None:
                break
            self.asked[question] = self.waiting.pop(question)
            self.history.ask(question, partial(self._answered, question))
        self._is_asking = False

    def _answered(self, question: Question, reply: bytes) -> None:
        askers = self.asked.pop(question)
        if reply.startswith(b"-TRYAGAIN"):
            # Otherwise they would wait for a silent leader one after the other.
            askers += [done for others in self.waiting.values() for done in others]
            self.waiting.clear()
        self._ask_next()
        for done in askers:
            done(reply)


class Feed(Service):
    """See the module's docstring.

    reads  the attempts that read changes (a dict used as an ordered set), in the order of their turns
    kept   (until when, reader) for clients that will probably go on where they are; the oldest first
    looks  number -> (until when to wait, who gets the reply) for each Look of this node
    fetching  shard -> the questions LOG about it that have no answer yet
    _scanned  how many bytes of the logs all readers have looked through since the last tick
    """

    number = 26

    def __init__(
        self, clock: Clock, links: Links, shards: Shards, history: History, waiting: Waiting
    ) -> None:
        self.clock = clock
        self.links = links
        self.shards = shards
        self.history = history
        self.waiting = waiting
        self.commands: Dispatcher = waiting.commands
        self.reads: dict[_Read, None] = {}
        self.kept: dict[_Key, tuple[int, FeedReader]] = {}
        self.looks: dict[int, tuple[int, Callable[[bytes], None]]] = {}
        self.fetching: dict[int, _Fetching] = {}
        self._kept_bytes = self._scanned = 0
        self._last_number = links.guard.own.life
        self.commands.submit_feed = self.submit
        self.commands.follow = self.attempt

    # The life of an XREAD

    def submit(
        self, session: Session, ticket: int, args: list[bytes], seconds: float | None
    ) -> bool:
        """Accept an XREAD that waits for `seconds`, if it names a stream of changes."""
        names = [key for key in keys_of(_XREAD, args) if FEED_NAME.fullmatch(key)]
        if not names:
            return False
        deadline_us = self.clock.now_us() + max(1, int(seconds * 1_000_000)) if seconds else 0
        request = _Request(args, names, session.rights, seconds is not None)
        blocked = Blocked(FOLLOW, request, deadline_us)
        item = Item(session, ticket, BLOCKED, blocked, session.db, session.proto)
        self.commands.dispatch(self.commands.router.shard(session.db, names[0]), item, False)
        return True

    def attempt(self, item: Item) -> None:
        """Run an item with the spec FOLLOW."""
        self.commands.set_aside(item)
        if isinstance(item.args, _Request):
            words = [b"EXISTS", *item.args.names]
            origin = _Command(item, partial(self._choose, item))
            self.waiting.returns.send(Item(origin, 0, _EXISTS, words, item.db, item.proto))
        else:
            self._read_keys(item, item.args)  # It has waited for an ordinary stream.

    def _choose(self, item: Item, exists: bytes) -> None:
        request: _Request = item.args
        if exists[:1] != b":":
            self._answer(item, exists)
        elif int(exists[1:]) == len(request.names):
            self._read_keys(item, request.words)
        elif len(self.reads) >= _READS_MAX:
            self._answer(item, _TOO_MANY)
        else:
            try:
                read = self._open(item)
            except CommandError as error:
                self._answer(item, resp.error(str(error)))
                return
            self.reads[read] = None
            self._look(read)

    def _read_keys(self, item: Item, words: list[bytes]) -> None:
        """Run an ordinary XREAD. The gateway lets every user ask for changes, so check the rights now."""
        first: _Request = item.origin.item.args.args
        for rights in (first.rights, _session(item).rights):
            if rights and decode_rights(rights).denial(_XREAD, words):
                self._answer(item, _DENIED)
                return
        origin = _Command(item, partial(self._show_keys, item, words))
        self.waiting.returns.send(Item(origin, 0, _XREAD, words, item.db, item.proto))

    def _show_keys(self, item: Item, words: list[bytes], reply: bytes) -> None:
        if not reply.startswith(b"-CLUSTERDOWN"):
            self.commands.old_reads.changed(keys_of(_XREAD, words))
        self._answer(item, reply)

    def _open(self, item: Item) -> _Read:
        request: _Request = item.args
        name, text = request.words[-2:]
        found = FEED_NAME.fullmatch(name)
        if found is None or not reads_changes(request.words):
            raise CommandError(_NOT_ALONE)
        if not self.history.is_kept:
            raise CommandError(_IN_MEMORY)
        count = _count(request.words[1:-3])
        is_new = text in (b"$", b"+")
        if text == b"+":
            place = (0, 0)  # The ID comes from the leaders, because this node's clock may be wrong.
        elif is_new:
            # The frames with the first questions tell all leaders to go on behind this moment.
            wall_ms = self.clock.wall_ms()
            moment = self.links.history_clock.next(wall_ms, self.commands.level)
            place = (moment or wall_ms * 1000 - 1, LAST)
        else:
            place = _place(text)
        kept = self._unkeep((name, request.rights, place))
        if kept is None:
            wants = _filter(name, request.rights)
            is_slow = b"?" in found[2] or b"[" in found[2]
            kept = FeedReader(
                self._all_shards, int(found[1]), wants, place, is_ours=is_new, is_slow=is_slow
            )
        return _Read(item, kept, 0 if text == b"+" else count)

    def _all_shards(self) -> list[int]:
        return self.commands.router.all_shards

    def _look(self, read: _Read) -> None:
        """Look for changes."""
        wall_us = self.clock.wall_ms() * 1000
        read.work = read.reader.read(read.count, wall_us) if read.count else read.reader.present()
        read.applied = self._applied()
        self._go_on(read, None)

    def _applied(self) -> int | None:
        """A number that changes whenever a shard applies an entry. None if this node lacks some shards."""
        replicas = self.shards.replicas
        if not all(shard in replicas for shard in self._all_shards()):
            return None
        return sum(replicas[shard].state.applied_index for shard in self._all_shards())

    def _go_on(self, read: _Read, replies: list[bytes] | None) -> None:
        """Give the reader its replies, and ask its next questions."""
        if read.work is None:
            return
        _follow_grants(read)
        try:
            questions = self._step(read.reader, read.work, replies)
        except StopIteration as end:
            read.stalled_us = 0
            self._looked(read, end.value)
        except Stalled:
            read.stalled_us = read.stalled_us or self.clock.now_us()
            self._looked(read, [])
        except Gone:
            self._end(read, _GONE, keeps=False)
        except BadRequest as error:
            self._end(read, resp.error(f"ERR {error}"), keeps=False)
        else:
            read.replies = [None] * len(questions)
            for number, question in enumerate(questions):
                self._ask(question, partial(self._heard, read, number))

    def _step(
        self, reader: FeedReader, work: Asking[list[Change]], replies: list[bytes] | None
    ) -> list[Question]:
        before = reader.scanned
        try:
            return next(work) if replies is None else work.send(replies)
        finally:
            self._scanned += reader.scanned - before

    def _heard(self, read: _Read, number: int, reply: bytes) -> None:
        read.replies[number] = reply
        self._resume(read)

    def _resume(self, read: _Read) -> None:
        """Let the reader go on if it has all replies, unless other clients must come first."""
        if read.work is None or self._scanned >= TICK_BYTES or None in read.replies:
            return
        self.reads[read] = self.reads.pop(read)
        self._go_on(read, [one for one in read.replies if one is not None])

    def _looked(self, read: _Read, changes: list[Change]) -> None:
        item, now_us = read.attempt, self.clock.now_us()
        read.work, read.is_first = None, False
        is_late = (
            read.stalled_us and now_us - read.stalled_us >= self.commands.config.leader_wait_us
        )
        if changes:
            self.commands.old_reads.changed(_keys_to_read(read, changes))
            self._end(read, _reply(read, changes))
        elif is_late and self.commands.level < HISTORY_LEVEL:
            self._end(read, resp.error(_NO_LEVEL))
        elif not item.args.blocks and (is_late or not read.stalled_us):
            self._end(read, _STALLED if is_late else resp.null_array(item.proto))
        else:
            is_blind = read.stalled_us or read.applied is None
            read.again_us = now_us + (_AGAIN_US if is_blind else _IDLE_US)
            if item.args.blocks:
                self.waiting.note_following(_session(item))

    def _end(self, read: _Read, reply: bytes, *, keeps: bool = True) -> None:
        del self.reads[read]
        read.work = None
        request: _Request = read.attempt.args
        keeps = keeps and read.granted is None
        # Only the second look that misses entries says GONE, and a short wait may end before it.
        if keeps and (read.reader.cursors or read.reader.missed) and read.reader.told[0]:
            self._keep((request.names[0], request.rights, read.reader.told), read.reader)
        self._answer(read.attempt, reply)

    def _answer(self, item: Item, reply: bytes) -> None:
        null = resp.null_array(item.proto)
        if not item.origin.item.args.args.blocks:
            if reply == null:
                self.waiting.end(_session(item))  # Otherwise it would wait for a key.
            elif reply[:1] == b"-" and item.origin.over == null:
                # The wait has been ended. Null instead of a refusal would say that there are no changes.
                self.waiting.end(_session(item), reply)
        item.origin.deliver(item.ticket, reply)

    # Readers between two commands

    def _keep(self, key: _Key, kept: FeedReader) -> None:
        self._unkeep(key)
        self.kept[key] = (self.clock.now_us() + _KEPT_US, kept)
        self._kept_bytes += kept.size
        while len(self.kept) > _KEPT_MAX or self._kept_bytes > _KEPT_BYTES_MAX:
            self._unkeep(next(iter(self.kept)))

    def _unkeep(self, key: _Key) -> FeedReader | None:
        if key not in self.kept:
            return None
        _, kept = self.kept.pop(key)
        self._kept_bytes -= kept.size
        return kept

    # Questions

    def _ask(self, question: Question, done: Callable[[bytes], None]) -> None:
        if question.kind == LOG:
            if question.shard not in self.fetching:
                self.fetching[question.shard] = _Fetching(self.history)
            self.fetching[question.shard].ask(question, done)
        elif question.kind == HEAD:
            self._ask_head(question.shard, done)
        else:
            self.history.ask(question, done)

    def ask_index(self, shard: int, done: Callable[[int | None], None]) -> None:
        """Call `done` once with the index that the shard's leader has applied, or with None if it does not
        answer. Unlike a question for the history, this does not make the nodes keep one."""
        self._ask_head(shard, lambda reply: done(index_of(reply)))

    def _ask_head(self, shard: int, done: Done) -> None:
        leader = self.commands.leader_of(shard)
        if leader != self.links.own and leader not in self.links.connected:
            done(_NO_ANSWER)
            return
        self._last_number += 1
        self.looks[self._last_number] = (self.clock.now_us() + _ANSWER_US, done)
        self.links.send(leader, self.number, Look(self._last_number, shard))

    def received(self, peer: int, payload: bytes, now_us: int) -> None:
        """See the messages."""
        message = _read(payload)
        if isinstance(message, Seen):
            if message.number in self.looks:
                self.looks.pop(message.number)[1](message.reply)
            return
        done = partial(self._send_seen, peer, message.number)
        self.history.prove_lead(message.shard, partial(self._show_head, message.shard), done)

    def _show_head(self, shard: int, done: Done) -> None:
        replica, reply = self.shards.serving.get(shard), _NO_ANSWER
        if replica is not None:
            state = replica.state
            head = Head(Position.of(replica.id, state), state.origin, state.seq)
            reply = resp.bulk(msgspec.msgpack.encode(head))
        done(reply)

    def _send_seen(self, peer: int, number: int, reply: bytes) -> None:
        self.links.send(peer, self.number, Seen(number, reply))

    # Time

    @property
    def in_a_hurry(self) -> bool:
        """Whether clients wait for changes."""
        return bool(self.reads)

    def tick(self, now_us: int) -> None:
        """End the attempts whose wait is over, and let the others look again if something may be new."""
        self._scanned = 0
        if self.fetching:
            self.fetching = {shard: one for shard, one in self.fetching.items() if one.asked}
        while self.kept and next(iter(self.kept.values()))[0] <= now_us:
            self._unkeep(next(iter(self.kept)))
        for number, (until_us, done) in list(self.looks.items()):
            if now_us >= until_us:
                del self.looks[number]
                done(_NO_ANSWER)
        applied = self._applied() if self.reads else None
        for read in list(self.reads):
            if read not in self.reads:
                continue  # It has shared the failure of an earlier one's question.
            item = read.attempt
            is_over = item.origin.owner.given_up and not read.is_first
            if _session(item).closed or (item.args.blocks and (is_over or _has_ended(read))):
                self._end(read, resp.null_array(item.proto))
            elif read.work is not None:
                self._resume(read)
            elif now_us >= read.again_us or (applied != read.applied and not read.stalled_us):
                self._look(read)


def _session(attempt: Item) -> Session:
    session: Session = attempt.origin.item.origin
    return session


def _has_ended(read: _Read) -> bool:
    """Whether the client has said that it sends nothing more, and has had one look."""
    return _session(read.attempt).ended and not read.is_first


def _keys_to_read(read: _Read, changes: list[Change]) -> list[bytes] | None:
    """The keys whose older values the client must not read after this reply, or None for all. No later entry
    would correct them. A client that asks for the present ID reads its keys next."""
    if not read.count or any(change.is_flush for change in changes):
        return None
    return [change.key for change in changes if change.key is not None]


def _follow_grants(read: _Read) -> None:
    """Let the reader also collect the keys that its user has got meanwhile, or the next ID would pass their
    changes. A later AUTH or RESET must add nothing."""
    request: _Request = read.attempt.args
    session, db = _session(read.attempt), read.reader.db
    first, present = request.rights, session.rights
    if not first or present == (first if read.granted is None else read.granted):
        return
    if present and db != read.attempt.db and decode_rights(present).is_kept_from(db):
        return  # The new keys are meant for other databases.
    if session.user == decode_rights(first).user:
        read.granted = present
        old, new = (_filter(request.names[0], rights) for rights in (first, present))
        read.reader.wants = lambda key: old(key) or new(key)


def _filter(name: bytes, rights: bytes) -> Callable[[bytes], bool]:
    """Tells whether a key belongs in the stream with this name, for a client with these rights."""
    glob = Glob(name.partition(b":")[2])
    return lambda key: glob.matches(key) and _may_follow(rights, key)


def _may_follow(rights: bytes, key: bytes) -> bool:
    return not rights or decode_rights(rights).may_follow(key)


def _count(options: list[bytes]) -> int:
    """How many changes an XREAD with these options gets at most."""
    count = 0
    for at in range(0, len(options), 2):
        option = options[at].upper()
        if option not in (b"COUNT", b"BLOCK"):
            raise CommandError(SYNTAX)
        number = integer(options[at + 1])
        count = number if option == b"COUNT" else count
    return count if 0 < count < _COUNT_MAX else _COUNT_MAX


def _place(text: bytes) -> Place:
    found = _ID.fullmatch(text)
    if found is None:
        raise CommandError("ERR Invalid stream ID specified as stream command argument")
    ms, rest = int(found[1]), int(found[2] or 0)
    if not ms:
        return 0, 0
    if rest >> 40 > 999:
        rest = 999 << 40 | LAST
    return min(ms * 1000 + (rest >> 40), 1 << 62), rest & LAST if found[2] else FIRST


def _reply(read: _Read, changes: list[Change]) -> bytes:
    attempt = read.attempt
    rights = _session(attempt).rights
    if read.granted is not None or rights != attempt.args.rights:
        # They have changed while the client waited.
        allowed = [one for one in changes if one.key is None or _may_follow(rights, one.key)]
        changes = allowed or [progress(changes[-1].place)]
    entries = resp.array([_entry(change) for change in changes])
    name = resp.bulk(attempt.args.names[0])
    if attempt.proto == 3:
        return resp.mapping([(name, entries)], 3)
    return resp.array([resp.array([name, entries])])


def _entry(change: Change) -> bytes:
    moment, rest = change.place
    ms, us = divmod(moment, 1000)
    return resp.array([resp.bulk(b"%d-%d" % (ms, us << 40 | rest)), change.fields])

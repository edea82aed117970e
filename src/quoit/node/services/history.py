"""Answers the questions from which a backup is made, on any node and for any shard.

    PASS  writes a mark (shard/intents.py), and answers when it is applied
    LOG   the applied entries after an index
    BASE  the shard's data at one index, part by part
    SEEK  the index from which LOG gives all entries after a moment

The node that leads the shard answers. Only its data surely match its state record: after a crash, the engine
of a follower may have newer records. A base stays on the node where it began, even if the leader changes.

If the leader no longer has the entries for LOG or SEEK, neither in its log nor in its history (node/past.py),
it asks the other nodes, one after the other. For a shard that has ended, the node that was asked does that.
GONE means that no connected node has them. A node that cannot answer SEEK alone puts its stretches of the log
behind its GONE, where older releases ignore them. The asking node joins those of all nodes.

For SEEK with 0, the other replicas may have older entries than the node that has answered. They are asked
all at once, and the oldest start that arrives within a second is the answer.

Questions may be lost, and whoever asks repeats them after TRYAGAIN. Once an answer has come too late, the
next parts from that node get more time. Otherwise a slow link would carry the same parts for ever.
"""

from collections.abc import Callable, Iterator
from functools import partial

import msgspec

from quoit.base import limits
from quoit.base.errors import Corruption
from quoit.base.seams import Clock
from quoit.base.slots import META_SHARD
from quoit.node.dispatcher import Dispatcher
from quoit.node.links import Links
from quoit.node.past import Finding, LogPart, Past, Start, Stretch, join
from quoit.node.service import Service, reader
from quoit.node.services.outboxes import Outboxes
from quoit.node.services.participant import Answered, run_step
from quoit.node.services.retention import Retention
from quoit.node.shards import Shards
from quoit.shard.batch import VERSIONS
from quoit.shard.chores import begin_chore
from quoit.shard.history_clock import HISTORY_LEVEL
from quoit.shard.intents import FORGET, mark, transactions_range
from quoit.shard.items import Item
from quoit.shard.replay import Position
from quoit.shard.replica import Replica
from quoit.wire import resp

__all__ = [
    "BASE",
    "LOG",
    "PASS",
    "SEEK",
    "BasePart",
    "Head",
    "History",
    "LogPart",
    "Question",
    "Start",
]

PASS, LOG, BASE, SEEK = range(4)

_PART_BYTES = 256 * 1024
"""A part ends with the record or entry that exceeds this size."""
_PART_RECORDS = 1000
_COPIES_MAX = 16
_READS_MAX = 256
"""How many questions may wait for old segments."""
_COPY_US = 60_000_000
"""A base ends if nobody asks for its next part in this time, because it keeps old files of the engine."""
_ANSWER_US = 3_000_000
_EXTRA_US = 12_000_000
"""How much longer a part of a log or base may take if it comes from a slow node."""
_SLOW_US = 60_000_000
"""A node counts as slow for so long after a late answer."""
_OLDER_US = 1_000_000
"""How long SEEK with 0 waits for older starts. The node that has asked gives up after _ANSWER_US."""
_BUFFERED_BYTES = 1024 * 1024
"""A scan first empties the engine's buffer, all at once. If that may have more, a base waits for a flush."""
_FLUSH_US = 1_000_000
"""How long it waits at most. On a full disk, there may be no flush."""

_NO_LEADER = b"-TRYAGAIN shard %d has no leader, or it did not answer\r\n"
_NO_LEVEL = b"-TRYAGAIN nodes may still run an older release; finish the upgrade first\r\n"
_TOO_MANY = b"-TRYAGAIN too many shards are being copied from this node\r\n"
_ENDED = b"-GONE shard %d was merged with another one\r\n"
_BUSY = b"-TRYAGAIN too many questions wait for the history of this node\r\n"
_MOVING = b"-TRYAGAIN entries of shard %d are on their way into the history\r\n"
_COMPACTED = b"-GONE these entries of shard %d are no longer kept\r\n"
_COPY_ENDED = b"-GONE this copy of shard %d has ended; begin another one\r\n"


class Head(msgspec.Struct, frozen=True, array_like=True):
    """How far a shard is, with `origin` and `seq` of its ShardState. This is the answer to PASS."""

    position: Position
    origin: int
    seq: int


class BasePart(msgspec.Struct, frozen=True, array_like=True):
    """The answer to BASE.

    records  (engine key, value) of records, pages, intents and decisions
    cursor   what to ask for next; None in the last part
    """

    head: Head
    records: list[tuple[bytes, bytes]]
    cursor: tuple[int, int, int] | None


class Question(msgspec.Struct, frozen=True, array_like=True):
    """kind    PASS, LOG, BASE or SEEK
    after   for LOG, the index of the last entry that is known. For SEEK, a moment, or 0 for the oldest one
    cursor  for all parts of a BASE but the first: (node, number of the copy, number of the part)
    takes   if set, the node answers from what it has itself, even if it does not lead. For SEEK, it must know
            of so many shards that this one has taken; -1 says that the shard has ended
    """

    kind: int
    shard: int
    after: int = 0
    cursor: tuple[int, int, int] | None = None
    takes: int | None = None


class Ask(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """A question for another node."""

    number: int
    question: Question


class Answer(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """The RESP reply to the `Ask` with this number."""

    number: int
    reply: bytes


Done = Callable[[bytes], None]

_read = reader(Ask | Answer)
_encode = msgspec.msgpack.Encoder().encode
_stretches = msgspec.msgpack.Decoder(list[Stretch]).decode


class Copy(msgspec.Struct):
    """A base that is being read.

    records  those that were not sent yet, as they were at `head`
    part     the number of the latest part; `reply` is that part, in case it is asked for again
    """

    head: Head
    records: Iterator[tuple[bytes, bytes]]
    ends_us: int = 0
    part: int = -1
    reply: bytes = b""


class History(Service):
    """See the module's docstring.

    asked     number -> (until when to wait, question, who gets the reply, asked node) for each open question
    copies    number -> base that is being read from this node
    flushing  number -> (until when to wait, shard, who gets the reply) for bases that wait for a flush
    reading   how many questions wait for old segments
    silent    the nodes that have not answered their latest question in time. A search asks them last
    slow      node -> until when it counts as slow
    run_aside  calls a function that reads files, and gives its result to another one. The driver replaces it,
              so that the first one runs in a thread
    _outboxes  the answers that wait for room in the queues to their peers
    """

    number = 24

    def __init__(
        self, clock: Clock, links: Links, shards: Shards, commands: Dispatcher, retention: Retention
    ) -> None:
        self.clock = clock
        self.links = links
        self.shards = shards
        self.commands = commands
        self.retention = retention
        self.reading = 0
        self.run_aside: Callable[[Callable[[], bytes], Done], None] = lambda read, done: done(
            read()
        )
        self.asked: dict[int, tuple[int, Question, Done, int]] = {}
        self.silent: set[int] = set()
        self.slow: dict[int, int] = {}
        self.copies: dict[int, Copy] = {}
        self.flushing: dict[int, tuple[int, int, Done]] = {}
        self._outboxes = Outboxes(links, self.number)
        self._last_number = links.guard.own.life
        for replica in shards.replicas.values():
            shards.disk.compaction.note_moment(replica)

    @property
    def is_kept(self) -> bool:
        """False for a store in memory, which writes without a log."""
        return not self.shards.disk.log.volatile

    def ask(self, question: Question, done: Done) -> None:
        """Call `done` once with the RESP reply, perhaps at once. The node needs a turn afterwards."""
        shard = question.shard
        if self.commands.level >= HISTORY_LEVEL:
            self.retention.want()
        node = question.cursor[0] if question.cursor else self.commands.leader_of(shard)
        if (
            not question.cursor
            and shard not in self.shards.serving
            and self.shards.has_ended(shard)
        ):
            if question.kind in (LOG, SEEK):
                self._search(question, -1, done)
            else:
                done(_ENDED % shard)
        else:
            self._ask_node(node, question, done)

    def _ask_node(self, node: int, question: Question, done: Done, until_us: int = 0) -> None:
        shard, links = question.shard, self.links
        if node == links.own or node in links.connected:
            number = self._next_number()
            until_us = until_us or self.clock.now_us() + _ANSWER_US
            self.asked[number] = (until_us, question, done, node)
            links.send(node, self.number, Ask(number, question))
        else:
            done((_COPY_ENDED if question.cursor else _NO_LEADER) % shard)

    def received(self, peer: int, payload: bytes, now_us: int) -> None:
        """See the messages."""
        message = _read(payload)
        if isinstance(message, Ask):
            question, done = message.question, partial(self._send, peer, message.number)
            if self._needs_proof(question):
                self.prove_lead(question.shard, partial(self._answer, question), done)
            else:
                self._answer(question, done)
            return
        asked = self.asked.pop(message.number, None)
        if asked is None or now_us >= asked[0]:
            self.slow[peer] = now_us + _SLOW_US
        if asked is not None:
            self.silent.discard(peer)
            asked[2](message.reply)

    def tick(self, now_us: int) -> None:
        for number, (until_us, question, done, node) in list(self.asked.items()):
            if now_us >= until_us + self._extra_us(node, question, now_us):
                del self.asked[number]
                self.silent.add(node)
                # Releases before that level ignore the question.
                is_early = self.commands.level < HISTORY_LEVEL
                done(_NO_LEVEL if is_early else _NO_LEADER % question.shard)
        for number, (until_us, _, _) in list(self.flushing.items()):
            if now_us >= until_us:
                self._begin_copy(number, now_us)
        for number, copy in list(self.copies.items()):
            if now_us >= copy.ends_us:
                del self.copies[number]
        self._outboxes.tick(now_us)

    @property
    def in_a_hurry(self) -> bool:
        """Whether answers wait for room."""
        return self._outboxes.are_waiting

    def _extra_us(self, node: int, question: Question, now_us: int) -> int:
        """How much longer than usual to wait for the node. A search does not, because it can ask others."""
        is_slow = now_us < self.slow.get(node, 0) and node in self.links.connected
        if not is_slow or question.kind not in (LOG, BASE) or question.takes is not None:
            return 0
        # Heartbeats wait behind the parts, so this node may know no leader meanwhile.
        is_replaced = self.commands.leader_of(question.shard) not in (0, node)
        return 0 if is_replaced and question.cursor is None else _EXTRA_US

    def _next_number(self) -> int:
        self._last_number += 1
        return self._last_number

    def _send(self, peer: int, number: int, reply: bytes) -> None:
        until_us = self.clock.now_us() + _ANSWER_US + _EXTRA_US
        self._outboxes.send(peer, Answer(number, reply), len(reply), until_us)

    def drained(self, peer: int) -> None:
        """Send the next answers that wait for the peer."""
        self._outboxes.drained(peer)

    # Answers

    def _needs_proof(self, question: Question) -> bool:
        """Whether the answer would be wrong if this node had been replaced as the leader. A mark is its own
        proof, and a shard that has given its slots away no longer changes."""
        replica = self.shards.serving.get(question.shard)
        if replica is None or replica.state.given is not None:
            return False
        return question.kind != PASS and question.cursor is None

    def prove_lead(self, shard: int, answer: Callable[[Done], None], done: Done) -> None:
        """Call `answer(done)` once it is proven that this node leads the shard, or else give `done` an error.
        A leader that was replaced without noticing lacks the end of the log."""
        replica = self.shards.serving.get(shard)
        refuse = partial(done, _NO_LEADER % shard)
        if replica is None:
            refuse()
        elif replica.core.lease_valid(self.clock.now_us()):
            answer(done)
        else:
            # The reply to a read without keys is the proof.
            origin = Answered(lambda reply: refuse() if reply[:1] == b"-" else answer(done), refuse)
            self.commands.run_here(replica, Item(origin, 0, VERSIONS, [b"WATCH"], 0, 2), reads=True)

    def _answer(self, question: Question, done: Done) -> None:
        shard = question.shard
        replica = self.shards.serving.get(shard)
        if question.cursor is not None:
            done(self._part(shard, *question.cursor[1:]))
        elif question.takes is not None:
            self._look(question, done)
        elif replica is None or shard == META_SHARD:
            done(_NO_LEADER % shard)
        elif self.commands.level < HISTORY_LEVEL:
            done(_NO_LEVEL)
        elif question.kind == LOG and question.after > replica.state.applied_index:
            done(_NO_LEADER % shard)  # A newer leader has applied more.
        elif question.kind in (LOG, SEEK):
            self._search(question, len(replica.state.taken), done)
        elif question.kind == BASE:
            self._prepare_copy(shard, done)
        elif replica.state.given is not None:
            done(_bulk(_head(replica)))
        else:
            marked, refused = partial(_marked, replica, done), partial(done, _NO_LEADER % shard)
            write = partial(run_step, self.commands, replica, FORGET, mark(shard), marked, refused)
            begin_chore(replica, write, refused)

    def _search(self, question: Question, takes: int, done: Done) -> None:
        """Look here, and then on the other nodes until one has the entries."""
        question = msgspec.structs.replace(question, takes=takes)
        if question.kind == SEEK and not question.after:
            done = partial(self._seek_older, question, done)
        failure = _COMPACTED % question.shard
        self._look(question, partial(self._searched, question, done, None, [], failure))

    def _searched(
        self,
        question: Question,
        done: Done,
        others: list[int] | None,
        stretches: list[Stretch],
        failure: bytes,
        reply: bytes,
    ) -> None:
        """One node has replied. `others` are the nodes that are left to ask, None if this is the first reply.
        `stretches` are those of the earlier replies. `failure` is the result if none has the entries."""
        if not reply.startswith(b"-"):
            done(reply)
            return
        if not reply.startswith(b"-GONE"):
            failure = reply
        elif attached := reply.partition(b"\r\n")[2]:
            stretches += _stretches(attached)
            if start := join(stretches, question.after, question.takes or 0):
                done(_bulk(start))
                return
        if others is None:
            replica = self.shards.replicas.get(question.shard)
            members = replica.core.members.everyone if replica is not None else ()
            # The last one is asked first. An observer may be far away or frozen.
            far = self.links.observers
            others = sorted(
                self.links.connected,
                key=lambda peer: (peer not in self.silent, peer not in far, peer in members, peer),
            )
        if others:
            answered = partial(self._searched, question, done, others, stretches, failure)
            self._ask_node(others.pop(), question, answered)
        else:
            done(failure)

    def _seek_older(self, question: Question, done: Done, first: bytes) -> None:
        """Give `done` the oldest start of any node. `first` is one node's reply to SEEK with 0."""
        replica = self.shards.serving.get(question.shard)
        peers = [
            peer
            for peer in sorted(self.links.connected)
            if replica is None or peer in replica.core.members.everyone
        ]
        if first.startswith(b"-") or _moment(first) <= 0 or not peers:
            done(first)
            return
        until_us, replies = self.clock.now_us() + _OLDER_US, [first]

        def collect(reply: bytes) -> None:
            replies.append(reply)
            if len(replies) > len(peers):
                done(min((one for one in replies if not one.startswith(b"-")), key=_moment))

        def probed(peer: int, reply: bytes) -> None:
            if reply.startswith(b"-"):
                collect(reply)
            else:
                self._ask_node(peer, question, collect, until_us)

        # A follower that lags may have older entries with a gap after them. It refuses this question.
        probe = msgspec.structs.replace(question, after=_moment(first) - 1)
        for peer in peers:
            self._ask_node(peer, probe, partial(probed, peer), until_us)

    def _look(self, question: Question, done: Done) -> None:
        """Answer LOG or SEEK from what this node has."""
        shard = question.shard
        if not self.is_kept or shard == META_SHARD:
            done(_COMPACTED % shard)
            return
        replica, leads = self.shards.replicas.get(shard), shard in self.shards.serving
        if replica is not None and question.kind == LOG:
            # Whoever knows of later entries must not take this node's log for complete.
            leads = leads and question.after <= replica.state.applied_index
        past = Past(shard, replica, leads, self.shards.disk)
        try:
            if question.kind == LOG:
                found = past.log_part(question.after, min(_PART_BYTES, limits.FRAME_BYTES_MAX // 4))
            else:
                found = past.start(question.after, question.takes or 0)
        except Corruption:
            # The entry was applied long ago, so only the history lacks it. That must not stop the node.
            found = None

        def reply(answer: Finding) -> bytes:
            if isinstance(answer, list):
                return _COMPACTED % shard + (_encode(answer) if answer else b"")
            return _COMPACTED % shard if answer is None else _bulk(answer)

        def finished(answer: bytes) -> None:
            self.reading -= 1
            done(answer)

        if not isinstance(found, LogPart) and self.shards.disk.is_giving_up(shard):
            done(_MOVING % shard)
        elif not callable(found):
            done(reply(found))
        elif self.reading >= _READS_MAX:
            done(_BUSY)
        else:
            self.reading += 1
            self.run_aside(lambda: reply(found()), finished)

    def _prepare_copy(self, shard: int, done: Done) -> None:
        if len(self.copies) + len(self.flushing) >= _COPIES_MAX:
            done(_TOO_MANY)
            return
        disk, number, now_us = self.shards.disk, self._next_number(), self.clock.now_us()
        self.flushing[number] = (now_us + _FLUSH_US, shard, done)
        if disk.compaction.logged_bytes > _BUFFERED_BYTES:
            disk.when_flushed(partial(self._begin_copy, number))
        else:
            self._begin_copy(number, now_us)

    def _begin_copy(self, number: int, now_us: int) -> None:
        if number not in self.flushing:
            return
        _, shard, done = self.flushing.pop(number)
        replica = self.shards.serving.get(shard)
        if replica is None:
            done(_NO_LEADER % shard)
            return
        scans = (replica.engine.scan(*transactions_range(shard)), replica.slot_records())
        self.copies[number] = Copy(_head(replica), (pair for scan in scans for pair in scan))
        done(self._part(shard, number, 0))

    def _part(self, shard: int, number: int, part: int) -> bytes:
        copy = self.copies.get(number)
        if copy is None or part not in (copy.part, copy.part + 1):
            return _COPY_ENDED % shard
        copy.ends_us = self.clock.now_us() + _COPY_US
        if part == copy.part:
            return copy.reply
        records, size = [], 0
        cursor: tuple[int, int, int] | None = (self.links.own, number, part + 1)
        for key, value in copy.records:
            records.append((key, value))
            size += len(key) + len(value)
            if size > _PART_BYTES or len(records) >= _PART_RECORDS:
                break
        else:
            cursor = None
            del self.copies[number]
        copy.part, copy.reply = part, _bulk(BasePart(copy.head, records, cursor))
        return copy.reply


def _moment(reply: bytes) -> int:
    return msgspec.msgpack.decode(reply[reply.index(b"\n") + 1 : -2], type=Start).moment


def _bulk(answer: msgspec.Struct) -> bytes:
    return resp.bulk(_encode(answer))


def _head(replica: Replica) -> Head:
    state = replica.state
    return Head(Position.of(replica.id, state), state.origin, state.seq)


def _marked(replica: Replica, done: Done, reply: bytes) -> None:
    if reply == resp.OK:
        done(_bulk(_head(replica)))
    else:
        done(b"-TRYAGAIN shard %d took no mark: %b" % (replica.id, reply[1:]))

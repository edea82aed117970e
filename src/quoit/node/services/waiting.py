"""Blocking commands, such as BLPOP: they wait until one of their keys has something for them.

    client's node                                     leader of the key's shard (wanted_keys.py)
    runs the command like any other ----------------> there is nothing: versions of its keys
    Want: tell me when these keys change -----------> notes it, or answers at once if a version has changed
                        <---------------------------- Ready: a committed write has changed a key
    runs the first command that waits for it -------> ...

So nothing about waiting is in the log, and a leader that is lost loses nothing: the node asks the next one.
All attempts are ordinary commands, which leaders recognize if they come again (shard/receipts.py).

Commands that take something wait in line for each key, in the order in which they came to this node. Only the
first one looks. There are several lines for a key if its type decides who gets something, and one for each
group of a stream. Between nodes, whoever asks first gets it. Readers of streams all look at once, and so
do the writers of a SQLite database, whose order the leader keeps (data/writers.py). If an element was taken
for a client that has gone meanwhile, it goes back (returning.py).

A command with keys in several shards is stuck while one of them has no leader. It keeps its place, but those
behind it that do not need all of these shards may pass it.

A line serves one command per commit. So a command whose time ends while the line is moving keeps its place a
little longer, because there may be enough for all.

If a client has repeated a command, earlier repetitions may still wait at other nodes. So when its time is
over, or at CLIENT UNBLOCK, the node *seals* it: null goes into the receipt, unless another attempt has taken
something. Until then, the node *probes* now and then: it looks for the receipt without running the command.

A first attempt probes, too, if later commands of its pipeline wait for it (left_pipelines.py).
"""

import heapq
from collections import deque
from collections.abc import Callable
from functools import cache
from itertools import islice, takewhile

from quoit.base.seams import Clock
from quoit.data.table import decode_nothing, is_nothing
from quoit.node.dispatcher import REFUSALS, UNKNOWN, Dispatcher
from quoit.node.links import Links
from quoit.node.numbering import TOO_OLD, Counted, Forwards
from quoit.node.parking import FOLLOW
from quoit.node.service import Service, reader
from quoit.node.services.freshness import Freshness
from quoit.node.services.left_pipelines import UNPROVEN, LeftPipelines
from quoit.node.services.line_pacing import LinePacing
from quoit.node.services.returning import RETURNABLE, Return, Returns, finds_nothing
from quoit.node.services.steady_slots import SteadySlots
from quoit.node.services.waits import ALL, Line, Lines, Wait
from quoit.node.services.wanted_keys import (
    NO_VERSION,
    REPEAT_US,
    Ready,
    Want,
    WantedKeys,
    in_frames,
)
from quoit.node.session import FIRST_WAITING, NO_LIMIT, Pipeline, Session
from quoit.node.shards import Shards
from quoit.shard.batch import MOVING
from quoit.shard.forgetting import FORGET_MS
from quoit.shard.holders import HOLDERS_LEVEL, attempt_number
from quoit.shard.items import Item
from quoit.shard.receipts import LEVEL, OVERTAKEN
from quoit.wire import resp

__all__ = ["Waiting"]

_LOOK_US = 200_000
"""How often to look for leaders that have changed."""
_GUESS_US = 1_000_000
"""How often a command looks by itself if the versions of its keys are not known. That is so after an
error, or if an older release has run it on several shards."""
_STUCK_US = 1_000_000
"""A command is stuck if no leader has run it for so long. An ordinary election takes less time."""
_GRACE_US = 200_000
"""How long an attempt may go on undisturbed although the command's time is over. Afterwards it is not sent
to another leader, and a transaction over several shards does not begin again."""
_OVERTIME_US = 1_000_000
"""How long a command may stay in a moving line after its time is over, and how long sealing may take."""
_RECEIPT_US = FORGET_MS * 250
"""How often a command that probes looks for its receipt, which lives much longer."""
_RECEIPTS_MAX = 20
"""How many commands do so at once, unless they would then fall behind."""
_ENDED_MAX = 100
"""How many waits that have ended may be in the heap, besides as many as there are."""
_UNASKED = -1
"""Stands for the leader in the place of a line that has to ask again."""
_REFUSALS = (b"-BUSY ", b"-CLUSTERDOWN")
"""What nodes answer if they have not run a command, but could later."""
_NULLS = (resp.NULL2, resp.NULL3, resp.NULL_ARRAY2)
_ENDED_BY_TYPE = (*MOVING, "XREADGROUP")
"""These commands end if a key gets another type. The others wait on."""


_read = reader(Want | Ready)


class Waiting(Service):
    """of      session -> its blocking command
    lines   the commands that wait for each key
    wanted  the keys of this node's shards for which nodes wait
    returns  the elements that go back
    due     (deadline, count, session, number of its wait): a heap, also of waits that have ended. It does
            not hold the waits, because no limit would count their arguments
    _left   stops the pipelines that their clients may have repeated elsewhere
    _awake  the lines whose next commands have to look
    _gone   the sessions that are not closed yet, but whose clients will read no more replies
    _repeated  the waits that may need probes, in the order in which their latest attempts have ended
    _pacing    decides which lines may ask their leaders again now
    _look_us   when to look at the lines and to probe again; _looked_us: when that was last done
    """

    number = 17

    def __init__(
        self, clock: Clock, links: Links, shards: Shards, commands: Dispatcher, freshness: Freshness
    ) -> None:
        self.clock = clock
        self.links = links
        self.shards = shards
        self.commands = commands
        self.of: dict[Session, Wait] = {}
        self.lines = Lines()
        self.wanted = WantedKeys(links, shards, self.number)
        self.due: list[tuple[int, int, Session, int]] = []
        self.returns = Returns(commands, SteadySlots(shards, freshness), shards.trace)
        self._left = LeftPipelines(self)
        self._awake: deque[Line] = deque()
        self._gone: dict[Session, None] = {}
        self._repeated: dict[Wait, None] = {}
        self._pacing = LinePacing(links, commands, self._shards_of)
        self._count = 0
        self._next_pipeline = FIRST_WAITING
        self._idle: list[Pipeline] = []
        self._look_us = self._looked_us = 0
        commands.block = self.begin
        commands.blocking = self.of
        commands.woken = self.wanted.woken
        commands.left = self.end

    # The life of a blocking command

    def begin(self, shard: int, item: Item) -> None:
        """Run an item with the spec BLOCKED."""
        self._count += 1
        wait = Wait(self, self._count, shard, item, self.take_pipeline())
        self.commands.set_aside(item)
        self.of[item.origin] = wait
        if wait.deadline_us:
            self._end_at(wait.deadline_us, wait)
        once = item.once
        if (
            once is not None
            and wait.spec.name in RETURNABLE
            and self.commands.level >= HOLDERS_LEVEL
        ):
            random = self.commands.rng.randrange(0, 1 << 62)
            once.attempt = attempt_number(random, is_again=once.is_again)
        self._left.begin(wait)
        if self._left.is_unproven(wait):
            self._finish(wait, UNPROVEN)
            return
        # Those that came earlier must get something first. But nobody may know whether another key has
        # something, and a consumer has to exist before it waits. If the client has sent the command before,
        # that may have taken something. A command without keys has to get its error.
        if (
            wait.spec.group != "stream"
            and wait.kind != ALL
            and not (once is not None and once.is_again)
            and (keys := wait.keys)
            and all(wait.kind in self.lines.get(key, ()) for key in keys)
            and not item.origin.ended
        ):
            self.lines.join(wait)
            if wait.is_followed:
                wait.tried_us = self.clock.now_us()
                self._repeated[wait] = None
            for line in wait.lines:
                first = next(iter(line.waits), wait)
                if self._is_held_up(line) and self._shards_of(first) - self._shards_of(wait):
                    self._wake(line)
            if self._left.needs_proof(wait) and not wait.trying:
                # Earlier commands of its pipeline have waited, too.
                self._try(wait, probes=True)
        else:
            self._try_first(wait)

    def _try_first(self, wait: Wait) -> None:
        """Run a new command. It waits for a missing leader together with the rest of its client's pipeline,
        or else until its own time is over, if that is soon."""
        commands, item, now_us = self.commands, wait.item, self.clock.now_us()
        session = wait.owner.client = item.origin
        if wait.reads_pending:
            wait.owner.wait_us = session.wait_us
        # A repetition would get UNKNOWN, and the attempt of a reader of changes may last for hours.
        needs_full_time = wait.is_repeated or wait.spec is FOLLOW
        shards = [] if needs_full_time else sorted(self._shards_of(wait))
        missing = commands.leaders.first_unreachable(shards)
        ends_soon = now_us < wait.deadline_us <= now_us + commands.config.leader_wait_us
        if missing is not None and not ends_soon:
            until_us = commands.parking.latest_us(session)
            if item.parked_until_us:
                until_us = item.parked_until_us + session.delay_us
            if self._is_late(wait):
                wait.over = wait.null
            elif not wait.reads_pending:
                # The client's own limit does not include the time for which the command is told to wait.
                until_us += max(0, commands.config.leader_wait_us - session.wait_us)
            if until_us <= now_us or commands.leaders.is_hopeless(missing, until_us, now_us):
                commands.counters["refused"] += 1
                self.tried(wait, commands.leaders.refusal(missing))
                return
            wait.owner.wait_us = until_us - now_us
        self._try(wait)

    def _end_at(self, at_us: int, wait: Wait) -> None:
        self._count += 1
        heapq.heappush(self.due, (at_us, self._count, wait.item.origin, wait.number))

    def _find(self, session: Session, number: int) -> Wait | None:
        """The session's wait with this number, or None if that has ended."""
        wait = self.of.get(session)
        return wait if wait is not None and wait.number == number else None

    def take_pipeline(self) -> Pipeline:
        """A pipeline that nobody else uses."""
        if self._idle:
            pipeline = self._idle.pop()
        else:
            pipeline = Pipeline(self._next_pipeline)
            self._next_pipeline += 1
        # It may have been used before the cluster's level rose.
        if pipeline.numbering is None and self.commands.level >= LEVEL:
            name = self.commands.rng.randrange(0, 1 << 64).to_bytes(8, "big")
            pipeline.numbering = Forwards(name)
        return pipeline

    def return_pipeline(self, pipeline: Pipeline) -> None:
        """Keep a pipeline whose commands have their replies for later use."""
        self._idle.append(pipeline)

    def _shards_of(self, wait: Wait) -> set[int]:
        """The shards of the command's keys. They are kept, because each of its lines may ask for them."""
        router = self.commands.router
        if wait.routed != router.changes:
            wait.shards = set(router.shards_of(wait.item.db, wait.spec, wait.args))
            wait.routed = router.changes
        return wait.shards

    def _spans(self, wait: Wait) -> bool:
        return len(self._shards_of(wait)) > 1

    def _try(self, wait: Wait, *, probes: bool = False) -> None:
        """Run the command once, or only look for its receipt."""
        if wait.is_repeated and wait.has_waited and self._is_next_overdue(wait.item.origin):
            # The client will raise an error for the whole pipeline, so an element would be lost.
            self._finish(wait, TOO_OLD)
            return
        wait.trying, wait.probes, wait.woken = True, probes, False
        wait.attempts += 1
        self._repeated.pop(wait, None)
        item, spec, args = wait.item, wait.spec, wait.args
        wait.spans = self._spans(wait)
        wait.once = item.once or (self.returns.number(wait.owner) if spec.write else None)
        wait.tried_us = self.clock.now_us()
        wait.stuck_us = wait.stuck_us or wait.tried_us + _STUCK_US
        send = self.returns.probe if probes else self.returns.send
        send(Item(wait, 0, spec, args, item.db, item.proto, wait.once))

    def _is_next_overdue(self, session: Session) -> bool:
        """Whether the next numbered command behind the session's blocking one is too old to run."""
        once = next((item.once for _, _, item, _ in session.waiting if item.once), None)
        return once is not None and self.commands.parking.is_overdue(session, once)

    def tried(self, wait: Wait, reply: bytes) -> None:
        """An attempt has this reply."""
        self._left.tried(wait, reply)
        wait.trying = wait.is_paced = False
        wait.owner.client, wait.owner.wait_us = None, NO_LIMIT
        if wait.is_repeated or wait.is_followed:
            self._repeated[wait] = None
        probes, wait.probes = wait.probes, False
        wait.may_hold = probes and wait.is_repeated and reply == UNKNOWN
        # A first attempt has taken nothing. It only asks whether its client has left.
        goes_on = finds_nothing(reply) if wait.is_repeated else reply != OVERTAKEN
        if wait.may_hold or (probes and goes_on):
            self._go_on_after_probe(wait)
            return
        if reply == UNKNOWN and wait.spec.name == "XREAD":
            # It has changed nothing, although a transaction over several shards counts as a write.
            reply = self.commands.leaders.refusal(wait.shard)
        if not reply.startswith(_REFUSALS):
            wait.stuck_us = 0
        versions: list[int] = []
        if is_nothing(reply):
            nothing = decode_nothing(reply[1:])
            wait.null, wait.args = nothing.null, nothing.args or wait.args
            if wait.once is not None:
                # No attempt has taken anything so far, so there is no receipt that could be forgotten.
                wait.once.since_us = 0
            if nothing.is_lent or not wait.spans:
                versions = nothing.versions
        elif not (
            reply in _NULLS
            or (reply.startswith(_REFUSALS) and (wait.has_waited or wait.over is not None))
            # `leave` has cancelled the attempt, and the client should wait elsewhere.
            or (reply.startswith(_REFUSALS) and wait.close is not None)
            # It changes no data, and a writer that has got the lock learns so when it asks again.
            or (reply == UNKNOWN and wait.spec.name == "SQL.BEGIN")
            # Another client has written something else into the key since.
            or (
                reply.startswith(b"-WRONGTYPE")
                and wait.has_waited
                and wait.spec.name not in _ENDED_BY_TYPE
            )
        ):
            self._finish(wait, reply, took=reply[:1] != b"-")
            return
        if wait.close is not None:
            self._disconnect(wait, wait.close)
            return
        if reply in _NULLS and self._can_seal(wait):
            # This attempt or another one has sealed it.
            self._finish(wait, wait.over or wait.null)
            return
        if wait.over is not None or self._is_late(wait) or wait.item.origin.ended:
            self._end_empty(wait, wait.over or wait.null)
            return
        if reply.startswith(b"-WRONGTYPE") and wait.kind != ALL and len(wait.lines) > 1:
            self._step_aside(wait)
        self.lines.join(wait)
        for at, line in enumerate(wait.lines):
            earlier, line.version = line.version, versions[at] if versions else NO_VERSION
            is_same = earlier is None or earlier == line.version != NO_VERSION
            if line.kind == ALL and not (is_same or line.look_us):
                # What came in between is nothing for this command, but may be something for the others.
                line.look_us = self.clock.now_us() + _GUESS_US
        self._ask(wait.lines)
        if reply in _NULLS and wait.item.once is None and wait.once and wait.once.is_again:
            # This null comes from a receipt (shard/repeats.py), and something may have arrived since.
            self._try(wait)

    def _go_on_after_probe(self, wait: Wait) -> None:
        """A probe has found no reply. Do what had to wait for it."""
        wait.stuck_us = 0
        if wait.close is not None:
            self._disconnect(wait, wait.close)
        elif wait.over is not None:
            self._end_empty(wait, wait.over)
        elif wait.kind == ALL:
            # Its lines do not show what it has missed, because the others have asked again.
            if wait.woken:
                self._try(wait)
        else:
            for line in wait.lines:
                if line.version in (None, NO_VERSION):
                    self._wake(line)

    def _is_late(self, wait: Wait) -> bool:
        return 0 < wait.deadline_us <= self.clock.now_us()

    def _can_seal(self, wait: Wait) -> bool:
        return wait.is_repeated and self.commands.level >= HOLDERS_LEVEL

    def _end_empty(self, wait: Wait, reply: bytes) -> None:
        """End a wait that has found nothing. Seal it first if a client is told that its time is over, or
        that it was unblocked."""
        item, session = wait.item, wait.item.origin
        is_told = (wait.unblocked or self._is_late(wait)) and not (session.closed or session.ended)
        if wait.seals or not (is_told and self._can_seal(wait)):
            self._finish(wait, reply)
            return
        wait.trying = wait.seals = True
        self._repeated.pop(wait, None)
        wait.over, wait.spans = reply, False
        wait.once, wait.tried_us = item.once, self.clock.now_us()
        wait.owner.given_up = wait.owner.may_finish = False
        self._end_at(wait.tried_us + _OVERTIME_US, wait)
        self.returns.seal(Item(wait, 0, wait.spec, wait.args, item.db, item.proto, item.once))
        # It takes nothing more, so the next ones need not wait for its receipt.
        self.lines.leave(wait)
        for line in wait.lines:
            if line.kind != ALL and line.version is None:
                self._wake(line)

    def _step_aside(self, wait: Wait) -> None:
        """One of the command's keys has another type, so it may be unable to take from the others. From now
        on it looks whenever a key changes, and nobody waits behind it."""
        self.lines.leave(wait)
        left, wait.lines, wait.kind = wait.lines, [], ALL
        for line in left:
            if line.version is None:
                self._wake(line)

    def _finish(self, wait: Wait, reply: bytes, *, took: bool = False) -> None:
        """Answer the client, and let the next ones in its lines look if necessary."""
        session = wait.item.origin
        self.of.pop(session, None)
        self._left.finish(wait, reply)
        self._repeated.pop(wait, None)
        if len(self.due) > 2 * len(self.of) + _ENDED_MAX:
            self.due = [one for one in self.due if self._find(one[2], one[3]) is not None]
            heapq.heapify(self.due)
        self.lines.leave(wait)
        wait.owner.given_up = wait.owner.gives_back = wait.owner.may_finish = False
        can_return = wait.spec.name in RETURNABLE
        # A script may send its commands, end its input, and read the replies. Clients that count never do.
        if session.ended and (wait.has_waited or wait.item.once is not None):
            self.note_gone(session)
        if can_return and took and (session.closed or session in self._gone):
            self._give_back(wait, reply)
            reply = wait.null
        elif can_return and took and self._can_seal(wait) and self._is_next_overdue(session):
            # As in `_try`, but the time has run out during the attempt.
            self._give_back(wait, reply)
            reply = TOO_OLD
        elif can_return and reply == UNKNOWN and (way_back := self._return_of(wait)).can_repeat:
            # The client cannot ask again what this has taken, or may never do so.
            way_back.find_out()
        elif can_return and wait.may_hold and (way_back := self._return_of(wait)).can_repeat:
            way_back.probe()
        elif took or wait.seals or not (can_return and wait.keys and self._return_of(wait).fence()):
            self.return_pipeline(wait.owner)
        if session.ended and reply in _NULLS and isinstance(session.numbering, Counted):
            # The wait was cut short, and the client may repeat it. Later commands must not run before that.
            session.numbering.stop()
            session.note_cut_short(wait.item.ticket)
            reply = UNKNOWN
        self.commands.take_back()
        self.commands.answer(wait.shard, wait.item, reply)
        # The next ones may be about to get something, too, or the same error, or what a failed command has
        # left. But during an outage, an attempt could end their waits. If a key's version is known, its
        # leader reports changes. Waking that line could let its first command pass in another one.
        has_failed = reply[:1] == b"-" and not reply.startswith((*REFUSALS, UNKNOWN, b"-UNBLOCKED"))
        for line in wait.lines:
            is_due = line.version is None or ((took or has_failed) and line.version == NO_VERSION)
            if line.kind != ALL and is_due:
                self._wake(line)

    def note_gone(self, session: Session) -> None:
        """What the session's blocking commands take goes back, also for the later ones of its pipeline."""
        if not session.closed:
            self._gone[session] = None

    def has_waited(self, session: Session) -> bool:
        """Whether the session has a blocking command that is in line, or whose first attempt has lasted long
        while the client could still send. A reader of changes waits in its attempt (feed.py)."""
        wait = self.of.get(session)
        if wait is None:
            return False
        is_long = wait.follows or 0 < wait.stuck_us <= self.clock.now_us()
        return wait.has_waited or (is_long and not session.ended)

    def note_following(self, session: Session) -> None:
        """The session's reader of changes has found none, and waits in its attempt."""
        wait = self.of.get(session)
        if wait is not None:
            wait.follows = True

    def end_input(self, session: Session) -> None:
        """The client sends nothing more, so its wait ends. If it has waited, it has probably timed out, and
        an element that its attempt takes goes back."""
        if self.has_waited(session):
            self.note_gone(session)
        session.ended = True
        self.end(session)

    def dismiss(self, session: Session) -> None:
        """End the wait of a client that the node disconnects. An element that it has taken goes back."""
        self.give_up(session)
        self.end(session)

    def give_up(self, session: Session) -> None:
        """The client will get no more replies. The commands behind its blocking one must not run, because
        they would overtake it, and the client may send them again."""
        session.ended = True
        if session in self.of:
            session.given_up = True
        self.note_gone(session)

    def unblock(self, session: Session, reply: bytes) -> None:
        """CLIENT UNBLOCK: end the wait that the session has, with this reply or null."""
        wait = self.of[session]
        if not wait.seals:
            wait.unblocked = True
            self.end(session, reply)

    def end(self, session: Session, reply: bytes = b"", *, is_due: bool = False) -> None:
        """End the session's wait, if there is one, with this reply or null. `is_due`: its time is over."""
        if session.closed:
            self._gone.pop(session, None)
        wait = self.of.get(session)
        if wait is None:
            return
        if wait.trying:
            # The time-out must not replace the reply of an earlier end, such as CLIENT UNBLOCK.
            if wait.over is None or not is_due:
                wait.over = reply or wait.null
            # On far shards, every attempt may take longer than the command's time.
            wait.owner.may_finish = is_due and not wait.owner.given_up
            # It must not take anything later, when there is a leader again.
            wait.owner.given_up = True
            wait.owner.gives_back = session.closed and wait.spec.name in RETURNABLE
        else:
            self._end_empty(wait, reply or wait.null)

    def leave(self, session: Session, close: Callable[[], None]) -> bool:
        """The node stops. If the session waits, call `close`, so that the client waits elsewhere. If it is
        just getting something, it receives that instead. Returns whether it waits."""
        wait = self.of.get(session)
        if wait is None:
            return False
        if wait.trying:
            wait.close = close
            wait.owner.given_up, wait.owner.may_finish = True, False
        else:
            self._disconnect(wait, close)
        return True

    def note_stop(self) -> None:
        """The node has had its last turn. Warn of the elements that may be lost with it."""
        pops = [wait for wait in self.of.values() if wait.trying and wait.spec.name in RETURNABLE]
        # The probe of a first attempt only asks whether its client has left.
        pops = [wait for wait in pops if wait.is_repeated or not wait.probes]
        self.returns.note_stop([self._return_of(wait) for wait in pops if wait.keys])

    def _disconnect(self, wait: Wait, close: Callable[[], None]) -> None:
        """Close the client's connection, and end its wait. The transport may report the end much later, and
        no element may go to the client meanwhile."""
        session = wait.item.origin
        self.give_up(session)
        close()
        if self.of.get(session) is wait:
            self._finish(wait, b"")

    def _return_of(self, wait: Wait) -> Return:
        counted = wait.item.once is not None
        first_key = wait.keys[0][1] if counted else None
        db, proto = wait.item.db, wait.item.proto
        return Return(
            self.returns, wait.owner, db, proto, wait.args, wait.once, first_key, wait.tried_us
        )

    def _give_back(self, wait: Wait, reply: bytes) -> None:
        """Put back what was taken for a client that has gone."""
        self._return_of(wait).put_back(reply)

    def _wake(self, line: Line) -> None:
        """Something may be there: let the first command look, or all if they take nothing away."""
        self._awake.append(line)
        if len(self._awake) > 1:
            return  # An earlier call goes on with it, because each command may wake the next one.
        while self._awake:
            line = self._awake[0]
            if line.kind == ALL:
                line.version, line.look_us = None, 0
            for wait in line.lookers:
                wait.woken = True
                if not wait.trying:
                    self._try(wait)
            if line.kind != ALL and self._is_held_up(line):
                self._pass_stuck(line)
            self._awake.popleft()

    def _is_held_up(self, line: Line) -> bool:
        """Whether the first command of the line is stuck, and others wait behind it."""
        return len(line.waits) > 1 and next(iter(line.waits)).is_stuck(self.clock.now_us())

    def _pass_stuck(self, line: Line) -> None:
        """Let the first command look that does not need all shards of a stuck one before it."""
        now_us = self.clock.now_us()
        stuck: list[set[int]] = []
        for wait in list(line.waits):
            shards = self._shards_of(wait)
            if any(shards >= others for others in stuck):
                continue
            if not wait.trying:
                self._try(wait)
            if not wait.is_stuck(now_us):
                return
            stuck.append(shards)

    # Asking leaders

    def _ask(self, lines: list[Line]) -> None:
        """Have the leaders of the keys say when they change."""
        by_shard: dict[int, list[tuple[int, bytes, int]]] = {}
        now_us = self.clock.now_us()
        for line in lines:
            db, key = line.key
            shard = self.commands.router.shard(db, key)
            version = NO_VERSION if line.version is None else line.version
            by_shard.setdefault(shard, []).append((db, key, version))
            line.place, line.since_us = (shard, self.commands.leader_of(shard)), now_us
        for shard, keys in by_shard.items():
            leader = self.commands.leader_of(shard)
            if leader:
                for part in in_frames(keys):
                    self.links.send(leader, self.number, Want(shard, part))

    def connection(self, peer: int, connected: bool, now_us: int) -> None:
        """What this node has asked may be lost with a connection, and so may the answers."""
        self._ask_again(peer)
        if connected:
            self.links.send(peer, self.number, Ready([]))

    def drained(self, peer: int) -> None:
        """The next look at the lines may send further keys."""
        self._pacing.drained(peer)

    def _ask_again(self, peer: int) -> None:
        for lines in self.lines.values():
            for line in lines.values():
                if line.place[1] == peer:
                    line.place = (0, 0)
        self._look_us = 0

    def received(self, peer: int, payload: bytes, now_us: int) -> None:
        """Handle a message of a node."""
        message = _read(payload)
        if isinstance(message, Want):
            self.wanted.note(peer, message, now_us)
            return
        if not message.keys:
            self._ask_again(peer)
        for key in message.keys:
            for line in list(self.lines.get(key, {}).values()):
                if line.kind == ALL and line.version is None:
                    continue  # All of them are looking, and will ask again if they find nothing.
                line.version = None
                self._wake(line)

    def replica_changed(self, shard: int, now_us: int) -> None:
        """See Service."""
        self.wanted.replica_changed(shard, now_us)
        self.returns.slots.note(shard, now_us)

    # Time

    @property
    def in_a_hurry(self) -> bool:
        """Whether a command's time is over soon."""
        return bool(self.due) and self.due[0][0] < self.clock.now_us() + _LOOK_US

    @property
    def may_rest(self) -> bool:
        """Blocked commands must end on time."""
        return not (self.of or self.lines)

    def tick(self, now_us: int) -> None:
        """End the waits whose time is over, and ask leaders again."""
        while self.due and self.due[0][0] <= now_us:
            _, _, session, number = heapq.heappop(self.due)
            if (wait := self._find(session, number)) is not None:
                self._time_out(wait, now_us)
        if now_us < self._look_us:
            return
        self._look_us = now_us + _LOOK_US
        self.returns.resume(now_us, is_stopping=self.shards.stopping)
        # A busy node looks less often, but must still reach all commands before their proofs expire.
        probes_max = max(_RECEIPTS_MAX, len(self.of) * (now_us - self._looked_us) // _RECEIPT_US)
        self._looked_us = now_us
        self._left.look(now_us, probes_max)
        if self.lines:
            self._look_at_lines(now_us)
            self._look_for_receipts(now_us, probes_max)
        self.wanted.forget(now_us)

    def _time_out(self, wait: Wait, now_us: int) -> None:
        """The command's time is over. If there may be something for it, it may stay until its turn."""
        takes_turns = wait.kind != ALL
        if wait.trying and (takes_turns or wait.spans) and now_us < wait.tried_us + _GRACE_US:
            self._end_at(wait.tried_us + _GRACE_US, wait)
        elif (
            takes_turns
            and not wait.trying
            and now_us < wait.deadline_us + _OVERTIME_US
            and any(line.is_moving(now_us) for line in wait.lines)
        ):
            self._end_at(now_us + 1, wait)
        else:
            self.end(wait.item.origin, is_due=True)

    def _look_for_receipts(self, now_us: int, probes_max: int) -> None:
        """Probe for the commands that have not looked for long. An earlier attempt may have taken
        something for a broken connection, and its receipt could be forgotten before their turn comes."""
        if self.commands.level < HOLDERS_LEVEL:
            return
        leaders = self.commands.leaders
        due = (
            wait
            for wait in takewhile(lambda one: one.tried_us + _RECEIPT_US <= now_us, self._repeated)
            if leaders.first_unreachable(self._shards_of(wait)) is None
        )
        for wait in list(islice(due, probes_max)):
            # An attempt that is refused at once can wake or end the others.
            if not wait.trying and self.of.get(wait.item.origin) is wait:
                self._try(wait, probes=True)

    def _look_at_lines(self, now_us: int) -> None:
        """Ask again about the keys whose leaders have changed, or were asked long ago."""
        again, held_up, later = [], [], []
        router, leader_of = self.commands.router, cache(self.commands.leader_of)
        for lines in self.lines.values():
            for line in lines.values():
                if line.version is None:
                    # A command looks at this moment.
                    is_due = line.kind != ALL and now_us - line.since_us >= _GUESS_US
                    if is_due and self._is_held_up(line):
                        line.since_us = now_us
                        held_up.append(line)
                    continue
                shard, leader = line.place
                if not leader or line.routed != router.changes:
                    shard, line.routed = router.shard(*line.key), router.changes
                if line.place != (shard, leader_of(shard)) or 0 < line.look_us <= now_us:
                    # Some commands of the line may have looked earlier than others.
                    line.version = NO_VERSION
                    line.place = (shard, _UNASKED)
                    if leader_of(shard) or not any(map(self._spans, line.waits)):
                        again.append(line)
                    else:
                        # This node may be cut off, and not yet miss the leaders of the other shards. An
                        # attempt would go to one of them, and its unknown outcome would end the wait.
                        later.append(line)
                else:
                    repeat_us = REPEAT_US if line.version != NO_VERSION else _GUESS_US
                    if now_us - line.since_us >= repeat_us:
                        again.append(line)
        again = self._pacing.choose(again, self.of.values())
        self._ask(again + later)
        for line in again:
            if line.version == NO_VERSION:
                self._wake(line)
        for line in held_up:
            self._wake(line)

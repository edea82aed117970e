"""Puts back the elements that blocking commands have taken for clients that will never get them.

Nobody waits for the reply to these commands, so nobody else would repeat them. If the outcome of a pop is
unknown, the node first seals it (waiting.py), which returns its reply if it has run. If the client may still
want an element under that number, the node sends the pop itself again instead. Then it pushes what the pop
has taken. It repeats each of these commands until a leader answers. The receipts make them count once.

A client that counts its commands may have got the element through another node. So the push has the number of
the pop, whose receipt says who else has the element (shard/holders.py). Below level 9, only the leader of
that time knows this, so nothing is repeated for such a client.

A copy of such a client's first attempt may still be on its way to a former leader when the wait ends. So the
node *fences* it: it probes as if the client had repeated the pop. That finds the element, or leaves a void
receipt, which stops the copy but none of the client's repetitions. For the copies of repetitions, and of pops
in the middle of a pipeline, the node probes only when their late replies arrive (node/late_copies.py).

If the receipt is in another shard, the push is a transaction over both, which fails if a key is too large to
be lent. Then one command releases the element in the receipt, and an ordinary push follows if that succeeds.
Elements that may be too much for one write are released in the same way, and go back in several pushes.

How long a command may be repeated depends on what a forgotten receipt would do:

- A seal takes nothing, so it is safe at any time.
- A push with the node's own number that was refused has not run. It begins anew, under a new number.
- A push whose outcome is unknown could run twice. Under a client's number, a merge could bring back an old
  copy of the receipt, which lacks a holder. These commands end while their receipts surely live.
- A pop under a client's number outlasts that time if its shard has not split or merged (steady_slots.py).
  It then only probes, because its write may take effect long after its client has given up.

A return is *late* once its command has failed for 30 seconds. It then makes longer pauses, and releases its
element, so that the push no longer depends on the client's receipt.
"""

from collections import Counter, deque

from msgspec.structs import replace

from quoit.base import limits
from quoit.base.seams import Trace
from quoit.data.errors import TOO_MUCH_LENT
from quoit.data.table import COMMANDS, is_nothing, keys_of
from quoit.node.dispatcher import REFUSALS, UNKNOWN, Dispatcher
from quoit.node.large_pops import Pop
from quoit.node.search import TOO_LATE
from quoit.node.services.coordinator import NOT_STORED
from quoit.node.services.pushes import WORD_BYTES, in_parts, push_for
from quoit.node.services.steady_slots import SteadySlots
from quoit.node.session import Pipeline
from quoit.node.watching import NEVER
from quoit.shard.batch import EXEC, SPANNING, Transaction
from quoit.shard.forgetting import FORGET_MS
from quoit.shard.holders import HOLDERS_LEVEL, attempt_number
from quoit.shard.items import Item, Origin
from quoit.shard.receipt_format import TOO_LARGE
from quoit.shard.receipts import FIRST_PLACE, OVERTAKEN, POPPED_BYTES_MAX, UNCHANGED, Once
from quoit.wire import resp

__all__ = ["RETURNABLE", "Return", "Returns", "finds_nothing"]

RETURNABLE = ("BLPOP", "BRPOP", "BLMPOP", "BZPOPMIN", "BZPOPMAX", "BZMPOP")
"""What these have taken can be put back. It is safe in another list or in a group after the others."""
_PATIENCE_US = FORGET_MS * 1000 * 2 // 3
"""How long a command that needs its receipt is repeated. Clients have the same limit (node/numbering.py)."""
_LATE_US = FORGET_MS * 250
"""Each command is repeated for at least this time, and without long pauses."""
_PAUSE_US = 5_000_000
"""The pause between the attempts of a late return whose push is refused."""
_FIRST_PAUSE_US = 100_000
"""An overdue pop begins with this pause after an outage, because its client may soon replace the receipt."""
_SEAL_PAUSE_US_MAX = FORGET_MS * 750
"""The longest pause of a seal whose replies do not get through. A leader that cannot commit looks the same,
and keeps the receipt for only FORGET_MS once it can."""
_TOO_LARGE = resp.error(TOO_MUCH_LENT)
_CONTRACT_ERRORS = (TOO_LATE, NOT_STORED, _TOO_LARGE)
"""The replies to a push whose contract cannot use its keys now."""


class Returns:
    """The elements that are on their way back from one node.

    paused  the returns whose latest command has failed, each with the time from which `resume` repeats it
    late    the late returns, paused or not, with their sizes in bytes
    _overdue  the late pops that outlast their time. Most have taken nothing, so they give way to the others
    _line   the late pushes that their contracts have failed. Each attempt may lock a whole database, so they
            take turns. `_trying` is the one under way, and the next does not begin before `_turn_us`
    _sent   the returns whose commands have no replies yet
    _given_up  (database, step, reason) -> how many returns were given up since the latest warning
    """

    def __init__(self, commands: Dispatcher, slots: SteadySlots, trace: Trace) -> None:
        self.commands = commands
        self.slots = slots
        self._trace = trace
        self.paused: list[tuple[Return, int]] = []
        self.late: dict[Return, int] = {}
        self._overdue: dict[Return, None] = {}
        self._line: deque[Return] = deque()
        self._trying: Return | None = None
        self._turn_us = 0
        self._sent: dict[Return, None] = {}
        self._given_up: Counter[tuple[int, str, str]] = Counter()

    def number(self, pipeline: Pipeline) -> Once | None:
        """What makes the pipeline's next write recognizable; None if the cluster's level is too low. The node
        needs this even while it leads the shard, because it may lose the leadership before the commit.

        The number comes from the forwarder, which numbers the same pipeline's reads of several shards."""
        numbering = pipeline.numbering
        return numbering.forwarded(self.commands.forwarder.take_id()) if numbering else None

    def send(self, item: Item) -> None:
        """Run a command, as a transaction if its keys are in several shards."""
        shards = self.commands.router.shards_of(item.db, item.spec, item.args)
        if len(shards) > 1:
            commands = [(item.db, item.spec, item.args)]
            item = item.becomes(SPANNING, Transaction({}, commands, alone=True))
        self.commands.dispatch(shards[0], item, False)

    def seal(self, item: Item) -> None:
        """Answer a blocking command from its receipt. Without one, store null, so that it never runs."""
        # A transaction whose WATCH fails answers null, and its receipt is in the shard of its first key.
        db, key = item.db, keys_of(item.spec, item.args)[0]
        seal = Transaction({(db, key): NEVER}, [(db, COMMANDS[b"EXISTS"], [b"EXISTS", key])])
        self.commands.dispatch(self.commands.router.shard(db, key), item.becomes(EXEC, seal), False)

    def probe(self, item: Item) -> None:
        """Answer a blocking command from its receipt. If there is no receipt, the reply is empty or
        WRONGTYPE, and the command can still run later. This needs level 9."""
        # This read never finds an entry. Leaders look for its receipt only if it runs in a batch.
        key = keys_of(item.spec, item.args)[0]
        read = item.becomes(COMMANDS[b"XREAD"], [b"XREAD", b"BLOCK", b"0", b"STREAMS", key, b"$"])
        # The time that it waits for a leader must not count for the command.
        read.once = item.once and replace(item.once, since_us=0)
        if read.once is not None and not (read.once.is_again or read.once.attempt):
            # If the node sends it again without a number, it leaves a void receipt, which stops the command.
            read.once.attempt = attempt_number(0, is_again=False)
        self.commands.dispatch(self.commands.router.shard(item.db, key), read, True)

    def pause(self, one: "Return", due_us: int = 0) -> None:
        """Keep a return until `resume`. It counts as pending, so that a node that stops waits for it."""
        self.paused.append((one, due_us))
        self.commands.pending += 1

    def line_up(self, one: "Return", now_us: int) -> None:
        """Like `pause`, for a late push that its contract has failed. The whole line pauses."""
        self._line.append(one)
        self._turn_us = now_us + _LATE_US
        self.commands.pending += 1

    def admit_late(self, one: "Return", size: int, *, is_overdue: bool) -> bool:
        """Count a return as late until `forget`. False if there is no room for it. An overdue pop that loses
        its room ends when it next fails, unless there is room again by then."""
        room = limits.LATE_RETURN_BYTES_MAX - sum(self.late.values())
        while len(self.late) >= limits.LATE_RETURNS_MAX or size > room:
            if is_overdue or not self._overdue:
                return False
            # The pops from the start of an outage are the most likely to have taken something.
            newest = max(self._overdue, key=lambda other: other.sent_us)
            del self._overdue[newest]
            room += self.late.pop(newest)
        self.late[one] = size
        if is_overdue:
            self._overdue[one] = None
        return True

    def note_sent(self, one: "Return") -> None:
        """The return waits for a reply until `forget`."""
        self._sent[one] = None

    def forget(self, one: "Return") -> None:
        """The return has got a reply, or has ended."""
        self._sent.pop(one, None)
        self.late.pop(one, None)
        self._overdue.pop(one, None)
        if one is self._trying:
            self._trying = None

    def give_up(self, one: "Return", reason: str) -> None:
        """Count a return for the next warning. An outage can end thousands at once."""
        self.forget(one)
        self._given_up[one.db, one.step, reason] += 1

    def note_stop(self, unanswered: list["Return"]) -> None:
        """Warn of the returns that are left after the node's last turn, and of the `unanswered` pops."""
        for one in (*unanswered, *self._sent, *self._line, *(one for one, _ in self.paused)):
            self.give_up(one, "the node stops")
        self._warn()

    def _warn(self) -> None:
        for (db, step, reason), count in self._given_up.items():
            self._trace("pop_not_returned", db=db, step=step, reason=reason, count=count)
        self._given_up.clear()

    def resume(self, now_us: int, *, is_stopping: bool) -> None:
        """Repeat the commands whose pauses are over, or all if the node is about to stop."""
        paused, self.paused = self.paused, []
        while self._line and (is_stopping or (self._trying is None and self._turn_us <= now_us)):
            self._trying = self._line.popleft()
            paused.append((self._trying, now_us))
        self.commands.pending -= len(paused)
        for one, due_us in paused:
            if is_stopping or due_us <= now_us:
                one.repeat()
            else:
                self.pause(one, due_us)
        self._warn()


class Return(Origin):
    """One element, or those of one command, on the way back. It keeps the pipeline of the blocking command.

    db, args   the command under way: first the pop, then the push
    proto      the client's version of RESP, because it may get the pop's reply from the receipt
    once       its number, or None. A paused push has none if no attempt can have run
    first_key  if the client has numbered the pop: its first key, in whose shard the receipt is
    sent_us    when the node last tried the pop for its client
    until_us   until when the command's receipt surely lives for long enough
    failed_us  when the command failed first, or None
    pause_us   its next pause as a seal or an overdue pop whose replies do not get through
    probes     whether it probes instead of sending the pop
    releases   whether the push waits until the element is released in the receipt
    later      the pushes that follow this one, if the elements go back in parts
    earlier    collects the late reply to the pop, in case that is too large for the receipt; or None
    """

    __slots__ = (
        "_owner", "args", "db", "earlier", "failed_us", "first_key", "later", "once", "pause_us", "probes",
        "proto", "releases", "returns", "sent_us", "until_us",
    )  # fmt: skip

    def __init__(
        self,
        returns: Returns,
        owner: Pipeline,
        db: int,
        proto: int,
        pop: list[bytes],
        once: Once | None,
        first_key: bytes | None,
        sent_us: int,
    ) -> None:
        self.returns = returns
        self._owner = owner
        self.db = db
        self.proto = proto
        self.args = pop
        self.once = once
        self.first_key = first_key
        self.sent_us = sent_us
        self.until_us = sent_us + _PATIENCE_US
        self.failed_us: int | None = None
        self.pause_us = _LATE_US if first_key is None else _FIRST_PAUSE_US
        self.probes = self.releases = False
        self.later: list[list[bytes]] = []
        self.earlier: Pop | None = None

    @property
    def owner(self) -> Pipeline:
        """See Origin."""
        return self._owner

    @property
    def can_repeat(self) -> bool:
        """Whether every leader would recognize the command."""
        return self.once is not None and (self.first_key is None or self.once.attempt != 0)

    @property
    def step(self) -> str:
        """What the log calls the command under way."""
        return "pop" if self._pops else "push"

    def find_out(self) -> None:
        """Learn what the pop has taken, and put that back."""
        if self.once is not None:
            self.earlier = self.returns.commands.forwarder.large_pops.failed.get(self.once)
        self.returns.pause(self)

    def fence(self) -> bool:
        """The pop has ended without an element. Stop its delayed copies, or watch for their replies, and put
        back what one has taken. Returns whether there may be such copies."""
        once = self.once
        if once is None or not once.attempt:
            return False
        # After a fence's receipt, an earlier pop of the pipeline that has found nothing could not run again.
        is_first = once.is_blocking or once.place.endswith(FIRST_PLACE)
        if once.attempt % 2 or not (once.is_again and is_first):
            return self.returns.commands.forwarder.late.watch(once, self.probe)
        self.once = replace(once, attempt=once.attempt + 1)
        self.probe()
        return True

    def probe(self) -> None:
        """Put back what the pop's receipt has for this attempt, without running the pop."""
        self.probes = True
        self.failed_us = None
        self.until_us = max(self.until_us, self.returns.commands.clock.now_us() + _LATE_US)
        self.repeat()

    def put_back(self, reply: bytes) -> None:
        """Put back what the pop has taken according to its reply. If the client has numbered the pop, the
        leader refuses this while somebody else has the element, too."""
        self.earlier = None
        try:
            self.args = push_for(self.args, reply)
        except ValueError:
            return  # The client has reused the number of another command, and got that one's reply.
        if self.first_key is None or self.can_repeat:
            self.args, *self.later = in_parts(self.args)
            self.releases = bool(self.later) and self.first_key is not None
        self.failed_us = None
        self._begin_push()

    def _begin_push(self) -> None:
        once, now_us = self.once, self.returns.commands.clock.now_us()
        if once is None or self.first_key is None:
            self.once = self.returns.number(self._owner)
            self.until_us = now_us + _PATIENCE_US
        else:
            self.once = Once(once.place, once.number, gives_back=True, attempt=once.attempt)
            self.once.is_kept = self.releases
            self.until_us = max(self.until_us, now_us + _LATE_US)
        self._send()

    def repeat(self) -> None:
        """Send the command again, unless it is too old for that."""
        if self.once is None:
            self._begin_push()
        elif self._is_late and self._seals and not self._seals_at_leader:
            # It would only be parked, which costs time in every turn.
            self.deliver(0, UNKNOWN)
        elif self._seals or self.returns.commands.clock.now_us() < self.until_us:
            self.once = replace(self.once, is_kept=self.releases, is_again=True, since_us=0)
            self._send()
        else:
            self._go_on_overdue()

    def _go_on_overdue(self) -> None:
        """Give up a command whose time is over, unless it is a pop whose receipt can have no old copy."""
        now_us, proven_us = self.returns.commands.clock.now_us(), None
        if self._pops and self.first_key is not None:
            # The client's earlier attempts may have written the receipt.
            since_us = self.sent_us - FORGET_MS * 1000
            proven_us = self.returns.slots.proven_us(self.db, self.first_key, since_us, now_us)
        if proven_us is None:
            self.returns.give_up(self, "it is too old to be repeated")
        elif now_us < proven_us + _PATIENCE_US:
            self.until_us, self.probes = proven_us + _PATIENCE_US, True
            self.repeat()
        else:
            self.returns.forget(self)
            self._try_later(UNKNOWN, awaits_proof=True)

    def _try_later(self, reply: bytes, *, awaits_proof: bool = False) -> None:
        """Pause after a failed attempt, or give up if the return exceeds a limit."""
        # The dispatcher turns the refusal of a repetition into UNKNOWN.
        if self.first_key is None and not self._pops and reply != UNKNOWN:
            self.once = None
        due_us = now_us = self.returns.commands.clock.now_us()
        if self.failed_us is None:
            self.failed_us = now_us
        if self._is_late:
            size = sum(len(word) + WORD_BYTES for args in (self.args, *self.later) for word in args)
            if self.earlier is not None and len(self.earlier.reply) > POPPED_BYTES_MAX:
                size += len(self.earlier.reply)
            else:
                # A reply that the receipt can keep must not use up the room of late returns.
                self.earlier = None
            is_over = now_us >= self.failed_us + limits.RETURN_US_MAX
            is_counted_pop = self.first_key is not None and self._pops
            is_overdue = is_counted_pop and now_us >= self.sent_us + _PATIENCE_US
            if is_over or not self.returns.admit_late(self, size, is_overdue=is_overdue):
                reason = "it has failed for a day" if is_over else "too many are waiting"
                self.returns.give_up(self, reason)
                return
            if self.first_key is not None and is_overdue:
                if self.returns.slots.is_waiting(self.db, self.first_key):
                    self.pause_us = _FIRST_PAUSE_US
                due_us += _FIRST_PAUSE_US if awaits_proof else self._longer_pause_us()
            elif self.first_key is not None:
                # Its time is short, so it makes no long pauses.
                self.releases = not self._pops
            elif reply in _CONTRACT_ERRORS:
                self.returns.line_up(self, now_us)
                return
            elif now_us >= self.until_us and self._seals_at_leader:
                due_us += self._longer_pause_us()
            elif reply != UNKNOWN:
                due_us += _PAUSE_US
        self.returns.pause(self, due_us)

    def _longer_pause_us(self) -> int:
        """The pause of a pop whose replies do not get through. Each attempt may fill a slow link."""
        pause_us, self.pause_us = self.pause_us, min(2 * self.pause_us, _SEAL_PAUSE_US_MAX)
        return pause_us

    def _send(self) -> None:
        self.returns.note_sent(self)
        db, args, first_key = self.db, self.args, self.first_key
        item = Item(self, 0, COMMANDS[args[0].upper()], args, db, self.proto, self.once)
        if self._seals:
            self.returns.seal(item)
            return
        if self.probes and self._pops:
            self.returns.probe(item)
            return
        if first_key is None or self._pops or (first_key == args[1] and not self.releases):
            self.returns.send(item)
            return
        # The transaction goes to the shard with the receipt, even if the keys are separated meanwhile.
        commands = self.returns.commands
        parts = [(db, COMMANDS[b"EXISTS"], [b"EXISTS", first_key])]
        if not self.releases:
            parts.append((db, item.spec, args))
        shards = commands.router.transaction({}, parts)
        item = item.becomes(SPANNING if len(shards) > 1 else EXEC, Transaction({}, parts))
        commands.dispatch(shards[0], item, False)

    @property
    def _pops(self) -> bool:
        return self.args[0].upper().decode() in RETURNABLE

    @property
    def _seals(self) -> bool:
        return (
            self.first_key is None and self._pops and self.returns.commands.level >= HOLDERS_LEVEL
        )

    @property
    def _seals_at_leader(self) -> bool:
        """Whether the command is a seal, and its shard has a leader to send it to."""
        commands = self.returns.commands
        key = keys_of(COMMANDS[self.args[0].upper()], self.args)[0]
        shard = commands.router.shard(self.db, key)
        return self._seals and commands.leaders.first_unreachable([shard]) is None

    @property
    def _is_late(self) -> bool:
        now_us = self.returns.commands.clock.now_us()
        return self.failed_us is not None and now_us >= self.failed_us + _LATE_US

    @property
    def _is_transaction(self) -> bool:
        """Whether it pushes to another key than the one with the receipt."""
        return not self._pops and self.first_key not in (None, self.args[1])

    def deliver(self, ticket: int, reply: bytes) -> None:
        """See Origin."""
        self.returns.forget(self)
        if self.first_key is not None and not self.can_repeat:
            self._note_final(reply)
            return
        if reply == TOO_LARGE and self.earlier is not None:
            reply = UNKNOWN if self.earlier.may_arrive else self.earlier.reply
        if reply.startswith(REFUSALS) or (reply == UNKNOWN and self.can_repeat):
            self._try_later(reply)
        elif self._pops and reply[:1] == b"*" and reply[1:2] != b"-":
            self.put_back(reply)
        elif self._pops and finds_nothing(reply):
            self.fence()
        elif reply == _TOO_LARGE and self._is_transaction and not self.releases:
            self.releases = True
            self.repeat()
        elif reply in _CONTRACT_ERRORS and not self._pops:
            self._try_later(reply)
        elif self.releases and reply[:1] == b"*":
            self.first_key, self.releases = None, False
            if not self._is_late:
                self.failed_us = None
            self._begin_push()
        elif self.later and not self.releases:
            self._note_final(reply)
            self.args, self.failed_us = self.later.pop(0), None
            self._begin_push()
        else:
            self._note_final(reply)

    def _note_final(self, reply: bytes) -> None:
        """Warn if the last reply to a command is an error. Its text may quote data, so it is not logged."""
        # In a transaction, the push follows an EXISTS.
        if self._is_transaction and reply.startswith(b"*2\r\n:"):
            reply = reply.split(b"\r\n", 2)[2]
        # These two are usual if the client has the element, if it is back already, or if there was none.
        if reply[:1] == b"-" and reply not in (OVERTAKEN, UNCHANGED):
            self.returns.give_up(self, "the command got an error")


def finds_nothing(reply: bytes) -> bool:
    """Whether a probe or a pop with this reply has left its number free for another attempt."""
    return is_nothing(reply) or reply.startswith(b"-WRONGTYPE")

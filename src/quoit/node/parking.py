"""Keeps the commands that have to wait at their client's node, and releases them burst by burst.

A command waits here if its shard has no leader, if a leader has refused it, or if earlier commands of its
pipeline must be answered first (session.py).
"""

from operator import itemgetter
from typing import TYPE_CHECKING, Protocol

import msgspec

from quoit.base import limits
from quoit.base.words import shard_text
from quoit.data.scripts.cache import TURN_US
from quoit.data.table import COMMANDS, Spec
from quoit.node.fanout import MOVED, begins_script, holds_pipeline, leaderless
from quoit.node.numbering import TOO_OLD
from quoit.node.rerouting import flushes_scripts, is_gone, route_again
from quoit.node.router import Router
from quoit.node.session import NO_LIMIT, Pipeline, Session
from quoit.shard.batch import BLOCKED, EXEC, MOMENT, SPANNING
from quoit.shard.forgetting import FORGET_MS
from quoit.shard.items import Item, OldRead
from quoit.shard.receipts import Once

if TYPE_CHECKING:
    from quoit.node.dispatcher import Dispatcher

__all__ = ["ASIDE", "FOLLOW", "OldReads", "Parking", "starts_alone"]

FOLLOW = msgspec.structs.replace(COMMANDS[b"XREAD"], arity=4)
"""The `spec` of an attempt to read a stream of changes (services/feed.py)."""
ASIDE = Spec(name="ASIDE", arity=1, first_key=0)
"""The `spec` of a command that the gateway runs with a session of its own (Dispatcher.submit_aside)."""
_ALONE = (SPANNING, MOMENT, BLOCKED, FOLLOW, ASIDE)
"""These commands start only when all earlier ones of their pipeline are answered. Consecutive ASIDE
commands start together."""
_LISTED_KEYS_MAX = 1000
"""ASIDE commands that start together may list this many keys in all, because nothing delays their replies.
Each shard that they ask counts as a key, because the node refuses commands if too many parts wait."""
_AGAIN_US_MAX = FORGET_MS * 250
"""How long a command may wait until it is sent again. Its receipt lives much longer."""
_NO_ANSWER = b"-CLUSTERDOWN %b did not answer in time; nothing was changed, try again\r\n"
_GIVEN_UP = b"-CLUSTERDOWN this connection is ending; nothing was changed, try again\r\n"
_AFTER_DOUBT = (
    b"-CLUSTERDOWN an earlier command of this pipeline failed or may have run; this one did not\r\n"
)
_AFTER_DISK_FULL = (
    b"-DISKFULL an earlier command of this pipeline found a disk full; this one did not run\r\n"
)
"""Programs would take CLUSTERDOWN for an error that passes by itself."""


def starts_alone(router: Router, item: Item) -> bool:
    """Whether the item starts only when all earlier commands of its pipeline are answered."""
    if item.spec is EXEC:
        return flushes_scripts(router, item.args)
    return item.spec in _ALONE or begins_script(item)


def _deadline_us(owner: Pipeline, once: Once) -> int | None:
    """See Numbering. It does not hold for the further attempts of a blocking command that has begun."""
    if isinstance(owner, Session) and owner.numbering is not None:
        return owner.numbering.deadline_us(once)
    return None


def _join_writes(owner: Pipeline, shard: int, item: Item) -> bool:
    """Return whether the item has to join a batch even if it only reads. If so, the client's later reads will
    do the same, because the write that is the reason may get its reply first."""
    if not isinstance(owner, Session):
        return True
    if shard not in owner.unanswered:
        return False
    spec = item.spec
    if not spec.write and spec.first_key and spec is not FOLLOW and item.origin.direct:
        owner.joins_batch(shard, item.ticket)
    return True


def _refusal_behind(owner: Pipeline) -> bytes:
    """The reply to a command that must not run because of an earlier one."""
    is_full = owner.numbering is not None and owner.numbering.found_disk_full
    return _AFTER_DISK_FULL if is_full else _AFTER_DOUBT


class OldReads(Protocol):
    """Answers reads that accept old data. See services/old_reads.py."""

    def submit(
        self,
        session: Session,
        ticket: int,
        shard: int,
        spec: Spec,
        args: list[bytes],
        *,
        is_first: bool,
    ) -> bytes | OldRead | None:
        """The reply, or the item to go on with, or None if the read needs current data."""
        ...

    def changed(self, keys: list[bytes] | None) -> None:
        """Clients are told that these keys, or all, have changed."""
        ...

    def release(self, shard: int, item: OldRead) -> bytes | None:
        """The reply, or b"" if the read has to wait, or None if it goes to the leader."""
        ...


class Parking:
    """See the module's docstring.

    pipelines   those that have commands waiting here (a dict used as an ordered set)
    wants_turn  whether a read that accepts old data, or a command's next part, can go on after this turn
    _is_ending  whether `cut_pipelines` was called
    _last_tickets  pipeline -> the last of its commands that may begin, because the node stops
    """

    __slots__ = ("_commands", "_is_ending", "_last_tickets", "pipelines", "wants_turn")

    def __init__(self, commands: "Dispatcher") -> None:
        self._commands = commands
        self.pipelines: dict[Pipeline, None] = {}
        self.wants_turn = self._is_ending = False
        self._last_tickets: dict[Pipeline, int] = {}

    def cut_pipelines(self) -> None:
        """The node is about to end. Refuse the rest of each client's pipeline. Otherwise one of its commands
        would be under way at the end, and get no reply. A client that numbers its commands is exempt,
        because it can safely send them again."""
        self._is_ending = True

    def _last_ticket(self, owner: Pipeline) -> int:
        """The last command of the pipeline that may begin. Call this only at the start of a burst, because
        commands that are under way can come back, and then precede those that wait."""
        if not (self._is_ending and isinstance(owner, Session)) or owner.counts_commands:
            return NO_LIMIT
        ticket, _, item, _ = owner.waiting[0]
        # The first command may have run in part. If it is the only one, it goes on, too: many clients repeat
        # a single command when their connection ends, but pass an error on to their program.
        goes_on = item.has_begun or not item.origin.direct or len(owner.waiting) == 1
        return self._last_tickets.setdefault(owner, ticket if goes_on else ticket - 1)

    def park(self, owner: Pipeline, shard: int, item: Item, until_us: int) -> None:
        """Keep the item for a later burst. Without a leader it is refused at `until_us`. If that is 0, it
        keeps the deadline that it had here before, if any."""
        once = item.once
        if once is not None and once.is_again and not once.since_us:
            # The age of a pipeline is exact. That of a single blocking command is only an estimate.
            has_exact_age = once.is_kept and _deadline_us(owner, once) is not None
            once.since_us = 0 if has_exact_age else self._commands.clock.now_us()
        if until_us:
            # It was sent in vain, so the pipeline has been waiting for a leader.
            owner.delay_since_us = 0
            until_us -= owner.delay_us
        else:
            until_us = item.parked_until_us
        owner.waiting.append((item.origin.place(item.ticket), shard, item, until_us))
        self.pipelines[owner] = None

    def is_overdue(self, owner: Pipeline, once: Once) -> bool:
        """Whether the client first sent this command so long ago that its receipt may soon be forgotten."""
        deadline_us = _deadline_us(owner, once) if once.is_again else None
        return deadline_us is not None and deadline_us <= self._commands.clock.now_us()

    def stalled(self) -> int:
        """How many commands wait behind a blocking command, or for a client that does not read."""
        blocking = self._commands.blocking
        return sum(len(one.waiting) for one in self.pipelines if one.blocked or one in blocking)

    def release(self, now_us: int) -> bool:
        """Begin the next bursts. Refuse commands that have waited too long for a leader. Returns whether
        there were too many for one turn, or another one would let some go on."""
        self.wants_turn = False
        room = limits.RELEASED_COMMANDS_MAX
        for owner in list(self.pipelines):
            if owner.blocked:
                owner.delay_since_us = owner.delay_since_us or now_us
            elif not owner.under_way and now_us >= owner.pause_us:
                room -= len(owner.waiting)
                self._release(owner, now_us)
                if owner in self.pipelines:
                    # Next time, the others come first.
                    del self.pipelines[owner]
                    self.pipelines[owner] = None
                    room += len(owner.waiting)
                if room <= 0:
                    return True
        return self.wants_turn

    def _release(self, owner: Pipeline, now_us: int) -> None:
        commands = self._commands
        router, waiting = commands.router, owner.waiting
        # Refused commands come back in any order.
        waiting.sort(key=itemgetter(0))
        # After a client was throttled, the window is small and doubles, so that few commands are sent in
        # vain.
        owner.window = min(2 * owner.window, limits.PIPELINE_COMMANDS_MAX)
        owner.begin_burst()
        if owner.delay_since_us:
            owner.delay_us += now_us - owner.delay_since_us
        count = listed = 0
        holds = is_after_aside = False
        last_ticket = self._last_ticket(owner)
        for place, (ticket, shard, item, undelayed) in enumerate(waiting[: owner.window]):
            until = undelayed and undelayed + owner.delay_us
            item.parked_until_us = undelayed
            if item.spec is ASIDE:
                listed += item.args.keys
            if is_after_aside and item.spec is ASIDE and listed <= _LISTED_KEYS_MAX:
                # They only read. One after the other, each would wait for a missing leader anew.
                count += 1
                commands.start_aside(owner, item)
                continue
            if not owner.may_run or (holds and owner.under_way):
                break
            # All parts of a command leave together.
            holds = holds_pipeline(item) and (
                place + 1 == len(waiting) or waiting[place + 1][0] != ticket
            )
            if router.changes or item.spec is SPANNING:
                shard, item = route_again(router, commands.serving, shard, item)
                waiting[place] = (ticket, shard, item, undelayed)
                if item.spec.first_key == 0 and type(item.args) is list and is_gone(router, shard):
                    # It is a part of a command on all keys (fanout.py).
                    count += 1
                    owner.sent()
                    commands.answer(shard, item, MOVED)
                    continue
            if commands.awaits_script(owner, shard, item):
                break
            # Much later, its receipt may be forgotten. The client may have stopped reading.
            once = item.once
            is_old = once is not None and 0 < once.since_us <= now_us - _AGAIN_US_MAX
            is_overdue = once is not None and self.is_overdue(owner, once)
            # Reads of a disconnected client are not needed any more, unless it sends them again together with
            # later writes.
            is_needed = item.spec.write or once is not None or not owner.closed
            is_doubtful = isinstance(owner, Session) and owner.is_doubtful(router, item)
            is_given_up = owner.given_up and not (
                owner.gives_back and once is not None and once.is_again
            )
            # A repetition may have run, and only its reply has what it has popped.
            is_cut = ticket > last_ticket and not (once is not None and once.is_again)
            awaited = shard
            if is_needed and not (is_given_up or is_cut or is_old or is_overdue or is_doubtful):
                reply = self._release_old(owner, shard, item) if type(item) is OldRead else None
                if reply is None and commands.reads_anywhere:
                    reply = self._read_without_leader(owner, shard, item, until)
                if reply is not None:
                    if not reply:
                        break
                    count += 1
                    owner.sent()
                    commands.answer(shard, item, reply)
                    continue
                after = _join_writes(owner, shard, item)
                if commands.run_or_forward(owner, shard, item, after, until):
                    count += 1
                    is_after_aside = item.spec is ASIDE
                    continue
                must_start_alone = starts_alone(router, item)
                if (missing := self.leaderless(shard, item)) is not None:
                    awaited = missing
                late = until and (
                    until <= now_us or commands.leaders.is_hopeless(awaited, until, now_us)
                )
                if not late or (must_start_alone and owner.under_way):
                    break
            count += 1
            owner.sent()
            commands.counters["refused"] += 1
            refusal = _refusal_behind(owner) if is_doubtful else self._refusal(owner, awaited, item)
            refusal = _GIVEN_UP if is_cut else refusal
            commands.answer(shard, item, TOO_OLD if is_overdue else refusal)
        if holds and owner.under_way:
            owner.hold()
        owner.delay_since_us = now_us if owner.under_way else 0
        del waiting[:count]
        if not waiting:
            del self.pipelines[owner]
        elif owner.may_run and not owner.under_way:
            self._start_waiting(owner)
        client = owner.client
        if waiting and not owner.under_way and client is not None and client.waiting:
            client.delay_since_us = now_us
            self._start_waiting(client)

    def _refusal(self, owner: Pipeline, shard: int, item: Item) -> bytes:
        """The reply to a command that has waited for the shard in vain."""
        if owner.given_up and isinstance(owner, Session):
            return _GIVEN_UP
        if self._commands.clock.now_us() < owner.retry_us.get(shard, 0):
            # The shard has a leader, which has just sent a command of this pipeline back.
            return self.no_answer(shard, item)
        return self._commands.leaders.refusal(shard)

    def no_answer(self, shard: int, item: Item) -> bytes:
        """The reply to a command that the shard's leader has not run in time. For a transaction, it names the
        shard that has no leader, if this node knows one."""
        if item.spec is SPANNING:
            leaders, router = self._commands.leaders, self._commands.router
            shards = router.transaction(item.args.watched, item.args.commands)
            if (missing := leaders.first_unreachable(shards)) is not None:
                return leaders.refusal(missing)
        return _NO_ANSWER % shard_text(shard).encode()

    def _start_waiting(self, owner: Pipeline) -> None:
        """The first command has no leader to go to, so the waiting time of all of them begins. It may be
        newer than those behind it, as the next part of a SCAN is."""
        waiting = owner.waiting
        if not (waiting[0][3] and waiting[-1][3]):
            deadline = self.latest_us(owner) - owner.delay_us
            waiting[:] = [
                (ticket, shard, item, until or deadline) for ticket, shard, item, until in waiting
            ]

    def leaderless(self, shard: int, item: Item) -> int | None:
        """If this node runs a client's command on several shards, one of them whose leader it cannot reach.
        The command has to wait here, so that the time also counts for those behind it."""
        commands = self._commands
        runs_here = item.spec is MOMENT or (item.spec is SPANNING and shard in commands.serving)
        if not (runs_here and isinstance(item.origin.owner, Session)) or item.args.reply:
            return None
        router, transaction = commands.router, item.args
        shards = router.transaction(transaction.watched, transaction.commands)
        is_listing = (
            item.spec is MOMENT and transaction.alone and transaction.commands[0][1].name == "KEYS"
        )
        if is_listing and item.origin.led_only and len(router.all_shards) > 1:
            # It asks no other node.
            return leaderless(commands, shards)
        shards += [router.shard(db, key) for db, key in transaction.more]
        shards += [used for db, _ in transaction.patterns for used in router.database(db)]
        return commands.leaders.first_unreachable(dict.fromkeys(shards))

    def _release_old(self, owner: Pipeline, shard: int, item: OldRead) -> bytes | None:
        """See OldReads.release."""
        commands = self._commands
        if owner.under_way:
            return None
        spent_us = commands.scripts.spent_us
        if spent_us > TURN_US:
            return b""
        reply = commands.old_reads.release(shard, item)
        if reply:
            owner.use(len(reply), commands.scripts.spent_us - spent_us)
        return reply

    def _read_without_leader(
        self, owner: Pipeline, shard: int, item: Item, until_us: int
    ) -> bytes | None:
        """With write-all, run a read on this node's replica. If it waited for a missing leader, so would all
        later reads of a connection that never pauses. Returns as `_release_old` does."""
        commands, spec = self._commands, item.spec
        is_plain = item.origin.direct and type(item.args) is list and item.once is None
        if not is_plain or spec.write or owner.under_way:
            return None
        if not until_us and spec.name in ("EVAL_RO", "EVALSHA_RO"):
            return None  # Try the leader first, because the rest of the pipeline uses its cache of scripts.
        replica = commands.replicas.get(shard)
        if replica is None or shard in commands.serving:
            return None
        if not replica.core.lease_valid(commands.clock.now_us()):
            return None
        spent_us = commands.scripts.spent_us
        if spent_us > TURN_US:
            return b""
        if spec.name == "EVALSHA_RO":
            commands.scripts.take_spare(item.args[1].lower())
        reply = replica.read_now(spec, item.args, item.db, item.proto)
        if reply is not None:
            commands.counters["reads_local"] += 1
            owner.use(len(reply), commands.scripts.spent_us - spent_us)
        return reply

    def latest_us(self, owner: Pipeline) -> int:
        """Until when the pipeline's next command waits for a leader."""
        return self._commands.clock.now_us() + min(
            self._commands.config.leader_wait_us, owner.wait_us
        )

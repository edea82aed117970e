"""Answers reads from this node's own replicas, for clients that accept data of a limited age (READONLY).

Such a read sees
 - every write that was acknowledged longer ago than the client's limit (freshness.py),
 - everything that any client of this node but the console has written or read in the key's slot, and
 - everything from before the client's last answer, if it has come from another node and says when that was.

All other reads go to the leader: those of several shards, of keys with an intent, of expired keys and between
WATCH and EXEC, and also scripts, transactions and blocking commands. So one command always sees one state.

A leader's answer to a read closes the slot until the next proof. If the next read went to the leader for that
reason, it would close the slot again, and so on for ever. So that read waits for the proof instead, which
takes as long as asking the leader.
"""

from collections.abc import Callable

from quoit.base.slots import home_slot, slot_of
from quoit.data.commands.keyspace import WITHIN
from quoit.data.table import COMMANDS, Spec, decode_nothing, is_nothing, keys_of
from quoit.node.dispatcher import UNKNOWN, Dispatcher
from quoit.node.links import Links
from quoit.node.parking import FOLLOW
from quoit.node.services.freshness import Age, Freshness
from quoit.node.session import BY_SETTING, Pipeline, Session
from quoit.quorum.members import quorums
from quoit.shard.batch import Blocked, Transaction
from quoit.shard.items import Item, OldRead
from quoit.shard.replica import Replica
from quoit.wire import resp

__all__ = ["OldReads"]

_TOO_OLD = (
    b"-CLUSTERDOWN this node has no data of shard %d that are new enough, and cannot reach its leader; "
    b"try another node\r\n"
)
_WAIT_US = 500_000
"""How long a read waits for a proof at most before it goes to the leader."""
_LATE_US = 1_000_000
"""A write whose outcome is unknown may take effect for so long."""
_WANT_US = 10_000
"""How often steady reads tell `Freshness` what they want."""
_ALL = -1
"""Stands for all slots."""
_NEVER = Age.NEVER
_PPM = 1_000_000


class OldReads:
    """See the module's docstring.

    written  slot -> when a client of this node last got the reply to a write there
    shown    slot -> the same for a leader's reply to a read
    setting  returns `readonly_max_age_ms`
    _wanted_us  the age that `Freshness` was last told; it need not hear that again before `_want_again_us`
    """

    def __init__(
        self, links: Links, commands: Dispatcher, freshness: Freshness, setting: Callable[[], int]
    ) -> None:
        self.links = links
        self.commands = commands
        self.freshness = freshness
        self.setting = setting
        self.config = commands.config
        self.clock = commands.clock
        self.written = {_ALL: _NEVER}
        self.shown = {_ALL: _NEVER}
        self._wanted_us = self._want_again_us = 0
        # This node's clock may be slow.
        self._us_per_ms = max(1, (_PPM - self.config.drift_ppm) // 1000)
        commands.old_reads = self

    def accept(self, session: Session, age_ms: int, last_answer_ms: int | None = None) -> None:
        """From now on the client accepts data of this age, which may be 0 or BY_SETTING. It got its last
        answer so long ago, perhaps from another node."""
        session.max_age_ms = age_ms
        if last_answer_ms is not None:
            # The client's clock may be fast, too.
            ago_us = last_answer_ms * self._us_per_ms**2 // 1000
            session.seen_us = max(session.seen_us, self.freshness.stamp() - ago_us)

    # Reads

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
        """The reply to a read, if it can be answered at once. Otherwise the item to go on with, or None if
        the read needs current data. `is_first` says whether all earlier commands of the client have their
        replies."""
        age_ms = self.setting() if session.max_age_ms == BY_SETTING else session.max_age_ms
        if not age_ms or session.watched or session.caches:
            return None
        if spec.waits is not None or _uses_any_key(spec):
            return None
        freshness = self.freshness
        now_us = self.clock.now_us()
        age_us = age_ms * self._us_per_ms
        if age_us != self._wanted_us or now_us > self._want_again_us:
            self._want(age_us, now_us)
        oldest_us = now_us - age_us
        if session.seen_us > oldest_us:
            oldest_us = session.seen_us
        age = freshness.age_of(shard)
        db, proto = session.db, session.proto
        if is_first and age is not None and (current_us := age.current_us) > oldest_us:
            slots = [slot_of(args[1])] if spec.last_key == 1 else _slots(spec, args)
            written, shown = self.written, self.shown
            for slot in (_ALL, *slots):
                if written.get(slot, _NEVER) >= current_us or shown.get(slot, _NEVER) >= current_us:
                    break
            else:
                reply = self._read(age, spec, args, db, proto, slots)
                if reply is not None:
                    return reply
        old = OldRead(session, ticket, spec, args, db, proto)
        old.age_us, old.oldest_us, old.arrived_us = age_us, oldest_us, freshness.stamp()
        return old

    def _want(self, age_us: int, now_us: int) -> None:
        if self.commands.note_answer is None:
            self.commands.note_answer = self._note_answer
            if self.freshness.until_us:
                # The node has proofs for steady_slots.py, which may be older than answers that nobody noted.
                self.written[_ALL] = max(self.written[_ALL], self.freshness.stamp())
        self.freshness.want(age_us, now_us)
        self._wanted_us, self._want_again_us = age_us, now_us + _WANT_US

    def release(self, shard: int, item: OldRead) -> bytes | None:
        """Decide about a read whose client has no other command under way. Returns its reply, or b"" if it
        has to wait, or None if it goes to the leader."""
        freshness = self.freshness
        # Proofs are of no use if replies have gone unnoted while the read waited.
        age = freshness.age_of(shard) if self.commands.note_answer else None
        if age is None:
            return None
        now_us = self.clock.now_us()
        slots = _slots(item.spec, item.args)
        written_us, shown_us = _latest(self.written, slots), _latest(self.shown, slots)
        # The read need not see what other clients were told after it had arrived.
        begun_us = max(item.arrived_us, item.origin.answered_us)
        # Its limit counts from the reply to the command before it, which may have blocked for hours.
        oldest_us = max(item.oldest_us, item.origin.answered_us - item.age_us)
        needed_us = max(oldest_us, written_us, min(shown_us, begun_us))
        if age.current_us > needed_us:
            reply = self._read(age, item.spec, item.args, item.db, item.proto, slots)
            if reply is not None:
                item.is_local = True
                return reply
        if self._is_cut_off(age.replica, now_us):
            self.commands.counters["refused"] += 1
            return _TOO_OLD % shard
        if age.current_us > needed_us or needed_us > freshness.stamp():
            return None
        may_wait = (
            shown_us >= max(written_us, age.current_us)
            and written_us <= begun_us
            and now_us < item.arrived_us + _WAIT_US
            and now_us < age.answered_us + 2 * _WAIT_US
            and not (age.proofs and now_us > age.proofs[0].asked_us + _WAIT_US)
            and not age.replica.locks.blocks_read(item)
        )
        if age.asked_us == _NEVER or (may_wait and age.asked_us <= needed_us):
            freshness.ask([shard], waits=may_wait)
        core = age.replica.core
        if may_wait and core.has_ready and age.proofs and age.proofs[0].index <= core.commit_index:
            # The replica applies these entries later in this turn.
            self.commands.parking.wants_turn = True
        return b"" if may_wait else None

    def _read(
        self, age: Age, spec: Spec, args: list[bytes], db: int, proto: int, slots: list[int]
    ) -> bytes | None:
        """Run the read on the replica's data. None if only the leader can."""
        replica, state = age.replica, age.state
        for slot in [home_slot(db)] if db else slots:
            if not state.slot_low <= slot <= state.slot_high:
                return None
        locks = replica.locks
        if locks.intents and locks.blocks_read(Item(None, 0, spec, args, db, proto)):
            return None
        reply = replica.runner.read(spec, args, db, proto, age.shard_ms, state.counts)
        if reply is not None:
            self.commands.counters["reads_old"] += 1
        return reply

    def _is_cut_off(self, replica: Replica, now_us: int) -> bool:
        """Whether this node hears neither a leader nor enough voters to elect one."""
        links, core, config = self.links, replica.core, self.config
        # A follower may say nothing until a failure detector asks, however short the election time-out is.
        quiet_us = config.detector.interval_us + 2 * config.longest_tick_us
        since_us = now_us - max(config.election_timeout_us * 3 // 2, quiet_us)
        if self.freshness.awake_since(now_us) > since_us:
            # The frames of its peers may still be unread, so only a broken connection counts.
            since_us = _NEVER

        def is_heard(node: int) -> bool:
            heard_us = links.heard_us.get(node, _NEVER)
            return node == links.own or (node in links.connected and heard_us > since_us)

        if core.leader and is_heard(core.leader):
            return False
        voters = core.members.voters
        return sum(map(is_heard, voters)) < quorums(config.quorum, len(voters)).elect

    # What clients know

    def _note_answer(self, item: Item, reply: bytes) -> None:
        """A command has its reply. If that is for a client here, no later read may see an older state."""
        session, spec, args = item.origin.owner, item.spec, item.args
        may_wait = spec.waits is not None or type(args) is Transaction
        if may_wait and isinstance(session, Pipeline) and is_nothing(reply):
            # An attempt of a blocking command has seen what its client learns when the time is over.
            self.changed(decode_nothing(reply[1:]).keys)
        if not isinstance(session, Session):
            return
        if reply.startswith(b"-CLUSTERDOWN"):
            if type(args) is Blocked:
                # It shows no data, but the limits of the reads behind it count from now.
                session.answered_us = self.freshness.stamp()
            return
        if session.only_displays or (type(item) is OldRead and item.is_local):
            return
        session.answered_us = now_us = self.freshness.stamp()
        if type(args) is Transaction:
            commands = [(one, words) for _, one, words in args.commands]
        elif spec is WITHIN:
            # It is a part of a command on all keys, or of SCRIPT or FUNCTION, which show no key.
            inner = COMMANDS.get(args[3].upper(), spec)
            commands = [] if inner.group == "scripting" else [(inner, args[3:])]
        elif type(args) is Blocked:
            # The feed tells `changed` which keys it has shown, because its stream is usually not a key.
            is_noted = args.spec is FOLLOW or _has_timed_out(item, reply)
            commands = [] if is_noted else [(args.spec, args.args)]
        else:
            commands = [(spec, args)]
        for spec, args in commands:
            if not (spec.write or spec.first_key or spec.name.encode() in COMMANDS):
                continue  # The gateway counts the keys for INFO.
            times = self.written if spec.write else self.shown
            at_us = now_us + _LATE_US if spec.write and reply == UNKNOWN else now_us
            is_declared = spec.first_key and type(args) is list and not _uses_any_key(spec)
            for slot in _slots(spec, args) if is_declared else [_ALL]:
                times[slot] = max(times.get(slot, _NEVER), at_us)

    def changed(self, keys: list[bytes] | None) -> None:
        """A client that tracks prefixes or follows changes is told that these keys, or all, have changed. It
        may read them through another connection, and keep the values until the next change."""
        if self.freshness.until_us:
            slots = [_ALL] if keys is None else map(slot_of, keys)
            self.shown.update(dict.fromkeys(slots, self.freshness.stamp()))


def _has_timed_out(item: Item, reply: bytes) -> bool:
    """Whether the reply to a blocking command shows no more than this node's attempts have seen. That of a
    repeated command may come from a receipt. SQL.BEGIN times out with a number."""
    if item.once is not None and item.once.is_again:
        return False
    return reply in (resp.NULL2, resp.NULL3, resp.NULL_ARRAY2) or reply[:1] == b":"


def _uses_any_key(spec: Spec) -> bool:
    """Whether the command may use keys that are not among its arguments."""
    return spec.group == "scripting" or spec.name in ("SORT", "SORT_RO")


def _slots(spec: Spec, args: list[bytes]) -> list[int]:
    """The slots that the command's keys would have in database 0."""
    if spec.last_key == 1:
        return [slot_of(args[1])]
    return [slot_of(key) for key in keys_of(spec, args)]


def _latest(times: dict[int, int], slots: list[int]) -> int:
    latest_us = times[_ALL]
    for slot in slots:
        if slot in times and times[slot] > latest_us:
            latest_us = times[slot]
    return latest_us

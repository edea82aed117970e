"""What the leaders of shards do for transactions over several shards. The coordinator (coordinator.py) asks
for their locks, lets them prepare their changes, and tells them how the transaction ended.

Every message may be lost, late or doubled. An answer leaves when its step is applied (shard/intents.py). An
intent ends only when the transaction's home says so; if that takes long, the participant asks. It also asks
about a grant that is not used soon, because the commands may run for long. Such a grant ends by itself after
a while, or as soon as the home cannot be reached.
"""

from collections.abc import Callable
from functools import partial

import msgspec

from quoit.base import limits
from quoit.data.errors import DISK_FULL
from quoit.data.table import Spec
from quoit.node.config import NodeConfig
from quoit.node.dispatcher import UNKNOWN, Dispatcher
from quoit.node.links import Links
from quoit.node.service import Service, reader
from quoit.node.shards import Shards
from quoit.shard.account import Account
from quoit.shard.intents import (
    ABORT,
    COMMIT,
    CONFIRM,
    LEND,
    PREPARE,
    Change,
    Id,
    Intent,
    Key,
    Lend,
    Step,
    decode_intent,
    intent_key,
)
from quoit.shard.items import Item, Origin
from quoit.shard.receipts import Once
from quoit.shard.replica import Replica
from quoit.wire import resp

__all__ = [
    "COORDINATOR", "PARTICIPANT", "SHORT_GRANT_US", "TOO_MUCH_SENT", "Answered", "Ask", "Done", "End",
    "Granted", "Lock", "Participant", "Prepare", "Refused", "Vote", "note_moment", "run_step",
]  # fmt: skip

PARTICIPANT = 10
COORDINATOR = 11
"""The numbers of the two services."""

_GRANT_US = limits.TRANSACTION_US + 3_000_000
"""How long a grant lasts if it is not used. A coordinator gives up earlier."""
SHORT_GRANT_US = 2_000_000
"""The same in releases up to f19666d. Now the participant begins to ask after this time."""
TOO_MUCH_SENT = resp.error(
    f"ERR too much would be sent between shards (at most {limits.FRAME_BYTES_MAX >> 20} MiB of names and "
    "changes for each), nothing was changed; use or watch fewer keys"
)
_EMPTY = Intent([], [], {})


# Messages to participants


class Lock(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """Lock keys, and lend their records."""

    shard: int
    id: Id
    keys: list[Key]
    slots: tuple[int, int] | None
    """Lock all keys of the shard, if it has exactly these slots (first, last)."""
    deletes: bool = False
    """Whether the transaction may run on a full disk. Older releases refuse it there."""
    heads: bool = False
    """Lend the records without their values. Releases up to f19666d lend them with the values."""
    excerpts: list[int] = []
    """See Lend. Releases up to 52d8a66b lend whole values."""


class Prepare(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """Store an intent, if the grant is still held."""

    shard: int
    id: Id
    grant: tuple[int, int]
    intent: Intent
    moment_us: int = 0
    """What TIME returned to the transaction's last script, or 0. Older releases neither say nor read it."""


class End(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """The transaction was committed or aborted."""

    shard: int
    id: Id
    committed: bool


# Messages to the coordinator


class Granted(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """The keys are locked, or `lent` is an error that ends the transaction."""

    shard: int
    id: Id
    grant: tuple[int, int]
    """(term, number): PREPARE must name it."""
    lent: bytes
    """An encoded Lent, or an error reply."""
    lasts_us: int = SHORT_GRANT_US
    """How long the keys stay locked if the grant is not used. Releases up to f19666d do not say it."""


class Refused(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """The sender does not lead the shard, is full and hands it over, or does not have the keys (any more)."""

    shard: int
    id: Id


class Vote(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """Whether the intent is stored. If not, it never will be."""

    shard: int
    id: Id
    yes: bool
    error: bytes = b""
    """The error reply for the client if it is of no use to try again."""


class Done(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """The shard has no intent of this committed transaction any more."""

    shard: int
    id: Id


class Ask(msgspec.Struct, frozen=True, array_like=True, tag=5):
    """How did this transaction end?"""

    shard: int
    id: Id


_read = reader(Lock | Prepare | End)


class Answered(Origin, Account):
    """Waits for one step. Calls `answer` with its reply, or `refused` if it was provably not applied."""

    __slots__ = ("answer", "refused")

    def __init__(self, answer: Callable[[bytes], None], refused: Callable[[], None]) -> None:
        super().__init__()
        self.answer = answer
        self.refused = refused

    @property
    def owner(self) -> Account:
        """See Origin. Each step is on its own."""
        return self

    def deliver(self, ticket: int, reply: bytes) -> None:
        self.answer(reply)

    def refuse(self, ticket: int, leader: int) -> bool:
        """See Origin."""
        self.refused()
        return True


def _nothing() -> None:
    """Do nothing about a refused step: whoever wanted it asks again or gives up."""


def run_step(
    commands: Dispatcher,
    replica: Replica,
    spec: Spec,
    step: Step,
    answer: Callable[[bytes], None],
    refused: Callable[[], None] = _nothing,
    once: Once | None = None,
) -> None:
    """Let a replica that serves run a step. `answer` gets the reply when the outcome is certain, or the error
    UNKNOWN. `refused` is called instead if the step was provably not applied. If the step answers a client,
    `once` is that of the client's command."""
    commands.run_here(replica, Item(Answered(answer, refused), 0, spec, step, 0, 2, once))


def note_moment(replica: Replica, moment_us: int) -> None:
    """Give the shard's next scripts a later TIME than a transaction has got that still locks its keys."""
    if moment_us:
        runner = replica.runner
        runner.context.scripts.note_moment(moment_us, replica.now_ms(), runner.view.slot_low)


class Participant(Service):
    """asked  (shard, transaction) -> when this node saw the intent or the old grant first, or last asked"""

    number = PARTICIPANT

    def __init__(
        self, config: NodeConfig, links: Links, shards: Shards, commands: Dispatcher
    ) -> None:
        self.config = config
        self.links = links
        self.shards = shards
        self.commands = commands
        self.asked: dict[tuple[int, Id], int] = {}

    def received(self, peer: int, payload: bytes, now_us: int) -> None:
        """Handle a coordinator's message."""
        message = _read(payload)
        replica = self.shards.serving.get(message.shard)
        if replica is None or replica.orphans or not replica.core.is_leader:
            if not isinstance(message, End):
                self._refuse(peer, message.shard, message.id)
        elif isinstance(message, Lock):
            self._lock(replica, peer, message)
        elif isinstance(message, Prepare):
            self._prepare(replica, peer, message)
        elif message.committed:
            self._commit(replica, peer, message.id)
        else:
            self._abort(replica, message.id)

    def _refuse(self, peer: int, shard: int, transaction: Id) -> None:
        """Tell the coordinator not to wait for this node, because it keeps other keys locked meanwhile."""
        self.links.send(peer, COORDINATOR, Refused(shard, transaction))

    def _lock(self, replica: Replica, peer: int, message: Lock) -> None:
        state, view = replica.state, replica.runner.view
        whole = message.slots is not None
        right = (
            state.given is None
            and message.slots in (None, (state.slot_low, state.slot_high))
            and all(view.owns(db, key) for db, key in message.keys)
        )
        # A node that is full of transactions must still lock their keys, or none of them would ever end. How
        # many there are is limited where clients send them.
        commands = self.commands
        has_room = commands.has_room or (message.deletes and commands.can_delete)
        if not right or (not has_room and replica.core.transfer_to):
            self._refuse(peer, message.shard, message.id)
            return
        if not has_room:
            # After a refusal, the coordinator would keep its other locks and ask again for seconds.
            failed = Granted(message.shard, message.id, (0, 0), resp.error(DISK_FULL))
            self.links.send(peer, COORDINATOR, failed)
            return
        replica.locks.active = True
        step = Lend(message.id, message.keys, whole, message.heads, excerpts=message.excerpts)
        run_step(
            self.commands, replica, LEND, step, partial(self._lent, replica, peer, message.id),
            partial(self._refuse, peer, replica.id, message.id),
        )  # fmt: skip

    def _lent(self, replica: Replica, peer: int, transaction: Id, reply: bytes) -> None:
        grant = replica.locks.grants.get(transaction)
        if not replica.core.is_leader:
            self._refuse(peer, replica.id, transaction)
        elif grant is not None:
            place = (replica.core.term, grant.number)
            granted = Granted(replica.id, transaction, place, reply, _GRANT_US)
            if not self.links.send_if_fits(peer, COORDINATOR, granted):
                failed = msgspec.structs.replace(granted, lent=TOO_MUCH_SENT)
                self.links.send(peer, COORDINATOR, failed)

    def _prepare(self, replica: Replica, peer: int, message: Prepare) -> None:
        term, number = message.grant
        locks = replica.locks
        if term == replica.core.term and locks.use(message.id, number):
            size = message.intent.commit_bytes
            if not self.shards.disk.space.reserve_commit(size):
                self._vote(replica, peer, message.id, resp.error(DISK_FULL))
                return
            locks.owe(message.id, size)
            note_moment(replica, message.moment_us)
            step = Change(replica.id, message.id, message.intent)
            run_step(
                self.commands, replica, PREPARE, step, partial(self._vote, replica, peer, message.id),
                partial(self._refuse, peer, replica.id, message.id),
            )  # fmt: skip
        elif message.id not in locks.grants and message.id not in locks.intents:
            self._vote(replica, peer, message.id, b"")

    def _vote(self, replica: Replica, peer: int, transaction: Id, reply: bytes) -> None:
        if not reply.startswith(b"-UNKNOWN"):
            yes = reply == resp.OK
            if not yes:
                replica.locks.give_back(transaction)
                replica.wake()
            vote = Vote(replica.id, transaction, yes, b"" if yes else reply)
            self.links.send(peer, COORDINATOR, vote)

    def _commit(self, replica: Replica, peer: int, transaction: Id) -> None:
        locks = replica.locks
        if transaction in locks.ending:
            return
        intent, spec = _EMPTY, CONFIRM
        if transaction in locks.intents:
            locks.ending[transaction] = None
            raw = self.shards.disk.engine.get(intent_key(replica.id, transaction))
            intent, spec = decode_intent(raw or b""), COMMIT
        step = Change(replica.id, transaction, intent)
        self._run(replica, spec, step, partial(self._confirm, replica, peer, transaction))

    def _confirm(self, replica: Replica, peer: int, transaction: Id, reply: bytes) -> None:
        if reply == resp.OK:
            self.links.send(peer, COORDINATOR, Done(replica.id, transaction))
        else:
            _ended(replica, transaction, reply)

    def _abort(self, replica: Replica, transaction: Id) -> None:
        locks = replica.locks
        for item in locks.withdraw(transaction):
            self.commands.answer(replica.id, item, b"")
        replica.wake()
        if transaction in locks.intents and transaction not in locks.ending:
            locks.ending[transaction] = None
            step = Change(replica.id, transaction, _EMPTY)
            self._run(replica, ABORT, step, partial(_ended, replica, transaction))

    def _run(
        self, replica: Replica, spec: Spec, step: Step, answer: Callable[[bytes], None]
    ) -> None:
        run_step(self.commands, replica, spec, step, answer)

    def tick(self, now_us: int) -> None:
        """End grants that nobody uses, and ask about transactions that take long."""
        seen: dict[tuple[int, Id], int] = {}
        for shard, replica in self.shards.serving.items():
            locks = replica.locks
            if not locks.active:
                continue
            for item in locks.take_stale(now_us):
                # Its coordinator hears nothing, and begins again when its time is over.
                self.commands.answer(shard, item, b"")
                replica.wake()
            for transaction, grant in list(locks.grants.items()):
                if now_us >= grant.since_us + _GRANT_US or self._is_over(transaction):
                    self._abort(replica, transaction)
                elif now_us >= grant.since_us + SHORT_GRANT_US:
                    if self._is_reachable(transaction):
                        self._ask(shard, transaction, now_us, seen)
                    else:
                        self._abort(replica, transaction)
            for transaction in list(locks.intents):
                if self.shards.has_ended(transaction[0]):
                    # Its home could only end when all committed transactions were complete.
                    self._abort(replica, transaction)
                    continue
                self._ask(shard, transaction, now_us, seen)
        self.asked = seen

    def _ask(
        self, shard: int, transaction: Id, now_us: int, seen: dict[tuple[int, Id], int]
    ) -> None:
        """Ask now and then how a transaction ended, and note that in `seen`."""
        since = self.asked.get((shard, transaction), now_us)
        if now_us >= since + self.config.election_timeout_us:
            since = now_us
            home = self.commands.leader_of(transaction[0])
            if home:
                self.links.send(home, COORDINATOR, Ask(shard, transaction))
        seen[shard, transaction] = since

    def _is_reachable(self, transaction: Id) -> bool:
        """Whether this node can reach the leader of the transaction's home."""
        home = self.commands.leader_of(transaction[0])
        return home == self.config.node_id or home in self.links.connected

    def _is_over(self, transaction: Id) -> bool:
        """Whether this node knows that the transaction's home has a newer leader."""
        home = self.shards.replicas.get(transaction[0])
        return home is not None and home.core.term > transaction[1]


def _ended(replica: Replica, transaction: Id, reply: bytes) -> None:
    """The reply to a COMMIT or ABORT. If it never ran, `tick` has to ask again how the transaction ended."""
    if reply not in (resp.OK, UNKNOWN):
        replica.locks.ending.pop(transaction, None)

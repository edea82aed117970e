"""Clients that send several commands at once on one connection, and read the replies afterwards.

The commands of a pipeline use only a few keys, because a wrong order is visible only on the same key.

These clients use two further kinds of keys: `g` is a group of keys that are always written together, and `t`
is a key with a time to live. In runs with transactors, transactions also use several of the latter, so keys
expire while transactions hold them.
"""

import msgspec

from quoit.data.table import Spec
from quoit.node.node import Node
from quoit.node.session import Session
from quoit.sim.history import (
    APPEND,
    DEL,
    FAIL,
    GET,
    GETEX,
    INCR,
    OK,
    PERSIST,
    PEXPIRE,
    PTTL,
    SET,
    SETNX,
    UNKNOWN,
    Operation,
    Value,
)
from quoit.sim.options import stream
from quoit.sim.requests import commands_of, interpret, members
from quoit.sim.workload import Client, Slot, Workload

__all__ = ["Extender", "Pipeliner", "Rewriter", "Toggler", "pipeliners"]

_KINDS = {
    "r": ((GET, SET, SETNX, DEL), (45, 40, 7, 8)),
    "c": ((GET, INCR), (40, 60)),
    "a": ((GET, APPEND), (50, 50)),
    "g": ((GET, SET, DEL), (50, 40, 10)),
    "t": ((GET, SET, DEL, GETEX, PEXPIRE, PERSIST, PTTL), (40, 25, 3, 6, 10, 4, 12)),
}
"""Kind of key -> the operations on such keys, and the weight of each."""
_RELEASE_SHARE = 0.15
"""The share of the contenders' pipelines that free the lock."""
_LIVES_MS = (1, 20, 100, 300, 300, 1_000, 3_000)
"""The times to live that clients choose from."""
_FIRST_NUMBER = 100
"""The number of the first client with pipelines. Clients without them have smaller numbers."""


def pipeliners(workload: Workload) -> list[Client]:
    """Make the clients with pipelines; the run's options say how many."""
    options = workload.options
    kinds = [Pipeliner] * options.pipeliners + [Contender] * options.contenders
    return [kind(workload, number) for number, kind in enumerate(kinds, _FIRST_NUMBER)]


class Request(msgspec.Struct):
    """A command on one or several keys, or a transaction with one command for each key.

    It has one operation for each slot.
    """

    slots: list[Slot]
    operations: list[Operation]
    db: int
    transaction: bool


class Pipeliner(Client):
    """A client that sends pipelines.

    sent  ticket -> the request that waits for its reply
    """

    def __init__(self, workload: Workload, number: int) -> None:
        super().__init__(workload, number)
        self.rng = stream(workload.options.seed, f"pipeliner/{number}")
        self.sent: dict[int, Request] = {}

    @property
    def busy(self) -> bool:
        """Whether the client is waiting for a reply."""
        return bool(self.sent)

    def act(self) -> None:
        """Send the next pipeline."""
        workload, rng = self.workload, self.rng
        if workload.stopped or not self._connect():
            return
        known = workload.more if rng.random() < 0.4 else workload.slots
        slots = rng.sample(known, min(len(known), rng.randrange(1, 4)))
        # `_send` makes the ticket of the whole pipeline, which is also that of its first request.
        self._send()
        workload.pipelines += 1
        for number in range(rng.choice((1, 2, 4, 8, 16))):
            slot = rng.choice(slots)
            request = Request([slot], [], slot.db, rng.random() < 0.3)
            kind = rng.choices(*_KINDS[slot.kind])[0]
            if slot.kind == "r" and kind in (GET, SET, DEL) and rng.random() < 0.3:
                request.slots = [
                    other for other in slots if (other.kind, other.db) == ("r", slot.db)
                ]
            joint = slot.kind == "t" and request.transaction and workload.options.transactors > 0
            if joint:
                request.slots = [
                    other for other in workload.more if (other.kind, other.db) == ("t", slot.db)
                ]
            for used in request.slots:
                workload.use(used)
                if joint:
                    self.place.history.joint[used.key] = None
                request.operations.append(self._operation(used, kind, joint=joint))
            self.sent[self.ticket + number] = request

    def _operation(self, slot: Slot, kind: str, *, joint: bool) -> Operation:
        rng = self.rng
        px = pxat = 0
        if slot.kind == "t" and kind in (SET, GETEX, PEXPIRE):
            px = rng.choice(_LIVES_MS)
            if kind != PEXPIRE and rng.random() < 0.3:
                # Instead the key never expires, or it expires at a given Unix time.
                px, pxat = 0, rng.choice((0, self.place.true.unix_ms() + px))
                # A transaction takes its time from the node that runs it, which may be wrong by hours.
                pxat = 0 if joint else pxat
        pipeline = self.workload.pipelines
        return self._begin(kind, slot.key, pipeline=pipeline, px=px, pxat=pxat)

    def arrive(self, node: Node, life: int) -> None:
        """Let the node process the pipeline that has reached it."""
        self.taken = self.ticket
        session = self._session(life)
        self.place.saw("pipelined", len(self.sent) - 1)
        for ticket, request in list(self.sent.items()):
            if ticket < self.taken:
                continue  # It has arrived with an earlier part of the pipeline.
            session.db = request.db
            keys = [key for operation in request.operations for key in members(operation.key)]
            if len(keys) > 1:
                shards = {node.commands.router.shard(request.db, key): None for key in keys}
                self.place.saw("several_shards" if len(shards) > 1 else "several_keys")
            if request.transaction and len(keys) > 1:
                commands = commands_of(request.operations, split=True)
                queued = [(request.db, spec, args) for spec, args in commands]
                reply = node.commands.submit_transaction(session, ticket, queued)
            else:
                [(spec, args)] = commands_of(request.operations)
                reply = self._submit(node, session, ticket, spec, args)
            if reply is not None:
                self.fill(ticket, reply)
        if self.sent:
            self._maybe_drop_reply(node, session)

    def _submit(
        self, node: Node, session: Session, ticket: int, spec: Spec, args: list[bytes]
    ) -> bytes | None:
        return node.commands.submit(session, ticket, spec, args)

    def fill(self, ticket: int, reply: bytes) -> None:
        """Process the reply to the request with this ticket."""
        if ticket in self.sent:
            self._end(ticket, *interpret(self.sent[ticket].operations, reply))

    def _end(self, ticket: int, outcome: str, results: list[Value]) -> None:
        request = self.sent.pop(ticket)
        self.unlucky = outcome != OK
        for slot, operation, result in zip(request.slots, request.operations, results, strict=True):
            self.place.history.complete(operation, outcome, result, now_us=self.place.now_us)
            if outcome == UNKNOWN:
                slot.unknown += operation.writes
            elif outcome == FAIL:
                # The checkers ignore operations that were not applied.
                slot.operations -= 1
        if not self.sent:
            # The next pipeline gets new tickets, so that it cannot receive late replies to this one.
            self.ticket = ticket + 16
            self.names += 1
            self.place.after(self.workload.pause_us(), self.act)

    def lost(self) -> None:
        """Handle a broken connection. All operations without a reply get an unknown outcome."""
        self.session = None
        for ticket, request in list(self.sent.items()):
            self._end(ticket, UNKNOWN, [None] * len(request.operations))


class Contender(Pipeliner):
    """A client that asks for a lock which is usually taken, each time through a random node.

    Whole batches of such writes change nothing, so they get neither an entry nor receipts. That hardly
    happens while other clients write to the shard. Each reply names the lock's holder, and so shows when the
    command ran."""

    def act(self) -> None:
        """Send the next pipeline."""
        workload, rng = self.workload, self.rng
        self.node = 0
        if workload.stopped or not self._connect():
            return
        self._send()
        workload.pipelines += 1
        slot = workload.slots[0]
        kinds = rng.choices((SETNX, GET), (2, 1), k=rng.randrange(1, 6))
        if rng.random() < _RELEASE_SHARE:
            kinds.insert(rng.randrange(len(kinds)), DEL)
        for ticket, kind in enumerate(kinds, self.ticket):
            workload.use(slot)
            operation = self._operation(slot, kind, joint=False)
            self.sent[ticket] = Request([slot], [operation], slot.db, transaction=False)


class Toggler(Pipeliner):
    """A client that sets and deletes a key of its own in one pipeline, and reads it in the next.

    Nobody else overwrites the key, so the read shows in which order the two writes ran. Some deletions also
    name a shared key, and so may have to wait for the locks of other clients."""

    def __init__(self, workload: Workload, number: int) -> None:
        super().__init__(workload, number)
        self.own = Slot(number, "r", 0)
        self.has_written = False

    def act(self) -> None:
        """Send the next pipeline."""
        workload, rng = self.workload, self.rng
        if workload.stopped or not self._connect():
            return
        self._send()
        workload.pipelines += 1
        kinds = [GET] if self.has_written else rng.sample((SET, DEL), 2)
        self.has_written = not self.has_written
        for ticket, kind in enumerate(kinds, self.ticket):
            slots = [self.own]
            if kind == DEL and rng.random() < 0.5:
                slots.append(workload.slots[0])
            for slot in slots:
                workload.use(slot)
            operations = [self._operation(slot, kind, joint=False) for slot in slots]
            self.sent[ticket] = Request(slots, operations, 0, transaction=False)


class Extender(Pipeliner):
    """A client that changes the time to live of several keys in one transaction, and then does nothing else.

    px  the new time to live in milliseconds; 0: for ever
    """

    def __init__(self, workload: Workload, node: int, keys: list[bytes], px: int) -> None:
        super().__init__(workload, -workload.probes)
        workload.probes += 1
        self.node = node
        self.keys = keys
        self.px = px

    def act(self) -> None:
        """Send the transaction, once."""
        keys, self.keys = self.keys, []
        if not keys:
            return
        self._send()
        self.place.history.joint.update(dict.fromkeys(keys))
        kind = PEXPIRE if self.px else PERSIST
        operations = [self._begin(kind, key, px=self.px) for key in keys]
        slots = [Slot(-1, "t", 0) for _ in keys]
        self.sent[self.ticket] = Request(slots, operations, 0, transaction=True)


class Rewriter(Pipeliner):
    """A client whose only pipeline arrives in parts, each of which is one command on the same key."""

    def __init__(self, workload: Workload, node: int, key: bytes) -> None:
        super().__init__(workload, -workload.probes)
        workload.probes += 1
        workload.pipelines += 1
        self.pipeline = workload.pipelines
        self.node = node
        self.key = key

    def act(self) -> None:
        """Do nothing, because the scenario decides when to send."""

    def add(self, kind: str) -> None:
        """Send the next command without waiting for earlier replies."""
        self._send()
        operation = self._begin(kind, self.key, pipeline=self.pipeline)
        self.sent[self.ticket] = Request([Slot(-1, "r", 0)], [operation], 0, transaction=False)

"""Clients that do one operation at a time and record the results in the history.

Each write has a unique value, so a read shows which write it saw. There are three kinds of keys: plain
ones (GET, SET, SET NX GET, DEL, and compare-and-set through WATCH and EXEC), counters (INCR, GET) and
appended strings (APPEND, GET). Counters and appended strings reveal effects that were applied twice,
which plain values hide. Clients that send pipelines (pipelines.py) have further kinds. After some
operations a new key replaces each key, so that histories stay short enough to be checked.
"""

from collections.abc import Callable
from typing import Protocol

import msgspec

from quoit.node.node import Node
from quoit.node.session import Session
from quoit.sim.clock import TrueTime
from quoit.sim.history import (
    APPEND,
    CAS,
    DEL,
    GET,
    INCR,
    OK,
    SET,
    SETNX,
    UNKNOWN,
    History,
    Operation,
    Value,
    classify_error,
)
from quoit.sim.options import Options, stream
from quoit.sim.requests import LARGE_BYTES_MIN, Unexpected, commands_of, interpret

__all__ = ["Client", "Place", "Probe", "Slot", "Workload"]

_UNKNOWN_PER_KEY_MAX = 6
"""After so many writes with an unknown outcome a new key replaces the old one. Each of them multiplies the
checkers' work."""
_LARGE_BYTES_MAX = 2_000_000


class Place(Protocol):
    """The part of the world that clients use."""

    @property
    def now_us(self) -> int:
        """True virtual time."""
        ...

    history: History
    true: TrueTime

    def after(self, delay_us: int, call: Callable[..., None], *args: object) -> None:
        """Call `call(*args)` after a delay."""
        ...

    def up_nodes(self) -> list[int]:
        """The nodes that accept connections from clients."""
        ...

    def request(self, node: int, client: "Client") -> None:
        """Send a client's request to a node, which calls `client.arrive` when it processes the request."""
        ...

    def hit(self, kind: str) -> None:
        """Count that a fault of this kind had an effect."""
        ...

    def saw(self, event: str, count: int = 1) -> None:
        """Count an event that runs should cover (see coverage.py)."""
        ...


class Slot(msgspec.Struct):
    """One of the keys that clients use at the same time. A new key replaces it after some operations.

    kind        what clients do with the key (see the module's docstring and pipelines.py)
    generation  how often the key was replaced
    operations  the number of operations on the present key
    unknown     how many of them are writes with an unknown outcome
    """

    number: int
    kind: str
    db: int
    pad: int = 0
    """How many bytes are added to the key's name to make it longer."""
    generation: int = 0
    operations: int = 0
    unknown: int = 0

    @property
    def key(self) -> bytes:
        """The present key, or the name of a group of keys (see requests.members)."""
        form = b"{%b%d.%d%b}" if self.kind == "g" else b"%b%d.%d%b"
        return form % (self.kind.encode(), self.number, self.generation, b"." * self.pad)


class Workload:
    """All clients and keys of a run.

    slots         the keys that all clients use
    more          further keys, which only clients with pipelines use
    db_of         key -> database, for every key that was ever used
    stopped       whether clients have stopped beginning new operations
    drop_replies  the probability that a client closes its connection before the reply arrives
    rush          how many times shorter than usual the clients' pauses are
    hot           the number of a slot that most operations use, or -1
    probes        the number of probes so far, plus one
    pipelines     the number of pipelines so far
    """

    def __init__(self, place: Place, options: Options) -> None:
        self.place = place
        self.options = options
        self.rng = stream(options.seed, "workload")
        self.sizes = stream(options.seed, "sizes")
        kinds = ["r", "c", "a", "r", "r", "r", "r", "c", "r", "r"]
        self.slots = [
            Slot(number, kinds[number % len(kinds)], 1 if number % 7 == 6 else 0)
            for number in range(options.keys)
        ]
        self.more = [Slot(number, kind, number % 2) for number in range(3) for kind in "tg"]
        for slot in (*self.slots, *self.more):
            slot.pad = options.key_bytes if slot.number % 2 else 0
        self.db_of: dict[bytes, int] = {}
        self.stopped = False
        self.drop_replies = 0.0
        self.rush = 1
        self.hot = -1
        self.probes = 1
        self.pipelines = 0
        self.clients = [Client(self, number) for number in range(options.clients)]

    def start(self) -> None:
        """Start all clients, each at a random time."""
        for client in self.clients:
            self.place.after(self.rng.randrange(1, 200_000), client.act)

    def idle(self) -> bool:
        """Whether no client is waiting for a reply."""
        return not any(client.busy for client in self.clients)

    def pause_us(self) -> int:
        """A random pause between two operations of a client."""
        if self.rush > 1:
            self.place.hit("rush")
        return 1 + int(self.rng.expovariate(1.0) * self.options.think_us / self.rush)

    def choose(self) -> tuple[Slot, str]:
        """Choose a slot, and the kind of an operation that suits its key."""
        rng = self.rng
        slot = rng.choice(self.slots)
        if self.hot >= 0 and rng.random() < 0.7:
            slot = self.slots[self.hot]
        self.use(slot)
        if slot.kind == "c":
            return slot, rng.choices((GET, INCR), (40, 60))[0]
        if slot.kind == "a":
            return slot, rng.choices((GET, APPEND), (50, 50))[0]
        return slot, rng.choices((GET, SET, SETNX, CAS, DEL), (46, 30, 6, 10, 8))[0]

    def sized(self, token: bytes) -> bytes:
        """Pad a value to the usual length, or sometimes to that of a large value (see requests.expand)."""
        options = self.options
        if options.large_values and self.sizes.random() < options.large_values:
            self.place.saw("large_values")
            return b"%b#%d" % (token, self.sizes.randrange(LARGE_BYTES_MIN, _LARGE_BYTES_MAX))
        return token.ljust(options.value_bytes, b".")

    def use(self, slot: Slot) -> None:
        """Count an operation on the slot's key. If the key has had enough operations, replace it first."""
        if (
            slot.operations >= self.options.operations_per_key_max
            or slot.unknown >= _UNKNOWN_PER_KEY_MAX
        ):
            slot.generation += 1
            slot.operations = slot.unknown = 0
        slot.operations += 1
        self.db_of[slot.key] = slot.db
        if slot.kind == "t":
            self.place.history.expiring[slot.key] = None


class Client:
    """A client with at most one connection and one operation under way.

    names      how often the client's name has changed. It changes after each unknown outcome, because the
               operation with the old name is still open
    counter    the number of the newest value that the client has written
    node       the node to which the client is connected
    session    the session on that node, or None before the first request of a connection
    life       the number of the node's process when the session began
    ticket     the number of the newest request; replies to older ones are ignored
    taken      the ticket of the newest request that a node has begun to process
    operation  the operation under way, or None
    slot, key  the slot that the operation uses, and the slot's key when the operation began
    steps      the remaining steps of a compare-and-set: "watch", "get" and "exec"
    seen       the value that a compare-and-set has read
    unlucky    whether the last operation got no result; the client then often tries another node
    """

    def __init__(self, workload: Workload, number: int) -> None:
        self.workload = workload
        self.place = workload.place
        self.rng = workload.rng
        self.number = number
        self.names = 0
        self.counter = 0
        self.node = 0
        self.session: Session | None = None
        self.life = -1
        self.ticket = 0
        self.operation: Operation | None = None
        self.slot: Slot | None = None
        self.key = b""
        self.steps: list[str] = []
        self.seen: bytes | None = None
        self.unlucky = False
        self.taken = -1

    @property
    def name(self) -> str:
        """The name under which operations are recorded."""
        return f"c{self.number}.{self.names}"

    @property
    def is_served(self) -> bool:
        """Whether the node has begun to process the client's request and has not answered it yet."""
        return self.busy and self.taken == self.ticket

    @property
    def busy(self) -> bool:
        """Whether the client is waiting for a reply."""
        return self.operation is not None or bool(self.steps)

    # Requests

    def act(self) -> None:
        """Begin the next operation."""
        workload = self.workload
        if workload.stopped or not self._connect():
            return
        slot, kind = workload.choose()
        self.slot = slot
        self.key = slot.key
        if kind == CAS:
            self.steps = ["watch", "get", "exec"]
        else:
            self._invoke(kind)
        self._send()

    def _connect(self) -> bool:
        """Choose a node: sometimes another one than before. If no node is up, schedule `act` and return
        False."""
        up = self.place.up_nodes()
        if self.node not in up or self.rng.random() < (0.5 if self.unlucky else 0.02):
            self._leave()
            if not up:
                self.place.after(self.workload.pause_us(), self.act)
                return False
            self.node = self.rng.choice(up)
        return True

    def _invoke(self, kind: str) -> None:
        self.operation = self._begin(kind, self.key, expected=self.seen if kind == CAS else None)

    def _begin(
        self,
        kind: str,
        key: bytes,
        *,
        expected: bytes | None = None,
        pipeline: int = 0,
        px: int = 0,
        pxat: int = 0,
    ) -> Operation:
        """Record the beginning of an operation. If it writes a value, the value is unique."""
        argument = b""
        if kind in (SET, SETNX, CAS, APPEND):
            self.counter += 1
            argument = b"%b/%d" % (self.name.encode(), self.counter)
            if kind == APPEND:
                argument += b";"
            else:
                argument = self.workload.sized(argument)
        return self.place.history.invoke(
            self.name, kind, key, argument, expected=expected, pipeline=pipeline, px=px, pxat=pxat,
            node=self.node, now_us=self.place.now_us,
        )  # fmt: skip

    def _send(self) -> None:
        self.ticket += 1
        limit = 2 * (self.workload.options.leader_wait_us + self.workload.options.outcome_wait_us)
        self.place.after(limit, self._time_out, self.ticket, self.name)
        self.place.request(self.node, self)

    def _session(self, life: int) -> Session:
        if self.session is None or self.life != life:
            self.session = Session(self, self._session_id())
            self.life = life
        return self.session

    def _session_id(self) -> int:
        return self.number * 1000 + self.names

    def arrive(self, node: Node, life: int) -> None:
        """Let the node process the request that has reached it."""
        self.taken = self.ticket
        session = self._session(life)
        slot = self.slot
        session.db = slot.db if slot is not None else 0
        ticket = self.ticket
        step = self.steps[0] if self.steps else ""
        if step == "watch":
            reply = node.commands.watch(session, ticket, [self.key])
        elif step == "exec" and self.operation is not None:
            [(spec, args)] = commands_of([self.operation])
            reply = node.commands.submit_transaction(session, ticket, [(session.db, spec, args)])
        elif self.operation is not None:
            [(spec, args)] = commands_of([self.operation])
            reply = node.commands.submit(session, ticket, spec, args)
        else:
            return
        if reply is not None:
            self.fill(ticket, reply)
        else:
            self._maybe_drop_reply(node, session)

    def _maybe_drop_reply(self, node: Node, session: Session) -> None:
        """Sometimes close the connection before the reply arrives, if the fault `drop_reply` is active."""
        if self.workload.drop_replies and self.rng.random() < self.workload.drop_replies:
            self.place.hit("drop_reply")
            node.commands.close_session(session)
            self.lost()

    # Replies

    def fill(self, ticket: int, reply: bytes) -> None:
        """Process the reply to the request with this ticket (see node.session.ReplySink)."""
        if ticket != self.ticket:
            return
        self.ticket += 1
        if self.steps and self.steps[0] == "watch":
            if reply != b"+OK\r\n":
                if reply[:1] == b"-" and classify_error(reply) is not None:
                    self._done()
                    return
                raise Unexpected(f"WATCH got {reply!r}")
            self.steps.pop(0)
            self._invoke(GET)
            self._send()
            return
        operation = self.operation
        if operation is None:
            return
        outcome, [result] = interpret([operation], reply)
        self._complete(operation, outcome, result)
        if self.steps and self.steps[0] == "get":
            self.steps.pop(0)
            if outcome == OK:
                self.seen = result if isinstance(result, bytes) else None
                self._invoke(CAS)
                self._send()
                return
        self._done()

    def flush(self) -> None:
        """Do nothing: `fill` has already processed each reply (see node.session.ReplySink)."""

    def lost(self) -> None:
        """Handle a broken connection. The operation under way gets an unknown outcome."""
        self.session = None
        self.ticket += 1
        if self.operation is not None:
            self._complete(self.operation, UNKNOWN, None)
        if self.slot is not None or self.steps:
            self._done()

    def _time_out(self, ticket: int, name: str) -> None:
        if ticket == self.ticket and name == self.name:
            self.place.saw("unanswered")
            self.lost()

    def _leave(self) -> None:
        if self.session is not None:
            self.session.closed = True
            self.session = None

    def _complete(self, operation: Operation, outcome: str, result: Value) -> None:
        self.operation = None
        self.unlucky = outcome != OK
        self.place.history.complete(operation, outcome, result, now_us=self.place.now_us)
        if outcome == UNKNOWN:
            self.names += 1
            if self.slot is not None and operation.writes:
                self.slot.unknown += 1

    def _done(self) -> None:
        if self.steps and self.session is not None:
            # A compare-and-set ended before its last step. A new session makes the node forget the watched
            # key.
            self._leave()
        self.steps = []
        self.slot = None
        self.place.after(self.workload.pause_us(), self.act)


class Probe(Client):
    """A client that repeats one operation on one node until it gets a result.

    base  the part of the name that does not change
    px    the time to live that the operation sets, in milliseconds, or 0
    done  whether the probe has a result
    """

    def __init__(
        self,
        workload: Workload,
        node: int,
        kind: str,
        key: bytes,
        name: str,
        *,
        db: int = 0,
        px: int = 0,
    ) -> None:
        super().__init__(workload, -workload.probes)
        workload.probes += 1
        self.base = name
        self.node = node
        self.kind = kind
        self.key = key
        self.db = db
        self.px = px
        self.done = False

    @property
    def name(self) -> str:
        """The name under which operations are recorded."""
        return f"{self.base}.{self.names}"

    def act(self) -> None:
        """Try the operation once more, or wait until the node is up."""
        if self.node not in self.place.up_nodes():
            self.place.after(50_000, self.act)
            return
        self.slot = Slot(-1, "c", self.db)
        self.operation = self._begin(self.kind, self.key, px=self.px)
        self._send()

    def _complete(self, operation: Operation, outcome: str, result: Value) -> None:
        super()._complete(operation, outcome, result)
        self.done = outcome == OK

    def _done(self) -> None:
        self.slot = None
        if not self.done:
            self.place.after(20_000, self.act)

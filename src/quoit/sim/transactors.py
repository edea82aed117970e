"""Clients that run transactions on several keys, which are usually kept by several shards.

The keys are strings to which elements of equal length are appended. Each element is unique, so every value
that a transaction reads shows which transactions came before it, and checkers/serializable.py can find out
whether there is an order that explains them all. After some elements a new key replaces each key, so that
values stay short.

With the option `paged_transactions`, the keys are lists with a page for each element, so that shards lend
excerpts (shard/excerpts.py).
"""

import msgspec

from quoit.base.limits import SLOTS
from quoit.data.collections.list import List
from quoit.data.record import STRING
from quoit.data.table import COMMANDS
from quoit.data.view import EngineGet, View
from quoit.node.node import Node
from quoit.sim.history import OK, UNKNOWN, classify_error
from quoit.sim.options import stream
from quoit.sim.requests import Unexpected, parse
from quoit.sim.workload import Client, Workload

__all__ = [
    "ELEMENT_BYTES",
    "NEVER",
    "Deed",
    "Deeds",
    "Transactor",
    "stored_elements",
    "transactors",
]

NEVER = 1 << 60
"""The time at which a transaction completes if its outcome is unknown."""
ELEMENT_BYTES = 6
_PADDED_BYTES = 300
_KEYS = 6
_ELEMENTS_MAX = 40
"""After so many elements a new key replaces the old one."""
_SCRIPTS = 0.15
"""How many transactions are scripts that do not name their keys in KEYS."""
_SCRIPT = b"""
local replies = {}
for i = 1, #ARGV, 3 do
  local words = {ARGV[i], ARGV[i + 1]}
  if ARGV[i + 2] ~= '' then
    words[3] = ARGV[i + 2]
  end
  replies[#replies + 1] = redis.call(unpack(words))
end
return replies"""
_FIRST_NUMBER = 400
"""The number of the first of these clients. Other clients have smaller numbers."""


class Deed(msgspec.Struct, gc=False):
    """One transaction. `invoked` and `completed` order the beginnings and ends of all transactions of a run.

    appended  (key, element) in the order of the commands
    read      (key, value, how many of `appended` came before the read)
    """

    client: int
    invoked: int
    completed: int = NEVER
    outcome: str = UNKNOWN
    appended: list[tuple[bytes, bytes]] = []
    read: list[tuple[bytes, bytes, int]] = []

    def line(self) -> str:
        """One line for a report."""
        appended = " ".join(f"{key.decode()}+{element.decode()}" for key, element in self.appended)
        read = " ".join(f"{key.decode()}=..{value[-12:].decode()}" for key, value, _ in self.read)
        return f"client {self.client} [{self.invoked}..{self.completed}]: {appended} {read} ({self.outcome})"


class Deeds:
    """The history of the transactions of a run.

    made      all transactions, in the order in which they began
    moment    the number of beginnings and ends so far
    elements  how many elements were created
    keys      the keys in use, with the number of elements of each
    old       keys that were replaced
    """

    def __init__(self) -> None:
        self.made: list[Deed] = []
        self.moment = 0
        self.elements = 0
        self.keys = {b"list%d.0" % number: 0 for number in range(_KEYS)}
        self.old: list[bytes] = []

    def begin(self, client: int) -> Deed:
        """Record the beginning of a transaction."""
        self.moment += 1
        self.made.append(Deed(client, self.moment))
        return self.made[-1]

    def end(self, deed: Deed, outcome: str) -> None:
        """Record the end of a transaction. One with an unknown outcome may take effect later."""
        self.moment += 1
        deed.outcome = outcome
        if outcome != UNKNOWN:
            deed.completed = self.moment

    def element(self, key: bytes) -> bytes:
        """A new element for a key."""
        self.elements += 1
        self.keys[key] += 1
        if self.keys[key] >= _ELEMENTS_MAX:
            del self.keys[key]
            self.old.append(key)
            name, _, generation = key.partition(b".")
            self.keys[b"%b.%d" % (name, int(generation) + 1)] = 0
        return (b"%d" % self.elements).rjust(ELEMENT_BYTES - 1, b".") + b";"


def transactors(workload: Workload, deeds: Deeds) -> list["Transactor"]:
    """Make the clients with transactions; the run's options say how many."""
    numbers = range(_FIRST_NUMBER, _FIRST_NUMBER + workload.options.transactors)
    # Smaller limits have no room for whole lists.
    is_paged = workload.options.paged_transactions and workload.options.limits_divisor == 1
    kind = ListTransactor if is_paged else Transactor
    return [kind(workload, number, deeds) for number in numbers]


def stored_elements(get: EngineGet, key: bytes) -> bytes:
    """All elements that an engine has for a key."""
    view = View(get, lambda low, high: (), 0, SLOTS - 1)
    record = view.get(0, key)
    if record is None or record.type == STRING:
        return record.payload if record else b""
    return b"".join(map(bytes.rstrip, List(view, 0, key).walk()))


class Transactor(Client):
    """A client with transactions.

    deed      the transaction under way, or None
    queue     the commands for EXEC: (command, key, element)
    scripted  whether a script runs the commands instead of MULTI and EXEC
    stage     what the client waits for: "exec", "mget" instead of a transaction, or "watch" and "read" before
              "exec", in transactions that write only if nothing has changed since they read
    """

    reading_share = 0.2

    def __init__(self, workload: Workload, number: int, deeds: Deeds) -> None:
        super().__init__(workload, number)
        self.rng = stream(workload.options.seed, f"transactor/{number}")
        self.deeds = deeds
        self.deed: Deed | None = None
        self.queue: list[tuple[bytes, bytes, bytes]] = []
        self.scripted = False
        self.stage = ""

    @property
    def busy(self) -> bool:
        """Whether the client is waiting for a reply."""
        return self.deed is not None

    def act(self) -> None:
        """Begin the next transaction."""
        rng = self.rng
        if self.workload.stopped or not self._connect():
            return
        keys = rng.sample(list(self.deeds.keys), rng.choice((1, 2, 2, 3, 5)))
        self.deed = self.deeds.begin(self.number)
        self.queue = []
        reads_only = rng.random() < self.reading_share
        for key in [] if reads_only else keys:
            kind = rng.choice((b"GET", b"APPEND", b"APPEND", b"both"))
            if kind != b"APPEND":
                self.queue.append((b"GET", key, b""))
            if kind != b"GET":
                self.queue.append((b"APPEND", key, self.deeds.element(key)))
        self.stage = "watch" if rng.random() < 0.2 else "exec"
        if reads_only:
            self.queue = [(b"GET", key, b"") for key in keys]
            self.stage = "mget"
        self.scripted = self.stage == "exec" and rng.random() < _SCRIPTS
        self._send()

    def arrive(self, node: Node, life: int) -> None:
        """Let the node process the request that has reached it."""
        if self.deed is None:
            return
        self.taken = ticket = self.ticket
        session = self._session(life)
        session.db = 0
        commands = node.commands
        keys = list(dict.fromkeys([key for _, key, _ in self.queue]))
        if self.stage == "watch":
            reply = commands.watch(session, ticket, keys)
        elif self.stage in ("read", "mget"):
            reply = commands.submit(session, ticket, COMMANDS[b"MGET"], [b"MGET", *keys])
        elif self.scripted:
            words = [word for command in self.queue for word in command]
            self.place.saw("transactions_scripted")
            eval_ = [b"EVAL", _SCRIPT, b"0", *words]
            reply = commands.submit(session, ticket, COMMANDS[b"EVAL"], eval_)
        else:
            queued = [
                (0, COMMANDS[name], [name, key, element] if element else [name, key])
                for name, key, element in self.queue
            ]
            shards = {commands.router.shard(0, key): None for key in keys}
            self.place.saw("transactions_spanning" if len(shards) > 1 else "transactions_local")
            reply = commands.submit_transaction(session, ticket, queued)
        if reply is not None:
            self.fill(ticket, reply)
        else:
            self._maybe_drop_reply(node, session)

    def fill(self, ticket: int, reply: bytes) -> None:
        """Process the reply to the request with this ticket."""
        deed = self.deed
        if ticket != self.ticket or deed is None:
            return
        if reply[:1] == b"-":
            outcome = classify_error(reply)
            if outcome is None:
                raise Unexpected(f"{deed.line()} got {reply[:1000]!r}")
            self._end(outcome)
            return
        value = parse(reply, 0)[0]
        if self.stage in ("exec", "mget"):
            self._executed(deed, value)
            return
        if self.stage == "read" and isinstance(value, list):
            # The values count only if EXEC proves that they have not changed.
            keys = dict.fromkeys([key for _, key, _ in self.queue])
            deed.read = [(key, one or b"", 0) for key, one in zip(keys, value, strict=True)]
        self.stage = "read" if self.stage == "watch" else "exec"
        self.ticket += 1
        self._send()

    def _executed(self, deed: Deed, value: object) -> None:
        if value is None:
            # A watched key had changed. What was read before is not from a single moment then.
            deed.read = []
            self._end("fail")
            return
        if not isinstance(value, list) or len(value) != len(self.queue):
            raise Unexpected(f"{deed.line()} got {value!r}")
        for (name, key, element), result in zip(self.queue, value, strict=True):
            if name == b"GET":
                deed.read.append((key, result or b"", len(deed.appended)))
            else:
                deed.appended.append((key, element))
        self._end(OK)

    def lost(self) -> None:
        """Handle a broken connection. The transaction under way gets an unknown outcome."""
        self.session = None
        if self.deed is not None:
            self._end(UNKNOWN)

    def _end(self, outcome: str) -> None:
        deed, self.deed = self.deed, None
        self.ticket += 1
        self.unlucky = outcome != OK
        if self.stage != "exec" or outcome != OK:
            # A new session makes the node forget the watched keys.
            self._leave()
        if deed is not None:
            if outcome != OK:
                deed.read = []
                if self.stage == "exec":
                    deed.appended = [(key, element) for name, key, element in self.queue if element]
                else:
                    outcome = "fail"
            self.deeds.end(deed, outcome)
        pause_us = self.rng.expovariate(1.0) * self.workload.options.think_us
        self.place.after(1 + int(pause_us), self.act)


class ListTransactor(Transactor):
    """A client whose transactions use lists. It neither watches keys nor sends scripts."""

    reading_share = 0.5

    def arrive(self, node: Node, life: int) -> None:
        """See Transactor."""
        if self.deed is None:
            return
        self.taken, self.stage = self.ticket, "exec"
        session = self._session(life)
        lines = [
            [b"RPUSH", key, element.ljust(_PADDED_BYTES)]
            if element
            else [b"LRANGE", key, b"0", b"-1"]
            for _, key, element in self.queue
        ]
        # Three turns there and back replace a page that is in no excerpt. A late reader would miss it.
        turns = [(b"RIGHT", b"LEFT")] * 3 + [(b"LEFT", b"RIGHT")] * 3
        lines += [
            [b"LMOVE", key, key, *ends] for _, key, new in self.queue if new for ends in turns
        ]
        if self.deed.invoked % 3 == 0:
            # This needs the whole list, so reads take turns (node/copies.py).
            lines.append([b"LPOS", self.queue[0][1], b""])
        self.place.saw("transactions_paged")
        if node.commands.moments.copies.waiting:
            self.place.saw("copies_waited")
        queued = [(0, COMMANDS[words[0]], words) for words in lines]
        reply = node.commands.submit_transaction(session, self.ticket, queued)
        if reply is not None:
            self.fill(self.ticket, reply)
        else:
            self._maybe_drop_reply(node, session)

    def _executed(self, deed: Deed, value: object) -> None:
        if not isinstance(value, list) or any(isinstance(one, str) for one in value):
            raise Unexpected(f"{deed.line()} got {value!r:.1000}")
        results = [
            b"".join(map(bytes.rstrip, one)) if isinstance(one, list) else one for one in value
        ]
        super()._executed(deed, results[: len(self.queue)])

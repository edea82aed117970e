"""Clients that accept old data (node/services/old_reads.py), the writers of their keys, and the check OLD.

All writes are INCR, so a value never falls, even if a write with an unknown outcome takes effect late. A read
must return at least
 - what was acknowledged longer ago than the client's limit,
 - what any client had written or read through the same node when the read began, and
 - what the client itself has seen, through whichever node.

Two keys in different slots grow together in transactions, so a command that reads both must find them equal.
"""

from bisect import bisect_right
from collections.abc import Callable

from quoit.data.table import COMMANDS
from quoit.node.node import Node
from quoit.sim.callers import Members
from quoit.sim.history import classify_error
from quoit.sim.options import stream
from quoit.sim.requests import Unexpected
from quoit.sim.workload import Client, Workload

__all__ = ["old_readers"]

_FIRST_NUMBER = 7000
_ALONE = b"old"
_PAIR = (b"old-a", b"old-b")
_KEYS = (_ALONE, *_PAIR)
_AGES_MS = (800, 300, 60, 5000)
_READS: tuple[tuple[bytes, ...], ...] = (
    (_ALONE,),
    (_ALONE,),
    (_ALONE,),
    _PAIR[:1],
    _PAIR[1:],
    _PAIR,
)


def old_readers(workload: Workload, members: Members, fail: Callable[[str], None]) -> list[Client]:
    """Make the readers of a run and their writers; its options say how many."""
    count = workload.options.old_readers
    known = _Known(fail)
    ages_ms = [_AGES_MS[number % len(_AGES_MS)] for number in range(count)]
    # The two writers have no limit.
    return [
        _Client(workload, _FIRST_NUMBER + number, members, known, age_ms)
        for number, age_ms in enumerate([0, 0, *ages_ms] if count else [])
    ]


class _Known:
    """What clients have learned.

    history  key -> (time, value) for each answer with a greater value than all before it
    through  (node, key) -> the greatest value that the node has shown
    """

    def __init__(self, fail: Callable[[str], None]) -> None:
        self.fail = fail
        self.history = {key: [(-1 << 62, 0)] for key in _KEYS}
        self.through: dict[tuple[int, bytes], int] = {}

    def note(self, node: int, key: bytes, value: int, now_us: int) -> None:
        """A client has got this value."""
        if value > self.history[key][-1][1]:
            self.history[key].append((now_us, value))
        self.through[node, key] = max(value, self.through.get((node, key), 0))

    def before(self, key: bytes, time_us: int) -> int:
        """The greatest value that a client had got before this time."""
        history = self.history[key]
        return history[bisect_right(history, (time_us, 0)) - 1][1]


class _Client(Client):
    """Sends short pipelines. It only writes if `age_ms` is 0, and otherwise mostly reads.

    values       key -> the greatest value that this client has seen
    answered_us  when it got its last answer, or None
    asked        the commands under way, by their tickets: (keys, whether it writes, reason -> least values)
    replies      those of their replies that have come
    """

    def __init__(
        self, workload: Workload, number: int, members: Members, known: _Known, age_ms: int
    ) -> None:
        super().__init__(workload, number)
        self.rng = stream(workload.options.seed, f"old/{number}")
        self.members = members
        self.known = known
        self.age_ms = age_ms
        self.values = dict.fromkeys(_KEYS, 0)
        self.answered_us: int | None = None
        self.asked: dict[int, tuple[tuple[bytes, ...], bool, dict[str, list[int]]]] = {}
        self.replies: dict[int, bytes] = {}

    @property
    def busy(self) -> bool:
        """Whether the client is waiting for a reply."""
        return bool(self.asked)

    def act(self) -> None:
        """Send the next commands. A broken connection can schedule this a second time."""
        if not (self.asked or self.workload.stopped) and self._connect():
            self._send()

    def _connect(self) -> bool:
        """Readers mostly stay with a node that is cut off, where mistakes show."""
        self.unlucky = self.unlucky and (not self.age_ms or self.rng.random() < 0.05)
        return super()._connect()

    def arrive(self, node: Node, life: int) -> None:
        """Give the node the commands."""
        self.taken = self.ticket
        is_new = self.session is None or self.life != life
        session, member = self._session(life), self.members(node.config.node_id)
        if is_new and member is not None:
            last_us = self.answered_us
            ago_ms = None if last_us is None else (self.place.now_us - last_us) // 1000
            member.old_reads.accept(session, self.age_ms, ago_ms)
        rng, commands = self.rng, node.commands
        tickets = range(self.counter, self.counter + rng.choice((1, 1, 1, 3)))
        self.counter = tickets.stop
        for ticket in tickets:
            keys, writes = rng.choice(_READS), not self.age_ms or rng.random() < 0.02
            if writes and keys != _PAIR:
                keys = (_ALONE,)
            self.asked[ticket] = (keys, writes, self._least(keys))
        answered = commands.counters["reads_old"]
        for ticket, (keys, writes, _) in list(self.asked.items()):
            if writes and keys == _PAIR:
                both = [(0, COMMANDS[b"INCR"], [b"INCR", key]) for key in keys]
                reply = commands.submit_transaction(session, ticket, both)
            else:
                name = b"INCR" if writes else b"MGET" if keys == _PAIR else b"GET"
                reply = commands.submit(session, ticket, COMMANDS[name], [name, *keys])
            if reply is not None:
                self.fill(ticket, reply)
        if commands.counters["reads_old"] > answered:
            self.place.saw("old_reads")

    def _least(self, keys: tuple[bytes, ...]) -> dict[str, list[int]]:
        """What a read that begins now has to return at least, and why."""
        known, oldest_us = self.known, self.place.now_us - self.age_ms * 1000
        return {
            f"is older than the limit of {self.age_ms} ms": [known.before(key, oldest_us) for key in keys],
            "was seen through that node": [known.through.get((self.node, key), 0) for key in keys],
        }  # fmt: skip

    def fill(self, ticket: int, reply: bytes) -> None:
        """Take a reply. When the pipeline has all of them, check them in order."""
        if ticket not in self.asked:
            return
        self.replies[ticket] = reply
        if len(self.replies) < len(self.asked):
            return
        for number, command in self.asked.items():
            self._check(self.replies[number], *command)
        self._go_on()

    def _check(
        self, reply: bytes, keys: tuple[bytes, ...], writes: bool, least: dict[str, list[int]]
    ) -> None:
        self.unlucky = reply[:1] == b"-"
        if self.unlucky:
            if classify_error(reply) is None:
                raise Unexpected(f"a command on {keys} got {reply!r}")
            return
        values = _numbers(reply)
        if len(values) != len(keys) or len(set(values)) > 1:
            self.known.fail(f"node {self.node} returned {reply!r} for {keys}, which grow together")
            return
        least["was seen by the same client"] = [self.values[key] for key in keys]
        for place, (key, value) in enumerate(zip(keys, values, strict=True)):
            for reason, due in least.items():
                if value < due[place]:
                    self.known.fail(
                        f"node {self.node} returned {value} for {key!r}, but {due[place]} {reason}"
                    )
            self.values[key] = value
            self.known.note(self.node, key, value, self.place.now_us)
        self.answered_us = self.place.now_us

    def lost(self) -> None:
        """Handle a broken connection."""
        self._leave()
        self.names += 1
        self._go_on()

    def _go_on(self) -> None:
        self.ticket += 1
        self.asked, self.replies = {}, {}
        pause_us = self.rng.expovariate(1.0) * max(self.workload.options.think_us, 20_000)
        self.place.after(1 + int(pause_us), self.act)


def _numbers(reply: bytes) -> list[int]:
    """The values in a reply. A missing key counts as 0."""
    lines = [b"0" if line == b"$-1" else line for line in reply.split()]
    return [int(line.lstrip(b":")) for line in lines if line[:1] not in b"*$"]

"""Clients that send random commands of all types: alone, in pipelines and in transactions.

Each client has keys that nobody else uses. So its commands took effect in the order in which it sent them,
and checkers/replies.py can repeat them on a single store. After some writes with unknown outcomes, the client
goes on with a new set of keys, and with the other version of RESP.
"""

from collections.abc import Callable
from typing import Self

import msgspec

from quoit.base import limits
from quoit.data.table import COMMANDS, keys_of
from quoit.node.node import Node
from quoit.sim.history import FAIL, OK, UNKNOWN, classify_error
from quoit.sim.options import stream
from quoit.sim.random_commands import LIBRARY, Mixer
from quoit.sim.repeaters import Repeats
from quoit.sim.workload import Client, Workload

__all__ = ["Commander", "Request", "Series", "commanders"]

_FIRST_NUMBER = 500
"""The number of the first of these clients. Other clients have smaller numbers."""
_UNKNOWN_MAX = 2
"""After so many writes with an unknown outcome, a client uses new keys. The checker has to consider that each
of them took effect at any later time, or never."""
_REQUESTS_MAX = 150
"""After so many requests, a client uses new keys."""
_SLOW_SCRIPT = b"-ERR the script ran for too long"


class Request(msgspec.Struct, gc=False):
    """A command or a transaction, with its reply.

    commands  the command, or those of the transaction
    families  the family of each command (random_commands.FORMS)
    began_us  when it was sent; `ended_us`: when the reply came, in true virtual time
    outcome   ok if there is a reply, which may be an error of the command
    """

    commands: list[list[bytes]]
    families: list[str]
    transaction: bool
    began_us: int
    ended_us: int = 0
    outcome: str = UNKNOWN
    reply: bytes = b""

    @property
    def writes(self) -> bool:
        """Whether the request may change something."""
        return any(COMMANDS[words[0]].write for words in self.commands)

    @property
    def strays(self) -> bool:
        """Whether the request may use keys that are not among its arguments. Then later commands of its
        pipeline may overtake it."""
        return any(
            (words[0] == b"EVAL" and words[2] == b"0") or (words[0] == b"SORT" and b"BY" in words)
            for words in self.commands
        )

    def line(self) -> str:
        """One line for a report."""
        text = "; ".join(
            b" ".join(_short(word) for word in words[:12]).decode("latin-1")
            for words in self.commands
        )
        mark = "MULTI " if self.transaction else ""
        return (
            f"[{self.began_us / 1e6:.6f}..{self.ended_us / 1e6:.6f}] {mark}{text} ({self.outcome})"
        )


class Series(msgspec.Struct):
    """The requests of one client with one set of keys, in their order."""

    mixer: Mixer
    db: int
    requests: list[Request] = []
    unknown: int = 0
    proto: int = 2

    def read_all(self, read: Callable[[int, int, list[bytes]], bytes | None], now_us: int) -> None:
        """Add a read of every key at the end of the run. `read` returns what a node has stored for a command
        in a database and a version of RESP, or None."""
        for kind, key in self.mixer.all_keys():
            for words in (
                [b"XRANGE", key, b"-", b"+"] if kind == "x" else [b"DUMP", key],
                [b"PTTL", key],
            ):
                reply = read(self.db, self.proto, words)
                if reply is not None:
                    final = Request([words], ["keys"], False, now_us, now_us, OK, reply)
                    self.requests.append(final)


def commanders(workload: Workload) -> list["Commander"]:
    """Make the clients with random commands; the run's options say how many. In a run with repeaters, they
    repeat their commands, too."""
    kind = RepeatingCommander if workload.options.repeaters else Commander
    numbers = range(_FIRST_NUMBER, _FIRST_NUMBER + workload.options.commanders)
    return [kind(workload, number) for number in numbers]


class Commander(Client):
    """A client with random commands.

    series  all series; the last one is in use
    sent    ticket -> the request that waits for its reply
    loaded  whether this client has loaded the library of functions
    """

    def __init__(self, workload: Workload, number: int) -> None:
        super().__init__(workload, number)
        self.rng = stream(workload.options.seed, f"commander/{number}")
        self.series: list[Series] = []
        self.sent: dict[int, Request] = {}
        self.loaded = False
        self._renew()

    @property
    def busy(self) -> bool:
        """Whether the client is waiting for a reply."""
        return bool(self.sent)

    def _renew(self) -> None:
        name = f"{self.number}.{len(self.series)}"
        mixer = Mixer(self.rng, name, bulk=self.workload.options.bulk)
        proto = 2 + (self.number + len(self.series)) % 2
        self.series.append(Series(mixer, self.rng.choice((0, 0, 0, 1)), proto=proto))

    def act(self) -> None:
        """Send the next commands."""
        rng = self.rng
        if self.workload.stopped or not self._connect():
            return
        series = self.series[-1]
        if series.unknown >= _UNKNOWN_MAX or len(series.requests) >= _REQUESTS_MAX:
            self._renew()
        self._send()
        if not self.loaded and rng.random() < 0.2:
            load = [b"FUNCTION", b"LOAD", b"REPLACE", LIBRARY]
            self.sent[self.ticket] = Request([load], ["functions"], False, self.place.now_us)
            return
        for number in range(rng.choice((1, 1, 2, 8, 16))):
            request = self.sent[self.ticket + number] = self._request()
            if request.strays:
                break

    def _request(self) -> Request:
        series = self.series[-1]
        transaction = self.rng.random() < 0.25
        now_ms = self.place.true.unix_ms()
        made = [
            series.mixer.next(now_ms, functions=self.loaded)
            for _ in range(self.rng.randrange(1, 5) if transaction else 1)
        ]
        request = Request(
            [words for _, words in made],
            [family for family, _ in made],
            transaction,
            self.place.now_us,
        )
        series.requests.append(request)
        return request

    def arrive(self, node: Node, life: int) -> None:
        """Let the node process the commands that have reached it."""
        self.taken = self.ticket
        session = self._session(life)
        session.db = db = self.series[-1].db
        session.proto = self.series[-1].proto
        commands = node.commands
        for ticket, request in list(self.sent.items()):
            queue = [(db, COMMANDS[words[0]], words) for words in request.commands]
            keys = [key for _, spec, words in queue for key in keys_of(spec, words)]
            if len({commands.router.shard(db, key): None for key in keys}) > 1:
                self.place.saw("commands_spanning")
            if request.transaction:
                reply = commands.submit_transaction(session, ticket, queue)
            else:
                reply = commands.submit(session, ticket, *queue[0][1:])
            if reply is not None:
                self.fill(ticket, reply)
        if self.sent:
            self._maybe_drop_reply(node, session)

    def fill(self, ticket: int, reply: bytes) -> None:
        """Process the reply to the request with this ticket."""
        request = self.sent.get(ticket)
        if request is None:
            return
        outcome = (classify_error(reply) if reply[:1] == b"-" else None) or OK
        if reply.startswith(_SLOW_SCRIPT):
            outcome = FAIL
        command = request.commands[0]
        if command[0] == b"FUNCTION":
            self.loaded = reply[:1] == b"$"
        elif command[0] == b"DUMP" and not request.transaction and reply[:1] == b"$":
            payload = reply.partition(b"\r\n")[2][:-2]
            # A transaction has up to four commands, and a gateway refuses one that would fill half a frame.
            if 0 < len(payload) <= limits.FRAME_BYTES_MAX // 8:
                self.series[-1].mixer.keep(command[1], payload)
        self._end(ticket, outcome, reply)

    def _end(self, ticket: int, outcome: str, reply: bytes) -> None:
        request = self.sent.pop(ticket)
        request.outcome, request.reply, request.ended_us = outcome, reply, self.place.now_us
        self.unlucky = outcome != OK
        if outcome == OK:
            for family in request.families:
                self.place.saw(f"commands_{family}")
        elif outcome == UNKNOWN:
            self.series[-1].unknown += request.writes
        if not self.sent:
            # The next commands get new tickets, so that they cannot receive late replies to these.
            self.ticket = ticket + 16
            self.names += 1
            self.place.after(self.workload.pause_us(), self.act)

    def lost(self) -> None:
        """Handle a broken connection. All requests without a reply get an unknown outcome."""
        self.session = None
        for ticket in list(self.sent):
            self._end(ticket, UNKNOWN, b"")


class RepeatingCommander(Repeats, Commander):
    """A client that sends its random commands again if their outcome is unknown."""

    def _abandoned(self) -> Self:
        left = super()._abandoned()
        left.series = self.series[-1:]
        return left


def _short(word: bytes) -> bytes:
    return word if len(word) <= 40 else word[:12] + b".." + word[-12:]

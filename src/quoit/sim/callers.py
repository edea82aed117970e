"""A base for clients that keep records of their own instead of the history."""

from collections.abc import Callable

from quoit.cluster.member import Member
from quoit.data.table import COMMANDS
from quoit.node.node import Node
from quoit.sim.history import OK, UNKNOWN, classify_error
from quoit.sim.options import stream
from quoit.sim.requests import Unexpected, parse
from quoit.sim.workload import Client, Workload

__all__ = ["Caller", "Members"]

Members = Callable[[int], Member | None]
"""Returns the running process of a node."""


class Caller(Client):
    """A client that sends one command or transaction at a time.

    commands  those under way. Several ones are a transaction
    """

    def __init__(self, workload: Workload, number: int, members: Members) -> None:
        super().__init__(workload, number)
        self.rng = stream(workload.options.seed, f"caller/{number}")
        self.members = members
        self.commands: list[list[bytes]] = []

    @property
    def busy(self) -> bool:
        """Whether the client is waiting for a reply."""
        return bool(self.commands)

    def call(self, *commands: list[bytes]) -> None:
        """Send the commands to the client's node. `ended` gets the outcome."""
        self.commands = list(commands)
        self._send()

    def ended(self, outcome: str, value: object) -> None:
        """The call is over. `value` is its reply if the outcome is OK."""
        raise NotImplementedError

    def expects(self, error: bytes) -> bool:
        """Whether the call asks for this error, which then counts as its reply."""
        return False

    def arrive(self, node: Node, life: int) -> None:
        """Give the node the commands."""
        self.taken = ticket = self.ticket
        session = self._session(life)
        commands = [(0, COMMANDS[words[0]], words) for words in self.commands]
        if len(commands) > 1:
            reply = node.commands.submit_transaction(session, ticket, commands)
        else:
            reply = node.commands.submit(session, ticket, *commands[0][1:])
        if reply is not None:
            self.fill(ticket, reply)

    def fill(self, ticket: int, reply: bytes) -> None:
        """Process the reply to the request with this ticket."""
        if ticket != self.ticket:
            return
        outcome = classify_error(reply)
        if outcome is not None:
            self._end(outcome, None)
        elif reply[:1] == b"-" and not self.expects(reply):
            raise Unexpected(f"{self.commands} got {reply[:1000]!r}")
        else:
            self._end(OK, parse(reply, 0)[0])

    def lost(self) -> None:
        """Handle a broken connection. The call under way gets an unknown outcome."""
        self._leave()
        if self.commands:
            self._end(UNKNOWN, None)

    def _end(self, outcome: str, value: object) -> None:
        self.ticket += 1
        self.names += outcome == UNKNOWN
        self.unlucky = outcome != OK
        self.commands = []
        self.ended(outcome, value)

"""Clients that count their commands, as those of quoit do (client/numbers.py).

If a reply is missing or says that the outcome is unknown, a repeater sends its whole pipeline again, usually
through another node. Only the replies to the last attempt count. The history does not know that there were
several, so its checkers find a write that counted twice, or never, and a read that saw later writes of its
own pipeline.

Attempts are short, so originals are often still on their way when their repetitions run. With the option
`abandoned_attempts`, they can also reach their own node late and in parts, as if they had waited in a socket.

With the option `stalls`, programs lose their replies and stop for minutes, while shards forget receipts.
"""

from copy import copy
from typing import Any, Self

from quoit.data.table import COMMANDS, Spec
from quoit.node.node import Node
from quoit.node.numbering import TOO_OLD, Claim, Counted
from quoit.node.session import Session
from quoit.shard.forgetting import FORGET_MS
from quoit.shard.receipts import LEVEL, OVERTAKEN
from quoit.sim.history import UNKNOWN, classify_error
from quoit.sim.options import stream
from quoit.sim.pipelines import Pipeliner, Toggler
from quoit.sim.requests import Unexpected
from quoit.sim.workload import Client, Workload

__all__ = ["Repeater", "Repeats", "repeaters"]

_FIRST_NUMBER = 600
_ATTEMPTS_MAX = 12
_WAITS_US = (20_000, 100_000, 400_000, 1_500_000, 5_000_000)
"""How long an attempt may take. It is drawn for each."""
_PAUSE_US_MAX = 200_000
_STALL_US_MAX = FORGET_MS * 1500
_LATE_US_MAX = (1, 1, 600_000, 1_000_000, 3_000_000)
"""How late an abandoned attempt may arrive. It is drawn for each."""
_GAP_US_MAX = 100_000
"""The longest time between two parts of such an attempt."""
_READING_SCRIPT = b"return redis.call('GET', KEYS[1])"


def repeaters(workload: Workload) -> list["Repeats"]:
    """Make the repeaters of a run; its options say how many."""
    options = workload.options
    kinds = [Repeater] * options.repeaters + [RepeatingToggler] * options.togglers
    return [kind(workload, number) for number, kind in enumerate(kinds, _FIRST_NUMBER)]


class Repeats(Client):
    """Lets a client send its pipelines again. It comes before that client's class in the list of bases.

    sent      ticket -> the request that waits for its reply. The other class fills it
    secret    the name under which nodes know its commands
    first     the number of the first command of its pipeline, and `next` that of the next pipeline's
    began_us  when it sent the pipeline first
    attempts  how often it has sent the pipeline
    replies   ticket -> reply, for the present attempt
    pausing   whether the next attempt is about to begin
    known     whether nodes have counted the commands of the present pipeline from the first attempt on
    is_abandoned  whether this is only a connection that the client has left, with the attempt in it
    """

    sent: dict[int, Any]

    def __init__(self, workload: Workload, number: int) -> None:
        super().__init__(workload, number)
        self.rng = stream(workload.options.seed, f"repeater/{number}")
        self.secret = self.rng.randrange(1 << 64).to_bytes(8, "big")
        self.first = self.next = 0
        self.began_us = 0
        self.attempts = 0
        self.replies: dict[int, bytes] = {}
        self.pausing = False
        self.known = False
        self.is_abandoned = False

    def act(self) -> None:
        """Send the next pipeline."""
        super().act()
        if self.sent:
            self.first = self.next
            self.next += len(self.sent)
            self.began_us = self.place.now_us
            # A request that never reaches its node can be sent again in any case.
            self.known = True
            self._attempt(1)

    def _attempt(self, number: int) -> None:
        self.attempts = number
        self.replies = {}
        self.place.after(self.rng.choice(_WAITS_US), self._time_out, self.ticket, self.name)

    def arrive(self, node: Node, life: int) -> None:
        """Let the node process the pipeline that has reached it."""
        if self.is_abandoned:
            self._arrive_late(node, life)
            return
        if self.attempts == 1:
            # Nodes do not count before the whole cluster is upgraded.
            self.known = node.commands.level >= LEVEL
        if self.known and node.commands.level >= LEVEL:
            share = self.workload.options.abandoned_attempts
            if share and self.rng.random() < share:
                late_us = self.workload.options.abandoned_us or self.rng.choice(_LATE_US_MAX)
                self._abandoned()._send_late(dict(self.sent), late_us)
                patience_us = self.rng.randrange(2 * _PAUSE_US_MAX)
                self.place.after(patience_us, self._time_out, self.ticket, self.name)
                return
            self._claim(node, life)
        elif self.attempts > 1:
            # The node would run everything a second time.
            self._give_up()
            return
        super().arrive(node, life)

    def _claim(self, node: Node, life: int) -> None:
        """Do what CLIENT ONCE does. No age is refused here, as if the program had stopped only afterwards."""
        count = len(self.sent)
        again = count if self.attempts > 1 else 0
        age_ms = (self.place.now_us - self.began_us) // 1000
        claim = Claim(self.secret, self.first, depth=self._depth(), again=again, age_ms=age_ms)
        numbering = self._session(life).numbering = Counted(claim, self.ticket)
        if again and self.workload.options.stalls:
            numbering.set_deadline(node.commands.clock.now_us(), None)

    def _session_id(self) -> int:
        # The client keeps its name, but a leader must not take two attempts for one connection.
        self.workload.probes += 1
        return -1000 * (self.workload.probes - 1)

    def _depth(self) -> int:
        """How many commands of the pipeline the nodes have to recognize."""
        return len(self.sent)

    def _abandoned(self) -> Self:
        """A copy of this client that ignores all replies."""
        left = copy(self)
        left.is_abandoned, left.sent, left.session, left.life = True, {}, None, -1
        left.number = -self.workload.probes
        self.workload.probes += 1
        return left

    def _send_late(self, requests: dict[int, Any], late_us_max: int) -> None:
        def send() -> None:
            if not self.workload.stopped:
                self.sent, self.ticket = requests, min(requests)
                self.place.request(self.node, self)

        self.place.after(self.rng.randrange(late_us_max), send)

    def _arrive_late(self, node: Node, life: int) -> None:
        """Give the node an abandoned attempt, or the next part of it."""
        if self.life < 0 and node.commands.level >= LEVEL:
            self.place.saw("attempts_abandoned")
            self._claim(node, life)
        if self.session is None or self.life != life:
            return
        requests = list(self.sent.items())
        count = self.rng.randint(1, len(requests))
        self.sent = dict(requests[:count])
        if count < len(requests):
            self._send_late(dict(requests[count:]), _GAP_US_MAX)
        super().arrive(node, life)

    def fill(self, ticket: int, reply: bytes) -> None:
        """Process a reply. The results count when all of them are there."""
        if self.is_abandoned:
            self.sent.pop(ticket, None)
        if ticket not in self.sent or self.pausing:
            return
        if reply == OVERTAKEN:
            raise Unexpected(f"{self.name} still waits for a reply whose receipt was replaced")
        self.replies[ticket] = reply
        if len(self.replies) < len(self.sent):
            return
        if TOO_OLD in self.replies.values():
            self._leave()
            self._give_up()
            return
        # A node that refuses a repetition says nothing about the earlier attempts.
        refused = self.attempts > 1 and any(
            one.startswith((b"-BUSY", b"-DISKFULL", b"-CLUSTERDOWN"))
            for one in self.replies.values()
        )
        if refused or UNKNOWN in map(classify_error, self.replies.values()):
            self.lost()
            return
        if self._stall():
            return
        if self.attempts > 1:
            self.place.saw("pipelines_repeated")
        for ticket in list(self.sent):
            super().fill(ticket, self.replies[ticket])

    def _stall(self) -> bool:
        """Sometimes lose the replies, and send the pipeline again much later. Returns whether it does."""
        options = self.workload.options
        if not (options.stalls and self.known and self.rng.random() < options.stalls):
            return False
        self._leave()
        self.pausing = True
        left_us = max(0, options.safety_us - self.place.now_us)
        self.place.after(min(self.rng.randrange(_STALL_US_MAX), left_us), self._again)
        return True

    def lost(self) -> None:
        """Handle a broken connection: send the pipeline again, or give up after many attempts."""
        self._leave()
        if self.is_abandoned:
            self.sent.clear()
        if not self.sent or self.pausing:
            return
        if self.attempts >= _ATTEMPTS_MAX or not self.known:
            self._give_up()
            return
        self.pausing = True
        self.place.after(self.rng.randrange(1, _PAUSE_US_MAX), self._again)

    def _again(self) -> None:
        self.pausing = False
        up = self.place.up_nodes()
        if not up:
            self.attempts += 1
            self.lost()
            return
        self.node = self.rng.choice(up)
        requests = list(self.sent.values())
        # Late replies to the last attempt have other tickets.
        self.ticket += len(requests)
        self._send()
        self.sent = {self.ticket + place: request for place, request in enumerate(requests)}
        self._attempt(self.attempts + 1)

    def _give_up(self) -> None:
        super().lost()


class Repeater(Repeats, Pipeliner):
    """A client that repeats pipelines on the keys of the history.

    With the option `trailing_reads`, the reads after the last write get no receipts, as in client/kinds.py.
    Every second client then reads with scripts that run as transactions, like a user with limited rights."""

    def _depth(self) -> int:
        if not self.workload.options.trailing_reads:
            return super()._depth()
        requests = enumerate(self.sent.values(), 1)
        kept = (place for place, one in requests if one.transaction or one.operations[0].writes)
        return max(kept, default=1)

    def _submit(
        self, node: Node, session: Session, ticket: int, spec: Spec, args: list[bytes]
    ) -> bytes | None:
        may_be_script = self.workload.options.trailing_reads and spec.name == "GET"
        if may_be_script and self.number % 2 == 0:
            words = [b"EVAL_RO", _READING_SCRIPT, b"1", args[1]]
            return node.commands.submit_script(session, ticket, COMMANDS[words[0]], words)
        return super()._submit(node, session, ticket, spec, args)


class RepeatingToggler(Repeats, Toggler):
    """A client that repeats pipelines on a key of its own."""

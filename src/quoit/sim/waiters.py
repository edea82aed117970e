"""Clients that wait with BLPOP for two lists that are usually empty, and check what they get (`WAIT`).

* An element is handed to one client, or is in its list at the end. This includes elements that were taken
  for a client that had left or got an error, unless the client's node died before it could put them back, or
  the cluster's level was too low for receipts. Every second client counts its commands, as those of quoit
  do. When it gets no reply, it either sends the command again through any node, or abandons it. With
  `abandoned_pops`, its earlier attempts can reach their nodes late. An element that was sent to a connection
  which nobody reads may be lost only if the client never gets an answer to that command.
* A client is not served before one that was in line for the same list at the same node when it came, unless
  that one also waits for the other list, whose shard may have no leader.
* No client sleeps beside an element. Time alone does not prove that, because faults can delay anything. So a
  witness looks at the list through the same node and leader, and counts how often in a row it is not empty
  while the node does not try to take anything.
"""

from collections.abc import Callable
from copy import copy

from quoit.cluster.member import Member
from quoit.node.node import Node
from quoit.node.numbering import Claim, Counted
from quoit.node.session import Session
from quoit.shard.holders import HOLDERS_LEVEL
from quoit.shard.receipts import LEVEL
from quoit.sim.callers import Caller, Members
from quoit.sim.history import FAIL, OK, UNKNOWN, classify_error
from quoit.sim.requests import parse
from quoit.sim.workload import Client, Workload

__all__ = ["Jobs"]

_FIRST_NUMBER = 3000
_LISTS = (b"jobs0", b"jobs2")
"""They are in different shards if there are two or more of equal size."""
_PUSH = b"return redis.call('RPUSH', KEYS[1], ARGV[1])"
_WAITS_S = (b"0.05", b"0.5", b"4", b"4")
_REPEATS_MAX = 3
_LATE_US_MAX = (10_000, 300_000, 2_000_000)
"""An abandoned attempt is late by up to one of these times."""
_KEEPALIVE_US = 60_000_000
"""After this time, a node has noticed that a connection is abandoned, as with `tcp-keepalive 30`. With the
default, a pop can outlive the receipt that stops it, and lose a job (what-acknowledged-means.md)."""
_LOOK_US = 300_000
"""The pause between two looks of a witness."""
_LOOKS_MAX = 7
"""So many looks take longer than the second after which a command with keys of several shards tries again."""


class Jobs:
    """The waiting clients of a run, and what has become of their elements.

    pushed   element -> the outcome of its push
    taken    element -> the wait that got it
    unread   element -> the secret of the command whose abandoned attempt got it last
    answered  the secrets of the commands whose clients have read an element or null
    waits    the waits that may have reached a node, in that order
    reader   reads the lists at the end
    """

    def __init__(self, workload: Workload, members: Members, fail: Callable[[str], None]) -> None:
        self.members = members
        self.fail = fail
        self.pushed: dict[bytes, str] = {}
        self.taken: dict[bytes, Wait] = {}
        self.unread: dict[bytes, bytes] = {}
        self.answered: set[bytes] = set()
        self.waits: list[Wait] = []
        self.reader = Reader(workload, _FIRST_NUMBER, self)
        self.waiters = [
            Waiter(workload, _FIRST_NUMBER + 10 + 2 * number, self, counts=number % 2 == 1)
            for number in range(workload.options.waiters)
        ]
        self.clients: list[Client] = [*self.waiters, *(one.witness for one in self.waiters)]
        for number, key in enumerate(_LISTS if self.waiters else (), _FIRST_NUMBER + 1):
            self.clients.append(Feeder(workload, number, self, key))

    def handed(self, wait: "Wait", element: bytes) -> None:
        """A node has sent an element to a client."""
        if element in self.taken:
            self.fail(f"{element.decode()} was handed over twice")
        if self.pushed.get(element, FAIL) == FAIL:
            self.fail(f"{element.decode()} was handed over, and nobody pushed it")
        self.taken[element] = wait
        for earlier in wait.behind:
            if earlier.is_in_line():
                self.fail(f"{element.decode()} went to a client that came later than another one")

    def problem(self) -> str:
        """What is wrong with the lists as the reader has seen them last, or ""."""
        left = self.reader.left
        if left is None:
            return "the lists cannot be read"
        for element in left:
            if element in self.taken or left.count(element) > 1:
                return f"{element.decode()} is there twice, or was handed over and is still there"
        lost = [
            element
            for element, outcome in self.pushed.items()
            if outcome == OK and element not in self.taken and element not in left
            if element not in self.unread or self.unread[element] in self.answered
        ]
        if len(lost) > sum(wait.may_lose() for wait in self.waits):
            return f"{len(lost)} elements are lost, among them {lost[0].decode()}"
        return ""


class _Worker(Caller):
    def __init__(self, workload: Workload, number: int, jobs: Jobs) -> None:
        super().__init__(workload, number, jobs.members)
        self.jobs = jobs


class Feeder(_Worker):
    """Pushes elements to one list: with a command, a script, or a transaction that also uses the other list.

    way  which of these. It seldom changes, so that one way does not wake the clients that another forgets
    """

    def __init__(self, workload: Workload, number: int, jobs: Jobs, key: bytes) -> None:
        super().__init__(workload, number, jobs)
        self.key = key
        self.element = b""
        self.way = self.rng.randrange(3)

    def act(self) -> None:
        """Push the next element."""
        if self.workload.stopped or not self._connect():
            return
        self.counter += 1
        self.element = element = b"%b/%d" % (self.key, self.counter)
        self.jobs.pushed[element] = UNKNOWN
        if self.rng.random() < 0.02:
            self.way = self.rng.randrange(3)
        push = [b"RPUSH", self.key, element]
        ways = (
            [push],
            [[b"EVAL", _PUSH, b"1", self.key, element]],
            [*([b"LLEN", key] for key in _LISTS if key != self.key), push],
        )
        self.call(*ways[self.way])

    def ended(self, outcome: str, value: object) -> None:
        """Note the outcome."""
        if outcome == FAIL and self.element in self.jobs.taken:
            self.jobs.fail(f"{self.element.decode()} was handed over, and its push was refused")
        self.jobs.pushed[self.element] = outcome
        self.place.after(4 * self.workload.pause_us(), self.act)


class Wait:
    """One BLPOP on a connection of its own. It gets a reply that was on its way even if its client has left,
    unless the client sends the command again.

    member    the process that runs it
    secret    see Waiter
    behind    the waits that were in line for nothing but its only list at that process when it came
    is_safe   whether its node uses receipts
    is_known  whether it has a reply that says what it has taken
    is_repeated  whether the client has sent the command again, and ignores this reply
    """

    def __init__(self, waiter: "Waiter", member: Member, keys: list[bytes]) -> None:
        self.waiter = waiter
        self.node = waiter.node
        self.member = member
        self.keys = keys
        self.secret = waiter.secret
        self.session = Session(self, waiter.number * 1000 + waiter.ticket)
        self.behind = [
            other
            for other in (one.wait for one in waiter.jobs.waiters)
            if other is not None
            and other.member is member
            and other.is_in_line()
            and keys == other.keys
            and len(keys) == 1
            and not waiter.repeats
        ]
        self.is_safe = member.waiting.commands.level >= LEVEL
        self.is_known = False
        self.is_repeated = waiter.is_abandoned

    def is_in_line(self) -> bool:
        """Whether the command is waiting at its node."""
        state = self.member.waiting.of.get(self.session)
        return state is not None and bool(state.lines)

    def is_trying(self) -> bool:
        """Whether the node is running the command."""
        state = self.member.waiting.of.get(self.session)
        return state is not None and state.trying

    def attempts_before_sleep(self, key: bytes) -> int:
        """How often the node has run the command, if that is the first in line for `key` and does not run at
        the moment. Otherwise 0."""
        state = self.member.waiting.of.get(self.session)
        if state is None or state.trying:
            return 0
        firsts = [next(iter(line.waits)) for line in state.lines if line.key == (0, key)]
        return state.attempts if state in firsts else 0

    def may_lose(self) -> bool:
        """Whether an element may have been lost for this wait."""
        is_running = self.waiter.members(self.node) is self.member
        return not (self.is_known or (self.is_safe and is_running))

    def fill(self, ticket: int, reply: bytes) -> None:
        """See node.session.ReplySink."""
        self.is_known = classify_error(reply) != UNKNOWN
        value = parse(reply, 0)[0]
        is_read = self is self.waiter.wait and not (self.is_repeated or self.session.closed)
        if is_read and self.secret and reply[:1] != b"-":
            self.waiter.jobs.answered.add(self.secret)
        if isinstance(value, list) and self.is_repeated:
            # The node cannot know that nobody reads this, and the repetition may never reach the leader.
            self.waiter.jobs.unread[value[1]] = self.secret
        elif isinstance(value, list):
            self.waiter.jobs.handed(self, value[1])
            self.waiter.place.saw("waiters_served")
        self.waiter.fill(ticket, reply)

    def flush(self) -> None:
        """See node.session.ReplySink."""


class Waiter(_Worker):
    """Waits for one list or for both, and sometimes leaves before the reply.

    wait     its command, from when that has reached a node
    counts   whether it counts its commands if the cluster's level allows that
    secret   the name under which nodes know the present command, or b"". Each command has a new one, so that
             no later command replaces its receipt
    words    that command; repeats: how often it was sent before
    is_abandoned  whether this is a copy of the client, which sends one attempt and ignores its reply
    """

    def __init__(self, workload: Workload, number: int, jobs: Jobs, *, counts: bool) -> None:
        super().__init__(workload, number, jobs)
        self.wait: Wait | None = None
        self.counts = counts
        self.secret = b""
        self.words: list[bytes] = []
        self.repeats = 0
        self.is_abandoned = False
        self.witness = Witness(workload, number + 1, self)

    def act(self) -> None:
        """Begin to wait."""
        if self.workload.stopped or not self._connect():
            return
        rng, options = self.rng, self.workload.options
        self.node = options.waiters_node or self.node
        if not self.repeats:
            keys = rng.sample(_LISTS, 2 if rng.random() < 0.15 else 1)
            wait_s = rng.choice(_WAITS_S)
            if options.patient_waiters:
                wait_s = b"%d" % max(1, (options.safety_us - self.place.now_us) // 1_000_000)
            self.secret, self.words = b"", [b"BLPOP", *keys, wait_s]
        self.call(self.words)

    def _time_out(self, ticket: int, name: str) -> None:
        if not self.workload.options.patient_waiters:
            super()._time_out(ticket, name)

    def arrive(self, node: Node, life: int) -> None:
        """Give the node the command. The second time, close the connection."""
        if self.wait is not None:
            node.commands.close_session(self.wait.session)
            self.place.saw("waiters_left")
            self.lost()
            return
        member = self.members(self.node)
        if member is None:
            return
        if self.is_abandoned:
            if node.commands.level < HOLDERS_LEVEL:
                self.lost()
                return
            self.place.saw("pops_abandoned")
        elif node.commands.level < HOLDERS_LEVEL:
            self.secret, self.repeats = b"", 0
        elif self.counts and not self.repeats:
            self.secret = self.rng.randbytes(8)
        share = self.workload.options.abandoned_pops
        if share and self.secret and not self.is_abandoned and self.rng.random() < share:
            self._abandon()
            return
        self.wait = wait = Wait(self, member, self.commands[0][1:-1])
        if self.secret:
            claim = Claim(self.secret, 1, again=min(self.repeats, 1))
            wait.session.numbering = Counted(claim, self.ticket)
        self.jobs.waits.append(wait)
        self.session, self.life = wait.session, life
        super().arrive(node, life)
        # Without receipts, each client that leaves would excuse the loss of an element.
        if wait.is_safe and self.rng.random() < 0.3 + self.workload.drop_replies:
            self._give_up(wait, self.place.now_us + self.rng.randrange(1_000_000))
        elif self.is_abandoned:
            self.place.after(_KEEPALIVE_US, self._give_up, wait, 0)

    def _abandon(self) -> None:
        """Let this attempt reach any node later, and repeat the command meanwhile."""
        left = copy(self)
        left.is_abandoned, left.number = True, -self.workload.probes
        self.workload.probes += 1
        left.node = self.rng.choice(self.place.up_nodes())
        self.place.after(self.rng.randrange(self.rng.choice(_LATE_US_MAX)), left._send_late)
        self.ticket += 1
        self.repeats += 1
        self.commands, self.unlucky = [], True
        self.place.after(self.rng.randrange(_LATE_US_MAX[0]), self.act)

    def _send_late(self) -> None:
        if not self.workload.stopped:
            self.place.request(self.node, self)

    def _give_up(self, wait: Wait, latest_us: int) -> None:
        """Leave while the node runs the command, which is the worst moment, or at `latest_us`."""
        if wait is not self.wait:
            return
        if wait.is_trying() or self.place.now_us >= latest_us:
            self.place.request(self.node, self)
        else:
            self.place.after(5_000, self._give_up, wait, latest_us)

    def ended(self, outcome: str, value: object) -> None:
        """Work for a while, and then send the next command or the same one."""
        if self.is_abandoned:
            self.wait = self.session = None
            return
        may_repeat = outcome == UNKNOWN and self.secret and self.repeats < _REPEATS_MAX
        self.repeats = self.repeats + 1 if may_repeat and self.rng.random() < 0.5 else 0
        if self.repeats and self.wait is not None:
            self.wait.is_repeated = True
            self.place.saw("waits_repeated")
        self.wait = self.session = None
        self.place.after(self.workload.pause_us(), self.act)


class Witness(_Worker):
    """Looks at the length of a list for which its waiter sleeps. It uses a transaction, which takes
    the same way to the leader as the waiter's command.

    sleep  (wait, list, attempts) when it began the latest look
    looks  how often in a row the list was not empty
    """

    def __init__(self, workload: Workload, number: int, waiter: Waiter) -> None:
        super().__init__(workload, number, waiter.jobs)
        self.waiter = waiter
        self.sleep: tuple[Wait, bytes, int] | None = None
        self.looks = 0

    def act(self) -> None:
        """Look, if the waiter has slept since the last time."""
        if self.workload.stopped:
            return
        wait, before = self.waiter.wait, self.sleep
        self.sleep = None
        if wait is not None:
            self.sleep = wait, wait.keys[-1], wait.attempts_before_sleep(wait.keys[-1])
        if self.sleep is None or self.sleep != before or not self.sleep[2]:
            self.ended(FAIL, None)
            return
        wait, key, _ = self.sleep
        if self.looks >= _LOOKS_MAX:
            self.jobs.fail(
                f"a client sleeps at node {wait.node} beside an element of {key.decode()}"
            )
        if self.node != wait.node:
            self._leave()
            self.node = wait.node
        self.call([b"LLEN", key], [b"EXISTS", key])

    def ended(self, outcome: str, value: object) -> None:
        """Count the looks."""
        self.looks = self.looks + 1 if isinstance(value, list) and value[0] else 0
        self.place.after(_LOOK_US, self.act)


class Reader(_Worker):
    """Reads both lists again and again, because elements may still be on their way back.

    left  their elements, or None before the first reply
    done  whether nothing is wrong with them
    """

    def __init__(self, workload: Workload, number: int, jobs: Jobs) -> None:
        super().__init__(workload, number, jobs)
        self.left: list[bytes] | None = None
        self.done = False

    def act(self) -> None:
        """Read the lists."""
        if self._connect():
            self.call(*([b"LRANGE", key, b"0", b"-1"] for key in _LISTS))

    def ended(self, outcome: str, value: object) -> None:
        """Keep the elements."""
        if isinstance(value, list):
            self.left = [element for elements in value for element in elements]
        self.done = not self.jobs.problem()
        if not self.done:
            self.place.after(200_000, self.act)

"""Clients that use SQLite databases as the driver does (data/commands/sql.py), but without SQLite.

A committer keeps the pages of one version. It pulls what has changed, reads the pages that it then lacks, and
commits new ones. If the outcome of a commit is unknown, it sends the commit again under the same number. Half
of the commits do not ask for the writer's lock, because the versions alone must protect the data. Now and
then a committer uses SET, SETRANGE or SQL.SWAP, which are in no list of commits. checkers/chain.py judges
what the committers see."""

from collections.abc import Callable
from typing import Any

from quoit.data.commands.sql import SQL_LEVEL
from quoit.data.record import CHUNK_BYTES
from quoit.node.node import Node
from quoit.node.numbering import Claim, Counted
from quoit.sim.callers import Caller, Members
from quoit.sim.checkers.chain import Chain, State
from quoit.sim.history import FAIL, OK
from quoit.sim.workload import Client, Workload

__all__ = ["committers"]

_FIRST_NUMBER = 7500
_KEYS = (b"{sql-a}", b"{sql-b}")
_COMMITTERS_PER_KEY = 3
_PAGES_MAX = 6
_ATTEMPTS_MAX = 8
_WAITS_US = (20_000, 100_000, 400_000, 1_500_000)
"""How long an attempt to commit may take. It is drawn for each."""
_THINK_US_MIN = 20_000
_PATCH = b"""
if redis.call('SQL.PULL', KEYS[1], 0)[1] ~= tonumber(ARGV[1]) then return {false} end
redis.call('SETRANGE', KEYS[1], ARGV[2], ARGV[3])
return {redis.call('SQL.PULL', KEYS[1], 0)[1]}
"""
"""A SETRANGE on a known version, so that the checker knows the state that it makes."""


def committers(workload: Workload, members: Members, fail: Callable[[str], None]) -> list[Client]:
    """Make the committers of a run; its options say how many."""
    chains = [Chain(key, fail) for key in _KEYS]
    return [
        _Committer(
            workload, _FIRST_NUMBER + at, members, chains[at // _COMMITTERS_PER_KEY % len(chains)]
        )
        for at in range(workload.options.committers)
    ]


def _padded(page: bytes) -> bytes:
    return page.ljust(CHUNK_BYTES, b"\0")


class _Committer(Caller):
    """version, pages  what it knows of the database; None for a page that it lacks
    then      gets the reply to the call under way
    least     the newest version that any client had when the pull under way began
    writing   the state that the commit under way would make, or None
    attempts  how often it has sent this commit; began_us: when first
    secret    the name under which nodes know its commits, which `counter` numbers
    """

    def __init__(self, workload: Workload, number: int, members: Members, chain: Chain) -> None:
        super().__init__(workload, number, members)
        self.chain = chain
        self.owner = b"%d" % number
        self.secret = self.rng.randrange(1 << 64).to_bytes(8, "big")
        self.version = self.least = self.attempts = self.began_us = 0
        self.pages: list[bytes | None] = []
        self.then: Callable[[Any], None] = self._pause
        self.writing: State | None = None

    def act(self) -> None:
        """Begin the next transaction."""
        if self.workload.stopped or not self._connect():
            return
        member = self.members(self.node)
        if member is None or member.commands.level < SQL_LEVEL:
            self._pause()
            return
        self.least = self.chain.newest
        words = [self.chain.key, b"%d" % self.version]
        if self.rng.random() < 0.5:
            self._ask(self._pulled, [b"SQL.PULL", *words])
        else:
            self._ask(self._pulled, [b"SQL.BEGIN", *words, self.owner, b"WAIT", b"100"])

    def _ask(self, then: Callable[[Any], None], *commands: list[bytes]) -> None:
        self.then = then
        self.call(*commands)

    def _pause(self, _: object = None) -> None:
        if self.writing is not None:
            # The session has counted only the commit.
            self._leave()
            self.writing = None
        think_us = max(self.workload.options.think_us, _THINK_US_MIN)
        self.place.after(1 + int(self.rng.expovariate(1.0) * think_us), self.act)

    def expects(self, error: bytes) -> bool:
        """See Caller."""
        return error.startswith(b"-SNAPSHOT")

    def fill(self, ticket: int, reply: bytes) -> None:
        """See Caller. A leader may learn of the cluster's level later than the client's node."""
        if ticket == self.ticket and reply.startswith(b"-TRYAGAIN nodes may still run"):
            self._end(FAIL, None)
        else:
            super().fill(ticket, reply)

    def ended(self, outcome: str, value: object) -> None:
        """See Caller."""
        if outcome == OK:
            self.then(value)
        elif self.writing is None or self.attempts >= _ATTEMPTS_MAX:
            self._pause()
        elif outcome == FAIL and self.attempts == 1:
            self.chain.was_refused(self.writing)
            self._pause()
        else:
            self.place.after(self.rng.randrange(1, 200_000), self._attempt, self.writing)

    # Reading

    def _pulled(self, news: Any) -> None:
        if isinstance(news, int):
            self._pause()  # Other writers come first.
            return
        self.version, length, numbers, pages = news
        self.chain.pulled(self.version, self.least)
        known = {} if numbers is None else dict(enumerate(self.pages))
        known |= dict.fromkeys(numbers or ())
        if pages and self.rng.random() < 0.8:
            self.place.saw("pages_pulled")
            known |= {one: page.rstrip(b"\0") for one, page in zip(numbers, pages, strict=True)}
        self.pages = [known.get(number) for number in range(length // CHUNK_BYTES)]
        self._go_on()

    def _go_on(self) -> None:
        """Read the first page that it lacks, or write."""
        if None in self.pages:
            words = [self.chain.key, b"%d" % self.version, b"%d" % self.pages.index(None)]
            self._ask(self._was_read, [b"SQL.READ", *words])
            return
        state = tuple(page or b"" for page in self.pages)
        self.chain.saw(self.version, state)
        self._write(state)

    def _was_read(self, pages: Any) -> None:
        if isinstance(pages, str):
            self._end_turn()
        else:
            self.pages[self.pages.index(None)] = pages[0].rstrip(b"\0")
            self._go_on()

    def _end_turn(self, _: object = None) -> None:
        self._ask(self._pause, [b"SQL.END", self.chain.key, self.owner])

    # Writing

    def _write(self, old: State) -> None:
        rng, key = self.rng, self.chain.key
        kind = rng.choices(("commit", "end", "set", "swap", "patch"), (76, 8, 4, 4, 8))[0]
        if kind == "end" or (kind == "patch" and not old):
            self._end_turn()
            return
        self.counter += 1
        count = min(max(len(old) + rng.choice((-2, 0, 0, 0, 1, 2)), 1), _PAGES_MAX)
        changed = (rng.randrange(count), rng.randrange(count))
        if kind == "patch":
            count, changed = len(old), (len(old) - 1,) * 2
        state = tuple(
            old[at]
            if at < len(old) and at not in changed
            else b"%b/%d/%d" % (self.owner, self.counter, at)
            for at in range(count)
        )
        self.chain.tries(state)
        whole = b"".join(map(_padded, state))
        if kind == "set":
            self._ask(self._end_turn, [b"SET", key, whole])
        elif kind == "swap":
            other = key + self.owner
            swap = [b"SQL.SWAP", key, b"%d" % self.version, other]
            self._ask(self._replaced(state), [b"SET", other, whole], swap)
        elif kind == "patch":
            words = [b"%d" % self.version, b"%d" % (len(whole) - CHUNK_BYTES), whole[-CHUNK_BYTES:]]
            self._ask(self._replaced(state), [b"EVAL", _PATCH, b"1", key, *words])
        else:
            self.attempts, self.began_us = 0, self.place.now_us
            self._attempt(state)

    def _replaced(self, state: State) -> Callable[[Any], None]:
        def then(replies: Any) -> None:
            # An error means that the leader does not know the level yet.
            self._note(state, None if isinstance(replies[-1], str) else replies[-1])
            self._end_turn()

        return then

    def _attempt(self, state: State) -> None:
        """Send the commit of this state, perhaps again."""
        if self.attempts:
            self._leave()
            up = self.place.up_nodes()
            if not up or self.workload.stopped:
                self._pause()
                return
            self.node = self.rng.choice(up)
        self.attempts += 1
        self.writing = state
        words = [self.chain.key, b"%d" % self.version, self.owner, b"0"]
        words.append(b"%d" % (len(state) * CHUNK_BYTES))
        for number, page in enumerate(state):
            if [page] != self.pages[number : number + 1]:
                words += [b"%d" % number, _padded(page)]
        self._ask(self._committed, [b"SQL.COMMIT", *words])
        self.place.after(self.rng.choice(_WAITS_US), self._lose_patience, self.ticket)

    def _lose_patience(self, ticket: int) -> None:
        if ticket == self.ticket:
            self.lost()

    def arrive(self, node: Node, life: int) -> None:
        """Give the node the commands, and a commit its number."""
        session = self._session(life)
        if self.writing is None:
            super().arrive(node, life)
            return
        if node.commands.level < SQL_LEVEL:
            self.lost()
            return
        age_ms = (self.place.now_us - self.began_us) // 1000
        again = int(self.attempts > 1)
        claim = Claim(self.secret, self.counter, depth=1, again=again, age_ms=age_ms)
        session.numbering = Counted(claim, self.ticket)
        super().arrive(node, life)

    def _committed(self, version: Any) -> None:
        if self.attempts > 1:
            self.place.saw("commits_repeated")
        self._note(self.writing or (), version)
        self._pause()

    def _note(self, state: State, version: int | None) -> None:
        if version is None:
            self.place.saw("commits_refused")
            self.chain.was_refused(state)
        else:
            self.place.saw("pages_committed")
            self.chain.committed(self.version, version, state)
            self.version, self.pages = version, list(state)

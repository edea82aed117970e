"""Finds out how old the data of this node's replicas are, for reads that accept old data (old_reads.py).

This node asks a shard's leader how far its log is committed, and notes on its own clock when it asked. The
leader proves that it still leads, as for a read, and answers. Once the replica here has applied as much, its
data contain everything that was acknowledged before the question. So no clocks of two nodes are compared.

While clients want old data, the node asks about all its replicas several times within the age that they
accept, so steady reads never wait. Leaders of older releases do not answer, and get all reads themselves.
"""

from collections import deque

import msgspec

from quoit.base.seams import Clock
from quoit.base.slots import META_SHARD
from quoit.node.dispatcher import Dispatcher
from quoit.node.links import Links
from quoit.node.service import Service, reader
from quoit.node.services.long_work import AWAY_US
from quoit.node.session import Pipeline
from quoit.node.shards import Shards
from quoit.shard.batch import VERSIONS
from quoit.shard.items import Item, Origin
from quoit.shard.replica import Replica

__all__ = ["Age", "Freshness"]

_EVERY_US = 250_000
"""The longest pause between two questions."""
_QUESTIONS_PER_AGE = 5
_LINGER_US = 60_000_000
"""The node goes on asking for so long after the last read, or for the read's limit if that is more."""
_SHORT_US = 2_000_000
"""A small age makes the node ask more often for so long."""
_PROOFS_MAX = 64
"""A replica that is further behind ignores newer proofs until it has reached the first one."""


class Ask(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """How far are the logs of these shards committed? `life` names the sender's process, and `asked_us` is
    the time on its clock. If a read `waits`, the replicas must learn now what is committed."""

    life: int
    asked_us: int
    shards: list[int]
    waits: bool


class Reached(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """The sender led the shard when it got the question. The log was committed up to `index`, and the shard's
    time was `time_ms`."""

    life: int
    asked_us: int
    shard: int
    index: int
    time_ms: int


_read = reader(Ask | Reached)


class Age:
    """What this node knows about the age of a replica's data. It begins anew when a snapshot replaces the
    data or when the shard's slots change.

    born_us      only questions after this time count
    current_us   the data contain everything that was acknowledged before this time; NEVER if none is known
    asked_us     the time of the newest question
    answered_us  that of the newest question with an answer
    proofs       answers whose index the replica has not applied yet, oldest first
    """

    NEVER = -1 << 62

    __slots__ = (
        "_time_ms", "answered_us", "asked_us", "born_us", "current_us", "epoch", "proofs", "replica", "state",
    )  # fmt: skip

    def __init__(self, replica: Replica, born_us: int) -> None:
        self.replica = replica
        self.state = replica.state
        self.epoch = replica.state.epoch
        self.born_us = born_us
        self.current_us = self.asked_us = self.answered_us = self.NEVER
        self.proofs: deque[Reached] = deque()
        self._time_ms = 0

    def catch_up(self) -> None:
        """Use the proofs that the replica has reached."""
        proofs = self.proofs
        while proofs and proofs[0].index <= self.state.applied_index:
            proof = proofs.popleft()
            self.current_us, self._time_ms = proof.asked_us, proof.time_ms

    def shard_ms(self) -> int:
        """The shard's time, by which its keys expire. It is early by at most the way to the leader, and does
        not depend on this node's Unix time."""
        passed_us = self.replica.host.clock.now_us() - self.current_us
        return max(self.state.stamp_ms, self._time_ms + passed_us // 1000)


class _Question(Origin):
    """Sends an answer to `peer` when it is proven that this node leads the shard. The reply to a read without
    keys is that proof. The read takes no room of clients' commands, and ends with the leadership."""

    __slots__ = ("_answer", "_owner", "_peer", "_service")

    def __init__(self, service: "Freshness", peer: int, answer: Reached) -> None:
        self._service, self._peer, self._answer = service, peer, answer
        self._owner = Pipeline()

    @property
    def owner(self) -> Pipeline:
        return self._owner

    def begin(self, replica: Replica) -> None:
        """Let the replica run the read."""
        item = Item(self, 0, VERSIONS, [b"WATCH"], 0, 2)
        self._service.commands.run_here(replica, item, reads=True)
        self._service.commands.set_aside(item)

    def deliver(self, ticket: int, reply: bytes) -> None:
        self._service.commands.take_back()
        if reply[:1] != b"-":
            self._service.links.send(self._peer, Freshness.number, self._answer)

    def refuse(self, ticket: int, leader: int) -> bool:
        """The peer asks again anyway."""
        self._service.commands.take_back()
        return True


class Freshness(Service):
    """See the module's docstring.

    ages       shard -> what is known about its replica here
    until_us   until when to ask; 0 while neither old reads nor overdue pops (steady_slots.py) need proofs
    _every_us  the pause between two questions; it holds until `_short_us`
    _latest_us  the latest result of `stamp`, or the time of the latest question
    _awake_us  the latest result of `awake_since`, and `_looked_us` the time of that call
    """

    number = 33

    def __init__(self, clock: Clock, links: Links, shards: Shards, commands: Dispatcher) -> None:
        self.clock = clock
        self.links = links
        self.shards = shards
        self.commands = commands
        self.life = links.guard.own.life
        self.ages: dict[int, Age] = {}
        self.until_us = 0
        self._every_us = _EVERY_US
        self._short_us = self._asked_us = self._latest_us = 0
        self._awake_us = self._looked_us = clock.now_us()

    def stamp(self) -> int:
        """The time. Earlier questions have at most this time and later ones a greater one, even if the clock
        has not moved."""
        self._latest_us = max(self._latest_us, self.clock.now_us())
        return self._latest_us

    def awake_since(self, now_us: int) -> int:
        """When this node's latest long command or pause ended. It has read no frames during that."""
        if now_us - self._looked_us > AWAY_US:
            self._awake_us = now_us
        self._looked_us = now_us
        return self._awake_us

    def want(self, age_us: int, now_us: int) -> None:
        """A client wants data of at most this age, and will probably want more."""
        until_us = now_us + (age_us if age_us > _LINGER_US else _LINGER_US)
        if until_us > self.until_us:
            self.until_us = until_us
        every_us = age_us // _QUESTIONS_PER_AGE
        if every_us <= self._every_us:
            self._every_us, self._short_us = every_us, now_us + _SHORT_US

    def age_of(self, shard: int) -> Age | None:
        """What is known about the shard's replica here. None if there is none with trustworthy data."""
        replica = self.shards.replicas.get(shard)
        if replica is None:
            return None
        state, core = replica.state, replica.core
        if state.incomplete or core.incomplete or core.damaged:
            return None
        age = self.ages.get(shard)
        if age is None or age.state is not state or age.epoch != state.epoch:
            age = self.ages[shard] = Age(replica, self.stamp())
        elif age.proofs:
            age.catch_up()
        return age

    # Asking

    def ask(self, shards: list[int], *, waits: bool = False) -> None:
        """Ask the leaders of these shards. See Ask."""
        ages = [age for shard in shards if (age := self.age_of(shard)) is not None]
        self._latest_us = asked_us = max(self._latest_us + 1, self.clock.now_us())
        by_leader: dict[int, list[int]] = {}
        for age in ages:
            leader = self.commands.leader_of(age.replica.id)
            if leader in self.links.connected or leader == self.links.own:
                age.asked_us = asked_us
                by_leader.setdefault(leader, []).append(age.replica.id)
        for leader, some in by_leader.items():
            self.links.send(leader, self.number, Ask(self.life, asked_us, some, waits))

    @property
    def in_a_hurry(self) -> bool:
        return self._every_us < 2 * self.commands.config.idle_tick_us

    @property
    def may_rest(self) -> bool:
        """Old reads do not end a node's rest, and their data must not grow old meanwhile."""
        return not self.until_us

    def tick(self, now_us: int) -> None:
        self.awake_since(now_us)
        if not self.until_us:
            return
        if now_us >= self._short_us:
            self._every_us = _EVERY_US
        if now_us >= self.until_us:
            self.until_us = 0
            self.ages.clear()
            self.commands.note_answer = None
        elif now_us >= self._asked_us + self._every_us:
            self._asked_us = now_us
            self.ask([shard for shard in self.shards.replicas if shard != META_SHARD])

    def replica_changed(self, shard: int, now_us: int) -> None:
        if shard not in self.shards.replicas:
            self.ages.pop(shard, None)
        elif self.until_us and shard != META_SHARD:
            # It has another leader or other slots, and the data must not grow old meanwhile.
            self.ask([shard])

    def received(self, peer: int, payload: bytes, now_us: int) -> None:
        message = _read(payload)
        if isinstance(message, Ask):
            self._answer(peer, message, now_us)
        elif message.life == self.life and self.until_us:
            self._note(message)
            if peer == self.links.own:
                # This is in the middle of a turn, and reads that wait for the proof need the next one.
                self.commands.parking.wants_turn = True

    def _note(self, proof: Reached) -> None:
        age = self.age_of(proof.shard)
        if age is not None and proof.asked_us > max(age.born_us, age.answered_us):
            age.answered_us = proof.asked_us
            if len(age.proofs) < _PROOFS_MAX:
                age.proofs.append(proof)

    # Answering

    def _answer(self, peer: int, ask: Ask, now_us: int) -> None:
        for shard in ask.shards:
            replica = self.shards.serving.get(shard)
            if replica is not None and not self._is_after_lease(replica, peer, ask, now_us):
                index = replica.core.commit_index
                answer = Reached(ask.life, ask.asked_us, shard, index, replica.now_ms())
                _Question(self, peer, answer).begin(replica)
                if ask.waits and peer != self.links.own:
                    replica.core.send_heartbeats(now_us)

    def _is_after_lease(self, replica: Replica, peer: int, ask: Ask, now_us: int) -> bool:
        """Whether the lease has ended between `now_us`, when the turn began, and this node's own question.
        The turn would still take the lease for a proof, however long the process was frozen in between."""
        core = replica.core
        is_later = peer == self.links.own and ask.asked_us > now_us
        return is_later and core.lease_valid(now_us) and not core.lease_valid(ask.asked_us)

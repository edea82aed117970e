"""Sends one beat to a peer for all shards that this node leads there, so that idle ones can fall silent.

quorum/silence.py has the rules. Each message names all its leaderships, so it does not matter if one is lost.
They seldom change, and equal names are compared as bytes. A peer of an older release never answers, and its
leaders then go on with their own heartbeats.
"""

from collections import deque

import msgspec

from quoit.node.config import NodeConfig
from quoit.node.links import Links
from quoit.node.service import Service, reader
from quoit.node.shards import Shards
from quoit.quorum.silence import NEVER_US, Answers, SharedBeat
from quoit.shard.replica import Replica

__all__ = ["Leads", "SharedBeats", "Shares"]

_UNANSWERED_MAX = 64
"""The answers to so many beats are waited for."""

Leadership = tuple[int, int]
"""(shard, term)."""


class Leads(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """The beat with this number: the sender has these leaderships, encoded as a list."""

    number: int
    leaderships: bytes


class Shares(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """The answer to the beat with this number: the sender's followers of these leaderships have heard it."""

    number: int
    leaderships: bytes


_read = reader(Leads | Shares)
_read_leaderships = reader(list[Leadership])
_encode = msgspec.msgpack.Encoder().encode


class _Leader:
    """A peer that sends beats.

    named     the leaderships in its newest beat, as they arrived
    sharing   the replicas that share its beats; Invariant: unless `beat.is_left`, all of them still do
    others    the named leaderships without such a replica
    answer    the encoded keys of `sharing`
    """

    def __init__(self, now_us: int) -> None:
        self.beat = SharedBeat(now_us)
        self.named = b""
        self.sharing: dict[Leadership, Replica] = {}
        self.others: list[Leadership] = []
        self.answer = _encode([])


class _Follower:
    """A peer that gets beats.

    named       the encoded leaderships of this node that have a replica there
    unanswered  (number, when it was sent) of the beats after the newest answered one
    answers     None if no answer has come lately
    answer      the leaderships in the newest answer, as they arrived; `sharing` has them decoded
    """

    def __init__(self) -> None:
        self.named = b""
        self.unanswered: deque[tuple[int, int]] = deque(maxlen=_UNANSWERED_MAX)
        self.answers: Answers | None = None
        self.answer = b""
        self.sharing: dict[Leadership, None] = {}


class SharedBeats(Service):
    """leaders    the peers whose beats have arrived within the last election time-out
    followers  the connected peers that have replicas of enough shards that this node leads
    _is_stale  whether `followers` may name other leaderships than this node has
    _number    the number of the newest beat. It begins at a random place in each life of the process
    _next_us   when the next beat is due
    """

    number = 36

    def __init__(self, config: NodeConfig, links: Links, shards: Shards, first_id: int) -> None:
        self.config = config
        self.links = links
        self.shards = shards
        self.leaders: dict[int, _Leader] = {}
        self.followers: dict[int, _Follower] = {}
        self._is_stale = False
        self._number = first_id
        self._next_us = 0

    def replica_changed(self, shard: int, now_us: int) -> None:
        self._is_stale = True

    def connection(self, peer: int, connected: bool, now_us: int) -> None:
        self._is_stale = True
        if (follower := self.followers.pop(peer, None)) is not None:
            self._take_answer(follower, b"", now_us)

    def received(self, peer: int, payload: bytes, now_us: int) -> None:
        message = _read(payload)
        if isinstance(message, Leads):
            self._answer(peer, message, now_us)
        else:
            self._answered(peer, message, now_us)

    def keep_time(self, now_us: int, next_us: int) -> int:
        """Send a beat if one is due, and the following one at `next_us`. Give up on peers that are silent.
        Returns when to call this again."""
        if self._is_stale:
            self._name_leaderships(now_us)
        if not (self.leaders or self.followers):
            return NEVER_US
        timeout_us = self.config.election_timeout_us
        deadlines = [NEVER_US]
        for peer, leader in list(self.leaders.items()):
            if now_us < leader.beat.heard_us + timeout_us:
                deadlines.append(leader.beat.heard_us + timeout_us)
            else:
                self._take_named(leader, b"")
                del self.leaders[peer]
        for follower in self.followers.values():
            if follower.answers is not None and now_us >= follower.answers.heard_us + timeout_us:
                self._take_answer(follower, b"", now_us)
                follower.answers = None
        if self.followers:
            if now_us >= self._next_us:
                self._next_us = next_us
                self._beat(now_us)
            deadlines.append(self._next_us)
        return min(deadlines)

    # On the leaders' node

    def _name_leaderships(self, now_us: int) -> None:
        self._is_stale = False
        named: dict[int, list[Leadership]] = {peer: [] for peer in self.links.connected}
        for shard, replica in self.shards.replicas.items():
            core = replica.core
            if core.is_leader and self.config.quorum == "majority":
                for peer in core.members.everyone:
                    if peer in named:
                        named[peer].append((shard, core.term))
        for peer, leaderships in named.items():
            if len(leaderships) >= self.config.shared_beat_shards_min:
                self.followers.setdefault(peer, _Follower()).named = _encode(leaderships)
            elif peer in self.followers:
                self._take_answer(self.followers.pop(peer), b"", now_us)

    def _beat(self, now_us: int) -> None:
        self._number += 1
        for peer, follower in self.followers.items():
            follower.unanswered.append((self._number, now_us))
            self.links.send(peer, self.number, Leads(self._number, follower.named), urgent=True)

    def _answered(self, peer: int, message: Shares, now_us: int) -> None:
        follower = self.followers.get(peer)
        if follower is None:
            return
        unanswered = follower.unanswered
        if not (unanswered and unanswered[0][0] <= message.number <= unanswered[-1][0]):
            return
        while unanswered[0][0] < message.number:
            unanswered.popleft()
        sent_us = unanswered.popleft()[1]
        if now_us - sent_us > 2 * self.config.election_timeout_us:
            return  # Such a late answer would not keep a leader in office either.
        if message.leaderships != follower.answer:
            self._take_answer(follower, message.leaderships, now_us)
        if follower.answers is None:
            follower.answers = Answers(sent_us, now_us)
        follower.answers.sent_us, follower.answers.heard_us = sent_us, now_us

    def _take_answer(self, follower: _Follower, answer: bytes, now_us: int) -> None:
        """From now on, the peer's followers of these leaderships share the beat. Other leaders must speak."""
        sharing = dict.fromkeys(_read_leaderships(answer) if answer else ())
        for leadership in follower.sharing:
            if leadership not in sharing and (replica := self.shards.replicas.get(leadership[0])):
                replica.core.speak(now_us, at_least_once=True)
                replica.wake()
        follower.answer, follower.sharing = answer, sharing

    def silences(self, replica: Replica, now_us: int) -> bool:
        """Let a replica fall silent whose heartbeat is due. False if it has to tick."""
        core = replica.core
        if not core.is_leader:
            return False
        leadership = (replica.id, core.term)
        sharing = {}
        for peer in core.members.everyone:
            follower = self.followers.get(peer)
            if follower and follower.answers and leadership in follower.sharing:
                sharing[peer] = follower.answers
        return core.fall_silent(sharing, now_us)

    # On the followers' node

    def _answer(self, peer: int, message: Leads, now_us: int) -> None:
        leader = self.leaders.get(peer)
        if leader is None:
            leader = self.leaders[peer] = _Leader(now_us)
        if message.leaderships != leader.named or leader.beat.is_left:
            self._take_named(leader, message.leaderships)
        if leader.others:
            self._share(peer, leader)
        leader.beat.heard_us = now_us
        self.links.send(peer, self.number, Shares(message.number, leader.answer), urgent=True)

    def _take_named(self, leader: _Leader, named: bytes) -> None:
        """From now on, the peer's beats stand for these leaderships."""
        leaderships = dict.fromkeys(_read_leaderships(named) if named else ())
        sharing = {}
        for leadership, replica in leader.sharing.items():
            if replica.core.shared is leader.beat:
                if leadership in leaderships:
                    sharing[leadership] = replica
                else:
                    replica.core.leave_beat()
        leader.named, leader.sharing = named, sharing
        leader.others = [one for one in leaderships if one not in sharing]
        leader.answer = _encode(list(sharing))
        leader.beat.is_left = False

    def _share(self, peer: int, leader: _Leader) -> None:
        """Let the replicas share the beat that could not do so before."""
        others = []
        for shard, term in leader.others:
            replica = self.shards.replicas.get(shard)
            if replica is not None and replica.core.share_beat(leader.beat, peer, term):
                leader.sharing[shard, term] = replica
            else:
                others.append((shard, term))
        if len(others) < len(leader.others):
            leader.others = others
            leader.answer = _encode(list(leader.sharing))

"""The members of a shard, and the sizes of its quorums.

A *write quorum* accepts a write, and an *election quorum* elects a leader. Safety only requires that any
election quorum has a replica in common with any write quorum (Howard, Malkhi and Spiegelman, *Flexible Paxos:
Quorum Intersection Revisited*, section 3). Majorities for both fulfil this, and so do all replicas for writes
and any one for elections.
"""

import msgspec

from quoit.base.check import invariant
from quoit.base.errors import BadRequest, Corruption
from quoit.base.ids import NodeId
from quoit.quorum.majority import quorum_size

__all__ = ["MODES", "Members", "Quorums", "decode_members", "encode_members", "quorums"]

MODES = ("majority", "all")
"""Which replicas must accept a write (see `quorums`)."""


class Members(msgspec.Struct, frozen=True, array_like=True):
    """The nodes that have the shard's replicas. Those that should rather lead come first. Learners get the
    log, but do not count. Observers are learners for good: no change makes them voters. There are none below
    level 9, because older releases drop the field. Invariant: the ids are distinct."""

    voters: tuple[NodeId, ...]
    learners: tuple[NodeId, ...] = ()
    observers: tuple[NodeId, ...] = ()

    @property
    def everyone(self) -> tuple[NodeId, ...]:
        """The voters, then the learners, then the observers."""
        return self.voters + self.learners + self.observers

    def check(self) -> None:
        """Assert that this is a valid list of members."""
        everyone = self.everyone
        invariant(bool(self.voters), "a shard has at least one voter")
        invariant(len(dict.fromkeys(everyone)) == len(everyone), "a member is named twice")

    # Changes. They raise BadRequest if the change is not possible.

    def with_learner(self, node: NodeId) -> "Members":
        """Add `node` as a learner."""
        if node in self.everyone:
            raise BadRequest(f"node {node} is already a member")
        return Members(self.voters, (*self.learners, node), self.observers)

    def with_observers(self, observers: tuple[NodeId, ...]) -> "Members":
        """Replace the observers."""
        for node in observers:
            if node in self.voters or node in self.learners:
                raise BadRequest(f"node {node} is already a member")
        return Members(self.voters, self.learners, observers)

    def with_voter(self, node: NodeId) -> "Members":
        """Turn the learner `node` into a voter."""
        if node not in self.learners:
            raise BadRequest(f"node {node} must be a learner and catch up before it can vote")
        rest = tuple(learner for learner in self.learners if learner != node)
        return Members((*self.voters, node), rest, self.observers)

    def without(self, node: NodeId) -> "Members":
        """Remove `node`."""
        if node not in self.everyone:
            raise BadRequest(f"node {node} is not a member")
        voters = tuple(voter for voter in self.voters if voter != node)
        if not voters:
            raise BadRequest(f"node {node} is the only voter; add another one first")
        learners = tuple(learner for learner in self.learners if learner != node)
        return Members(voters, learners, tuple(one for one in self.observers if one != node))


class Quorums(msgspec.Struct, frozen=True):
    """How many of `voters` replicas are needed:

    write    to accept an entry
    elect    to elect a leader
    confirm  to acknowledge a round, which proves that no newer leader has been elected
    """

    voters: int
    write: int
    elect: int
    confirm: int

    @property
    def majority(self) -> int:
        """The size of a majority of the voters."""
        return quorum_size(self.voters)


def quorums(mode: str, voters: int) -> Quorums:
    """The quorums for a mode. With `majority`, each is more than half of the voters. With `all`, every
    replica accepts each write, so any single one can become the leader."""
    if mode == "majority":
        half = quorum_size(voters)
        found = Quorums(voters, half, half, half)
    elif mode == "all":
        found = Quorums(voters, voters, 1, voters)
    else:
        raise BadRequest(f"a write quorum is one of {', '.join(MODES)}, not {mode!r}")
    invariant(found.write + found.elect > voters, "every election meets every write", mode=mode)
    invariant(found.confirm + found.elect > voters, "every election meets every lease", mode=mode)
    return found


_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(Members).decode


def encode_members(members: Members) -> bytes:
    """The members as the data of a CONFIG entry."""
    return _encode(members)


def decode_members(data: bytes) -> Members:
    """The members in the data of a CONFIG entry. Raises Corruption if the data are invalid."""
    try:
        members = _decode(data)
    except (msgspec.MsgspecError, ValueError, RecursionError) as error:
        raise Corruption(f"a change of membership cannot be read: {error}") from None
    members.check()
    return members

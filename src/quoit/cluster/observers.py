"""Keeps the observers of each shard that this node leads equal to those in the cluster's record.

An observer is a node that gets the log and the snapshots of every shard, but never votes or leads
(`Members.observers`). To add or remove one changes no quorum. So each leader does it by itself, with one
entry and without an operation or a job, and nothing waits for the observer. The halves of a split inherit the
observers, and other changes of members keep them.

A leader's copy of the record may be old. It therefore removes only observers that its copy calls gone, and
never one that it does not know. An observer that was declared dead stays a member, and catches up when it
returns.
"""

from contextlib import suppress

from quoit.base.errors import BadRequest, NotLeader
from quoit.cluster.record import ClusterRecord
from quoit.cluster.state import DECOMMISSIONING, HOLDERS, REMOVED, ClusterState
from quoit.node.service import Service
from quoit.node.shards import Shards
from quoit.quorum.members import Members
from quoit.shard.replica import Replica

__all__ = ["Observers", "wanted_observers"]

_EVERY_US = 200_000


def wanted_observers(state: ClusterState, members: Members) -> tuple[int, ...]:
    """The observers that a shard with these members should have, in the order of their ids."""
    wanted = set(members.observers)
    for node in state.nodes:
        if node.observer and node.state in HOLDERS:
            wanted.add(node.id)
        elif node.state in (DECOMMISSIONING, REMOVED):
            wanted.discard(node.id)
    return tuple(sorted(wanted))


class Observers(Service):
    """next_us  when to compare the members with the record again"""

    def __init__(self, shards: Shards, cluster: ClusterRecord) -> None:
        self.shards = shards
        self.cluster = cluster
        self.next_us = 0

    def tick(self, now_us: int) -> None:
        state = self.cluster.state
        if not state.observers or now_us < self.next_us:
            return
        self.next_us = now_us + _EVERY_US
        for replica in self.shards.serving.values():
            members = replica.core.members
            wanted = wanted_observers(state, members)
            if wanted != members.observers and _may_change(replica, now_us):
                # The core refuses while another change or a transfer is under way.
                with suppress(BadRequest, NotLeader):
                    replica.core.change(members.with_observers(wanted), now_us)


def _may_change(replica: Replica, now_us: int) -> bool:
    """Whether the shard's slots and members are at rest, and a change would be committed at once. With Paxos,
    all writes wait for it."""
    core, state = replica.core, replica.state
    if replica.splitting or state.given is not None or core.members != state.members:
        return False
    return core.hears(core.members.voters, now_us)

"""Small shards whose replicas restart in the middle of changes of members must get a serving leader again.

The worlds of test_random_worlds.py seldom finish a change, and demand progress only once. These alternate
between a few faults around one change and calm, so they pass through long chains of changes.
"""

from contextlib import suppress
from random import Random
from typing import Any

import pytest

from quoit.base.errors import BadRequest
from quoit.quorum.members import Members
from tests.seeds import seeds

from .cluster import Cluster, T

NODES = (1, 2, 3, 4)


class World:
    """A shard with one to three voters at first, on four nodes. `started` are those that have a replica."""

    def __init__(self, seed: int, protocol: str, quorum: str) -> None:
        self.random = random = Random(seed)
        voters = random.choice([1, 2, 3])
        self.cluster = Cluster(
            len(NODES), protocol=protocol, voters=voters, quorum=quorum, seed=seed
        )
        self.started = list(NODES[:voters])
        self.flushes = random.random() < 0.5

    def disturb(self) -> None:
        """Begin a change, and let only some of what follows happen."""
        self.change()
        if self.random.random() < 0.5:
            # Only the leader learns that the change is committed.
            self.step()
            self.step()
            self.cluster.bus.clear()
            self.campaign()
        acts = [self.deliver, self.persist, self.restart, self.campaign, self.change, self.flush]
        weights = [5, 4, 1, 2, 1, 2 * self.flushes]
        for act in self.random.choices(acts, weights, k=self.random.choice([2, 4, 8, 30])):
            act()
        if self.random.random() < 0.7:
            self.cluster.bus.clear()
            self.restart()

    def some(self) -> list[int]:
        return [number for number in self.started if self.random.random() < 0.65]

    def change(self) -> None:
        for core in self.cluster.alive():
            if core.can_serve():
                members, number = core.members, self.random.choice(NODES)
                with suppress(BadRequest):
                    self.cluster.change(core.id, self.changed(members, number))
                    self.join(number, members)

    def changed(self, members: Members, number: int) -> Members:
        if members.learners and self.random.random() < 0.7:
            return members.with_voter(members.learners[0])
        if number in members.everyone:
            return members.without(number)
        if len(members.everyone) >= 2 and self.random.random() < 0.5:
            return members.without(self.random.choice(members.voters))
        return members.with_learner(number)

    def join(self, number: int, members: Members) -> None:
        if number not in self.started:
            self.started.append(number)
            self.cluster.replicas[number].first = members
            self.cluster.start(number)

    def deliver(self) -> None:
        """The messages to some replicas arrive. The others are late or lost."""
        cluster, reached = self.cluster, self.some()
        bus, cluster.bus = cluster.bus, []
        for message in bus:
            if message[1] in reached:
                cluster.deliver(message)
            elif self.random.random() < 0.5:
                cluster.bus.append(message)

    def persist(self) -> None:
        for number in self.some():
            self.cluster.persist(number)

    def restart(self) -> None:
        for number in self.some():
            core = self.cluster.core(number)
            if core.is_leader and core.durable_term < core.term:
                # A lone Raft replica leads before its vote is durable. Nobody has heard of that.
                self.cluster.forget_leadership(core.term)
            self.cluster.crash(number)
            self.cluster.start(number)
            self.cluster.drain(number)

    def campaign(self) -> None:
        """A replica's time runs out. Its election goes on for a few steps, or until it has won."""
        cluster = self.cluster
        core = cluster.core(self.random.choice(self.started))
        cluster.now_us += T
        cluster.campaign(core.id)
        for _ in range(self.random.randrange(8)):
            if not core.is_leader:
                self.step()
        if core.is_leader and self.random.random() < 0.5:
            # Only some followers get its first entry, but all get its heartbeat.
            self.deliver()
            cluster.bus.clear()
            cluster.now_us = max(cluster.now_us, core.heartbeat_us)
            self.persist()
            self.deliver()
            cluster.tick(core.id)

    def flush(self) -> None:
        for number in self.some():
            self.cluster.flush(number)
            self.cluster.compact(number, self.cluster.last_committed)

    def step(self) -> None:
        """All writes end, and all messages arrive."""
        cluster = self.cluster
        for number in self.started:
            cluster.persist(number)
        bus, cluster.bus = cluster.bus, []
        for message in bus:
            cluster.deliver(message)

    def serving(self) -> Any:
        """The newest leader, if it serves and has finished its changes."""
        for core in self.cluster.alive():
            is_newest = core.term == max(self.cluster.leaders, default=0)
            if is_newest and core.can_serve() and core.is_steady:
                return core
        return None

    def calm(self) -> None:
        """Nothing goes wrong until a leader has committed a new entry."""
        cluster = self.cluster
        for _ in range(300):
            cluster.now_us += T // 5
            for number in self.started:
                cluster.tick(number)
            cluster.settle()
            cluster.end_snapshots()
            if (core := self.serving()) and core.takes_proposals():
                index, _ = cluster.propose(core.id, b"progress")
                cluster.settle()
                if core.commit_index >= index:
                    return
        raise AssertionError("no progress after the faults ended")


@pytest.mark.parametrize(
    ("protocol", "quorum"), [("raft", "majority"), ("paxos", "majority"), ("paxos", "all")]
)
@pytest.mark.parametrize("seed", seeds(20, 100))
def test_a_leader_serves_again_after_restarts_in_the_middle_of_changes(
    seed: int, protocol: str, quorum: str
) -> None:
    world = World(seed, protocol, quorum)
    for _ in range(25):
        world.calm()
        world.disturb()
    world.calm()


def test_a_paxos_change_that_replaces_all_voters_can_leave_the_shard_without_a_leader() -> None:
    """This is a known limit of the core. Nodes never propose such a change."""
    cluster = Cluster(2, protocol="paxos", voters=1)
    cluster.run(3 * T)
    cluster.start(2)
    cluster.change(1, Members((1,), (2,)))
    cluster.run(T)
    index = cluster.change(1, Members((2,)))
    cluster.lost = lambda message: cluster.last_committed >= index
    cluster.run(3 * T)
    cluster.lost = lambda message: False
    cluster.run(20 * T)
    assert cluster.last_committed == index
    assert not any(core.is_leader for core in cluster.alive())

"""Random worlds in which a replica loses its newest records and its mark while the members change.

test_random_worlds.py never combines the two, and its damaged disks know what they have lost. Here a disk
falls back to an earlier state, with its term and its vote. Shards have at most three voters, and messages
arrive in order or not at all, because docs/explanation/storage-and-damage.md promises nothing beyond that.

A world first lets a leader be replaced in the middle of its work. Then one of the replicas that replaced it
forgets that, and hears from the former leader. Each world follows from its seed.
"""

from contextlib import suppress
from copy import deepcopy
from random import Random

import pytest

from quoit.base.errors import BadRequest, NotLeader
from quoit.quorum.members import Members
from tests.seeds import seeds

from .cluster import Cluster, Disk, T

NODES = (1, 2, 3, 4)


class World:
    """A cluster whose replica 1 leads at first.

    pasts   replica -> earlier states of its disk
    slow    the replicas whose writes do not end
    cut     the replicas that the network separates from all others
    helped  the newest term in which the damaged replica, as a voter, knew of a committed entry
    """

    def __init__(self, seed: int, protocol: str) -> None:
        self.random = random = Random(seed)
        self.cluster = cluster = Cluster(
            len(NODES),
            protocol=protocol,
            voters=random.choice([2, 2, 3]),
            lease_enabled=False,
            append_bytes_max=random.choice([1, 1, 1000]),
            inflight_appends_max=random.choice([1, 64]),
        )
        self.leader = leader = cluster.elect(1)
        for number in NODES:
            if number not in leader.members.voters:
                cluster.start(number)
                cluster.change(1, leader.members.with_learner(number))
                cluster.settle()
        self.pasts: dict[int, list[Disk]] = {number: [] for number in NODES}
        self.slow: list[int] = []
        self.cut: list[int] = []
        self.helped = 0
        cluster.lost = lambda message: message[0] in self.cut or message[1] in self.cut

    def step(self, loss: float = 0.0) -> None:
        """End the writes, and deliver what is under way, except for this share of the appends."""
        cluster = self.cluster
        for number in NODES:
            if number not in self.slow:
                cluster.persist(number)
        bus, cluster.bus = cluster.bus, []
        for message in bus:
            if not getattr(message[2], "entries", ()) or self.random.random() >= loss:
                cluster.deliver(message)

    def remember(self) -> None:
        for number, replica in self.cluster.replicas.items():
            if self.random.random() < 0.2:
                self.cluster.flush(number)
                if self.random.random() < 0.3:
                    self.cluster.compact(number, replica.applied)
            self.pasts[number].append(deepcopy(replica.disk))

    def work(self, core) -> None:
        """Let a leader propose a write, or one voter more or less."""
        members: Members = core.members
        with suppress(BadRequest, NotLeader):
            if not (core.can_serve() and core.takes_proposals()):
                return
            if self.random.random() < 0.3:
                self.cluster.propose(core.id, b"%d" % self.random.randrange(1000))
            elif len(members.voters) < 3 and members.learners and self.random.random() < 0.8:
                self.cluster.change(core.id, members.with_voter(members.learners[0]))
            elif len(members.voters) > 1:
                self.cluster.change(core.id, members.without(self.random.choice(members.voters)))

    def replace_leader(self) -> None:
        cluster, random = self.cluster, self.random
        for left in reversed(range(random.randrange(1, 4))):
            self.remember()
            if not left:
                self.slow = [1] if random.random() < 0.6 else []
                self.cut = random.choice([[], [2], [3]])
            self.work(self.leader)
            for _ in range(random.randrange(1, 5)):
                self.step()
        cluster.bus, self.cut = [], [1]
        cluster.now_us += 2 * T
        for number in random.sample(NODES[1:], 3):
            cluster.campaign(number)
            for _ in range(12):
                self.step()
            core = cluster.core(number)
            if core.can_serve() and core.takes_proposals():
                cluster.propose(number, b"acknowledged")
                for _ in range(random.randrange(3)):
                    for _ in range(4):
                        self.step()
                    self.work(core)
                for _ in range(4):
                    self.step()
                return

    def damage(self, number: int) -> None:
        """The replica's log falls back to an earlier state, or is lost. Its engine is as old."""
        cluster = self.cluster
        cluster.crash(number)
        disk = self.random.choice(self.pasts[number])
        disk.damaged = (disk.compacted[0] + len(disk.log), disk.hard_state.term)
        if self.random.random() < 0.25:
            applied, disk = disk.applied, Disk()
            disk.applied, disk.damaged = applied, (0, 0)
        disk.used = True
        cluster.replicas[number].disk = disk
        cluster.bus = []
        cluster.start(number)

    def meet_former_leader(self, number: int) -> None:
        cluster, random = self.cluster, self.random
        self.cut = [one for one in NODES if one not in (1, number) and random.random() < 0.8]
        self.leader.patient_us = cluster.now_us
        loss = random.choice([0.0, 0.5, 0.9])
        for _ in range(10):
            cluster.now_us += 50_000
            cluster.tick(1)
            for _ in range(random.randrange(1, 5)):
                self.step(loss)
                self.check(number)
            luck = random.random()
            if luck < 0.25:
                self.slow = []
            elif luck < 0.3:
                cluster.crash(1)
                cluster.start(1)
            elif luck < 0.4:
                self.work(cluster.core(1))
            cluster.end_snapshots()

    def check(self, number: int) -> None:
        """A replica does not heal in an earlier term than one in which it has helped to commit."""
        core = self.cluster.core(number)
        assert core.damaged or core.term >= self.helped, "healed by a replaced leader"

    def run(self) -> None:
        cluster = self.cluster
        self.replace_leader()
        number = self.random.choice([2, 2, 2, 3])
        core = cluster.core(number)
        self.helped = core.log.term(core.commit_index) if number in core.members.voters else 0
        self.damage(number)
        self.meet_former_leader(number)
        self.slow, self.cut = [], []
        cluster.run(8 * T)
        for core in cluster.alive():
            if core.can_serve() and number in core.members.voters:
                assert not cluster.core(number).damaged, "not healed although a leader serves"


@pytest.mark.parametrize("protocol", ["raft", "paxos"])
@pytest.mark.parametrize("seed", seeds(12, 200))
def test_a_replaced_leader_heals_no_replica(seed: int, protocol: str) -> None:
    World(seed, protocol).run()

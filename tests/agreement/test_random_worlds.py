"""Random worlds: clients propose and read while messages are lost, repeated and held back, the network is
cut, replicas crash, disks are slow or lose data, members change, and time jumps.

The cluster checks safety after every step. In the end the faults stop, and the replicas must make progress.
Each world follows from its seed.
"""

from random import Random
from typing import Any

import pytest

from quoit.base.errors import BadRequest, NotLeader
from tests.seeds import seeds

from .cluster import Cluster, Message

STEPS = 1200
BUS_MAX = 150


class World:
    """A cluster and its faults.

    started     the replicas that were ever started. Others join when the members change
    cut         the (sender, receiver) pairs that the network separates
    held        messages that may still arrive, once or more often
    """

    def __init__(self, seed: int, protocol: str, quorum: str, changes: bool) -> None:
        self.random = random = Random(seed)
        voters = random.choice([1, 2, 3, 3, 3, 4, 5])
        self.cluster = Cluster(
            voters + (2 if changes else 0),
            protocol=protocol,
            voters=voters,
            quorum=quorum,
            seed=seed,
            append_bytes_max=random.choice([1, 4, 1000]),
            inflight_appends_max=random.choice([1, 3, 64]),
            cache_bytes_max=random.choice([4, 1000]),
            committed_bytes_max=random.choice([1, 1000]),
            lease_enabled=random.random() < 0.7,
        )
        self.cluster.lost = lambda message: message[:2] in self.cut
        self.started = list(range(1, voters + 1))
        self.cut: list[tuple[int, int]] = []
        self.held: list[Message] = []
        self.number = 0
        self.changes = changes
        self.crash_weight = random.choice([0, 1, 3])
        self.lazy_disk = random.random() < 0.5
        # If members change as well, the shard may have only two, and nobody could heal the damaged one.
        self.damage = voters >= 3 and not changes and random.random() < 0.6

    def run(self) -> None:
        acts: list[tuple[int, Any]] = [
            (30, self.deliver),
            (4 if self.lazy_disk else 15, self.persist),
            (10, self.propose),
            (4, self.read),
            (8, self.pass_time),
            (self.crash_weight, self.crash),
            (2 * self.crash_weight, self.restart),
            (3, self.partition),
            (2, self.release),
            (2, self.flush),
            (1, self.transfer),
            (2, self.cluster.end_snapshots),
            (1 if self.changes else 0, self.change),
        ]
        weights = [weight for weight, _ in acts]
        for _, act in self.random.choices(acts, weights, k=STEPS):
            act()

    def leaders(self) -> list[Any]:
        return [core for core in self.cluster.alive() if core.is_leader]

    # Clients and operators

    def propose(self) -> None:
        for core in self.leaders():
            if core.can_serve() and core.takes_proposals():
                self.number += 1
                self.cluster.propose(core.id, b"%d" % self.number)

    def read(self) -> None:
        for core in self.leaders():
            self.number += 1
            self.cluster.read(core.id, self.number)

    def transfer(self) -> None:
        for core in self.leaders():
            self.cluster.transfer(core.id, self.random.choice(list(self.cluster.replicas)))

    def change(self) -> None:
        for core in self.leaders():
            members = core.members
            number = self.random.choice(list(self.cluster.replicas))
            try:
                if number not in members.everyone:
                    new = members.with_learner(number)
                elif number in members.learners and self.random.random() < 0.7:
                    new = members.with_voter(number)
                else:
                    new = members.without(number)
                self.cluster.change(core.id, new)
            except (BadRequest, NotLeader):
                continue
            if number not in self.started:
                self.started.append(number)
                self.cluster.replicas[number].first = members
                self.cluster.start(number)

    # Network

    def deliver(self) -> None:
        bus = self.cluster.bus
        for _ in range(self.random.randrange(1, 6)):
            if not bus:
                return
            position = 0 if self.random.random() < 0.7 else self.random.randrange(len(bus))
            luck = self.random.random()
            message = bus[position] if luck < 0.05 else bus.pop(position)
            if luck > 0.95:
                self.held.append(message)
            else:
                self.cluster.deliver(message)
        del bus[:-BUS_MAX]

    def release(self) -> None:
        if self.held:
            message = self.random.choice(self.held)
            if self.random.random() < 0.5:
                self.held.remove(message)
            self.cluster.deliver(message)

    def partition(self) -> None:
        self.cut = []
        if self.random.random() < 0.4:
            return
        numbers = list(self.cluster.replicas)
        side = [number for number in numbers if self.random.random() < 0.4]
        leaders = self.leaders()
        if leaders and self.random.random() < 0.5:
            side = [self.random.choice(leaders).id]
        rest = [number for number in numbers if number not in side]
        self.cut = [(one, other) for one in rest for other in side]
        if self.random.random() < 0.7:
            self.cut += [(other, one) for one, other in self.cut]

    # Machines

    def pass_time(self) -> None:
        self.cluster.now_us += self.random.choice([1, 10, 30, 60, 120]) * 1000
        for number in self.cluster.replicas:
            if self.random.random() < 0.8:
                self.cluster.tick(number)

    def persist(self) -> None:
        for number in self.cluster.replicas:
            if self.random.random() < 0.5:
                self.cluster.persist(number, self.random.choice([1, 2, 99]))

    def flush(self) -> None:
        for core in self.cluster.alive():
            if self.random.random() < 0.5:
                self.cluster.flush(core.id)
            if self.random.random() < 0.3:
                applied = self.cluster.replicas[core.id].disk.applied
                self.cluster.compact(core.id, applied - self.random.choice([0, 3]))

    def crash(self) -> None:
        number = self.random.choice(list(self.cluster.replicas))
        core = self.cluster.replicas[number].core
        if core is not None and core.is_leader and not core.peers and core.durable_term < core.term:
            # A lone Raft replica leads before its vote is durable. Nobody has heard of that.
            self.cluster.forget_leadership(core.term)
        sound = all(one.disk.damaged is None for one in self.cluster.replicas.values())
        if self.damage and sound and self.random.random() < 0.3:
            self.cluster.forget(number, self.random.randrange(4))
        else:
            self.cluster.crash(number)

    def restart(self) -> None:
        for number in self.started:
            if self.cluster.replicas[number].core is None and self.random.random() < 0.7:
                self.cluster.start(number)

    # The end

    def heal(self) -> None:
        """End all faults. A leader must be found, and commit, within a bound."""
        cluster = self.cluster
        self.cut = []
        for number in self.started:
            if cluster.replicas[number].core is None:
                cluster.start(number)
        before = cluster.last_committed
        for _ in range(60):
            cluster.run(100_000)
            leaders = [core for core in self.leaders() if core.can_serve()]
            if leaders and leaders[-1].takes_proposals():
                cluster.propose(leaders[-1].id, b"progress")
                break
        cluster.run(1_500_000)
        assert cluster.last_committed > before, "no progress after the faults ended"
        for number in cluster.leader().members.voters:
            assert cluster.replicas[number].applied == cluster.last_committed
            assert not cluster.core(number).damaged


@pytest.mark.parametrize(
    ("protocol", "quorum"), [("raft", "majority"), ("paxos", "majority"), ("paxos", "all")]
)
@pytest.mark.parametrize("changes", [False, True], ids=["fixed", "changing"])
@pytest.mark.parametrize("seed", seeds(12, 40))
def test_faults_break_no_promise_and_progress_returns_after_them(
    seed: int, protocol: str, quorum: str, changes: bool
) -> None:
    world = World(seed, protocol, quorum, changes)
    world.run()
    world.heal()


def test_a_lone_raft_leader_may_use_a_term_again_that_never_became_durable() -> None:
    world = World(5813340, "raft", "majority", changes=True)
    world.run()
    world.heal()

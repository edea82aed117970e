"""Elections beside a voter that lags because its disk is full. With Paxos it gets promises, but has no room
for the entries in them."""

from itertools import combinations

import pytest

from quoit.node.frames import decode_frame
from quoit.paxos.messages import Prepare
from quoit.quorum.core import CANDIDATE, PRE_CANDIDATE
from tests.agreement.cluster import FixedTimeouts
from tests.unit.node.harness import Client, Cluster


def write_beside_full_disks(cluster, *full):
    for number in full:
        cluster.disks[number].full()
    cluster.pass_ms(50)
    client = Client(cluster, cluster.leader())
    for number in range(40):
        assert client.ask("SET", f"k{number}", "v" * 20_000) == b"+OK\r\n"


def test_a_full_voter_that_always_times_out_first_lets_the_others_elect_a_leader():
    """With Paxos it tends to be first, because the others stand still while they read what it lacks."""
    cluster = Cluster(5, replication_factor=5, segment_bytes=1 << 18)
    leader, full = cluster.leader(), cluster.follower()
    write_beside_full_disks(cluster, full)
    cluster.stop(leader)
    for number, node in cluster.nodes.items():
        core = node.replicas[0].core
        core.rng = FixedTimeouts(0 if number == full else 5 * number)
        core.reset_election(cluster.clock.us)
    cluster.pass_ms(1_500)
    assert any(node.serving for node in cluster.nodes.values())
    assert Client(cluster, cluster.leader()).ask("STRLEN", "k39") == b":20000\r\n"


@pytest.mark.only("paxos")
def test_a_full_voter_begins_no_ballot_although_it_had_asked_again_before_the_promises_came():
    """The others may need several time-outs to read what it lacks. They answer its question after that."""
    cluster = Cluster(5, replication_factor=5, segment_bytes=1 << 18)
    leader, full = cluster.leader(), cluster.follower()
    write_beside_full_disks(cluster, full)
    cluster.stop(leader)
    core = cluster.nodes[full].replicas[0].core

    def tick_only_there_until(role):
        for _ in range(200):
            cluster.clock.us += 10_000
            cluster.nodes[full].tick()
            cluster.step()
            if core.role == role:
                return
        raise AssertionError(f"it does not become a {role}")

    tick_only_there_until(CANDIDATE)
    ballot = core.term
    cluster.slow = {(number, full) for number in cluster.nodes}
    tick_only_there_until(PRE_CANDIDATE)
    cluster.run()
    cluster.release()
    cluster.run()
    assert core.term == ballot
    cluster.pass_ms(1_000)
    assert Client(cluster, cluster.leader()).ask("STRLEN", "k39") == b":20000\r\n"


def test_two_full_voters_that_always_time_out_first_let_the_others_elect_a_leader():
    """The ballot of one must not end the pause of the other."""
    cluster = Cluster(5, replication_factor=5, segment_bytes=1 << 18)
    leader, full = cluster.leader(), cluster.followers()[:2]
    write_beside_full_disks(cluster, *full)
    cluster.stop(leader)
    cluster.pass_ms(200)
    cluster.start(leader)
    for number, node in cluster.nodes.items():
        core = node.replicas[0].core
        core.rng = FixedTimeouts(number if number in full else 20 + number)
        core.reset_election(cluster.clock.us)
    cluster.pass_ms(2_000)
    assert any(node.serving for node in cluster.nodes.values())
    assert Client(cluster, cluster.leader()).ask("STRLEN", "k39") == b":20000\r\n"


class SlowReaders(Cluster):
    """The other nodes stand still for `reading_us` for each ballot of node `full`. They need a second
    for each 100,000 entries that it lacks.

    busy   node -> since when and until when it stands still
    inbox  the frames that wait for such nodes
    """

    reading_us = 1_000_000

    def __init__(self, full, **settings):
        self.full, self.busy, self.inbox = full, {}, []
        super().__init__(**settings)

    def turn(self, number):
        if number not in self.busy:
            super().turn(number)

    def deliver(self, source, target, payload):
        if target in self.busy:
            self.inbox.append((source, target, payload))
            return
        super().deliver(source, target, payload)
        ballots = sum(isinstance(one, Prepare) for _, one in decode_frame(payload).core)
        if ballots and source == self.full and target in self.nodes:
            self.busy[target] = (self.clock.us, self.clock.us + ballots * self.reading_us)

    def pass_ms(self, milliseconds, tick_ms=10):
        for _ in range(0, milliseconds, tick_ms):
            self.clock.us += tick_ms * 1000
            for number, node in self.nodes.items():
                if number in self.busy:
                    self._work(number)
                if number not in self.busy:
                    node.tick()
            self.frames, self.inbox = self.inbox + self.frames, []
            self.run()

    def _work(self, number):
        now_us, (since_us, until_us) = self.clock.us, self.busy[number]
        if now_us >= until_us:
            del self.busy[number]
            for replica in self.nodes[number].replicas.values():
                replica.core.was_away(now_us - since_us, now_us)
        for other in [one for one in self.nodes if one != number and one not in self.busy]:
            for replica in self.nodes[other].replicas.values():
                replica.works(number, now_us)


@pytest.mark.slow
@pytest.mark.only("paxos")
@pytest.mark.parametrize("reading_s", [1, 3])
def test_a_full_voter_lets_the_others_elect_leaders_although_its_shards_keep_them_busy_in_turns(
    reading_s,
):
    """While they read the entries for some shards, its pause in the other shards ends."""
    cluster = SlowReaders(0, shards=4, segment_bytes=1 << 18)
    cluster.reading_us = reading_s * 1_000_000
    cluster.disks[3].full()
    cluster.pass_ms(2_500)
    client = Client(cluster, 1)
    for number in range(120):
        assert client.ask("SET", f"k{number}", "v" * 20_000) == b"+OK\r\n"
    cluster.full = 3
    cluster.stop(1)
    cluster.pass_s(3)
    cluster.start(1)
    for _ in range(40):
        cluster.pass_s(1)
        if not cluster.busy and sum(len(node.serving) for node in cluster.nodes.values()) == 4:
            break
    assert sum(len(node.serving) for node in cluster.nodes.values()) == 4
    assert Client(cluster, 1).ask("SET", "k0", "new") == b"+OK\r\n"


@pytest.mark.slow
@pytest.mark.only("paxos")
def test_the_pause_of_the_only_possible_leader_ends_when_its_disk_has_room_again():
    cluster = Cluster(5, replication_factor=5, segment_bytes=1 << 18)
    leader, (full, *others) = cluster.leader(), cluster.followers()
    write_beside_full_disks(cluster, full)
    cluster.stop(leader)
    for one, other in combinations(others, 2):
        cluster.disconnect(one, other)
    cluster.pass_s(12)
    assert not any(node.serving for node in cluster.nodes.values())
    cluster.disks[full].full(False)
    cluster.pass_s(3)
    assert cluster.nodes[full].serving

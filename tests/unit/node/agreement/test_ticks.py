"""When an idle node ticks."""

from types import SimpleNamespace

import pytest

from quoit.node.frames import Frame, encode_frame
from quoit.node.service import Service
from quoit.node.services.participant import Done
from quoit.quorum.core import SharedCore
from quoit.storage.memory import MemoryEngine
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import HeldLetters, key_in

TICK_US, IDLE_US = 10_000, 60_000


@pytest.fixture
def node():
    """It has just ticked, and waits for nothing."""
    cluster = Cluster(
        1, idle_tick_us=IDLE_US, heartbeat_us=1_000_000, election_timeout_us=3_000_000
    )
    node = cluster.nodes[1]
    for _ in range(100):
        cluster.pass_ms(10)
        if node.next_tick_us == cluster.clock.us + IDLE_US:
            return node
    raise AssertionError("the node never comes to rest")


def test_a_command_that_must_run_again_does_not_wait_for_an_idle_tick(node):
    """Nothing else may happen in that turn: the last reply to its first try was a frame without news."""
    node.commands.repeat(lambda: None)
    node.end_turn()
    assert node.next_tick_us == node.clock.now_us() + TICK_US


def test_the_buffer_of_an_idle_node_is_written_as_fast_as_that_of_a_busy_one(node, monkeypatch):
    """A shard that was just split off cannot serve before that."""
    monkeypatch.setattr(MemoryEngine, "settle", lambda engine, records: False)
    node.disk.when_flushed(lambda now_us: None)
    node.end_turn()
    assert node.next_tick_us == node.clock.now_us() + TICK_US


def test_a_service_that_gets_work_does_not_wait_for_an_idle_tick(node):
    class Worker(Service):
        number = 500
        in_a_hurry = False

        def received(self, peer, payload, now_us):
            self.in_a_hurry = True

    node.plug_in([Worker()])
    node.on_frame(2, encode_frame(Frame(services=[(500, b"")])))
    node.end_turn()
    assert node.next_tick_us == node.clock.now_us() + TICK_US


def test_the_next_election_after_a_lost_one_is_not_late():
    """The candidate draws a new time, which may be earlier, and has nothing to send."""
    cluster = Cluster(3, idle_tick_us=IDLE_US)
    node = cluster.nodes[cluster.follower()]
    core = node.replicas[0].core
    core.rng = SimpleNamespace(randrange=lambda low, high: high - 1)
    core.become_follower(core.term, 0, cluster.clock.us)
    node.deadline_us = core.next_deadline_us()
    node.end_turn()
    core.rng = SimpleNamespace(randrange=lambda low, high: low)
    core.become_follower(core.term, 0, cluster.clock.us)
    node.end_turn()
    assert node.deadline_us == core.next_deadline_us()
    node.check()


def test_an_idle_shard_costs_its_nodes_no_round_of_work(monkeypatch):
    """A node may have thousands of them. All they do is to send and to answer heartbeats."""
    cluster = Cluster(3)
    cluster.pass_ms(1_000)
    leader = cluster.leader()
    worked = []
    ready = SharedCore.ready
    monkeypatch.setattr(SharedCore, "ready", lambda core: worked.append(core.id) or ready(core))
    cluster.pass_ms(1_000)
    assert worked == []
    assert cluster.nodes[leader].replicas[0].core.lease_valid(cluster.clock.us)
    assert Client(cluster, leader).ask("SET", "k", "v") == b"+OK\r\n"
    assert set(worked) == {1, 2, 3}


class Counting(Service):
    may_rest = True
    in_a_hurry = False
    ticks = 0

    def tick(self, now_us):
        self.ticks += 1


@pytest.fixture
def resting():
    """A cluster whose leader rests, and a service of that node."""
    cluster = Cluster(3, idle_tick_us=IDLE_US)
    service = Counting()
    node = cluster.nodes[cluster.leader()]
    node.plug_in([service])
    cluster.pass_ms(1_200)
    while node.left_out != 1:
        cluster.pass_ms(10)
    service.ticks = 0
    return cluster, service


def test_a_resting_node_ticks_only_the_services_that_need_it_and_keeps_its_lease(resting):
    cluster, service = resting
    node = cluster.nodes[cluster.leader()]
    wakeful = Counting()
    wakeful.may_rest = False
    node.plug_in([wakeful])
    for _ in range(18):
        cluster.pass_ms(60)
        assert node.replicas[0].core.lease_valid(cluster.clock.us)
    assert (service.ticks, wakeful.ticks) == (2, 18)
    assert all(member.liveness.lag_us == 0 for member in cluster.members.values())


def test_a_write_ends_the_rest(resting):
    cluster, service = resting
    assert Client(cluster, cluster.leader()).ask("SET", "k", "v") == b"+OK\r\n"
    cluster.pass_ms(180)
    assert service.ticks == 3


def test_a_lost_connection_ends_the_rest(resting):
    cluster, service = resting
    cluster.disconnect(cluster.leader(), cluster.follower())
    cluster.pass_ms(180)
    assert service.ticks == 3


def test_a_resting_service_that_gets_into_a_hurry_is_noticed_at_the_next_tick(resting):
    cluster, service = resting
    service.in_a_hurry = True
    cluster.pass_ms(100)
    assert service.ticks == 4


@pytest.mark.parametrize("life_ms", range(2_000, 2_540, 180))
def test_a_key_expires_on_time_in_a_resting_cluster(resting, life_ms):
    cluster, _ = resting
    leader = cluster.leader()
    assert Client(cluster, leader).ask("SET", "k", "v", "PX", str(life_ms)) == b"+OK\r\n"
    cluster.pass_ms(life_ms + 180)
    assert not cluster.members[leader].expiry.has_due(cluster.clock.wall_ms())


def test_a_resting_leader_goes_on_announcing_itself_to_nodes_without_a_replica():
    cluster = Cluster(4, idle_tick_us=IDLE_US)
    (outside,) = [one for one in cluster.members.values() if not one.shards.replicas]
    cluster.pass_ms(6_000, tick_ms=60)
    for _ in range(50):
        cluster.pass_ms(60, tick_ms=60)
        assert not outside.announcements.is_silent(0)


def beats_in(cluster, milliseconds):
    """How many rounds the leader begins. Its lease has to hold all the time."""
    core = cluster.nodes[cluster.leader()].replicas[0].core
    before = core.rounds.current
    for _ in range(milliseconds // 10):
        cluster.pass_ms(10)
        assert core.lease_valid(cluster.clock.us)
    return core.rounds.current - before


def test_a_leader_sends_fewer_heartbeats_only_while_it_has_nothing_to_do(resting):
    cluster, _ = resting
    cluster.pass_ms(6_300, tick_ms=30)
    assert beats_in(cluster, 960) == 8
    assert Client(cluster, cluster.leader()).ask("SET", "k", "v") == b"+OK\r\n"
    cluster.pass_ms(100)
    assert beats_in(cluster, 840) == 14


def test_heartbeats_keep_their_pace_at_rest_if_the_election_time_out_is_short():
    cluster = Cluster(3, idle_tick_us=IDLE_US, election_timeout_us=240_000)
    cluster.pass_ms(7_200, tick_ms=60)
    assert beats_in(cluster, 600) == 10


def test_nodes_rest_again_after_a_transaction_over_several_shards():
    cluster = Cluster(3, shards=2, idle_tick_us=IDLE_US)
    client = Client(cluster, cluster.leader())
    assert client.ask("MSET", key_in(cluster, 0), "1", key_in(cluster, 1), "1") == b"+OK\r\n"
    restless = set(cluster.nodes)
    for _ in range(100):
        cluster.pass_ms(60, tick_ms=60)
        restless -= {number for number, node in cluster.nodes.items() if node.left_out}
    assert not restless


def test_a_resting_home_forgets_a_decision_that_is_confirmed_late():
    cluster = Cluster(3, shards=2, idle_tick_us=IDLE_US)
    client = Client(cluster, cluster.leader())
    locks = client.node.replicas[0].locks
    letters = HeldLetters(cluster, Done)
    assert client.ask("MSET", key_in(cluster, 0), "1", key_in(cluster, 1), "1") == b"+OK\r\n"
    assert client.ask("SET", key_in(cluster, 0), "2") == b"+OK\r\n"
    for _ in range(200):
        cluster.pass_ms(60, tick_ms=60)
        if client.node.left_out:
            break
    assert client.node.left_out
    assert locks.decisions
    letters.release()
    cluster.pass_ms(1_200, tick_ms=60)
    assert not locks.decisions

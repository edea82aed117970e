"""Elections beside a voter that lags, on links that need several time-outs for what it lacks."""

from collections import defaultdict, deque

import pytest

from quoit.base import limits
from quoit.node.frames import decode_frame
from quoit.paxos.messages import Accept, AskReply, Promise
from tests.agreement.cluster import FixedTimeouts
from tests.known_limits import beyond
from tests.unit.node.harness import Client, Cluster

pytestmark = pytest.mark.only("paxos")


class SlowPromises(Cluster):
    """Each promise with entries takes a second from node 2 to a peer. As on a real connection, urgent
    frames wait only for the frame that is on its way.

    ordinary, urgent  peer -> the frames that wait; the first ordinary one is on its way
    arrives_us        peer -> when that one arrives
    """

    def __init__(self, **settings):
        self.ordinary, self.urgent, self.arrives_us = defaultdict(deque), defaultdict(list), {}
        super().__init__(**settings)

    def turn(self, number):
        if number != 2:
            super().turn(number)
            return
        effects = self.nodes[2].end_turn()
        if effects.write is not None:
            self.writes[2] = effects.write
        for peer, payload in effects.urgent:
            (self.urgent[peer] if self.ordinary[peer] else self.frames).append((2, peer, payload))
        for peer, payload in effects.frames:
            if self.ordinary[peer]:
                self.ordinary[peer].append(payload)
            else:
                self._send(peer, payload)

    def _send(self, peer, payload):
        if any(isinstance(one, Promise) and one.entries for _, one in decode_frame(payload).core):
            self.ordinary[peer].appendleft(payload)
            self.arrives_us[peer] = self.clock.us + 1_000_000
            self.nodes[2].on_busy(peer, True)
            return False
        self.frames.append((2, peer, payload))
        return True

    def run(self):
        for peer, waiting in self.ordinary.items():
            if waiting and self.clock.us >= self.arrives_us[peer]:
                self.frames += [(2, peer, waiting.popleft()), *self.urgent.pop(peer, ())]
                while waiting and self._send(peer, waiting.popleft()):
                    pass
                self.nodes[2].on_busy(peer, bool(waiting))
        super().run()


@pytest.mark.slow
def test_a_lagging_voter_lets_its_shards_get_leaders_although_their_promises_wait_for_each_other(
    monkeypatch,
):
    monkeypatch.setattr(limits, "FRAME_BYTES_SOFT", 10_000)
    cluster = SlowPromises(shards=3)
    cluster.stop(3)
    cluster.settle()
    client = Client(cluster, 1)
    for number in range(12):
        assert client.ask("SET", f"k{number}", "v" * 20_000) == b"+OK\r\n"
    cluster.stop(1)
    cluster.pass_ms(1_000)
    cluster.start(3)
    for number, node in cluster.nodes.items():
        for replica in node.replicas.values():
            replica.core.rng = FixedTimeouts(0 if number == 3 else 20)
            replica.core.reset_election(cluster.clock.us)
    cluster.pass_s(8)
    assert sum(len(node.serving) for node in cluster.nodes.values()) == 3
    assert Client(cluster, 3).ask("SET", "k0", "new") == b"+OK\r\n"


def test_two_lagging_voters_do_not_outbid_each_other_for_ever_while_their_promises_are_on_the_way():
    cluster = SlowPromises(size=5, replication_factor=5)
    cluster.stop(3)
    cluster.stop(4)
    cluster.settle()
    assert Client(cluster, 1).ask("SET", "k", "old") == b"+OK\r\n"
    cluster.pass_ms(100)
    cluster.stop(1)
    cluster.stop(5)
    cluster.pass_s(1)
    cluster.start(3)
    cluster.start(4)
    for number, order in ((3, 0), (4, 10), (2, 20)):
        core = cluster.nodes[number].replicas[0].core
        core.rng = FixedTimeouts(order)
        core.reset_election(cluster.clock.us)
    cluster.pass_ms(5_000, tick_ms=20)
    assert any(node.serving for node in cluster.nodes.values())
    assert Client(cluster, 3).ask("SET", "k", "new", "GET") == b"$3\r\nold\r\n"


def test_two_lagging_voters_get_a_leader_although_the_entries_that_they_lack_are_not_chosen():
    cluster = SlowPromises(size=5, replication_factor=5)
    cluster.pass_ms(100)
    assert cluster.leader() == 2
    for number in (3, 4, 5):
        cluster.stop(number)
    assert Client(cluster, 2).ask("SET", "k", "old") is None
    cluster.stop(1)
    cluster.pass_s(1)
    cluster.start(3)
    cluster.start(4)
    for number, order in ((3, 0), (4, 10), (2, 20)):
        core = cluster.nodes[number].replicas[0].core
        core.rng = FixedTimeouts(order)
        core.reset_election(cluster.clock.us)
    cluster.pass_ms(5_000, tick_ms=20)
    assert any(node.serving for node in cluster.nodes.values())
    assert Client(cluster, 3).ask("SET", "k", "new", "GET") == b"$3\r\nold\r\n"


def elect_without_a_commit(cluster, number):
    """Make a node the leader with the help of node 5, which gets none of its entries."""

    def drop_entries(source, target, frame):
        if target == 5:
            frame.core[:] = [one for one in frame.core if not isinstance(one[1], Accept)]
        return frame

    cluster.edit = drop_entries
    cores = {one: node.replicas[0].core for one, node in cluster.nodes.items()}
    candidate = cores.pop(number)
    for _ in range(200):
        for core in cores.values():
            core.reset_election(cluster.clock.us)
        cluster.pass_ms(20, tick_ms=20)
        if candidate.is_leader:
            cluster.edit = None
            return
    pytest.fail(f"node {number} was not elected")


@pytest.mark.parametrize(
    "returning",
    [(3, 4, 5), beyond("an outdated promise replaces no entries with open ones", (3, 4))],
)
def test_two_lagging_voters_get_a_leader_although_their_logs_end_with_other_open_entries(returning):
    cluster = SlowPromises(size=5, replication_factor=5)
    cluster.pass_ms(100)
    for number in (3, 4, 5):
        cluster.stop(number)
    assert Client(cluster, 2).ask("SET", "k", "old") is None
    cluster.start(5)
    for leader, follower in ((3, 4), (2, 1)):
        for number in [one for one in cluster.nodes if one != 5]:
            cluster.stop(number)
        cluster.start(leader)
        cluster.start(follower)
        elect_without_a_commit(cluster, leader)
    cluster.stop(1)
    cluster.stop(5)
    cluster.pass_s(1)
    for number in returning:
        cluster.start(number)
    for number, node in cluster.nodes.items():
        core = node.replicas[0].core
        core.rng = FixedTimeouts({3: 0, 4: 10}.get(number, 20))
        core.reset_election(cluster.clock.us)
    cluster.pass_ms(5_000, tick_ms=20)
    assert any(node.serving for node in cluster.nodes.values())


def test_only_an_answer_that_would_make_a_waiting_promise_useless_stays_behind_it():
    cluster = Cluster()
    links = cluster.nodes[1].links
    entries = cluster.nodes[1].replicas[0].core.entries_between(1, 2, 0)

    def overtakes(shard, message):
        links.outgoing(2).core.append((shard, message))
        return bool(links.drain()[1])

    links.busy.add(2)
    assert not overtakes(0, Promise(1, True, 0, entries))
    assert not overtakes(0, AskReply(2, True))
    assert overtakes(0, AskReply(1, False))
    assert overtakes(1, AskReply(2, True))
    links.busy.clear()
    overtakes(0, AskReply(1, False))
    links.busy.add(2)
    assert overtakes(0, AskReply(2, True))

"""A node that was frozen runs no command from before: its client has given up, and perhaps written something
newer."""

import pytest

from quoit.base import limits
from quoit.node.frames import Frame, encode_frame
from quoit.node.services.participant import End
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import HeldLetters, another_leaders_shard, key_in
from tests.unit.node.splits.test_splitting import split_before_arrival

NOTHING = b"$-1\r\n"
FREEZE_US = 8_000_000


def freeze(cluster, number):
    """Stop the node for 8 seconds, and let it go on as runtime/driver.py does."""
    node = cluster.nodes.pop(number)
    cluster.pass_ms(FREEZE_US // 1000)
    cluster.nodes[number] = node
    cluster.members[number].long_work.was_away(FREEZE_US, cluster.clock.us, frozen=True)
    for client in cluster.clients:
        if client.number == number:
            client.session.given_up = True
    for other in list(cluster.nodes):
        if other != number:
            cluster.disconnect(number, other)
            cluster.connect(number, other)


def test_a_frozen_leader_drops_commands_that_wait_behind_a_batch():
    cluster = Cluster(size=2, inflight_batches_max=1)
    leader = cluster.leader()
    own, other = Client(cluster, leader), Client(cluster, cluster.follower())
    cluster.held = {leader}
    own.send("SET", "first", "v")
    cluster.run()
    own.send("SET", "own", "old")
    other.send("SET", "other", "old")
    cluster.run()
    assert len(cluster.nodes[leader].replicas[0].queue) == 2
    freeze(cluster, leader)
    assert other.replies[1].startswith(b"-UNKNOWN")
    # The log write ends before the next tick.
    cluster.held = set()
    cluster.run()
    cluster.pass_ms(1_000)
    reader = Client(cluster, cluster.leader())
    assert reader.ask("MGET", "own", "other") == b"*2\r\n$-1\r\n$-1\r\n"
    assert cluster.idle()


@pytest.mark.slow
def test_a_frozen_leader_drops_commands_that_wait_for_a_lock():
    cluster = Cluster(size=2, shards=2)
    writer = Client(cluster, cluster.leader(0))
    key = key_in(cluster, 1)
    number = cluster.leader(1)
    held = HeldLetters(cluster, End)
    writer.send_exec(f"SET {key_in(cluster, 0)} 1", f"SET {key} 2")
    cluster.run()
    own = Client(cluster, number)
    other = Client(cluster, next(one for one in cluster.nodes if one != number))
    own.send("SET", key, "old")
    other.send("SET", key, "old")
    cluster.run()
    assert len(cluster.nodes[number].replicas[1].locks.waiting) == 2
    freeze(cluster, number)
    held.release()
    cluster.pass_ms(1_000)
    assert Client(cluster, number).ask("GET", key) == b"$1\r\n2\r\n"
    assert cluster.idle()


@pytest.mark.slow
def test_a_command_waits_no_longer_for_a_lock_than_its_clients_node_waits_for_it():
    cluster = Cluster(shards=2)
    locked, free = key_in(cluster, 1), key_in(cluster, 1, "free")
    leader = cluster.leader(1)
    held = HeldLetters(cluster, End)
    # If the home's leader had the other shard as well, nothing could be held.
    writer = Client(cluster, cluster.leader(0))
    writer.send_exec(f"SET {key_in(cluster, 0)} 1", f"SET {locked} 2")
    cluster.run()
    assert held.held
    client = Client(cluster, next(one for one in cluster.nodes if one != leader))
    client.send("MSET", free, "old", locked, "old")
    cluster.pass_ms(4_100)
    assert client.replies[1].startswith(b"-BUSY")
    assert client.ask("SET", free, "new") == b"+OK\r\n"
    held.release()
    cluster.pass_ms(1_000)
    assert client.ask("GET", free) == b"$3\r\nnew\r\n"


class SlowSearch:
    """A forwarded script that needs a key of a shard which a third node leads. The request for that key waits
    until `end`."""

    def __init__(self):
        self.cluster = cluster = Cluster(receipts=False, shards=4)
        self.home = cluster.leader(0)
        far = another_leaders_shard(cluster)
        other = next(one for one in cluster.nodes if one not in (self.home, cluster.leader(far)))
        self.client = Client(cluster, other)
        self.key = key_in(cluster, far)
        first, second = key_in(cluster, 0), key_in(cluster, far, "second")
        self.held = []
        cluster.edit = self._hold
        source = "redis.call('GETSET', redis.call('GET', redis.call('GET', KEYS[1])), 'old')"
        self.client.ask("MSET", first, second, second, self.key)
        self.ticket = self.client.send("EVAL", source, "1", first)
        cluster.run()
        assert self.held

    def _hold(self, source, target, frame):
        shows = [forward for forward in frame.forwards if forward[4][0] == b"SHOW"]
        if shows:
            self.held.append((source, target, encode_frame(Frame(forwards=shows))))
            frame.forwards = [forward for forward in frame.forwards if forward not in shows]
        return frame

    def end(self):
        """The client knows that the outcome is unknown, and writes something newer. Then the request arrives.
        Returns what is in the key after that."""
        assert self.client.replies[self.ticket].startswith(b"-UNKNOWN")
        self.cluster.edit = None
        newer = Client(self.cluster, self.client.number)
        assert newer.ask("SET", self.key, "new") == b"+OK\r\n"
        self.cluster.frames += self.held
        self.cluster.pass_ms(500)
        return newer.ask("GET", self.key)


def test_a_script_ends_whose_client_was_told_that_the_connection_broke():
    search = SlowSearch()
    search.cluster.disconnect(search.client.number, search.home)
    search.cluster.connect(search.client.number, search.home)
    search.cluster.run()
    assert search.end() == b"$3\r\nnew\r\n"


@pytest.mark.slow
def test_a_script_ends_whose_client_was_told_that_the_leader_has_changed():
    search = SlowSearch()
    cluster = search.cluster
    while True:
        cluster.move_leader(0)
        cluster.pass_ms(700)
        if cluster.leader(0) == search.home:
            break
    assert search.end() == b"$3\r\nnew\r\n"


def test_commands_that_wait_for_a_later_turn_end_with_their_connection(monkeypatch):
    monkeypatch.setattr(limits, "TURN_COMMANDS_MAX", 1)
    cluster = Cluster(receipts=False, size=2)
    leader = cluster.leader()
    client, newer = Client(cluster, cluster.follower()), Client(cluster, leader)
    client.send("SET", "first", "v")
    ticket = client.send("SET", "key", "old")
    cluster.turn(client.number)
    frames, cluster.frames = cluster.frames, []
    for frame in frames:
        cluster.deliver(*frame)
    cluster.turn(leader)
    cluster.disconnect(client.number, leader)
    cluster.connect(client.number, leader)
    cluster.turn(client.number)
    assert client.replies[ticket].startswith(b"-UNKNOWN")
    newer.send("SET", "key", "new")
    cluster.pass_ms(100)  # After a new connection, a commit may need the next heartbeat.
    assert newer.ask("GET", "key") == b"$3\r\nnew\r\n"
    assert cluster.idle()


def test_a_command_for_all_shards_that_is_given_up_during_a_split_gets_a_reply():
    """The gateway closes the connection of a client that has hung up only after its last reply."""
    cluster = Cluster()
    client = Client(cluster, cluster.follower())
    ticket = client.send("DBSIZE")
    client.session.given_up = True
    split_before_arrival(cluster, client)
    assert client.replies[ticket].startswith(b"-")
    assert cluster.idle()

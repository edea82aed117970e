"""An orderly stop gives commands and clients five seconds (docs/how-to/run-a-cluster.md)."""

import pytest

from quoit.gateways.resp.gateway import RespGateway, RespSettings
from quoit.node.runner import Ending
from tests.known_limits import beyond
from tests.unit.gateways.crowd import Host, Visitor
from tests.unit.node.harness import Client, Cluster

GRACE_S = 5


class Follower:
    """Node 1 with one client. Another node leads the shard, whose list has one job."""

    def __init__(self):
        self.cluster = cluster = Cluster(
            outcome_wait_us=60_000_000
        )  # No command gives up by itself.
        if cluster.leader() == 1:
            cluster.move_leader()
        self.leader = cluster.leader()
        Client(cluster, self.leader).ask("RPUSH", "jobs", "job")
        self.host, self.gateway = Host(cluster), RespGateway(RespSettings())
        self.gateway.events.later = self.gateway.room.later = self.host.later
        self.host._adopt(self.gateway)
        self.client = Visitor(self.host, self.gateway, trusted=False)

    def send(self, line):
        self.client.send(line)
        self.client.arrive()
        for _ in range(10):
            self.host.tick()

    def stop(self, after_s, action):
        """Stop as the driver does, and call `action` if the node still runs after that time. Returns how
        many seconds the stop has taken."""
        clock, node = self.cluster.clock, self.host.node
        began_us = clock.us
        node.begin_stop()
        ending = Ending(node, self.gateway, began_us, GRACE_S * 1_000_000)
        while not ending.is_over(clock.us, turn_due=bool(self.host.soon)):
            assert clock.us - began_us <= GRACE_S * 1_000_000
            if action and clock.us - began_us >= after_s * 1_000_000:
                action()
                action = None
            self.host.tick()
            if self.client.jammed is None:
                self.client.arrive()
        self.gateway.abort()
        self.cluster.stop(1)
        return (clock.us - began_us) / 1e6

    def jobs_left(self):
        return int(Client(self.cluster, self.leader).ask("LLEN", "jobs")[1:])


@pytest.mark.slow
@pytest.mark.parametrize("after_s", [3, beyond("the node ends after five seconds", 6)])
def test_a_client_gets_its_job_although_it_reads_late(after_s):
    node = Follower()
    node.client.jammed = 0
    node.send("LPOP jobs")
    node.stop(after_s, node.client.read)
    received = node.client.got[: len(node.client.got) - (node.client.jammed or 0)]
    assert received.count(b"job") + node.jobs_left() == 1


@pytest.mark.slow
@pytest.mark.parametrize("after_s", [3, beyond("the node ends after five seconds", 6)])
def test_a_pop_gets_its_job_although_the_node_hears_late_from_the_leader(after_s):
    """The leader seems to be alive, but each reply that it sends gets lost."""
    node = Follower()

    def drop_replies(source, target, frame):
        frame.replies = []
        return frame

    def repair():
        node.cluster.edit = None
        node.cluster.disconnect(1, node.leader)
        node.cluster.connect(1, node.leader)

    node.cluster.edit = drop_replies
    node.send("LPOP jobs")
    node.stop(after_s, repair)
    node.cluster.edit = None
    if b"-UNKNOWN" in node.client.got:
        pytest.fail("the pop has given up before the node's end")
    assert node.client.got.count(b"job") + node.jobs_left() == 1


@pytest.mark.slow
@pytest.mark.parametrize("reads", [True, False])
def test_only_a_subscriber_that_does_not_read_holds_a_stop_until_its_end(reads):
    node = Follower()
    node.send("SUBSCRIBE news")
    node.client.jammed = None if reads else 0
    node.send("PUBLISH news hello")
    assert (node.stop(0, None) >= GRACE_S) != reads

"""Three simulated nodes with a record and three shards, and clients that do not wait for their replies."""

import hiredis
import pytest

from quoit.client import simulated
from quoit.client.store import Pipe
from quoit.sim.options import Options
from tests.unit.gateways.harness import encode


class Cluster(simulated.SimulatedCluster):
    def line(self, node=1, user=None):
        line = Line(self, node)
        if user is not None:
            assert line("AUTH", user, "any") == b"OK"
        return line

    def add(self, user, rules, node=1):
        """Add a user who needs no password."""
        assert self.line(node)("ACL", "SETUSER", user, "on", "nopass", *rules.split()) == b"OK"

    def member(self, node):
        return self.served[node].member

    def follower(self, key):
        return self.leader(key) % 3 + 1


class Line:
    """One connection. Errors are returned as text, and all other strings as bytes."""

    def __init__(self, cluster, node):
        self.cluster, self.node = cluster, node
        self.pipe = Pipe()
        self.connection = cluster.connect(node, self.pipe)
        self.reader = hiredis.Reader(replyError=str, notEnoughData=...)

    def send(self, *commands):
        data = b"".join(encode(*(one.split() if isinstance(one, str) else one)) for one in commands)
        self.cluster.send(self.node, self.connection, data)

    def take(self, seconds=10.0):
        """The next reply, or ... if none comes in time."""
        end_us = self.cluster.end_us(seconds)
        while True:
            while self.pipe.replies:
                self.reader.feed(self.pipe.replies.pop(0))
            reply = self.reader.gets()
            if reply is not ... or self.pipe.closed or not self.cluster.step(end_us):
                return reply

    def __call__(self, *args):
        self.send(args[0] if len(args) == 1 else args)
        return self.take()


@pytest.fixture
def new_cluster(monkeypatch):
    def options(**given):
        return Options(**{**given, "meta_shard": True, "shards": 3})

    monkeypatch.setattr(simulated, "Options", options)
    return Cluster


@pytest.fixture
def cluster(new_cluster):
    return new_cluster()

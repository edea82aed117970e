"""Real nodes are killed and upgraded one after the other, while a client pushes numbers to lists. Unlike a
count, the lists show which write was lost, and an unknown outcome cannot hide the loss."""

import itertools
import threading

import pytest
import redis

import quoit
from tests.real.nodes import client_at, port_of, sure, until
from tests.upgrade.releases import PROJECT, RELEASED
from tests.upgrade.test_processes import cluster

__all__ = ["cluster"]

pytestmark = [
    pytest.mark.real,
    pytest.mark.long,
    pytest.mark.usefixtures("unused_ports", "patience"),
]


class Pusher(threading.Thread):
    """Pushes each number to the lists a and b in one transaction.

    acknowledged  the numbers that must be stored
    unknown       those that may be stored; all others were refused
    """

    def __init__(self, port):
        super().__init__()
        self.url = f"redis://127.0.0.1:{port}?wait=1"
        self.acknowledged, self.unknown = set(), set()
        self.ended = threading.Event()

    def run(self):
        with quoit.connect(self.url) as db:
            for number in itertools.count():
                if self.ended.wait(0.005):
                    return
                try:
                    db.pipeline().rpush("a", number).rpush("b", number).execute()
                    self.acknowledged.add(number)
                except redis.RedisError as error:
                    if isinstance(error, quoit.OutcomeUnknown) or "UNKNOWN" in str(error):
                        self.unknown.add(number)

    def wait_for_replies(self):
        wanted = len(self.acknowledged) + 10
        until(lambda: len(self.acknowledged) >= wanted, "replies")


@pytest.mark.parametrize("old_commit", RELEASED[-2:], indirect=True)
def test_lists_differ_from_the_acknowledged_pushes_only_by_unknown_ones(cluster):
    port = port_of(cluster.nodes[0])
    pusher = Pusher(port)
    pusher.start()
    try:
        for name in list(cluster.releases):
            pusher.wait_for_replies()
            cluster.kill(cluster.node(name))
            cluster.replace(name, PROJECT / "src")
        pusher.wait_for_replies()
    finally:
        pusher.ended.set()
        pusher.join()
    with client_at(port) as db:
        a, b = sure(lambda: db.pipeline().lrange("a", 0, -1).lrange("b", 0, -1).execute())
    assert a == b
    stored = list(map(int, a))
    assert sorted(stored) == sorted(set(stored))
    assert [one for one in stored if one not in pusher.unknown] == sorted(pusher.acknowledged)

"""Random commands, elections and restarts while other programs have filled some or all disks.

No node stops, no write counts twice, and everything works again once there is room.
"""

import random
from collections import Counter

import pytest

from quoit.base.errors import DiskFull
from quoit.node.numbering import Claim, Counted
from quoit.storage.log import Log
from tests.unit.node.harness import Client, Cluster

SCARCE_BYTES = 1 << 11
QUEUES = [f"queue{number}" for number in range(4)]
KEYS = [f"key{number}".ljust(60, "x") for number in range(600)]
COUNT = "return redis.call('INCR', KEYS[1])"


class Worker:
    """A client that counts its commands, and sends a pipeline again until it knows the outcome."""

    def __init__(self, name):
        self.name = name
        self.number = 1
        self.lines, self.tickets = [], []
        self.client = None

    def send(self, client, *, again):
        depth = len(self.lines)
        claim = Claim(self.name, self.number, depth, depth if again else 0)
        client.session.numbering = Counted(claim, 1)
        self.client = client
        self.tickets = [
            client.send_exec(*line[1:]) if line[0] == "MULTI" else client.send(*line)
            for line in self.lines
        ]


class Run:
    """taken   job -> how often a client has got it
    added   the least and the most that the counter can be
    doubts  how many pops have lost their reply
    """

    def __init__(self, seed):
        self.rng = rng = random.Random(seed)
        self.cluster = Cluster(
            size=rng.choice([1, 3, 3]),
            shards=rng.choice([1, 2, 4]),
            segment_bytes=1 << 16,
            digest_interval_us=rng.choice([200_000, 600_000_000]),
        )
        self.workers = [Worker(rng.randbytes(8)) for _ in range(rng.choice([4, 30]))]
        self.taken = Counter()
        self.added = [0, 0]
        self.doubts = 0
        self.jobs = 0
        client = Client(self.cluster, 1)
        for first in range(0, len(KEYS), 100):
            client.ask("MSET", *(word for key in KEYS[first : first + 100] for word in (key, "v")))
        for queue in QUEUES:
            jobs = [f"job{self.jobs + n}:" + "x" * rng.choice([9, 9, 3000]) for n in range(20)]
            self.jobs += len(jobs)
            client.ask("RPUSH", queue, *jobs)

    def line(self):
        rng = self.rng
        key, queue = rng.choice(KEYS), rng.choice(QUEUES)
        return rng.choice([
            ("GET", key), ("DEL", key), ("DEL", *rng.sample(KEYS, rng.choice([2, 9]))),
            ("PEXPIRE", key, "200"), ("SET", key, "v" * rng.choice([9, 2000])), ("LPOP", queue),
            ("BLPOP", queue, "0.1"), ("BLPOP", *rng.sample(QUEUES, 2), "0.1"), ("INCR", "counter"),
            ("EVAL", COUNT, "1", "counter"), ("MULTI", "INCR counter", f"DEL {key}"),
            ("MULTI", f"LPOP {queue}", f"DEL {key}"), ("LINDEX", queue, "0"), ("EXISTS", key, queue),
        ])  # fmt: skip

    def connect(self):
        return Client(self.cluster, self.rng.choice(list(self.cluster.nodes)))

    def work(self, worker, *, ends):
        replies = [worker.client.replies.get(ticket) for ticket in worker.tickets]
        if worker.lines:
            is_broken = worker.client not in self.cluster.clients
            if None in replies and not is_broken:
                return
            unknown = any(
                reply and reply.startswith(b"-UNKNOWN") and b"is lost" not in reply for reply in replies
            )  # fmt: skip
            if is_broken or unknown or (not ends and self.rng.random() < 0.3):
                worker.send(self.connect(), again=True)
                return
            for line, reply in zip(worker.lines, replies, strict=True):
                self.note(" ".join(line), reply)
            worker.number += len(worker.lines)
            worker.lines, worker.tickets = [], []
        if not ends:
            worker.lines = [self.line() for _ in range(self.rng.choice([1, 1, 6]))]
            worker.send(self.connect(), again=False)

    def note(self, line, reply):
        is_lost = reply.startswith(b"-UNKNOWN")
        if "counter" in line:
            self.added[0] += reply[:1] != b"-"
            self.added[1] += reply[:1] != b"-" or is_lost
        elif "LPOP" in line:
            self.doubts += is_lost
            self.taken.update(jobs_in(reply))

    def disturb(self):
        rng, cluster = self.rng, self.cluster
        number = rng.choice(list(cluster.nodes))
        others = [other for other in cluster.nodes if other != number]
        fault = rng.choice(["hand over"] * 3 + ["cut", "slow log", "slow log", "restart", "room"])
        if fault == "hand over":
            cluster.nodes[number].shards.hand_over(cluster.clock.us)
            for replica in cluster.nodes[number].serving.values() if others else ():
                replica.core.transfer(rng.choice(others), cluster.clock.us)
                replica.wake()
        elif fault == "cut":
            for other in others:
                cluster.disconnect(number, other)
            cluster.pass_ms(800, tick_ms=50)
            for other in others:
                cluster.connect(number, other)
        elif fault == "slow log":
            cluster.held.add(number)
        elif fault == "restart" and rng.random() < 0.3:
            cluster.power_off(number)
            self.start(number)
        elif fault == "room" and rng.random() < 0.2:
            cluster.disks[number].full(not cluster.disks[number].is_full)

    def start(self, number):
        disk = self.cluster.disks[number]
        try:
            self.cluster.start(number)
        except DiskFull:
            # A simulated disk does not get the room of shortened files back.
            disk.full(False)
            self.cluster.start(number)
            disk.full()

    def play(self, steps):
        rng, cluster = self.rng, self.cluster
        for step in range(steps):
            if step == 2:
                for number in list(cluster.nodes)[: rng.choice([1, 2, 3, 3])]:
                    cluster.disks[number].full()
            for worker in self.workers:
                self.work(worker, ends=False)
            cluster.pass_ms(20, tick_ms=20)
            cluster.held.clear()
            if rng.random() < 0.25:
                self.disturb()

    def recover(self):
        cluster = self.cluster
        cluster.held.clear()
        for disk in cluster.disks.values():
            disk.full(False)
        for _ in range(30):
            cluster.pass_ms(500, tick_ms=100)
            for worker in self.workers:
                self.work(worker, ends=True)
            ready = all(node.commands.has_room for node in cluster.nodes.values())
            if ready and not any(worker.lines for worker in self.workers):
                break
        assert not any(worker.lines for worker in self.workers)
        assert self.ask("MSET", *(word for key in KEYS for word in (key, "w"))) == b"+OK\r\n"
        assert self.added[0] <= int(self.ask("INCRBY", "counter", "0")[1:]) <= self.added[1]
        for queue in QUEUES:
            self.taken.update(jobs_in(self.ask("LRANGE", queue, "0", "-1")))
        assert max(self.taken.values()) == 1
        assert len(self.taken) + self.doubts >= self.jobs

    def ask(self, *words):
        client = self.connect()
        ticket = client.send(*words)
        for _ in range(100):
            self.cluster.pass_ms(50, tick_ms=50)
            if ticket in client.replies:
                break
        return client.replies[ticket]


def jobs_in(reply):
    return [word.partition(b":")[0] for word in reply.split() if word.startswith(b"job")]


@pytest.mark.slow
@pytest.mark.parametrize("seed", [25, 31])
def test_a_cluster_survives_full_disks(seed, monkeypatch):
    monkeypatch.setattr(Log, "scarce_bytes", SCARCE_BYTES)
    # When room comes back, the backlog can take many turns.
    monkeypatch.setattr(Cluster, "turns_max", 5000)
    run = Run(seed)
    run.play(150)
    run.recover()

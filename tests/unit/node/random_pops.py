"""Blocking commands under the faults of random_repetitions.py. Each job must reach one worker, once.

Elements that go back change their order, so this counts jobs and does not look for an order of commands.

    python -m tests.unit.node.random_pops raft 17 [99]
"""

import re
import sys
from collections import Counter

from tests.unit.node.harness import Client
from tests.unit.node.pipeline_model import Use
from tests.unit.node.random_repetitions import Counting, Plain, Play, main

_LIST = "RPUSH K V", "LPOP K 99"
_KINDS = [
    (*_LIST, "BLPOP K {time}"),
    (*_LIST, "BLPOP K {time}", "BRPOP K {other} {time}", "BLMPOP {time} 2 {other} K LEFT COUNT 2"),
    (*_LIST, "BLMOVE K {other}done LEFT LEFT {time}", "BLPOP K {time}"),
    ("ZADD K 1 V", "ZPOPMIN K 99", "BZPOPMIN K {time}", "BZPOPMAX {other} K {time}"),
]
"""How to add a job, how to take all that are left, and how to wait for one."""
_JOB = re.compile(r"job\d+")


class Queue:
    """A worker and a producer. Nobody else uses their two keys.

    may_lose  whether one of the exceptions in what-acknowledged-means.md applies
    """

    def __init__(self, play, kind, own, leader, tags):
        self.play = play
        rng, number = play.rng, next(play.numbers)
        self.name = f"#{number}#"
        self.keys = [tag + self.name for tag in tags]
        self.push, self.drain, *self.pops = rng.choice(_KINDS)
        self.main = rng.choice([kind, Counting])(play, f"m{number}", own)
        self.other = Plain(play, "other", rng.choice([leader, rng.randint(1, 3)]))
        self.uses = []
        self.may_lose = self.has_left = False
        for _ in range(rng.randrange(3)):
            self.act("compete")

    def act(self, action):
        rng = self.play.rng
        if action == "compete" or self.main.sent:
            self.other.send([self.command(self.push)])
        else:
            kinds = [self.push] * (rng.random() < 0.3) + [rng.choice(self.pops)]
            self.main.send([self.command(kind) for kind in kinds])

    def command(self, kind, key=None):
        rng, number = self.play.rng, next(self.play.numbers)
        key = key or self.keys[rng.random() < 0.2]
        other = self.keys[key == self.keys[0]]
        kind = kind.format(other=other, time=rng.choice([0.05, 0.3, 2]))
        self.uses.append(Use("", kind, key, f"job{number}", number))
        return "plain", [self.uses[-1]]

    def abandon(self):
        """The worker hangs up, unless that might lose a job."""
        worker = self.main
        if len(worker.sent) != 1 or worker.client.ticket in worker.client.replies:
            return
        if any(reply[0] is worker.client.session for reply in worker.client.node.commands.replies):
            return  # The node has handed the element over, and sends it when its turn ends.
        if self.is_moving() or (type(worker) is Counting and worker.is_again):
            return
        self.play.note(self.name, "hangs up")
        worker.client.node.commands.close_session(worker.client.session)
        worker.client, worker.sent = Client(self.play.cluster, worker.client.number), {}
        self.has_left = True
        if type(worker) is Counting:
            worker.number += 1

    def is_moving(self):
        return any("BLMOVE" in pop for pop in self.pops)

    def judge(self):
        got = Counter(job for use in self.uses for job in _JOB.findall(use.reply.decode()))
        is_unsure = self.is_moving() and not all(use.is_certain for use in self.uses)
        for use in self.uses:
            if use.kind == self.push:
                is_added = use.reply[:1] == b":"
                least = is_added and not (self.may_lose or is_unsure)
                most = is_added or not use.is_certain
                assert least <= got[use.value] <= most, f"{use.value} came {got[use.value]} times"


class Pops(Play):
    """Rounds with queues."""

    pair = Queue
    faults = Play.faults | {"abandon": 3, "reconnect": 5}

    def _do(self, action, link=(0, 0)):
        for queue in self.pairs:
            if action == "restart" and (queue.has_left or type(queue.main) is Plain):
                queue.may_lose = True
            elif action == "abandon" and self.rng.random() < 0.5:
                queue.abandon()
        super()._do(action, link)

    def _judge(self):
        self._wait_for_calm()
        for queue in self.pairs:
            queue.other.send([queue.command(queue.drain, key) for key in queue.keys])
        self._wait_for_calm()
        for queue in self.pairs:
            try:
                queue.judge()
            except AssertionError:
                self.events = [one for one in self.events if queue.name in one or "#" not in one]
                raise


if __name__ == "__main__":
    main(*sys.argv[1:], kind=Pops)

"""Pipelines whose writes often change nothing, on links that hold frames back. The seed decides all.

Such writes get no receipts, unless they share a batch with a change. So clients send one after the other.
Play seed 17, or the seeds 17 to 99, and print the events of those that fail:

    python -m tests.unit.node.random_repetitions raft 17 [99]

A rare failure may be one of the exceptions to a pipeline's order in docs/explanation/.
"""

import random
import re
import sys
from itertools import count, permutations
from unittest.mock import patch

from quoit.base import limits
from quoit.node.numbering import Claim, Counted
from tests.unit.node import harness
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.pipeline_model import Use, has_order

_KINDS = [
    ("GET K", "DEL K", "GETDEL K", "SET K V XX GET", "GETSET K V"),
    ("GET K", "SET K V NX GET", "SET K V NX GET", "SET K V NX GET", "GETDEL K"),
    ("GET K", "GETDEL K", "GETDEL K", "APPEND K V"),
    ("LINDEX K 0", "LPOP K", "LPOP K", "RPUSHX K V", "RPUSH K V"),
]
"""The commands of a pair. The first one reads, and the last one makes the others find something."""
_FORMS = ("exec", "script", "spreading script", "spanning")
_SCRIPT = "return redis.call(unpack(ARGV))"
_ACTIONS = ("try", "send", "compete", "wait")
_FAULTS = {
    "hold": 3, "hand over": 4, "reset": 4, "hang": 2, "fill": 2, "reshard": 2, "restart": 1, "reconnect": 2,
}  # fmt: skip
_LIMITS = [{}, {}, {"REPLIES_BYTES_MAX": 8}, {"REPLY_BYTES_SMALL": 5}, {"TURN_COMMANDS_MAX": 2}]
"""These cut batches short, or let a broken connection lose replies for good."""
_PROVE_NOTHING = (b"-UNKNOWN", b"-BUSY", b"-DISKFULL", b"-CLUSTERDOWN")
_ELEMENT = re.compile(rb"\$\d+\r\n\w*\r\n|[:$]-?\d+\r\n")


class Plain:
    """A client whose node numbers its writes.

    sent  ticket -> (form, uses) of the commands without a reply
    """

    def __init__(self, play, name, node):
        self.play, self.name = play, name
        self.client = Client(play.cluster, node)
        self.sent = {}

    def send(self, commands):
        for form, uses in commands:
            lines = [use.line for use in uses]
            if form == "plain":
                ticket = self.client.send(*lines[0].split())
            elif "script" in form:
                script = _SCRIPT if form == "script" else f"redis.call('MGET', 'a', 'b') {_SCRIPT}"
                ticket = self.client.send("EVAL", script, "1", uses[0].key, *lines[0].split())
            else:
                ticket = self.client.send_exec(*lines)
            self.sent[ticket] = form, uses
            self.play.note(
                type(self).__name__, self.name, "sends to", self.client.number, form, *lines
            )

    def listen(self):
        for ticket in [one for one in self.sent if one in self.client.replies]:
            form, uses = self.sent.pop(ticket)
            reply = self.client.replies[ticket]
            is_exec = form != "plain" and reply[:1] == b"*"
            parts = _ELEMENT.findall(reply) if is_exec else [reply] * len(uses)
            for use, part in zip(uses, parts, strict=True):
                use.reply, use.ended = part, next(self.play.numbers)
                self.play.note(self.name, "gets", part[:40], "for", use.line)

    def reconnect(self):
        """The node may not notice that the old connection has ended."""
        cluster, rng = self.play.cluster, self.play.rng
        if self.client in cluster.clients and rng.random() < 0.5:
            self.client.node.commands.close_session(self.client.session)
        self.client, self.sent = Client(cluster, rng.choice([1, 2, 3])), {}


class Counting(Plain):
    """A client that repeats whole pipelines, as `quoit.connect` does."""

    number = 1
    is_again = False

    def send(self, commands, is_again=False):
        self.is_again, depth = is_again, len(commands)
        claim = Claim(self.name.encode().ljust(8), self.number, depth, depth * is_again)
        self.client.session.numbering = Counted(claim, self.client.ticket + 1)
        super().send(commands)

    def listen(self):
        for ticket in self.sent:
            reply = self.client.replies.get(ticket)
            if reply is None:
                return
            if reply.startswith(_PROVE_NOTHING if self.is_again else b"-UNKNOWN"):
                # A long pause lets the original arrive before the next attempt.
                if self.play.rng.random() < (0.02 if self.play.cluster.slow else 0.5):
                    self.reconnect()
                return
        self.number += len(self.sent)
        super().listen()

    def reconnect(self):
        commands = list(self.sent.values())
        super().reconnect()
        if commands:
            self.send(commands, is_again=True)


class Pair:
    """A client with pipelines and its competitor. Nobody else uses their two keys."""

    def __init__(self, play, kind, own, leader, tags):
        self.play = play
        rng, number = play.rng, next(play.numbers)
        self.name = f"#{number}#"
        self.keys = [tag + self.name for tag in tags]
        self.read, *self.tries, self.change = rng.choice(_KINDS)
        self.tries += [self.read] * rng.choice([0, 1])
        self.forms = ["plain"] * 3 + rng.sample(_FORMS, rng.choice([0, 0, 1, 2]))
        self.main = kind(play, f"m{number}", own)
        self.other = Plain(play, "other", rng.choice([leader, rng.randint(1, 3)]))
        self.uses = []
        if "SET K V NX GET" in self.tries:
            self.on_both_keys("GETSET K V")

    def on_both_keys(self, kind):
        self.other.send([("plain", [self._use(self.other, kind, key)]) for key in self.keys])

    def act(self, action):
        if action == "compete":
            self.other.send([self._command(self.other, [self.change])])
        elif type(self.main) is Plain or not self.main.sent:
            only_tries = action == "try" and type(self.main) is Plain
            kinds = self.tries if only_tries else self.tries + [self.change] * 3
            depth = self.play.rng.randint(1, 3)
            self.main.send([self._command(self.main, kinds) for _ in range(depth)])

    def _command(self, client, kinds):
        rng = self.play.rng
        form = rng.choice(self.forms)
        keys = self.keys if form == "spanning" else [self.keys[rng.random() < 0.2]]
        return form, [self._use(client, rng.choice(kinds), key) for key in keys]

    def _use(self, client, kind, key):
        number = next(self.play.numbers)
        self.uses.append(Use(client.name, kind, key, f"v{number}", number))
        return self.uses[-1]


class Play:
    """A cluster that plays short rounds, each with new clients and keys, and a few kinds of faults."""

    pair = Pair
    faults = _FAULTS

    def __init__(self, rng):
        self.rng = rng
        wait_us = rng.choice([1_000_000, 4_000_000])
        self.cluster = Cluster(
            shards=rng.choice([1, 1, 2]),
            lease_enabled=rng.random() < 0.7,
            pipelined_commands_min=rng.choice([1, 4]),
            outcome_wait_us=wait_us,
            leader_wait_us=wait_us * 5 // 4,
        )
        self.numbers = count(10)
        self.events, self.pairs, self.clients = [], [], []
        self.merging = None

    def note(self, *words):
        self.events.append(f"{self.cluster.clock.us // 1000} ms: {' '.join(map(str, words))}")

    def round(self):
        rng = self.rng
        self.events = []
        tags = rng.sample(["{a}", "{b}"], 2)
        faults = rng.choices(list(self.faults), list(self.faults.values()), k=rng.randrange(1, 5))
        leader = self._leader(tags[0])
        own = rng.choice([one for one in (1, 2, 3) if one != leader] * 4 + [leader])
        counts = rng.random() < 0.25
        kinds = [Counting] if counts else [Plain] * 5 + [Counting]
        self.pairs = [
            self.pair(self, rng.choice(kinds), own, leader, tags)
            for _ in range(rng.choice([2, 8, 8]))
        ]
        self.clients = [client for pair in self.pairs for client in (pair.main, pair.other)]
        self._pass_ms(10)
        self.note("node", leader, "leads")
        links = list(permutations((leader, own if own != leader else own % 3 + 1)))
        # Random steps alone would seldom bring an original and its repetition together.
        steps = [("hold", links[0]), ("try",), ("hold", links[1]), ("send",), ("wait",)]
        steps += [("release", link) for link in links]
        if rng.random() < 0.4:
            steps = [("hold", rng.choice(links)), ("try",), ("try",), ("compete",)]
        if counts:
            fault = rng.choice(["fill", "fill", faults[0]]), links[0]
            steps = [("hold", links[1]), ("send",), fault, ("reconnect",), fault, ("wait",)]
        steps = [step for step in steps if rng.random() < 0.95]
        for _ in range(rng.choice([2, 5, 10, 20])):
            action = rng.choice([*_ACTIONS, "release", "trickle", *faults, *faults])
            link = rng.choice([*links, *links, *permutations((1, 2, 3), 2)])
            steps.insert(rng.randint(0, len(steps)), (action, link))
        for step in steps:
            self._do(*step)
            if rng.random() < 0.2:
                self._turn()
            else:
                self._pass_ms(rng.choice([10, 50]))
        self._finish()

    def _turn(self):
        """What was just sent gets a batch of its own, if it reaches an idle leader."""
        cluster = self.cluster
        for number in cluster.nodes:
            cluster.turn(number)
            frames, cluster.frames = cluster.frames, []
            for frame in frames:
                cluster.deliver(*frame)
            if number in cluster.writes and number not in cluster.held:
                cluster.persist(number)

    def _pass_ms(self, milliseconds):
        tick_ms = min(milliseconds, 50)
        for _ in range(0, milliseconds, tick_ms):
            self.cluster.pass_ms(tick_ms, tick_ms)
            self._merge()
            for client in self.clients:
                client.listen()

    def _leader(self, key):
        """A node that believes that it leads the key, or else any."""
        for number, node in self.cluster.nodes.items():
            if node.commands.router.shard(0, key.encode()) in node.serving:
                return number
        return 1

    def _do(self, action, link=(0, 0)):
        cluster, rng = self.cluster, self.rng
        source, target = link
        if action not in _ACTIONS:
            self.note(action, link)
        match action:
            case "try" | "send" | "compete":
                for pair in self.pairs:
                    if rng.random() < 0.8:
                        pair.act(action)
                        self._turn()
            case "wait":
                self._pass_ms(rng.choice([200, 700, 700]))
            case "hold":
                cluster.slow.add(link)
            case "release":
                cluster.release(link)
            case "trickle":
                held = [frame for frame in cluster.waiting if frame[:2] == link]
                for frame in held[: rng.randint(0, len(held))]:
                    cluster.waiting.remove(frame)
                    cluster.nodes[target].on_frame(source, frame[2])
                    cluster.turn(target)
            case "hand over":
                for node in cluster.nodes.values():
                    for replica in node.serving.values():
                        if replica.core.is_leader and rng.random() < 0.8:
                            replica.core.transfer(target, cluster.clock.us)
            case "reset":
                # Each direction has a connection of its own, and only its sender notices the end.
                cluster.frames = [frame for frame in cluster.frames if frame[:2] != link]
                cluster.waiting = [frame for frame in cluster.waiting if frame[:2] != link]
                cluster.nodes[source].on_peer(target, False)
                cluster.nodes[source].on_peer(target, True)
            case "hang":
                cluster.held = set() if cluster.held else set(link)
            case "fill":
                is_full = all(node.commands.has_room for node in cluster.nodes.values())
                for number in (
                    rng.choice([link, cluster.disks, cluster.disks]) if is_full else cluster.disks
                ):
                    cluster.disks[number].full(is_full)
                self._pass_ms(100)
            case "reshard" if not self.merging:
                self._reshard()
            case "restart":
                cluster.disks[source].full(False)
                cluster.power_off(source)
                cluster.start(source)
                for client in self.clients:
                    if client.client.number == source:
                        client.reconnect()
            case "reconnect":
                for pair in self.pairs:
                    if type(pair.main) is Counting:
                        pair.main.reconnect()

    def _reshard(self):
        """Split the only shard between the two keys, or begin to merge the two shards."""
        for member in self.cluster.members.values():
            for shard, replica in member.node.serving.items():
                state = replica.state
                if shard and state.given is None:
                    self.merging = shard, state.epoch
                elif not shard and state.slot_high == limits.SLOTS - 1:
                    member.splitting.begin(0, limits.SLOTS // 2, next(self.numbers), state.epoch)

    def _merge(self):
        for member in self.cluster.members.values():
            if self.merging:
                (shard, epoch), serving = self.merging, member.node.serving
                if 0 in serving and shard in serving[0].state.taken:
                    self.merging = None
                elif shard in serving:
                    member.splitting.give(shard, 0, epoch)

    def _finish(self):
        self.note("all faults end")
        self.cluster.release()
        self.cluster.held = set()
        for disk in self.cluster.disks.values():
            disk.full(False)
        self._judge()

    def _judge(self):
        self._wait_for_calm()
        for pair in self.pairs:
            pair.on_both_keys(pair.read)
        self._wait_for_calm()
        for pair in self.pairs:
            for key in pair.keys:
                if not has_order([use for use in pair.uses if use.key == key]):
                    self.events = [one for one in self.events if pair.name in one or "#" not in one]
                    raise AssertionError(f"no order explains the replies for {key}")

    def _wait_for_calm(self):
        for _ in range(400):
            self._pass_ms(50)
            if self.cluster.idle() and not any(client.sent for client in self.clients):
                return
        raise AssertionError("the cluster is not idle")


def check(seed, rounds=10, kind=Play):
    """Raises AssertionError, with the events of the round that has failed."""
    rng = random.Random(seed)
    smaller = rng.choice(_LIMITS)
    with patch.dict(vars(limits), smaller):
        play = kind(rng)
        try:
            for _ in range(rounds):
                play.round()
        except Exception as error:
            title = f"seed {seed} fails with {harness.CONSENSUS}: {error!r} {smaller}"
            raise AssertionError(
                "\n".join([title, str(play.cluster.settings), *play.events])
            ) from error


def main(consensus, first, last=None, kind=Play):
    harness.CONSENSUS = consensus
    seeds = range(int(first), int(last or first) + 1)
    failed = 0
    for seed in seeds:
        try:
            check(seed, kind=kind)
        except AssertionError as error:
            failed += 1
            print(error, flush=True)
    print(f"{failed} of {len(seeds)} seeds fail")


if __name__ == "__main__":
    main(*sys.argv[1:])

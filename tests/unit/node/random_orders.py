"""A cluster in which clients, splits, merges, moves and faults meet in a random order. The seed decides all.

Play 220 steps of seed 17, or of the seeds 17 to 99, and print the last events of those that fail:

    python -m tests.unit.node.random_orders raft 220 17 [99]
"""

import random
import sys
from functools import partial
from unittest.mock import patch

from quoit.base import limits
from quoit.base.errors import NotLeader
from quoit.base.limits import SLOTS
from quoit.cluster.membership import Request
from quoit.cluster.state import ClusterState
from quoit.placement.shard_map import ShardRange
from tests.unit.node import harness
from tests.unit.node.harness import Cluster
from tests.unit.node.witness import Witness

_SHARDS_MAX = 6
_SHORT_LOGS = {"flush_log_bytes": 1000, "log_tail_entries": 2}
"""Followers that missed a little need a snapshot."""
_SMALL_CHUNKS = {**_SHORT_LOGS, "snapshot_chunk_records": 3}
"""Snapshots take long, so much happens meanwhile."""
_FAULTS = {
    "switch off": 6, "switch on": 7, "cut": 6, "cut off": 6, "join": 7, "hold writes": 3, "hold flushes": 3,
    "hold nothing": 9, "hand over": 3, "end merged": 3, "none": 47,
}  # fmt: skip
"""What may happen in a step, with its weight. Most of it does so only if it makes sense at that moment."""
_CALM_MS = 30_000
"""How long the cluster may need to finish everything after the last fault."""
_EVENTS_SHOWN = 40


class RandomOrder:
    """jobs    (shards, attempt) of the changes under way. As the rebalancer does, the test calls `attempt`
               again and again until it returns True
    merged  shards that have given their slots to a neighbour
    down    the node that is switched off, or 0
    lonely  the node that lost links last
    events  what happened, for people
    """

    def __init__(self, seed, cluster=None):
        self.seed = seed
        self.rng = rng = random.Random(seed)
        self.cluster = cluster or Cluster(
            rng.choice([3, 3, 4]),
            shards=rng.choice([1, 2, 3]),
            pipelined_commands_min=rng.choice([1, 4]),
            **rng.choice([{}, _SHORT_LOGS, _SMALL_CHUNKS, _SMALL_CHUNKS]),
        )
        self.cluster.turns_max = 10_000  # Each transaction in a long pipeline takes about ten.
        self.witness = Witness(self.cluster, rng)
        for number in self.cluster.nodes:
            self.witness.join(number)
        self.jobs = []
        self.merged = []
        self.next_shard = 10
        self.down = self.lonely = 0
        self.events = []

    def note(self, *words):
        self.events.append(f"{self.cluster.clock.us // 1000} ms: {' '.join(map(str, words))}")

    def pass_ms(self, milliseconds):
        self.cluster.pass_ms(milliseconds)
        self.witness.listen()
        for job in list(self.jobs):
            if job[1]():
                self.jobs.remove(job)

    def play(self, steps):
        """Returns what went wrong, or []."""
        for _ in range(steps):
            for client in list(self.witness.clients):
                if self.rng.random() < 0.5:
                    self.witness.send(client)
            if self.rng.random() < 0.2 and len(self.jobs) < 2:
                self._begin_job()
            self._disturb()
            self.pass_ms(self.rng.choice([10, 10, 20, 100]))
            if self.witness.wrong:
                return self.witness.wrong
        self._end_faults()
        return self.witness.wrong or self.leftovers()

    # Changes of slots and members

    def _leading(self):
        """shard -> (the node that leads it, its replica there)"""
        return {
            shard: (number, replica)
            for number, node in self.cluster.nodes.items()
            for shard, replica in node.serving.items()
        }

    def _begin_job(self):
        leading = self._leading()
        busy = {shard for shards, _ in self.jobs for shard in shards}
        states = sorted(
            (replica.state.slot_low, shard, replica.state)
            for shard, (_, replica) in leading.items()
            if shard not in busy and replica.state.given is None
        )
        if not states:
            return
        place = self.rng.randrange(len(states))
        low, shard, state = states[place]
        kind = self.rng.choice(["split", "merge", "move"])
        if kind == "split" and state.slot_high > low and len(leading) < _SHARDS_MAX:
            child = self.next_shard
            self.next_shard += 1
            self.note("split", shard, "into", shard, "and", child)
            self.jobs.append(((shard, child), partial(self._split, shard, child, state.slot_high)))
        elif kind == "merge" and place and states[place - 1][2].slot_high + 1 == low:
            self._begin_merge(shard, states[place - 1][1], state.epoch)
        elif kind == "move":
            voters = state.members.voters
            free = [number for number in self.cluster.disks if number not in voters]
            if free:
                source, node = self.rng.choice(voters), self.rng.choice(free)
                self.note("move shard", shard, "from node", source, "to", node)
                self.jobs.append(((shard,), partial(self._move, shard, source, node)))

    def _begin_merge(self, shard, taker, epoch):
        self.note("merge", shard, "into", taker)
        self.jobs.append(((shard, taker), partial(self._merge, shard, taker, epoch)))

    def _split(self, shard, child, high):
        leading = self._leading()
        if child in leading:
            if self.rng.random() < 0.5:
                # Nodes that are away now learn of the new shard only after it has ended.
                self._begin_merge(child, shard, leading[child][1].state.epoch)
            return True
        if shard in leading:
            number, replica = leading[shard]
            if replica.state.slot_high == high:
                self.cluster.members[number].splitting.begin(shard, 0, child, replica.state.epoch)
        return False

    def _merge(self, shard, taker, epoch):
        leading = self._leading()
        if taker in leading and shard in leading[taker][1].state.taken:
            self.merged.append(shard)
            self.note("merged", shard)
            return True
        if shard not in leading:
            return False
        refusal = self.cluster.members[leading[shard][0]].splitting.give(shard, taker, epoch)
        return refusal != ""

    def _move(self, shard, source, node):
        leading = self._leading()
        if shard not in leading:
            return False
        number, replica = leading[shard]
        members = replica.state.members
        if source not in members.everyone and node in members.voters:
            return True
        try:
            request = Request(kind="move", shard=shard, node=node, source=source)
            self.cluster.members[number].membership.attempt(request)
        except NotLeader:
            pass
        return False

    def _end_merged(self):
        """The cluster's record now says which shards have ended. Nodes compare their replicas with it."""
        left = [shard for shard in range(self.next_shard) if shard not in self.merged]
        places = tuple(ShardRange(shard, 0, 0, ()) for shard in left)
        for member in self.cluster.members.values():
            member.cluster.state = ClusterState(shards=places, next_shard=self.next_shard)

    # Faults

    def _disturb(self):
        """Perhaps a fault begins or ends."""
        cluster = self.cluster
        number, other = self.rng.sample(list(cluster.nodes), 2)
        match self.rng.choices(list(_FAULTS), list(_FAULTS.values()))[0]:
            case "switch off" if not self.down:
                self._switch_off(number)
            case "switch on" if self.down:
                self._switch_on()
            case "cut" if not self.down:
                # Only one node loses links at a time, so the others go on without it.
                self.lonely = self.lonely if cluster.cut else number
                others = [one for one in cluster.nodes if one != self.lonely]
                self._cut(self.lonely, [self.rng.choice(others)])
            case "cut off" if not (self.down or cluster.cut):
                # Its links come back one by one, so it learns of changes in any order.
                self.lonely = number
                self._cut(number, [one for one in cluster.nodes if one != number])
            case "join" if cluster.cut:
                self._join(*self.rng.choice(sorted(cluster.cut)))
            case "hold writes":
                self.note("hold the log writes of", number)
                cluster.held = {number}
            case "hold flushes":
                self.note("hold the flushes of", number)
                cluster.still = {number}
            case "hold nothing" if cluster.held or cluster.still:
                self.note("hold nothing")
                cluster.held, cluster.still = set(), set()
            case "hand over":
                self._hand_over(number, other)
            case "end merged":
                self._end_merged()

    def _hand_over(self, number, other):
        self.note("node", number, "hands over to", other)
        for replica in self.cluster.nodes[number].serving.values():
            if replica.core.is_leader and other in replica.core.members.voters:
                replica.core.transfer(other, self.cluster.clock.us)

    def _cut(self, number, others):
        self.note("cut the links between", number, "and", *others)
        for other in others:
            self.cluster.disconnect(number, other)

    def _switch_off(self, number):
        self.down = number
        self.witness.leave(number)
        if self.rng.random() < 0.2:
            self.note("stop", number)
            self.cluster.stop(number)
        else:
            kept = self.rng.choice([0, 0, 1, 3, 10, 50])
            self.note("cut the power of", number, "- writes of the engine that survive:", kept)
            self.cluster.power_off(number, kept)

    def _switch_on(self):
        self.note("start", self.down)
        self.cluster.start(self.down)
        self.witness.join(self.down)
        self.down = 0

    def _join(self, number, other):
        cluster = self.cluster
        if (number, other) in cluster.cut and number in cluster.nodes and other in cluster.nodes:
            self.note("join the link between", number, "and", other)
            cluster.connect(number, other)

    # The end

    def _end_faults(self):
        self.note("all faults end")
        self.cluster.held, self.cluster.still = set(), set()
        if self.down:
            self._switch_on()
        for number, other in sorted(self.cluster.cut):
            self._join(number, other)
        self._wait_for_calm()
        self.witness.read_everything()
        self._wait_for_calm()

    def _wait_for_calm(self):
        for _ in range(0, _CALM_MS, 100):
            self.pass_ms(100)
            self._end_merged()
            if self.witness.wrong or not self.leftovers():
                return

    def leftovers(self):
        """What should have ended by now."""
        found = [f"the change of shards {shards} is not finished" for shards, _ in self.jobs]
        if self.witness.waits():
            found.append(f"commands without a reply: {[*map(list, self.witness.clients.values())]}")
        for number, member in self.cluster.members.items():
            found += [f"node {number}: {what}" for what in _left_on(member)]
        found += self._differences()
        if not found and not self.cluster.idle():
            found.append("the cluster is not idle")
        return found

    def _differences(self):
        leading = self._leading()
        places = [replica.range for _, replica in leading.values()]
        led = sum(place.slot_high - place.slot_low + 1 for place in places)
        found = [] if led == SLOTS else [f"shards with {led} slots have leaders, not {SLOTS}"]
        for shard, (_, leader) in leading.items():
            for number, node in self.cluster.nodes.items():
                replica = node.replicas.get(shard)
                if (replica is not None) != (number in leader.state.members.everyone):
                    found.append(f"node {number} has no replica of shard {shard}, or one too many")
                elif replica is None or replica is leader:
                    continue
                elif replica.state.applied_index != leader.state.applied_index:
                    found.append(f"node {number} has not applied all entries of shard {shard}")
                elif list(replica.records()) != list(leader.records()):
                    found.append(f"node {number} has other data of shard {shard} than the leader")
        return found


def _left_on(member):
    """The unfinished work of a node."""
    shards = member.node.shards
    work = {
        "transactions": member.coordinator.running or member.coordinator.completion.committed,
        "questions about transactions": member.participant.asked,
        "splits or merges": member.splitting.splits,
        "snapshots to send": member.snapshots.sending or member.snapshots.queue,
        "snapshots to install": member.incoming.incoming,
        "unborn shards": shards.unborn,
    }
    for shard, replica in member.node.replicas.items():
        locks = replica.locks
        work |= {
            f"shard {shard}, grants": locks.grants,
            f"shard {shard}, intents": locks.intents,
            f"shard {shard}, decisions": locks.decisions,
            f"shard {shard}, commands that wait for locks": locks.waiting,
            f"shard {shard}, held entries": replica.held,
            f"shard {shard}, pending snapshots": replica.pending_snapshots,
            f"shard {shard}, a locked split": replica.splitting,
            f"shard {shard}, an incomplete replica": replica.core.incomplete,
        }
    return [f"{name}: {left}" for name, left in work.items() if left]


def check(seed, steps):
    """Play the seed. Raises AssertionError with the last events if anything is wrong."""
    order = RandomOrder(seed)
    # A replica that may hold few entries soon falls behind, and gets a snapshot while it holds them.
    held_max = 3 if seed % 2 else limits.HELD_ENTRIES_MAX
    cause = None
    try:
        with patch.object(limits, "HELD_ENTRIES_MAX", held_max):
            wrong = order.play(steps)
    except Exception as error:
        wrong, cause = [repr(error)], error
    if wrong:
        lines = [
            f"seed {seed} fails; to play only this one, run",
            f"    python -m tests.unit.node.random_orders {harness.CONSENSUS} {steps} {seed}",
            "The last events:",
            *order.events[-_EVENTS_SHOWN:],
            "What is wrong:",
            *(line[:700] for line in wrong[:8]),
        ]
        raise AssertionError("\n".join(lines)) from cause


def main(consensus, steps, first, last=None):
    harness.CONSENSUS = consensus
    seeds = range(int(first), int(last or first) + 1)
    failed = 0
    for seed in seeds:
        try:
            check(seed, int(steps))
        except AssertionError as error:
            failed += 1
            print(error, flush=True)
    print(f"{failed} of {len(seeds)} seeds fail")


if __name__ == "__main__":
    main(*sys.argv[1:])

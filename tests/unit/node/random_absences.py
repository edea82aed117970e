"""One node misses several splits, merges and moves, and returns while a merge is half done. It then hears of
these changes in a random order, and restarts at random points. The seed decides all.

Play the seeds 17 to 99 on a cluster with one founder, and print the last events of those that fail:

    python -m tests.unit.node.random_absences raft 1 17 99
"""

import random
import sys
from functools import partial
from unittest.mock import patch

from quoit.base.limits import SLOTS
from quoit.base.slots import slot_of
from quoit.data.keys import shard_ranges
from quoit.node.inventory import stored_states
from quoit.node.services.snapshot_sending import SnapshotChunk
from quoit.node.services.splitting import Splitting
from tests.unit.node import harness
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.letters import READERS
from tests.unit.node.members.test_membership import begin, finish
from tests.unit.node.random_orders import RandomOrder

_KEYS = [f"kept{number}" for number in range(40)]
"""Written once, before all changes. The witness has the keys that are written meanwhile."""
_LOGS = [{}, {}, {"flush_log_bytes": 1000, "log_tail_entries": 2, "snapshot_chunk_records": 8}]
"""With long logs, the node applies what it has missed. With short ones, it gets snapshots."""
_EVENTS = {
    "restart": 3, "flush": 3, "delay": 2, "release": 3, "chunks": 2, "hold flushes": 2, "lead": 3, "move": 3,
    "offers": 1, "end merged": 1, "none": 6,
}  # fmt: skip
"""What may happen in a step after the node has returned, with its weight."""
_STEPS = 24
_CHANGE_MS = 10_000
"""How long a change may take while at most one node is away."""


class RandomAbsence(RandomOrder):
    """away    the node that misses the changes
    offers  whether takers hear of the slots that were given to them
    terms   (shard, term) -> the node that led it
    states  (shard, applied index) -> the epoch, slots, gift and voters of the first replica seen there
    slots   (shard, epoch) -> the slots that the shard had, or had given away
    had     (node, shard) -> all ranges of slots that a replica there has had
    """

    def __init__(self, seed, founders):
        rng = random.Random(seed)
        cluster = Cluster(
            4, rng.choice([1, 2]), founders=tuple(range(1, founders + 1)), **rng.choice(_LOGS)
        )
        super().__init__(seed, cluster)
        self.away = self.rng.choice([1, 1, 2])
        self.offers = True
        self.terms, self.states, self.slots, self.had = {}, {}, {}, {}

    def play(self, steps):
        take = Splitting._take
        with patch.object(Splitting, "_take", lambda *args: self.offers and take(*args)):
            self._prepare()
            self._stay_away()
            self._return()
            for _ in range(steps):
                self._disturb()
                self._send(0.2)
                self.pass_ms(self.rng.choice([10, 20, 100]))
            self.offers, self.cluster.edit = True, None
            self.cluster.release()
            self._end_faults()
            return self.witness.wrong or self.leftovers() or self._wrong_keys()

    def pass_ms(self, milliseconds):
        for _ in range(0, milliseconds, 10):
            self.cluster.pass_ms(10)
            for number, node in self.cluster.nodes.items():
                for replica in node.replicas.values():
                    problem = self._judge(number, replica)
                    assert not problem, f"node {number}, shard {replica.id}: {problem}"
        super().pass_ms(0)

    def _send(self, share):
        for client in list(self.witness.clients):
            if self.rng.random() < share:
                self.witness.send(client)

    # Before the node returns

    def _prepare(self):
        cluster = self.cluster
        for shard, (_, replica) in self._leading().items():
            for node in (2, 3) if len(replica.state.members.voters) == 1 else ():
                finish(cluster, begin(cluster, "add-replica", node, shard=shard))
        client = Client(cluster, 1)
        tickets = [client.send("SET", key, key) for key in _KEYS]
        self._wait(lambda: len(client.replies) == len(tickets))
        assert set(client.replies.values()) == {b"+OK\r\n"}
        for _ in range(self.rng.randrange(3)):
            self._change("split")
        if self.rng.random() < 0.5:
            self._begin_half_merge()

    def _stay_away(self):
        self._switch_off(self.away)
        self.offers = True
        self._wait(lambda: not self.jobs)
        for kind in [
            "split",
            *self.rng.choices(["split", "merge", "move"], k=self.rng.randint(2, 4)),
        ]:
            self._change(kind)
        self._begin_half_merge()

    def _wait(self, is_done):
        for _ in range(0, _CHANGE_MS, 20):
            if is_done():
                return
            self.pass_ms(20)
        raise AssertionError(f"a change does not end: {self.leftovers()}")

    def _owners(self):
        """The leading replicas that have slots, in the order of their slots."""
        found = [replica for _, replica in self._leading().values() if replica.state.given is None]
        return sorted(found, key=lambda replica: replica.state.slot_low)

    def _wait_for_owners(self):
        self._wait(lambda: sum(len(_slots(one.state)) for one in self._owners()) == SLOTS)
        return self._owners()

    def _change(self, kind):
        """Change a random shard, and wait until that is done."""
        owners = self._wait_for_owners()
        self._send(0.3)
        if kind == "merge" and len(owners) > 1:
            self._merge_any(owners)
        elif kind == "move":
            self._move_any(self.rng.choice(owners))
        else:
            replica, child = self.rng.choice(owners), self.next_shard
            self.next_shard += 1
            self.note("split", replica.id, "into", replica.id, "and", child)
            attempt = partial(self._halve, replica.id, child, _slots(replica.state))
            self.jobs.append(((replica.id, child), attempt))
        self._wait(lambda: not self.jobs)

    def _halve(self, shard, child, slots):
        leading = self._leading()
        if shard in leading and leading[shard][1].state.slot_high == slots[-1]:
            number, replica = leading[shard]
            at = slots[len(slots) // 2]
            self.cluster.members[number].splitting.begin(shard, at, child, replica.state.epoch)
        return child in leading

    def _merge_any(self, owners):
        place = self.rng.randrange(1, len(owners))
        giver = owners[place]
        self._begin_merge(giver.id, owners[place - 1].id, giver.state.epoch)
        return giver

    def _begin_half_merge(self):
        """A shard gives its slots away, but the taker does not hear of that."""
        if len(self._wait_for_owners()) == 1:
            self._change("split")
        self.offers = False
        giver = self._merge_any(self._wait_for_owners())
        self._wait(lambda: giver.state.given is not None or not self.jobs)
        self.pass_ms(20)

    def _move_any(self, replica):
        """Move a replica from or to the node that is, or was, away."""
        voters = replica.state.members.voters
        (free,) = [number for number in self.cluster.disks if number not in voters]
        if free != self.down and not replica.state.members.learners:
            source = self.away if self.away in voters else self.rng.choice(voters)
            self.note("move shard", replica.id, "from node", source, "to", free)
            self.jobs.append(((replica.id,), partial(self._move, replica.id, source, free)))

    def _move(self, shard, source, node):
        return shard in self.merged or super()._move(shard, source, node)

    # After it has returned

    def _return(self):
        for event in ("delay", "chunks", "hold flushes"):
            if self.rng.random() < 0.6:
                self._cause(event)
        self._switch_on()

    def _disturb(self):
        self._cause(self.rng.choices(list(_EVENTS), list(_EVENTS.values()))[0])

    def _cause(self, event):
        cluster, away, leading = self.cluster, self.away, self._leading()
        match event:
            case "restart":
                self._switch_off(away)
                self._switch_on()
            case "flush":
                self.note("flush the engine of", away)
                cluster.nodes[away].disk.when_flushed(lambda now_us: None)
            case "delay":
                other = self.rng.choice([number for number in cluster.nodes if number != away])
                self.note("delay the frames from", other, "to", away)
                cluster.slow.add((other, away))
            case "release" if cluster.slow:
                link = self.rng.choice(sorted(cluster.slow))
                self.note("release the frames from", link[0])
                cluster.release(link)
            case "chunks":
                cluster.edit = None if cluster.edit else self._lose_chunks
                self.note("snapshots are lost" if cluster.edit else "snapshots arrive")
            case "hold flushes":
                cluster.still ^= {away}
                self.note("hold the flushes of", cluster.still or "nobody")
            case "lead":
                self._hand_over(
                    self.rng.choice([one for one in cluster.nodes if one != away]), away
                )
            case "move" if leading:
                # Half of the moves are those of a shard without slots.
                replicas = [replica for _, replica in leading.values()]
                givers = [one for one in replicas if one.state.given is not None]
                replica = self.rng.choice(self.rng.choice([givers or replicas, replicas]))
                if all(shards != (replica.id,) for shards, _ in self.jobs):
                    self._move_any(replica)
            case "offers":
                self.note("offers arrive")
                self.offers = True
            case "end merged":
                self.note("the record says that these shards have ended:", self.merged)
                self._end_merged()

    def _lose_chunks(self, source, target, frame):
        if target == self.away:
            frame.services = [one for one in frame.services if not _is_chunk(*one)]
        return frame

    # What must hold

    def _judge(self, number, replica):
        """What is wrong with the replica at this moment, or ""."""
        shard, state, core = replica.id, replica.state, replica.core
        if core.is_leader and self.terms.setdefault((shard, core.term), number) != number:
            return f"node {self.terms[shard, core.term]} has led term {core.term}, too"
        claimed, had = _slots(replica.range), self.had.setdefault((number, shard), set())
        if state.incomplete:
            # Epoch 0 is also that of a replica whose record was lost. And while a snapshot without slots
            # arrives, a replica keeps those that it had.
            known = self.slots.get((shard, state.epoch)) if state.epoch else None
            if known is not None and claimed not in (range(0), known, *had):
                return f"it claims {claimed} in epoch {state.epoch}, not {known}"
        had.add(claimed)
        if state.incomplete:
            return ""
        own = (state.epoch, _slots(state), state.given, sorted(state.members.voters))
        first = self.states.setdefault((shard, state.applied_index), own)
        if own != first:
            return f"it has {own} at index {state.applied_index}, but another replica had {first}"
        gift = state.given and range(state.given[1], state.given[2] + 1)
        if gift and self.cluster.nodes[number].shards.router.slot_to_shard[gift[0]] == shard:
            return "the node's map says that it has the slots which it has given away"
        self.slots[shard, state.epoch] = gift or _slots(state)
        return ""

    def _wrong_keys(self):
        """Acknowledged keys that are missing, and keys and records that belong to no replica."""
        found = []
        for number, node in self.cluster.nodes.items():
            engine, client = self.cluster.engines[number], Client(self.cluster, number)
            tickets = {key: client.send("GET", key) for key in _KEYS}
            self._wait(lambda client=client: len(client.replies) == len(_KEYS))
            found += [
                f"node {number} reads {key} of slot {slot_of(key.encode())} as {client.replies[ticket]}"
                for key, ticket in tickets.items()
                if client.replies[ticket] != b"$%d\r\n%b\r\n" % (len(key), key.encode())
            ]
            owned = {
                key for one in node.replicas.values() for key in _stored(engine, _slots(one.state))
            }
            if unowned := [key for key in _stored(engine, range(SLOTS)) if key not in owned]:
                found.append(f"node {number} keeps keys without an owner: {unowned}")
            found += [
                f"node {number} keeps a record of shard {shard} without a replica: {state}"
                for shard, state in stored_states(engine).items()
                if not state.removed and shard not in node.replicas
            ]
        return found


def _is_chunk(service, payload):
    return service in READERS and isinstance(READERS[service](payload), SnapshotChunk)


def _slots(place):
    return range(place.slot_low, place.slot_high + 1)


def _stored(engine, slots):
    ranges = shard_ranges(slots[0], slots[-1]) if slots else ()
    return [key for one in ranges for key, _ in engine.scan(*one)]


def check(seed, founders):
    """Play the seed. Raises AssertionError with the events if anything is wrong."""
    absence, cause = RandomAbsence(seed, founders), None
    try:
        wrong = absence.play(_STEPS)
    except Exception as error:
        wrong, cause = [repr(error)], error
    if wrong:
        lines = [
            f"seed {seed} fails; to play only this one, run",
            f"    python -m tests.unit.node.random_absences {harness.CONSENSUS} {founders} {seed}",
            "The events:",
            *absence.events,
            "What is wrong:",
            *(line[:700] for line in wrong[:8]),
        ]
        raise AssertionError("\n".join(lines)) from cause


def main(consensus, founders, first, last=None):
    harness.CONSENSUS = consensus
    seeds = range(int(first), int(last or first) + 1)
    failed = 0
    for seed in seeds:
        try:
            check(seed, int(founders))
        except AssertionError as error:
            failed += 1
            print(error, flush=True)
    print(f"{failed} of {len(seeds)} seeds fail")


if __name__ == "__main__":
    main(*sys.argv[1:])

"""One node misses several splits, merges and moves, and returns while a merge is half done. It then hears of
these changes in a random order, and restarts at random points: with a current, an outdated or no copy of the
cluster's record, and sometimes with a lost or an older engine. The seed decides all.

Play the seeds 17 to 99 on a cluster with one founder, and print the last events of those that fail:

    python -m tests.unit.node.random_absences raft 1 17 99
"""

import random
import sys
from functools import partial
from itertools import combinations
from unittest.mock import patch

from quoit.base.limits import SLOTS
from quoit.base.slots import slot_of
from quoit.cluster.state import ClusterState
from quoit.data.keys import shard_ranges
from quoit.node.inventory import stored_states
from quoit.node.services.snapshot_sending import SnapshotChunk
from quoit.node.services.splitting import Splitting
from quoit.placement.shard_map import ShardRange
from quoit.storage.memory import MemoryEngine
from tests.unit.node import harness
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.letters import READERS
from tests.unit.node.members.test_membership import begin, finish
from tests.unit.node.random_orders import RandomOrder

_KEYS = [f"kept{number}" for number in range(40)]
"""Written or deleted between the changes. The witness has the keys that are written meanwhile."""
_LOGS = [{}, {}, {"flush_log_bytes": 1000, "log_tail_entries": 2, "snapshot_chunk_records": 8}]
"""With long logs, the node applies what it has missed. With short ones, it gets snapshots."""
_EVENTS = {
    "restart": 7, "flush": 2, "delay": 1, "release": 3, "chunks": 2, "hold flushes": 2, "lead": 2, "move": 3,
    "offers": 1, "end merged": 1, "none": 3,
}  # fmt: skip
"""What may happen in a step after the node has returned, with its weight."""
_ABSENCES = [
    ("split", "split"), ("split", "split", "move"), ("split", "split", "move"), ("merge", "split"),
    ("split", "merge", "split"), ("split", "move", "split"), ("split", "split", "merge"),
]  # fmt: skip
"""What the node misses first. Random changes may follow, and half a merge comes last."""
_STEPS = 12
_CHANGE_MS = 10_000
"""How long a change may take while at most one node is away."""


class RandomAbsence(RandomOrder):
    """away    the node that misses the changes
    offers  whether takers hear of the slots that were given to them
    terms   (shard, term) -> the node that led it
    states  (shard, applied index) -> the epoch, slots, gift and voters of the first replica seen there
    slots   (shard, epoch) -> the slots that the shard had, or had given away
    had     (node, shard) -> all ranges of slots that a replica there has had
    first   node -> its shards in the first placement
    weights  those of `_EVENTS` for this seed. Some events are rare, so that others have time to act
    model   key of `_KEYS` -> its value, unless it is deleted
    records  all versions of the cluster's record, oldest first
    copy     the position among them of the copy that the node `away` has saved
    newest   the shard that was split off last. Most changes concern it or its parent
    starved  the shards whose snapshots do not reach the node
    engines  what the node's engine has held at earlier starts. Empty if this seed never replaces the engine
    traffic  the share of the witness's clients that send a command in a step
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
        self.first = {
            number: [place for place in node.shards.first if number in place.replicas]
            for number, node in cluster.nodes.items()
        }
        self.weights = [weight * self.rng.choice([0.2, 1, 1]) for weight in _EVENTS.values()]
        self.model, self.records, self.copy = {}, [], 0
        self.newest, self.starved = None, set()
        self.engines = [MemoryEngine(crashable=True)] if self.rng.random() < 0.3 else []
        self.traffic = self.rng.choice([0, 0.03, 0.2])

    def play(self, steps):
        take = Splitting._take
        with patch.object(Splitting, "_take", lambda *args: self.offers and take(*args)):
            self._prepare()
            self._stay_away()
            self._return()
            for _ in range(steps):
                self._disturb()
                self._send()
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
        for number, member in self.cluster.members.items():
            problem = _judge_node(member, self.cluster.engines[number], self.first[number])
            assert not problem, f"node {number}: {problem}"
        super().pass_ms(0)
        self._update_record()

    def _update_record(self):
        """As in a real cluster, the record names a giver until its taker has the slots."""
        states = {shard: replica.state for shard, (_, replica) in self._leading().items()}
        taken = {giver for state in states.values() for giver in state.taken}
        places = [
            ShardRange(shard, _held(state)[0], _held(state)[-1], state.members.voters)
            for shard, state in states.items()
            if shard not in taken and shard not in self.merged
        ]
        places = tuple(sorted(places, key=lambda place: place.slot_low))
        if [place.slot_low for place in places] + [SLOTS] != [0] + [
            one.slot_high + 1 for one in places
        ]:
            return  # A shard has no leader now.
        if not self.records or places != self.records[-1].shards:
            self.records.append(ClusterState(shards=places, next_shard=max(*states, *taken, 0) + 1))

    def _write(self, keys):
        """Give these keys a new value, or delete them."""
        client = Client(self.cluster, 3)
        for key in keys:
            if key in self.model and self.rng.random() < 0.3:
                del self.model[key]
                client.send("DEL", key)
            else:
                self.model[key] = f"{key} at {self.cluster.clock.us}"
                client.send("SET", key, self.model[key])
        self._wait(lambda: len(client.replies) == len(keys))
        assert set(client.replies.values()) <= {b"+OK\r\n", b":1\r\n"}, client.replies

    def _send(self):
        for client in list(self.witness.clients):
            if self.rng.random() < self.traffic:
                self.witness.send(client)

    # Before the node returns

    def _prepare(self):
        cluster = self.cluster
        for shard, (_, replica) in self._leading().items():
            for node in (2, 3) if len(replica.state.members.voters) == 1 else ():
                finish(cluster, begin(cluster, "add-replica", node, shard=shard))
        self._write(_KEYS)
        for _ in range(self.rng.choice([0, 0, 1, 2])):
            self._change("split")
        if self.rng.random() < 0.3:
            self._begin_half_merge()
        if self.rng.random() < 0.7:
            self._cause("flush")
            self.pass_ms(10)

    def _stay_away(self):
        self.copy = max(0, len(self.records) - 1)
        self._switch_off(self.away)
        self.offers = True
        self._wait(lambda: not self.jobs)
        more = self.rng.choices(["split", "merge", "move"], k=self.rng.choice([0, 0, 1, 2]))
        for kind in [*self.rng.choice(_ABSENCES), *more]:
            self._change(kind)
            self._write(self.rng.sample(_KEYS, 10))
        self._begin_half_merge()
        # Shards with different leaders can reach the node in any order.
        for _, replica in self._leading().values():
            voter = self.rng.choice(replica.core.members.voters)
            if voter not in (self.away, replica.core.leader):
                replica.core.transfer(voter, self.cluster.clock.us)
        self.pass_ms(20)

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
        self._send()
        newest = [one for one in owners if one.id == self.newest and self.rng.random() < 0.75]
        if kind == "merge" and len(owners) > 1:
            self._merge_any(owners)
        elif kind == "move":
            self._move_any(self.rng.choice(newest or owners))
        else:
            replica, child = self.rng.choice(newest or owners), self.next_shard
            self.newest = child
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
        places = range(1, len(owners))
        parents = [at - 1 for at in places[1:] if owners[at].id == self.newest]
        place = self.rng.choice(parents if parents and self.rng.random() < 0.75 else places)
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
        free = next((number for number in self.cluster.disks if number not in voters), self.down)
        if free != self.down and not replica.state.members.learners:
            source = self.away if self.away in voters else self.rng.choice(voters)
            self.note("move shard", replica.id, "from node", source, "to", free)
            self.jobs.append(((replica.id,), partial(self._move, replica.id, source, free)))

    def _move(self, shard, source, node):
        return shard in self.merged or super()._move(shard, source, node)

    # After it has returned

    def _return(self):
        """Often the node's first moments follow a plan that random events would seldom meet."""
        cluster, away = self.cluster, self.away
        cluster.edit = self._lose_chunks
        for event, chance in (("delay", 0.5), ("chunks", 0.8), ("hold flushes", 0.7)):
            if self.rng.random() < chance:
                self._cause(event)
        self._switch_on()
        self.pass_ms(self.rng.choice([10, 100]))
        match self.rng.choice(["forget", "forget", "lose a giver", "none"]):
            case "forget":
                # The log knows the new replicas, and the engine does not.
                _turning_points(cluster.engines[away], self.first[away])
                self._cut_power(0)
                self._switch_on()
                self.pass_ms(20)
            case "lose a giver":
                # Its replica ends before the split that created the giver is flushed.
                for _, replica in self._leading().values():
                    if replica.state.given is not None:
                        self._move_any(replica)
                for _ in range(20):
                    self.pass_ms(20)
                if cluster.still:
                    self._cause("hold flushes")
                    self.pass_ms(10)

    def _switch_off(self, number):
        turns = _turning_points(self.cluster.engines[number], self.first[number])
        if turns and self.rng.random() < 0.5:
            self._cut_power(self.rng.choice([0, self.rng.choice(turns)]))
        else:
            super()._switch_off(number)

    def _cut_power(self, kept):
        self.note("cut the power of", self.away, "- writes of the engine that survive:", kept)
        self.down = self.away
        self.witness.leave(self.away)
        self.cluster.power_off(self.away, kept)

    def _switch_on(self):
        cluster, rng, away = self.cluster, self.rng, self.away
        last = len(self.records) - 1
        self.copy = rng.choice([self.copy, rng.randint(self.copy, last), last, last])
        record = cluster.records[away] = self.records[self.copy] if rng.random() < 0.85 else None
        self.note(
            "its copy of the record has", record and [_describe(one) for one in record.shards]
        )
        if self.engines:
            self.engines.append(cluster.engines[away].crash())
            if rng.random() < 0.3:
                age = rng.choice([0, rng.randrange(len(self.engines))])
                self.note(
                    f"it gets the engine of its return number {age}"
                    if age
                    else "it loses its engine"
                )
                cluster.engines[away] = self.engines[age].crash()
        super()._switch_on()

    def _end_merged(self):
        super()._end_merged()
        # A node acts on its saved copy only after the cluster has confirmed it.
        self.cluster.members[self.away].cluster.is_heard = True

    def _disturb(self):
        self._cause(self.rng.choices(list(_EVENTS), self.weights)[0])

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
                share = self.rng.choice([0.3, 0.6, 1])
                self.starved = {shard for shard in leading if self.rng.random() < share}
                self.note("the snapshots of these shards are lost:", sorted(self.starved))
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
            frame.services = [one for one in frame.services if _chunk_of(*one) not in self.starved]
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
        if state.incomplete or core.incomplete:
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
        """Keys that differ from the model, and records that belong to no replica. `leftovers` has
        compared each replica with its leader, so the leaders' answers stand for all of them."""
        found = []
        for number, node in self.cluster.nodes.items():
            engine, client = self.cluster.engines[number], Client(self.cluster, number)
            tickets = {key: client.send("GET", key) for key in _KEYS}
            self._wait(lambda client=client: len(client.replies) == len(_KEYS))
            found += [
                f"node {number} reads {key} of slot {slot_of(key.encode())} as {client.replies[ticket]}"
                for key, ticket in tickets.items()
                if client.replies[ticket] != _bulk(self.model.get(key))
            ]
            found += [
                f"node {number} keeps a record of shard {shard} without a replica: {state}"
                for shard, state in stored_states(engine).items()
                if not state.removed and shard not in node.replicas
            ]
        return found


def _judge_node(member, engine, first):
    """What is wrong with the node at this moment, or ""."""
    replicas, stored = member.node.replicas, stored_states(engine)
    for shard, state in stored.items():
        if shard in replicas and not (state.incomplete or shard in member.incoming.incoming):
            claimed = _slots(replicas[shard].range)
            if state.removed:
                return f"shard {shard} has a replica, although its record says that it is removed"
            if len(_slots(state)) > len(claimed):
                return f"shard {shard} holds {claimed}, but would write {_slots(state)} after a restart"
    writers = {shard: one.range for shard, one in replicas.items() if not one.core.incomplete}
    return _shared_slots(writers) or _judge_engine(engine, stored, first)


def _judge_engine(engine, stored, first):
    """What would be wrong if a node started with this engine and without the record, or ""."""
    living = {shard: state for shard, state in stored.items() if not state.removed}
    for shard, state in living.items():
        if not (state.incomplete or state.applied_index):
            return f"shard {shard} counts as complete, although it has applied nothing"
    owned = [_slots(place) for place in first if place.id not in stored]
    owned += [
        slots for state in living.values() for slots in (_slots(state), _held(state)) if slots
    ]
    low = 0
    for slots in [*sorted(owned, key=lambda one: one.start), range(SLOTS, SLOTS)]:
        if keys := _stored(engine, range(low, slots.start)):
            return f"it keeps {len(keys)} keys without an owner in {range(low, slots.start)}"
        low = max(low, slots.stop)
    return _shared_slots({shard: one for shard, one in living.items() if not one.incomplete})


def _shared_slots(writers):
    """Which two of these shards can write the same slots, or ""."""
    for (one, place), (other, beside) in combinations(writers.items(), 2):
        if max(place.slot_low, beside.slot_low) <= min(place.slot_high, beside.slot_high):
            return f"shard {one} can write {_slots(place)}, and shard {other} {_slots(beside)}"
    return ""


def _turning_points(engine, first):
    """The numbers of unflushed writes after which a shard has other slots, begins, or ends. Raises
    AssertionError if a power cut after one of them would leave something wrong."""
    twin, found = engine.crash(), []
    before = _layout(twin)
    for count, groups in enumerate(engine._pending, 1):
        twin.write(groups)
        if (after := _layout(twin)) != before:
            problem = _judge_engine(twin, stored_states(twin), first)
            assert not problem, f"if {count} writes of the engine survive, {problem}"
            found.append(count)
        before = after
    return found


def _layout(engine):
    states = stored_states(engine).items()
    return [(shard, _slots(one), one.incomplete, one.removed) for shard, one in states]


def _chunk_of(service, payload):
    """The shard whose snapshot the message carries, or None."""
    message = READERS[service](payload) if service in READERS else None
    return message.shard if isinstance(message, SnapshotChunk) else None


def _describe(place):
    return f"{place.id}: {place.slot_low}-{place.slot_high} on {place.replicas}"


def _bulk(value):
    return b"$-1\r\n" if value is None else b"$%d\r\n%b\r\n" % (len(value), value.encode())


def _held(state):
    """The slots that a shard has, or has given away."""
    return range(state.given[1], state.given[2] + 1) if state.given else _slots(state)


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

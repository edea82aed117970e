"""The watcher: sees everything in a simulated world, and fails the run when a cluster breaks a promise.

Each checker in checkers/ watches one promise and knows nothing of the world. The watcher tells them what
happens, and checks by itself what needs the states of several nodes at once, such as leases. Other checkers
need the complete history, and verdict.py runs them at the end.
"""

from collections import Counter
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, cast

from quoit.data.keys import PAGE
from quoit.node.frames import decode_frame
from quoit.node.node import Node
from quoit.paxos.messages import Accepted, BeatReply
from quoit.quorum.agreement import CONFIG, TAKE, Entry, Ready
from quoit.quorum.core import SharedCore
from quoit.quorum.members import decode_members, quorums
from quoit.raft.messages import AppendEntriesReply, HeartbeatReply
from quoit.shard.merging import decode_take
from quoit.shard.replica import Replica
from quoit.shard.state import decode_state
from quoit.sim.checkers.acceptances import AcceptanceChecker
from quoit.sim.checkers.election import ElectionChecker
from quoit.sim.checkers.flow import FlowChecker
from quoit.sim.checkers.levels import check_level
from quoit.sim.checkers.log_matching import LogMatchingChecker
from quoit.sim.checkers.memory import check_memory
from quoit.sim.checkers.moments import MomentChecker
from quoit.sim.checkers.observers import check_members, check_message
from quoit.sim.checkers.promises import PromiseChecker
from quoit.sim.checkers.replicas import ReplicaChecker, digest
from quoit.sim.failure import CORRECTNESS
from quoit.sim.machine import Machine
from quoit.sim.observer import Observer
from quoit.sim.trace import Trace
from quoit.storage.identity import sealed_at
from quoit.storage.log import Write
from quoit.wire.handshake import UNSEALED

if TYPE_CHECKING:
    from quoit.sim.world import World

__all__ = ["Watcher"]

_ROUND_ANSWERS = (AppendEntriesReply, HeartbeatReply, Accepted, BeatReply)
"""The messages that answer a leader's heartbeat round."""


class Watcher(Observer):
    """Checks one run.

    trace          the events and frames so far
    level          the greatest level in any node's copy of the cluster's record
    commits        shard -> the greatest index that any replica has known to be committed
    voters         shard -> its voters as of the newest entry that any node has applied
    leaderships    (time, shard, term, node) of each leadership, in the order in which they began
    newest_leader  shard -> (term, node) of the leadership with the greatest term
    parents        shard -> the shard from which it was split
    merged         shard -> when it got slots of another one
    relatives      shard -> the shards from which it has got slots
    rounds_before  (node, life, shard, term) -> (heartbeat round, newest read) after the leader's last turn
    """

    def __init__(self, world: "World", show: Callable[[str], None] | None) -> None:
        """`show` gets each line of the trace."""
        self.world = world
        self.trace = Trace(show)
        options = world.options
        self.is_raft = options.consensus == "raft"
        # If every write needs all replicas, each replica may answer reads without a lease.
        self.check_leases = options.quorum != "all"
        self.elections = ElectionChecker()
        self.logs = LogMatchingChecker()
        self.replicas = ReplicaChecker()
        self.moments = MomentChecker()
        self.flow = FlowChecker()
        self.promises = PromiseChecker() if self.is_raft else AcceptanceChecker()
        self.level = UNSEALED
        self.commits: dict[int, int] = {}
        self.voters: dict[int, tuple[int, ...]] = {}
        self.leaderships: list[tuple[int, int, int, int]] = []
        self.newest_leader: dict[int, tuple[int, int]] = {}
        self.parents: dict[int, int] = {}
        self.merged: dict[int, list[int]] = {}
        self.relatives: dict[int, dict[int, None]] = {}
        self.rounds_before: dict[tuple[int, int, int, int], tuple[int, int]] = {}

    def _fail_if(self, check: str, problem: str) -> None:
        if problem:
            self.world.fail(CORRECTNESS, check, problem)

    # Processes

    def noted(self, node: int, event: str, facts: Mapping[str, object]) -> None:
        self.trace.event(self.world.now_us, node, event, facts)

    def started(self, machine: Machine) -> None:
        """Check what a new process has recovered from its disk."""
        recovery = machine.recovery
        node = machine.node
        if recovery is None or node is None:
            return
        for shard, replica in node.replicas.items():
            core = _core(replica)
            # The last process may have crashed in the turn in which it committed these entries.
            self.commits[shard] = max(self.commits.get(shard, 0), replica.state.applied_index)
            base = (core.log.compacted_index, core.log.compacted_term)
            cache = core.log.cache
            self._fail_if("MATCH", self.logs.recovered(machine.id, shard, base, cache))
            damaged = core.damaged or machine.restored or machine.lied
            promised = (core.term, core.vote)
            self.promises.recovered(machine.id, shard, promised, base, cache, damaged=damaged)
        for shard, found in recovery.shards.items():
            if shard not in node.replicas:
                # The log keeps the promises of a replica that the engine has lost or ended.
                promised = (found.hard_state.term, found.hard_state.vote)
                self.promises.recovered(
                    machine.id, shard, promised, found.compacted, found.entries, damaged=True
                )

    def synced(self, machine: Machine, write: Write) -> None:
        """Note the promises that a node has made durable."""
        self.promises.synced(machine.id, write.updates)

    def halved(self, machine: Machine, parent: int, child: int) -> None:
        self.parents[child] = parent
        self.relatives.setdefault(child, {})[parent] = None
        self.logs.reset(machine.id, child, 1, 1)

    # Connections

    def met(self, dialer: Machine, receiver: Machine) -> None:
        """Fail the run if one of them has lost data.

        Such a node may have forgotten acknowledged writes, votes and promises, but it would still be counted
        in quorums."""
        if dialer.restored or receiver.restored:
            reason = f"nodes {dialer.id} and {receiver.id} met; one had lost data"
            self._fail_if("REFUSE", reason)

    def refused(self, dialer: Machine) -> None:
        """Fail the run if the node has lost nothing."""
        if not dialer.restored:
            self._fail_if("REFUSE", f"node {dialer.id} was refused and had lost nothing")

    def busy(self, sender: int, receiver: int, busy: bool) -> None:
        self.flow.busy(sender, receiver, busy)

    def sends(self, sender: int, receiver: int, payload: bytes) -> None:
        """Check a frame."""
        self.trace.frame(self.world.now_us, sender, receiver, payload)
        frame = decode_frame(payload)
        observers = self.world.far_sites.observers
        for shard, message in frame.core:
            if observers:
                self._fail_if("OBSERVER", check_message(observers, sender, shard, message))
            self._fail_if("PROMISE", self.promises.sends(sender, receiver, shard, message))
            self._fail_if("LEASE", self._unsent_round(receiver, shard, message))
        self._fail_if("FLOW", self.flow.sends(sender, receiver, payload, frame.replies))

    def _unsent_round(self, receiver: int, shard: int, message: Any) -> str:
        """What is wrong if a leader is sent an answer to a heartbeat round that it has not begun in its term.

        The leader would count the answer to a later round, and believe that it has a lease."""
        if not isinstance(message, _ROUND_ANSWERS):
            return ""
        node = self.world.machines[receiver].node
        replica = node.replicas.get(shard) if node is not None else None
        if replica is None or not replica.core.is_leader:
            return ""
        core = _core(replica)
        if core.term != message.term or message.round <= core.rounds.current:
            return ""
        return (
            f"node {receiver} gets an answer to round {message.round}, which term {core.term} has "
            "not begun"
        )

    # Entries

    def took(self, machine: Machine, replica: Replica, ready: Ready) -> None:
        """Check the entries, the commits and the snapshot of a Ready that a node is about to carry out."""
        shard = replica.id
        core = replica.core
        if ready.committed and ready.committed[0].index == 1 < machine.invited.get(shard, 0):
            reason = (
                f"node {machine.id} applies the whole log of shard {shard}, which it joined later"
            )
            self._fail_if("REPLAY", reason)
        if ready.snapshot is not None:
            self.logs.reset(machine.id, shard, ready.snapshot.index, ready.snapshot.term)
            if any(key[:1] == PAGE for key, _ in _stored(machine, replica)):
                self.world.saw("snapshots_with_pages")
        if ready.entries:
            self._fail_if(
                "OBSERVER", check_members(self.world.far_sites.observers, shard, core.members)
            )
            self._fail_if("MATCH", self.logs.written(machine.id, shard, ready.entries))
        voters = self.voters.setdefault(shard, core.members.voters)
        for entry in ready.committed:
            machine.committed[shard] = entry.index
            if entry.kind == TAKE:
                self.relatives.setdefault(shard, {})[decode_take(entry.data).giver] = None
                self.merged.setdefault(shard, []).append(self.world.now_us)
            if entry.index > self.elections.committed_index(shard):
                self._fail_if(
                    "QUORUM", self._missing_quorum(replica, entry, voters, ready.committed)
                )
                if entry.kind == CONFIG:
                    # The new voters decide about the entries after this one. Their quorums overlap with those
                    # of the old voters, because only one member changes at a time.
                    voters = self.voters[shard] = decode_members(entry.data).voters
            self.moments.committed(shard, entry)
            self.elections.applied(shard, entry.index, entry.term, core.term)
            problem = self.replicas.applied(machine.id, shard, entry.index, entry.term, entry.data)
            self._fail_if("APPLY", problem)

    def _missing_quorum(
        self, replica: Replica, entry: Entry, voters: tuple[int, ...], committed: list[Entry]
    ) -> str:
        """What is wrong if no write quorum has a committed entry on its disks; "" if one has.

        With Raft, new members count as soon as the entry that names them is in the leader's log. They then
        count for earlier entries, too, so the quorum may be one of the old or of the new members."""
        deciding = [voters]
        if self.is_raft:
            deciding.append(replica.core.members.voters)
            deciding += [
                decode_members(other.data).voters for other in committed if other.kind == CONFIG
            ]
        problem = ""
        for members in deciding:
            quorum = quorums(self.world.options.quorum, len(members)).write
            problem = self.promises.commits(replica.id, entry.index, entry.term, members, quorum)
            if not problem:
                break
        return problem

    # Turns

    def turned(self, machine: Machine) -> None:
        """Check the state of a node after its turn, above all its leaderships and leases."""
        node = machine.node
        if node is None or machine.member is None:
            return
        record = machine.member.cluster.state
        if record.level > self.level:
            self.level = record.level
            self._fail_if("LEVEL", check_level(record, self._seals()))
        self._check_queues(machine, node)
        # Only its peers can know that such a node has lost entries.
        is_unaware = (
            machine.restored or machine.lied or machine.directory != machine.first_directory
        )
        now_us = machine.clock.now_us()
        for shard, replica in node.replicas.items():
            known = self.commits.get(shard, 0)
            self.commits[shard] = max(known, replica.core.commit_index)
            if not (replica.core.damaged or is_unaware):
                last = replica.core.last_index
                self._fail_if("SOUND", self.promises.is_sound(machine.id, shard, last))
            if replica.core.is_leader:
                self._check_leader(machine, replica, known, now_us)

    def _seals(self) -> dict[int, int]:
        """Node -> the protocol at which its directory is sealed. Without those that lost their data."""
        return {
            machine.id: machine.sealed if machine.member is not None else sealed_at(machine.disk)
            for machine in self.world.machines.values()
            if not (machine.restored or machine.retired)
        }

    def _check_queues(self, machine: Machine, node: Node) -> None:
        """Check what the node holds back."""
        world = self.world
        if machine.engine.noticed:
            self._fail_if(
                "FAILSTOP", f"node {machine.id} went on after its engine was found damaged"
            )
        if node.commands.parked:
            world.saw("parked")
        if node.links.frames:
            world.saw("replies_wait")
        if world.readers:
            clients = len(world.workload.clients)
            self._fail_if("MEM", check_memory(machine.id, node, world.readers, clients))
        if node.disk.updates and node.disk.write is None:
            self._fail_if(
                "HOLD", f"node {machine.id} has something for its log and does not write it"
            )

    def _check_leader(self, machine: Machine, replica: Replica, known: int, now_us: int) -> None:
        """Check a leader. Before its turn, entries up to `known` were known to be committed."""
        core = replica.core
        shard = replica.id
        if self.elections.is_new(shard, core.term):
            self._new_leader(machine, replica)
        self._fail_if("ELECT", self.elections.leads(shard, core.term, machine.id))
        own = core.term_at(core.commit_index) == core.term
        held = core.commit_index >= core.first_index
        if self.is_raft and core.commit_index > known and not own and held:
            reason = f"node {machine.id} counts replicas of an entry of an older term"
            self._fail_if("COMMIT", reason)
        self._fail_if("READ", self._early_round(machine, replica))
        newest = self.newest_leader.get(shard, (0, 0))
        if newest[0] > core.term and self.check_leases:
            self._check_lease(machine.id, replica, now_us, newest)

    def _new_leader(self, machine: Machine, replica: Replica) -> None:
        core = replica.core
        shard = replica.id
        self.leaderships.append((self.world.now_us, shard, core.term, machine.id))
        self.world.network.elected()
        index = self.elections.committed_index(shard)
        problem = self.elections.complete(
            shard, core.term, machine.id, core.first_index, core.term_at(index)
        )
        self._fail_if("COMPLETE", problem)
        if core.term <= self.newest_leader.get(shard, (0, 0))[0]:
            return
        newest = self.newest_leader[shard] = (core.term, machine.id)
        if not self.check_leases:
            return
        for other in self.world.machines.values():
            old = other.node.replicas.get(shard) if other.node is not None else None
            if old is not None and old.core.is_leader and old.core.term < core.term:
                self._check_lease(other.id, old, other.clock.now_us(), newest)

    def _check_lease(
        self, node: int, replica: Replica, now_us: int, newest: tuple[int, int]
    ) -> None:
        """Fail the run if this leader has a valid lease. `newest` is the (term, node) of a newer leader."""
        if replica.core.lease_valid(now_us):
            reason = (
                f"node {node} holds a valid lease of shard {replica.id}, term "
                f"{replica.core.term}, while node {newest[1]} leads term {newest[0]}"
            )
            self._fail_if("LEASE", reason)

    def _early_round(self, machine: Machine, replica: Replica) -> str:
        """What is wrong if a read waits for a heartbeat round that was sent before the read arrived."""
        core = _core(replica)
        place = (machine.id, machine.life, replica.id, core.term)
        sent, newest = self.rounds_before.get(place, (0, 0))
        problem = ""
        highest = newest
        for round_number, _, read_ids in core.reads.waiting:
            fresh = [read_id for read_id in read_ids if read_id > newest]
            if fresh and round_number <= sent:
                problem = (
                    f"node {machine.id} lets a read of shard {replica.id} wait for round "
                    f"{round_number}, which was sent before the read arrived"
                )
            highest = max(highest, *read_ids, 0)
        self.rounds_before[place] = (core.rounds.current, highest)
        return problem

    # Data

    def compare_replicas(self) -> None:
        """Check that replicas with the same applied index have the same data, now and in earlier
        comparisons."""
        machines = self.world.machines.values()
        # A snapshot may come from a node whose data are ahead of its applied index.
        ahead: Counter[int] = Counter()
        for machine in machines:
            ahead |= Counter(machine.ahead)
        for machine in machines:
            if machine.node is None or machine.engine.damaged:
                continue
            for shard, replica in machine.node.replicas.items():
                index = replica.state.applied_index
                if replica.core.incomplete or index < ahead[shard]:
                    continue
                value = digest(_stored(machine, replica))
                self._fail_if("APPLY", self.replicas.holds(machine.id, shard, index, value))

    def trace_hash(self) -> str:
        """A hash of everything that happened in the run."""
        return self.trace.digest(self.world.history.digest())


def _core(replica: Replica) -> SharedCore:
    """The replica's core with its internals, which the interface `Agreement` hides from nodes."""
    return cast("SharedCore", replica.core)


def _stored(machine: Machine, replica: Replica) -> list[tuple[bytes, bytes]]:
    """The records of a replica's data, and its state as the last one."""
    pairs = [pair for low, high in replica.ranges for pair in machine.buffered.scan(low, high)]
    state = decode_state(machine.buffered.get(replica.state_key))
    record = f"{state.applied_index} {state.stamp_ms} {state.seq} {sorted(state.counts.items())}"
    return [*pairs, (replica.state_key, record.encode())]

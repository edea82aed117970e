"""The world: real nodes on virtual time.

One heap of (time, number, call) drives everything, one call at a time, so a seed always produces the same
run. The world passes frames, requests and inputs on, and tells its observer what happens. It checks nothing:
that is the watcher's task.
"""

import heapq
from collections.abc import Callable, Sequence
from functools import partial

from quoit.base.check import invariant
from quoit.cluster.member import Member
from quoit.node.config import NodeConfig
from quoit.node.service import Service
from quoit.sim.cachers import cachers
from quoit.sim.clock import PPM, START_MS, NodeClock, TrueTime
from quoit.sim.collectors import Calls, FinalReader, collectors
from quoit.sim.commanders import commanders
from quoit.sim.committers import committers
from quoit.sim.consumers import Consumers
from quoit.sim.endless import no_endless_turns
from quoit.sim.failure import CORRECTNESS, CRASH, Failure
from quoit.sim.far_sites import FarSites
from quoit.sim.history import History
from quoit.sim.importers import importers
from quoit.sim.machine import NOT_JOINED, Machine
from quoit.sim.meeting import meet
from quoit.sim.network import Network
from quoit.sim.next_release import next_release
from quoit.sim.node_settings import node_config
from quoit.sim.observer import Observer
from quoit.sim.old_readers import old_readers
from quoit.sim.options import Options, stream
from quoit.sim.pipelines import pipeliners
from quoit.sim.readers import readers
from quoit.sim.repeaters import repeaters
from quoit.sim.requests import Unexpected
from quoit.sim.subscribers import News
from quoit.sim.transactors import Deeds, transactors
from quoit.sim.waiters import Jobs
from quoit.sim.watcher import Watcher
from quoit.sim.workload import Client, Workload

__all__ = ["World"]


class World:
    """A simulated cluster with its clients and its network.

    machines       node id -> machine
    founders       the nodes with which the cluster begins
    far_sites      lets the nodes join that are observers of the cluster, and sets `lead_zones`
    observer       is told what happens: the watcher, unless the world was given another one
    queue          the scheduled calls, a heap of (time, number, call, arguments)
    failure        the first failure, which ends the run; None if there is none
    hits           fault kind -> how often such a fault had an effect
    seen           event of a node or a replica -> how often it happened (coverage.py)
    probed         the counters that were used to find out whether every shard answers
    calls          the commands on collections, with their results
    final_readers  the clients that read all collections at the end
    deeds          the transactions on several keys
    commanders     the clients that send random commands of all types
    jobs           the clients that wait for elements, with their records
    news           the publishers and subscribers, with their records
    consumers      the clients that read the feed of changes, with their writers and records
    """

    def __init__(
        self,
        options: Options,
        *,
        trace: Callable[[str], None] | None = None,
        services: Callable[[Member], Sequence[Service]] = next_release,
        observer: Observer | None = None,
    ) -> None:
        """`services` returns the services that a node gets beside its usual ones. A world with an `observer`
        of its own has no watcher, so it checks nothing and has no trace."""
        self.options = options
        self.services = services
        self.true = TrueTime()
        self.queue: list[tuple[int, int, Callable[..., None], tuple[object, ...]]] = []
        self.number = 0
        self.events = 0
        self.history = History()
        self.failure: Failure | None = None
        self.hits: dict[str, int] = {}
        self.seen: dict[str, int] = {}
        self.rng = stream(options.seed, "world")
        self.probed: dict[bytes, None] = {}
        self.observer = observer if observer is not None else Watcher(self, trace)
        self.network = Network(self, options)
        self.machines = {
            number: Machine(self, number, self._clock(number))
            for number in range(1, options.nodes + 1)
        }
        voting = options.nodes - options.observers
        self.founders = tuple(range(1, 1 + (options.founders or voting)))
        self.far_sites = FarSites(self, tuple(range(voting + 1, options.nodes + 1)))
        self.workload = Workload(self, options)
        self.readers = readers(self.workload)
        self.calls = Calls()
        self.final_readers: list[FinalReader] = []
        self.deeds = Deeds()
        self.commanders = commanders(self.workload)
        self.jobs = Jobs(self.workload, self._member, partial(self.fail, CORRECTNESS, "WAIT"))
        self.news = News(
            self.workload, self._member, self.network, partial(self.fail, CORRECTNESS, "MSG")
        )
        self.consumers = Consumers(
            self.workload, self._member, partial(self.fail, CORRECTNESS, "FEED")
        )
        self.workload.clients += [
            *pipeliners(self.workload), *self.readers, *collectors(self.workload, self.calls),
            *transactors(self.workload, self.deeds), *self.commanders, *importers(self.workload),
            *repeaters(self.workload), *cachers(self.workload, self._member), *self.jobs.clients,
            *self.news.clients,
            *old_readers(self.workload, self._member, partial(self.fail, CORRECTNESS, "OLD")),
            *committers(self.workload, self._member, partial(self.fail, CORRECTNESS, "SQL")),
            *self.consumers.clients,
        ]  # fmt: skip

    @property
    def watcher(self) -> Watcher:
        """The watcher. Raises TypeError if the world has another observer."""
        if not isinstance(self.observer, Watcher):
            raise TypeError("nobody watches this world")
        return self.observer

    def _member(self, number: int) -> Member | None:
        return self.machines[number].member

    def _clock(self, number: int) -> NodeClock:
        options = self.options
        if options.rates_ppm:
            rate = options.rates_ppm[number - 1]
        else:
            rate = PPM + self.rng.randrange(-options.drift_ppm, options.drift_ppm + 1)
        wall = START_MS + self.rng.randrange(-100, 101)
        return NodeClock(self.true, self.rng.randrange(1, 1 << 40), wall, rate)

    def config(self, number: int) -> NodeConfig:
        """The settings with which a node starts now."""
        life = self.machines[number].life + 1
        if self.options.mixed_settings:
            self.saw("settings_differ" if life == 1 else "settings_changed")
        return node_config(self.options, self.founders, number, life)

    # Time

    @property
    def now_us(self) -> int:
        """True virtual time."""
        return self.true.now_us

    def after(self, delay_us: int, call: Callable[..., None], *args: object) -> None:
        """Call `call(*args)` after a delay. Calls for the same time happen in the order in which they were
        scheduled."""
        invariant(delay_us >= 0, "time runs forwards", delay_us=delay_us)
        self.number += 1
        heapq.heappush(self.queue, (self.true.now_us + delay_us, self.number, call, args))

    def run_until(self, when_us: int, done: Callable[[], bool] | None = None) -> bool:
        """Run the world until `when_us`, or until `done` returns True. `done` is called every 10 ms.

        Returns False if the run failed, or if `done` did not return True in time."""
        with no_endless_turns(lambda: self.events):
            return self._run_until(when_us, done)

    def _run_until(self, when_us: int, done: Callable[[], bool] | None) -> bool:
        queue = self.queue
        true = self.true
        next_call_us = true.now_us
        while self.failure is None:
            if done is not None and true.now_us >= next_call_us:
                if done():
                    return True
                next_call_us = true.now_us + 10_000
            if not queue or queue[0][0] > when_us:
                true.now_us = max(true.now_us, when_us)
                return done is None or done()
            time_us, _, call, args = heapq.heappop(queue)
            # The clock may already be later, because reading a clock takes time (Options.clock_step_us).
            true.now_us = max(true.now_us, time_us)
            self.events += 1
            try:
                call(*args)
            except Unexpected as error:
                self.fail(CRASH, "reply", str(error))
        return False

    def fail(self, kind: str, check: str, reason: str) -> None:
        """End the run with a failure. Only the first failure is kept."""
        if self.failure is None:
            self.failure = Failure(kind, check, reason, self.now_us)
            self.note(0, "FAILURE", kind=kind, check=check, reason=reason)

    def hit(self, kind: str) -> None:
        """Count that a fault of this kind had an effect."""
        self.hits[kind] = self.hits.get(kind, 0) + 1

    def shards(self) -> list[int]:
        """The ids of all shards that a running node knows, without the meta shard."""
        nodes = [machine.node for machine in self.machines.values() if machine.node is not None]
        return sorted({shard for node in nodes for shard in node.commands.router.all_shards})

    def saw(self, event: str, count: int = 1) -> None:
        """Count an event that runs should cover (see coverage.py)."""
        self.seen[event] = self.seen.get(event, 0) + count

    def note(self, node: int, event: str, /, **facts: object) -> None:
        """Add an event to the trace and to its hash."""
        self.observer.noted(node, event, facts)

    # Called by machines (host.Host)

    def start_all(self) -> None:
        """Start the founders, each at a random time within the first tenth of a second."""
        for number, machine in self.machines.items():
            if number not in self.founders:
                machine.retired = NOT_JOINED
                continue
            self.after(self.rng.randrange(1, 100_000), machine.start, self.config(number))
        self.far_sites.start()

    def start(self, node: int) -> None:
        """Start a node whose process has ended, unless it is retired."""
        if not self.machines[node].retired:
            self.machines[node].start(self.config(node))

    def started(self, machine: Machine) -> None:
        """Connect a new process to its peers."""
        self.observer.started(machine)
        self.network.connect_all(machine.id)

    def died(self, machine: Machine, *, resets_connections: bool) -> None:
        """End the connections of a process that has ended."""
        self.network.disconnect_all(machine.id, resets_connections=resets_connections)
        self.observer.died(machine)

    def broken(self, machine: Machine, error: BaseException) -> None:
        """Fail the run because a node raised an error that no fault explains."""
        import traceback

        frames = traceback.extract_tb(error.__traceback__)[-4:]
        where = " < ".join(f"{frame.name}:{frame.lineno}" for frame in reversed(frames))
        self.fail(CRASH, "node", f"node {machine.id}: {type(error).__name__}: {error} at {where}")

    def send(self, sender: int, receiver: int, payload: bytes, *, urgent: bool) -> None:
        """Send a frame to another node."""
        self.observer.sends(sender, receiver, payload)
        self.network.send(sender, receiver, payload, urgent=urgent)

    # Called by the network (network.Scheduler)

    def deliver(self, receiver: int, sender: int, payload: bytes) -> None:
        """Give a frame to the node that receives it."""
        machine = self.machines[receiver]
        machine.post(machine.frame, sender, payload)

    def link_changed(self, sender: int, receiver: int, connected: bool) -> None:
        """Tell `sender` that its connection to `receiver` was made or lost."""
        self.observer.busy(sender, receiver, False)
        self.note(sender, "connected" if connected else "disconnected", peer=receiver)
        machine = self.machines[sender]
        machine.post(machine.peer, receiver, connected)

    def link_busy(self, sender: int, receiver: int, busy: bool) -> None:
        """Tell `sender` whether its connection to `receiver` is too busy to accept more data."""
        self.observer.busy(sender, receiver, busy)
        machine = self.machines[sender]
        if busy:
            machine.busy(receiver, busy)
        else:
            machine.post(machine.busy, receiver, busy)

    def link_drained(self, sender: int, receiver: int) -> None:
        """Tell `sender` that its busy connection has carried what waited for it."""
        machine = self.machines[sender]
        machine.post(machine.drained, receiver)

    def is_up(self, node: int) -> bool:
        """Whether the node's process runs. It may be paused."""
        return self.machines[node].node is not None

    def meet(self, sender: int, receiver: int) -> bool:
        """Let `sender` dial `receiver`. Returns whether they are connected now."""
        if not self.is_up(sender) or not self.is_up(receiver):
            return False
        pair = self.machines[sender], self.machines[receiver]
        dialer = pair[0]
        receiving = pair[1].member
        if receiving is not None and receiving.cluster.refuses(sender):
            if receiving.cluster.is_current(receiving.clock.now_us()):
                dialer.retire("it was removed")
            return False
        met = meet(*pair)
        if dialer.node is None:
            self.saw("refused_for_good")
            if dialer.lied:
                dialer.restored = True
            self.observer.refused(dialer)
        if met:
            self.observer.met(*pair)
        return met

    # Called by clients (workload.Place)

    def up_nodes(self) -> list[int]:
        """The nodes that accept connections from clients."""
        return [
            number
            for number, machine in self.machines.items()
            if machine.node is not None and not machine.connections.leaving
        ]

    def request(self, node: int, client: Client) -> None:
        """Send a client's request to a node, which calls `client.arrive` when it processes the request."""
        self.after(20, self._arrive, node, client, client.ticket)

    def _arrive(self, node: int, client: Client, ticket: int) -> None:
        if client.ticket != ticket:
            return
        machine = self.machines[node]
        if machine.node is None:
            client.lost()
            return
        machine.post(machine.client, client, ticket)

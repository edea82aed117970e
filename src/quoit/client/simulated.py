"""A simulated cluster inside the process of a test.

The nodes run the real code (quoit.node, quoit.gateways.resp) on simulated disks, clocks and networks. Time is
virtual: it passes only while a client waits for a reply, and in `run`. The same seed and the same calls
give the same run, except for what depends on the date: the clocks begin at the real time.
"""

import math
import threading
import time
from collections import deque
from collections.abc import Callable, Iterable
from typing import Any

import redis
import redis.asyncio

from quoit.client.breaking import check_node, split
from quoit.client.locks import reentrant_lock
from quoit.client.signals import uninterrupted
from quoit.client.store import Pipe
from quoit.cluster.member import Member
from quoit.cluster.status import NodeStatus
from quoit.gateways.resp.connection import RespConnection
from quoit.gateways.resp.gateway import Commands, RespGateway, RespSettings, Teller
from quoit.runtime.pulse import FROZEN_US
from quoit.sim.clock import PPM
from quoit.sim.machine import Machine
from quoit.sim.observer import Observer
from quoit.sim.options import Options
from quoit.sim.world import World

__all__ = ["Connection", "Served", "SimulatedCluster"]

_SETTLE_S = 10.0
"""How long to wait for a leader. An election takes less than a second."""
_NOTICED_S = 0.001
_POLL_S = 0.01
"""A poll ends after this time even if the nodes are still busy."""
_AT_ONCE_MAX, _AT_ONCE_S = 100, 0.005
"""After so many commands in a row that took no time, this much time passes."""
_WHOLE_S = 10.0
"""A longer `run` simulates only this much time, and moves the clocks forward by the rest."""

_SLICE_US = 100_000
"""`run` lets the program's signal handlers run whenever this much time has passed."""


class SimulatedCluster:
    """A cluster whose nodes have the numbers 1, 2, 3 and so on.

    served      node -> the server of its clients
    losing      whether the reply to the next write gets lost
    _at_once    how many commands were answered since time last passed
    _planned    the number of faults that `after` has scheduled
    _gone       connections whose clients are gone, but whose nodes do not know it yet
    _skipped_s  virtual time for which only the clocks moved
    _advancing  whether a call is running the nodes now, so that another one cannot
    _tester     the thread that ran the test, once the test is over
    """

    def __init__(self, nodes: int = 3, seed: int = 1) -> None:
        if nodes < 1:
            raise ValueError("a cluster needs at least one node")
        self.seed = seed
        self._lock = reentrant_lock()
        self._advancing = False
        self._tester: threading.Thread | None = None
        self.losing = False
        self._at_once = 0
        self._planned = 0
        self._gone: deque[tuple[int, Connection]] = deque()
        self._skipped_s = 0.0
        options = Options(
            seed=seed, nodes=nodes, shards=1, clients=0, rates_ppm=[PPM] * nodes,
            leader_wait_us=5_000_000, outcome_wait_us=4_000_000,
            # These values make a minute of virtual time take about a second.
            meta_shard=False, election_timeout_us=500_000, heartbeat_us=150_000, tick_us=50_000,
            check_turns=1 << 30,
        )  # fmt: skip
        self.served: dict[int, Served] = {}
        self._world = World(options, observer=_Wires(self.served))
        for number, machine in self._world.machines.items():
            self.served[number] = Served(machine)
        for machine in self._world.machines.values():
            # Programs compute the arguments of EXPIREAT from the real time.
            machine.clock.jump_wall(int(time.time() * 1000) - machine.clock.wall_ms())
        self._world.start_all()
        self._wait(self._is_ready, "the simulated cluster elected no leader")

    def __repr__(self) -> str:
        return f"<{len(self.served)} simulated nodes, seed {self.seed}, {self.now:.3f} s>"

    # Clients

    def client(
        self, node: int | None = None, *, single_connection_client: bool = False, **options: Any
    ) -> redis.Redis:
        """A client of the cluster, or of a single node if you name one. `options` are those of redis.Redis.

        It behaves like a client from `quoit.connect("redis://n1,n2,n3")`: it goes to another node when its
        own fails, and each write takes effect once."""
        from quoit.client.pool import client_of
        from quoit.client.simulated_lines import pool

        return client_of(pool(self, self._numbers(node), options), single=single_connection_client)

    def async_client(
        self, node: int | None = None, *, single_connection_client: bool = False, **options: Any
    ) -> redis.asyncio.Redis:
        """Like `client`, for asyncio."""
        from quoit.client.pool import async_client_of
        from quoit.client.simulated_lines import async_pool

        found = async_pool(self, self._numbers(node), options)
        return async_client_of(found, single=single_connection_client)

    def _numbers(self, node: int | None) -> list[int]:
        return list(self.served) if node is None else [self._machine(node).id]

    # Time

    @property
    def now(self) -> float:
        """Virtual seconds since the cluster was created."""
        return self._world.now_us / 1e6 + self._skipped_s

    def run(self, seconds: float) -> None:
        """Let time pass: keys expire, nodes notice failures and elect leaders."""
        with self._lock:
            while self._planned and _WHOLE_S < seconds < math.inf:
                self._simulate(_WHOLE_S)
                seconds -= _WHOLE_S
            if seconds > _WHOLE_S:
                # The nodes react to the latest faults before the skip, and to the new time after it.
                self._simulate(_WHOLE_S / 2)
                self._work(self._skip, round((seconds - _WHOLE_S) * 1000))
                seconds = _WHOLE_S / 2
            self._simulate(seconds)

    def slow_down(self) -> None:
        """From now on, let other threads wait in real time. A worker that outlives its test would otherwise
        keep a processor busy during all later tests."""
        self._tester = threading.current_thread()

    def after(self, seconds: float, call: Callable[..., None], *args: object) -> None:
        """Cause a fault later, even during a command: `cluster.after(0.001, cluster.kill, 1)`."""
        if not 0 <= seconds < math.inf:
            raise ValueError(f"after() needs a number of seconds, 0 or more, not {seconds!r}")

        def due() -> None:
            self._planned -= 1
            call(*args)

        with self._lock:
            self._planned += 1
            self._world.after(round(seconds * 1e6), due)

    def step(self, end_us: int) -> bool:
        """Advance to the next event, or to `end_us` if there is none before. Returns False in that case."""
        with self._lock:
            queue = self._world.queue
            self._advance(min(end_us, queue[0][0]) if queue else end_us)
            return self._world.now_us < end_us

    def poll(self, has_news: Callable[[], bool]) -> None:
        """Let time pass until there is news, but only while something is on its way. So a thread that polls
        lets no keys expire."""
        with self._lock:
            end_us = self.end_us(_POLL_S)
            while not (has_news() or self._advancing) and self._is_busy() and self.step(end_us):
                pass

    def answered_at_once(self) -> None:
        """Count a command that took no time. A loop of such commands must not wait for ever for news from
        another node, but a few of them must not change a key's PTTL."""
        with self._lock:
            self._at_once += 1
            if self._at_once >= _AT_ONCE_MAX:
                self.run(_AT_ONCE_S)

    def end_us(self, seconds: float) -> int:
        """The virtual time `seconds` from now, for `step`."""
        return self._world.now_us + round(seconds * 1e6)

    def connect(self, node: int, pipe: Pipe) -> "Connection":
        """Connect a client to the node. Raises ConnectionRefusedError if the node does not run."""
        with self._lock:
            self._refuse_nested()
            return self.served[node].connect(pipe)

    def send(self, node: int, connection: "Connection", data: bytes) -> None:
        """Deliver commands to the node, unless the connection has ended."""
        with self._lock:
            # Another thread may have restarted the node since the caller looked at its pipe.
            if connection not in self.served[node].pipes:
                return
            self._work(self._world.machines[node].post, connection.data_received, data)

    def hang_up(self, node: int, connection: "Connection") -> None:
        """Close a connection whose client is gone, before the next command or when time passes."""
        # The garbage collector may call this in the middle of a node's turn.
        self._gone.append((node, connection))

    # Faults

    def leader(self, key: str | bytes) -> int:
        """The node that leads the key's shard. If there is none, time passes until one is elected."""
        name = key.encode() if isinstance(key, str) else key
        self._wait(lambda: self._leader(name) > 0, f"no node can lead the shard of {key!r}")
        return self._leader(name)

    def kill(self, node: int) -> None:
        """End the node's process at once, as `kill -9` does. The node keeps its disk. A millisecond passes,
        in which the other nodes lose their connections to it."""
        with self._lock:
            self._running(node).stop(power=False, reason="killed by the test")
            if not self._advancing:
                self.run(_NOTICED_S)

    def restart(self, node: int) -> None:
        """Start a killed node again with the data on its disk."""
        machine = self._machine(node)
        if machine.node is not None:
            raise RuntimeError(f"node {node} is running; call kill({node}) first")
        with self._lock:
            uninterrupted(self._world.start, node)

    def pause(self, node: int) -> None:
        """Freeze the node's process, as SIGSTOP does. It answers neither clients nor other nodes."""
        machine = self._running(node)
        if machine.paused:
            raise RuntimeError(f"node {node} is already paused; resume({node}) wakes it")
        with self._lock:
            machine.pause()

    def resume(self, node: int) -> None:
        """Wake a paused node. After a long pause it closes its clients' connections unread, as a real node
        does, because their commands could overwrite newer data."""
        machine = self._running(node)
        if not machine.paused:
            raise RuntimeError(f"node {node} is not paused; pause({node}) pauses it")
        with self._lock:
            if machine.clock.now_us() - machine.paused_us > FROZEN_US:
                self.served[node].gateway.drop_old(frozen=True)
            uninterrupted(machine.resume)

    def partition(self, *sides: int | Iterable[int]) -> None:
        """Cut the network between nodes on different sides: `partition(1)` isolates node 1, and
        `partition([1, 2], [3, 4])` makes two sides. Nodes that you do not name form one more side. This
        replaces an earlier partition. Clients still reach every node; `client(1)` shows what node 1 sees."""
        side = split(self.served, sides)
        with self._lock:
            network = self._world.network
            for (sender, receiver), link in network.links.items():
                apart = side[sender] != side[receiver]
                if apart and not link.cuts:
                    network.cut(sender, receiver)
                elif link.cuts and not apart:
                    network.mend(sender, receiver)

    def heal(self) -> None:
        """End the partition. Killed and paused nodes stay as they are."""
        with self._lock:
            self._world.network.heal()

    def lose_reply(self) -> None:
        """Lose the reply to the next write for good. The write is applied, and its client raises
        quoit.OutcomeUnknown."""
        self.losing = True

    # Internals

    def _machine(self, node: int) -> Machine:
        check_node(node, self.served)
        return self._world.machines[node]

    def _running(self, node: int) -> Machine:
        machine = self._machine(node)
        if machine.node is None:
            raise RuntimeError(f"node {node} is not running; restart({node}) starts it")
        return machine

    def _leader(self, key: bytes) -> int:
        """The node that leads the key's shard, or 0 if there is none."""
        terms = {0: 0}
        for number, machine in self._world.machines.items():
            if machine.node is not None and not machine.paused:
                replica = machine.node.serving.get(machine.node.commands.router.shard(0, key))
                if replica is not None:
                    terms[number] = replica.core.term
        return max(terms, key=terms.__getitem__)

    def _is_ready(self) -> bool:
        nodes = [machine.node for machine in self._world.machines.values()]
        return self._leader(b"") > 0 and all(
            node is not None and all(replica.core.leader for replica in node.replicas.values())
            for node in nodes
        )

    def _is_busy(self) -> bool:
        """Whether a frame is on its way, or a node has work that waits for no timer."""
        world = self._world
        awake = [one for one in world.machines.values() if one.node is not None and not one.paused]
        return any(one.turn_due or one.backlog or one.writing is not None for one in awake) or any(
            link.last_arrival_us > world.now_us for link in world.network.links.values()
        )

    def _wait(self, done: Callable[[], bool], problem: str) -> None:
        with self._lock:
            end_us = self.end_us(_SETTLE_S)
            while not done():
                if not self.step(end_us):
                    raise RuntimeError(f"{problem} within {_SETTLE_S:.0f} s; {self._state()}")

    def _state(self) -> str:
        """The faults that are in force, with the calls that end them."""
        machines = self._world.machines
        dead = [number for number, machine in machines.items() if machine.node is None]
        paused = [number for number, machine in machines.items() if machine.paused]
        remedies = [f"restart({number}) starts node {number}" for number in dead]
        remedies += [f"resume({number}) wakes node {number}" for number in paused]
        if any(link.cuts for link in self._world.network.links.values()):
            remedies.append("heal() ends the partition")
        return ", ".join(remedies) or "this is a bug in quoit"

    def _refuse_nested(self) -> None:
        """Raise RuntimeError if `after` or a finalizer calls this while time passes."""
        if self._advancing:
            raise RuntimeError(
                "after() can cause faults such as kill, but must not call anything that waits, such as a "
                "client or run()"
            )

    def _simulate(self, seconds: float) -> None:
        end_us = self.end_us(seconds)
        self._advance(min(end_us, self._world.now_us + _SLICE_US))
        while self._world.now_us < end_us:
            self._advance(min(end_us, self._world.now_us + _SLICE_US))

    def _skip(self, skipped_ms: int) -> None:
        """Move both clocks of each node forward. The nodes take that for a pause, so they do not blame each
        other for the silence."""
        machines = self._world.machines.values()
        awake = [machine for machine in machines if not machine.paused]
        for machine in awake:
            machine.pause()
        for machine in machines:
            machine.clock.reboot(machine.clock.now_us() + skipped_ms * 1000)
            machine.clock.jump_wall(skipped_ms)
        self._skipped_s += skipped_ms / 1000
        for machine in awake:
            machine.resume()

    def _work(self, call: Callable[..., object], *args: object) -> None:
        """Close the connections whose clients are gone, and then let `call` run the nodes."""

        def work() -> None:
            try:
                self._advancing = True
                while self._gone:
                    node, connection = self._gone.popleft()
                    self.served[node].hang_up(connection)
                call(*args)
            finally:
                self._advancing = False

        self._refuse_nested()
        # An exception of a signal handler would leave a node in the middle of a change.
        uninterrupted(work)

    def _advance(self, until_us: int) -> None:
        with self._lock:
            passing_us = until_us - self._world.now_us
            if passing_us > 0:
                self._at_once = 0
            self._work(self._world.run_until, until_us)
        if self._tester is not None and self._tester is not threading.current_thread():
            _sleep(max(0, passing_us) / 1e6)
        failure = self._world.failure
        if failure is not None:
            raise RuntimeError(
                f"this is a bug in quoit: {failure.reason}. Please report it with the test and its seed, "
                f"{self.seed}"
            )


class Served:
    """Serves the clients of one node. It is the Host of their connections (see gateways.resp.gateway).

    pipes  connection -> its transport, for the clients of the node's present process
    """

    def __init__(self, machine: Machine) -> None:
        self.machine = machine
        self.gateway = _Gateway(machine, ids_after=(machine.id - 1) * 10**7)
        self.pipes: dict[Connection, Pipe] = {}

    @property
    def member(self) -> Member:
        """The running node. Raises ConnectionRefusedError if it does not run."""
        member = self.machine.member
        if member is None:
            raise ConnectionRefusedError(
                f"node {self.machine.id} is not running; restart({self.machine.id}) starts it"
            )
        return member

    @property
    def commands(self) -> Commands:
        """See Host."""
        return self.member.commands

    def kick(self) -> None:
        self.machine.post(_nothing)

    def crash(self, error: Exception) -> None:
        self.machine.world.broken(self.machine, error)

    def connect(self, pipe: Pipe) -> "Connection":
        """Open a connection. Raises ConnectionRefusedError if the node does not run."""
        connection = self.gateway.connect(self)
        connection.connection_made(pipe)
        self.pipes[connection] = pipe
        return connection

    def hang_up(self, connection: "Connection") -> None:
        """Close a connection whose client is gone."""
        if self.pipes.pop(connection, None) is not None:
            self.machine.post(connection.connection_lost, None)

    def flush(self) -> None:
        """Send the replies that the node's last turn has produced."""
        for connection in list(self.pipes):
            if connection.filled:
                connection.filled = False
                connection.flush()

    def died(self) -> None:
        """Close all connections, because the node's process has ended."""
        for pipe in self.pipes.values():
            pipe.close()
        self.pipes = {}
        self.gateway = _Gateway(self.machine, ids_after=self.gateway.next_id())


class Connection(RespConnection):
    """A connection to a simulated node.

    filled  whether the node's last turn produced replies, which wait for `flush`
    """

    __slots__ = ("filled",)

    def __init__(self, gateway: RespGateway, host: Served, client_id: int) -> None:
        super().__init__(gateway, host, client_id)
        self.filled = False

    def fill(self, ticket: int, reply: bytes) -> None:
        super().fill(ticket, reply)
        self.filled = True


class _Gateway(RespGateway):
    """The gateway of a node whose time is virtual."""

    forgets_receipts = False  # See `_Wires.turned`.

    def __init__(self, machine: Machine, ids_after: int) -> None:
        super().__init__(RespSettings(ids_after=ids_after))
        self._machine = machine
        self._told_us = 0

    def connect(self, host: Any, *, trusted: bool = False) -> Connection:
        return Connection(self, host, self.next_id())

    def wall_us(self) -> int:
        # The clock stands still between commands, but programs use TIME as a unique name.
        self._told_us = max(self._machine.clock.wall_ms() * 1000, self._told_us + 1)
        return self._told_us

    def status(self, teller: Teller) -> NodeStatus:
        """Return the status without the cache, whose age is measured in real time."""
        return teller.status()


class _Wires(Observer):
    """Connects the world to the clients: sends them the replies of each turn, and closes the connections of
    processes that have ended. Nobody checks the world, which would take more time than the nodes."""

    def __init__(self, served: dict[int, Served]) -> None:
        self.served = served

    def turned(self, machine: Machine) -> None:
        if machine.member is not None:
            for replica in machine.member.shards.replicas.values():
                replica.receipts.forgetting.keep_for_ever()
        self.served[machine.id].flush()

    def died(self, machine: Machine) -> None:
        self.served[machine.id].died()


def _sleep(seconds: float) -> None:
    """Wait in real time. Tests replace `time.sleep` with the `run` of their own cluster."""
    threading.Event().wait(seconds)


def _nothing() -> None:
    """Do nothing. Posting this gives the node a turn."""

"""A simulated machine: a node's process, its disk, its engine and its clock.

The process works like runtime/driver.py: it passes inputs to the node, runs one turn for everything that
arrived together, and carries out the turn's effects. Faults can pause, slow down, kill and restart it, or
cut the machine's power.
"""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

import msgspec

from quoit.base import limits
from quoit.base.errors import (
    BadRequest,
    DiskFault,
    DiskFull,
    Diverged,
    EngineDamaged,
    NotLeader,
    WorldFault,
)
from quoit.cluster.member import Member
from quoit.cluster.membership import Request
from quoit.cluster.state import ClusterState
from quoit.data.keys import physical_key
from quoit.data.record import decode_record
from quoit.node.config import NodeConfig
from quoit.node.inventory import applied_indexes
from quoit.node.node import Node, TurnEffects
from quoit.node.runner import POLL_US, Ending, Runner
from quoit.node.services.long_work import AWAY_US, STILL_WORKING
from quoit.sim.clock import NodeClock
from quoit.sim.connections import Connections
from quoit.sim.crash_points import CrashHere, CrashPoints, WatchedEngine, points_of
from quoit.sim.disk import SimDisk
from quoit.sim.engine import SimEngine
from quoit.sim.failure import CORRECTNESS
from quoit.sim.host import Host
from quoit.sim.meeting import recall, remember
from quoit.sim.options import stream
from quoit.sim.workload import Client
from quoit.storage.api import Recovery
from quoit.storage.buffered import BufferedEngine
from quoit.storage.identity import Identity, claim, seal, sealed_at
from quoit.storage.log import Log, Write
from quoit.wire.handshake import PROTOCOL, UNSEALED

__all__ = ["FLUSH_US", "NOT_JOINED", "TURN_US", "Machine", "cost_us"]

REMEMBER_US = 100_000
"""How often a node saves what it remembers of its peers' logs (see meeting.py)."""
FLUSH_US = 100_000
"""The longest time that a flush of the engine normally takes."""
TURN_US = 30
"""The delay between an input and the turn that processes it."""
NOT_JOINED = "it has not joined"
"""Why no process runs on a machine that may join the cluster later (see `Machine.retired`)."""
_START_AGAIN_US = 400_000
"""How long a process takes to restart after it replaced its engine."""
_BEAT_US = 50_000
"""How often a process says that it works on a long command."""
_INPUT_US = 5
"""About how long a node works on a command, a frame or a reply."""
_BYTES_PER_US = 1000
"""About how many bytes a node can send or write per microsecond."""
_LONG_US = 5_000
"""A turn that takes longer is counted as `long_turn`."""


def cost_us(inputs: int, effects: TurnEffects) -> int:
    """Estimate how long a turn takes on a real node, from the number of its inputs and the bytes it sends."""
    size = sum(len(payload) for _, payload in (*effects.frames, *effects.urgent))
    size += sum(len(reply) for _, _, reply in effects.replies)
    size += len(effects.write.data) if effects.write is not None else 0
    return _INPUT_US * (inputs + len(effects.replies)) + size // _BYTES_PER_US


class Machine:
    """One machine, and the process that runs on it.

    The process:
    life         the number of the present or last process, counted from 1; 0 if none was ever started
    member       the process's part of the cluster, and `node` its node; both are None while no process runs
    runner       passes inputs to the node, as in production
    connections  the connections between this process and its clients
    paused       the fault that paused the process, or ""; inputs wait in `inbox` meanwhile
    paused_us    since when
    works_until  when the process has finished its last turn; inputs wait in `backlog` until then
    work_factor  how many times longer a turn takes than on a real machine
    turn_us      the delay between an input and the next turn
    turns        the number of turns so far
    inputs       the number of inputs since the last turn
    _worked      how many commands the node had worked on after the last turn, as its counters say
    ending       whether an operator has asked the process to end
    retired      why no process may run on this machine any more, or ""

    The disk:
    writing      the log write that the disk is working on, or None
    noting       the log write whose second step (Log.note) is under way, or None
    noted_us     when that second step is finished
    hang_until   the disk completes no write before this time
    flush_us     the longest time that a flush of the engine takes
    directory    the id of the data directory; first_directory: that with which the machine began
    record       the copy of the cluster's record on the disk
    unsound      whether the disk was damaged and the damage is not durably repaired yet
    lied         whether the disk has lost data that it had reported as synced; peers may refuse the node then
    restored     whether the disk was emptied or replaced by an older copy; peers must refuse the node then

    The replicas:
    ahead        shard -> the highest applied index of earlier processes. After a crash, the engine may hold
                 newer data than its applied index says, up to this index (storage/buffered.py)
    committed    shard -> the last entry that its replica got to apply, even if the replica has ended since
    halves       the shards that it got by applying a split
    invited      shard -> the index of the entry that gave this node its newest replica of the shard, unless
                 the node has had that replica from the start, or has got a snapshot at index 0. A leader
                 sends one if it has applied nothing since a power cut
    """

    def __init__(self, world: Host, number: int, clock: NodeClock) -> None:
        self.world = world
        self.id = number
        self.clock = clock
        self.rng = stream(world.options.seed, f"machine/{number}")
        self.disk = SimDisk(stream(world.options.seed, f"disk/{number}"))
        self.disk.on_fault = world.hit
        self.unsound = False
        self.directory = self.first_directory = self.rng.randrange(1, 1 << 40)
        self.restored = False
        self.retired = ""
        self.record: ClusterState | None = None
        self.lied = False
        self.remember_us = 0
        self.crashes = CrashPoints(self._count_crash)
        self.disk.on_step = self.crashes.disk_step
        self.engine = SimEngine()
        self.buffered = BufferedEngine(self.engine, 0, 0)
        self.log: Log | None = None
        self.member: Member | None = None
        self.node: Node | None = None
        self.ahead: dict[int, int] = {}
        self.committed: dict[int, int] = {}
        self.invited: dict[int, int] = {}
        self.halves: set[int] = set()
        self.life = 0
        self.paused = ""
        self.paused_us = 0
        self.inbox: list[tuple[Callable[..., object], tuple[Any, ...]]] = []
        self.backlog: list[tuple[Callable[..., object], tuple[Any, ...]]] = []
        self.works_until = 0
        self.work_factor = world.options.work_factor
        self.inputs = 0
        self._worked = 0
        self.writing: Write | None = None
        self.turn_us = TURN_US
        self.turn_due = False
        self.turns = 0
        self.tick_due_us = -1
        self.disk_us = world.options.disk_us
        self.hang_until = 0
        self.flush_us = FLUSH_US
        self.noting: Write | None = None
        self.noted_us = 0
        self.connections = Connections(number)
        self.runner = Runner(self._failed)
        self.ending = False
        self.recovery: Recovery | None = None

    def value(self, db: int, key: bytes) -> bytes | None:
        """Read a string directly from the engine, without asking the node."""
        raw = self.buffered.get(physical_key(db, key))
        return decode_record(raw).payload if raw is not None else None

    # The process

    def start(self, config: NodeConfig) -> None:
        """Start a new process, unless one is running. If the start fails, `node` stays None."""
        if self.node is not None:
            return
        self.life += 1
        self.paused = ""
        self.inbox = []
        self.backlog = []
        self.works_until = 0
        self.writing = self.noting = None
        self.noted_us = 0
        self.connections = Connections(self.id)
        self.runner = Runner(self._failed)
        self.ending = False
        self.turn_due = False
        self.tick_due_us = -1
        self.clock.reboot(self.rng.randrange(1, 1 << 40))
        remembered = recall(self)
        if remembered.refused:
            self.world.note(self.id, "start_refused", reason=remembered.refused)
            return
        try:
            self.crashes.phase = "boot"
            config = msgspec.structs.replace(
                config, directory=self.directory, sealed=self._claim(config)
            )
            self.log, recovery = self._open_log()
            self.recovery = recovery
            self.buffered = WatchedEngine(self.engine, 2000, 4000)
            self.buffered.points = self.crashes
            member = Member(
                config, self.clock, self.rng, self.buffered, self.log, recovery, self._trace,
                remembered.marks, self.record, partial(self.world.observer.took, self), self.world.services,
            )  # fmt: skip
        except EngineDamaged as error:
            self._set_aside(str(error))
            return
        except (DiskFault, CrashHere) as error:
            self.world.note(self.id, "start_failed", error=str(error))
            if isinstance(error, CrashHere):
                self.disk.crash(torn=True)
            return
        except Exception as error:
            self.world.broken(self, error)
            return
        self.member = member
        self.node = member.node
        self.world.note(self.id, "start", life=self.life, damaged=recovery.damaged)
        self.world.started(self)
        self._schedule_tick()
        self._schedule_turn()

    def _claim(self, config: NodeConfig) -> int:
        """Claim the directory for this node, and return the protocol at which it is sealed."""
        identity = Identity(config.cluster_id, self.id, config.shards, config.replication_factor)
        claim(self.disk, identity, self.directory)
        if self.world.options.sealed:
            seal(self.disk, PROTOCOL)
        return sealed_at(self.disk)

    @property
    def sealed(self) -> int:
        """The protocol at which the running process is sealed (see meeting.Peer)."""
        return self.member.levels.sealed if self.member is not None else UNSEALED

    def follow(self, protocol: int) -> bool:
        """Seal the directory, because a peer is sealed at this protocol. Returns whether that worked."""
        if self.member is not None:
            self.member.levels.must_seal(protocol)
            self._run_guarded(self._seal)
        return self.member is not None and self.sealed >= protocol

    def _seal(self) -> None:
        """Seal the directory if the cluster's level needs it, as runtime/connections.py does."""
        if self.member is None:
            return
        levels = self.member.levels
        if levels.wanted > levels.sealed:
            with suppress(DiskFull):
                seal(self.disk, levels.wanted)
                levels.was_sealed(levels.wanted)
                self.world.saw("sealed")

    def _open_log(self) -> tuple[Log, Recovery]:
        size = self.world.options.segment_bytes or limits.LOG_SEGMENT_BYTES
        return Log.open(self.disk, size, None, applied_indexes(self.engine))

    def _trace(self, event: str, /, **facts: object) -> None:
        self.world.note(self.id, event, **facts)
        # Two events have the same name. If it has the fact `leader`, a node has learned who leads a shard.
        # Otherwise a replica has become leader.
        self.world.saw("leader_known" if event == "leader" and "leader" in facts else event)
        if event == "replica_begins":
            self.invited[int(str(facts["shard"]))] = int(str(facts["index"]))
        elif event == "half_begins":
            self.halves.add(int(str(facts["shard"])))
            self.world.observer.halved(self, int(str(facts["parent"])), int(str(facts["shard"])))
        if event == "snapshot_installed":
            if not facts["index"] and self.member is not None:
                # The event does not name its shard. A replica with an earlier snapshot replays nothing.
                for shard in self.member.incoming.installed:
                    self.invited.pop(shard, None)
            self.crashes.reach("snapshot installed")

    def _count_crash(self, point: str) -> None:
        self.world.hit("crash_point")
        self.world.saw(f"crash {point}")
        self.world.note(self.id, "crash_point", point=point)

    def replace_engine(self, engine: SimEngine) -> None:
        """Replace the engine. No process may be running."""
        self.engine = engine
        self.buffered = BufferedEngine(engine, 0, 0)
        self.ahead = {}

    def scrub(self) -> None:
        """Read the whole engine, as an operator might. This finds all damage in it."""
        if self.engine.damaged:
            self._set_aside("all was read")

    def _set_aside(self, reason: str) -> None:
        """Replace a damaged engine with an empty one and restart the process, as runtime/quarantine.py
        does."""
        self.world.saw("engine_set_aside")
        self.world.note(self.id, "engine_set_aside", reason=reason)
        self.stop(power=False, reason="engine damaged")
        self.replace_engine(SimEngine())
        self.world.after(_START_AGAIN_US, self.world.start, self.id)

    def count_up(self) -> None:
        """Add the node's counters to those of the run, and reset them."""
        if self.node is not None:
            for name, count in self.node.counters.items():
                self.world.saw(name, count)
                self.node.counters[name] = 0
        self._worked = 0

    def stop(self, *, power: bool, reason: str) -> None:
        """End the process at once. If `power`, the machine loses its power, and so all data that was not
        synced."""
        if self.node is None or self.member is None:
            return
        self.world.note(self.id, "stop", power=power, reason=reason)
        self.count_up()
        applied = {shard: one.state.applied_index for shard, one in self.node.replicas.items()}
        for shard, index in (self.committed | applied).items():
            self.ahead[shard] = max(self.ahead.get(shard, 0), index)
        if self.member.cluster.changed and self.rng.random() < 0.5:
            self.record = self.member.cluster.state
        self.member = self.node = None
        self._leave_disk(power=power)
        self.log = None
        self.engine = self.engine.after_crash(self.rng)
        self.buffered = BufferedEngine(self.engine, 0, 0)
        self.inbox = []
        self.paused = ""
        self.world.died(self, resets_connections=not power)
        self.connections.cut()

    def _leave_disk(self, *, power: bool) -> None:
        """Decide how much of the log write under way reached the disk, then crash the disk."""
        write, self.writing = self.writing, None
        noting, self.noting = self.noting, None
        chance = self.rng.random()
        if noting is not None and self.log is not None and chance < 0.66:
            with suppress(DiskFault, CrashHere):
                self.log.note(noting)
        if write is not None and self.log is not None:
            if chance < 0.66:
                # The write reached the file. In half of these cases its sync succeeded, too.
                if chance < 0.33:
                    self.disk.sync_error(times=1)
                self.disk.on_fault = _ignore_fault
                armed, self.crashes.armed = self.crashes.armed, []
                with suppress(DiskFault):
                    self.log.commit(write)
                    if chance < 0.16:
                        self.log.note(write)
                self.disk.on_fault = self.world.hit
                self.crashes.armed = armed
        if power and self.disk.is_lying:
            self.lied = self.unsound = True
        self.disk.clear_faults()
        if power:
            self.disk.crash(torn=self.rng.random() < 0.7)
        else:
            self.disk.kill()

    def retire(self, reason: str) -> None:
        """End the process, and let no other one start on this machine."""
        self.retired = reason
        self.stop(power=False, reason=reason)

    def end(self, grace_us: int, ended: Callable[[], None]) -> None:
        """Ask the process to shut down gracefully, as runtime/driver.py does, and call `ended` afterwards."""
        if self.node is not None and not self.ending:
            self.ending = True
            self._run_guarded(self.node.begin_stop)
            self._schedule_turn()
            ending = Ending(self.node, self.connections, self.world.now_us, grace_us)
            self.world.after(POLL_US, self._end_if_over, self.life, ending, ended)

    def _end_if_over(self, life: int, ending: Ending, ended: Callable[[], None]) -> None:
        """End the process if its shutdown is complete; otherwise ask again later."""
        if life != self.life or self.node is None:
            ended()
            return
        over = not self.paused and ending.is_over(self.world.now_us, turn_due=self.turn_due)
        if not over:
            self.world.after(POLL_US, self._end_if_over, life, ending, ended)
            return
        waiting = self.connections.served()
        if waiting and self.world.now_us < ending.end_us:
            reason = f"node {self.id} ended in order, and {len(waiting)} clients waited for answers"
            self.world.fail(CORRECTNESS, "END", reason)
        self.world.hit("end")
        self.stop(power=False, reason="it was asked to end")
        ended()

    def fail(self, reason: str) -> None:
        """End the process because it cannot go on, for example after a disk error."""
        self.stop(power=False, reason=reason)

    # Inputs

    def post(self, call: Callable[..., object], *args: Any) -> None:
        """Give the process an input: `call(*args)` passes it to the node, at once or when the process has
        time."""
        if self.node is None:
            return
        if self.paused:
            self.world.hit(self.paused)
            self.inbox.append((call, args))
            return
        if self.backlog or self.world.now_us < self.works_until:
            if not self.backlog:
                self._after_work(self._catch_up)
            self.backlog.append((call, args))
            return
        self.inputs += 1
        self._run_guarded(call, *args)
        self._schedule_turn()

    def _after_work(self, call: Callable[[int], None]) -> None:
        """Call `call` as soon as the process has finished its last turn."""
        self.world.after(max(0, self.works_until - self.world.now_us), call, self.life)

    def _catch_up(self, life: int) -> None:
        """Pass the node the inputs that arrived during its last turn."""
        if life != self.life or self.node is None:
            return
        backlog, self.backlog = self.backlog, []
        self.world.saw("backlog", len(backlog))
        if self.paused:
            self.inbox = backlog + self.inbox
            return
        for call, args in backlog:
            self.inputs += 1
            self._run_guarded(call, *args)
        self._schedule_turn()

    def frame(self, sender: int, payload: bytes) -> None:
        if self.node is not None:
            self.node.on_frame(sender, payload)

    @property
    def process(self) -> Node | None:
        """The running node, or None (see meeting.Peer)."""
        return self.node

    def peer(self, peer: int, connected: bool) -> None:
        """Tell the node that its connection to a peer was made or lost."""
        if self.node is not None:
            self.node.on_peer(peer, connected)
            remember(self)

    def busy(self, peer: int, busy: bool) -> None:
        """Tell the node whether its connection to a peer is too busy to accept more data."""
        if self.node is not None:
            self.node.on_busy(peer, busy)

    def drained(self, peer: int) -> None:
        """Tell the node that its busy connection to a peer has carried what waited for it."""
        if self.node is not None and peer in self.node.links.busy:
            self.world.observer.busy(self.id, peer, True)  # The count of replies begins anew.
            self.node.on_drained(peer)

    def client(self, client: Client, ticket: int) -> None:
        """Pass the node a client's request, unless the client has given up on it."""
        if self.node is None or client.ticket != ticket:
            return
        if self.connections.leaving:
            client.lost()
            return
        self.connections.heard(client)
        client.arrive(self.node, self.life)

    def hand_over(self) -> None:
        """Ask the node to transfer its leaderships to other nodes. It goes on running."""
        if self.node is not None:
            if self.node.serving:
                self.world.hit("transfer")
            self.node.begin_stop()
            self.node.shards.stopping = False

    def change_members(self, request: Request) -> None:
        """Ask the node to change the members of a shard. It may refuse."""
        if self.member is not None:
            with suppress(BadRequest, NotLeader):
                self.member.membership.begin(request)
                self.world.hit("members")

    def pause(self, kind: str = "pause") -> None:
        """Pause the process, as SIGSTOP does. Its clock runs on."""
        if self.node is not None:
            self.paused = kind
            self.paused_us = self.clock.now_us()
            self.world.note(self.id, "pause", kind=kind)

    def compute(self) -> None:
        """Let the process work on one long command. A thread says so, as runtime/beacon.py does."""
        self.pause("compute")
        self._say_working(self.life)

    def _say_working(self, life: int) -> None:
        if life == self.life and self.paused == "compute" and self.node is not None:
            for peer in self.node.links.connected:
                self.world.send(self.id, peer, STILL_WORKING, urgent=True)
            self.world.after(_BEAT_US, self._say_working, life)

    def resume(self) -> None:
        """Let a paused process go on. It gets all waiting inputs at once, either before or after its timer
        fires."""
        if self.node is None or not self.paused:
            return
        self.paused = ""
        self.world.note(self.id, "resume", waiting=len(self.inbox))
        inbox, self.inbox = self.inbox, []
        now_us = self.clock.now_us()
        if now_us - self.paused_us > AWAY_US and self.member is not None:
            long_work = self.member.long_work
            self._run_guarded(long_work.was_away, now_us - self.paused_us, now_us)
        tick_first = self.rng.random() < 0.5
        if tick_first:
            self._run_guarded(self._do_tick)
        for call, args in inbox:
            self._run_guarded(call, *args)
        if not tick_first:
            self._run_guarded(self._do_tick)
        self._schedule_turn()
        self._schedule_tick()

    def _run_guarded(self, call: Callable[..., object], *args: Any) -> None:
        if self.node is None:
            return
        self.world.true.step_us = self.world.options.clock_step_us
        try:
            self.runner.run(call, *args)
        except CrashHere as point:
            self._crash(str(point))
        finally:
            self.world.true.step_us = 0

    def _failed(self, error: Exception) -> None:
        """Handle an exception that the node raised: stop the process or fail the run."""
        if isinstance(error, Diverged):
            # No simulated fault may make replicas differ.
            self.world.fail(CORRECTNESS, "DIGEST", f"node {self.id}: {error}")
        elif isinstance(error, EngineDamaged):
            self._set_aside(str(error))
        elif isinstance(error, WorldFault):
            self.fail(str(error))
        else:
            self.world.broken(self, error)

    def _crash(self, point: str) -> None:
        """End the process at a crash point, sometimes together with the machine's power."""
        self.writing = None if self.crashes.phase else self.writing
        self.stop(power=self.rng.random() < 0.5, reason=point)

    # Turns

    def _schedule_turn(self) -> None:
        if not self.turn_due and self.node is not None:
            self.turn_due = True
            if self.turn_us > TURN_US:
                self.world.hit("slow")
            self.world.after(self.turn_us, self._turn_event, self.life)

    def _turn_event(self, life: int) -> None:
        if life != self.life or self.node is None:
            return
        if self.world.now_us < self.works_until:
            self._after_work(self._turn_event)
            return
        self.turn_due = False
        if self.paused:
            self.inbox.append((_nothing, ()))
            return
        self._run_guarded(self._turn)

    def _turn(self) -> None:
        node = self.node
        if node is None:
            return
        effects = node.end_turn()
        cost = self.work_factor * cost_us(self.inputs, effects) + self._commands_us(node)
        self.inputs = 0
        self.works_until = self.world.now_us + cost
        if cost > _LONG_US:
            self.world.saw("long_turn")
        if effects.write is not None:
            self._write(effects.write)
        world = self.world
        for peer, payload in effects.urgent:
            world.send(self.id, peer, payload, urgent=True)
        for peer, payload in effects.frames:
            world.send(self.id, peer, payload, urgent=False)
        for session, ticket, reply in effects.replies:
            session.sink.fill(ticket, reply)
        self.connections.answered()
        if effects.more:
            self._schedule_turn()
        self._schedule_tick()
        if effects.flush_engine:
            delay = self.rng.randrange(1_000, FLUSH_US)
            if self.flush_us > FLUSH_US:
                self.world.hit("slow_flush")
                delay = self.rng.randrange(self.flush_us // 10, self.flush_us)
            self.crashes.reach("flush begin")
            count = self.engine.begin_flush()
            world.after(delay, self._flushed, self.life, count, effects.flush_engine)
        self.turns += 1
        if self.turns % world.options.check_turns == 0:
            node.check()
        world.observer.turned(self)
        if self.member is not None and self.member.cluster.removed:
            self.retire("it was removed")

    def _commands_us(self, node: Node) -> int:
        """How long the node has worked on commands since the last call."""
        each_us = self.world.options.command_us
        if not each_us:
            return 0
        counters = node.counters
        before = self._worked
        worked = counters["forwards"] + counters["forwards_received"] + counters["batch_commands"]
        self._worked = worked
        return each_us * max(0, worked - before)

    def _write(self, write: Write) -> None:
        self.writing = write
        if self.disk_us > self.world.options.disk_us:
            self.world.hit("slow_disk")
        delay = 50 + int(self.rng.expovariate(1.0) * self.disk_us)
        # The log thread begins a write only after it has finished the second step of the previous one.
        busy = max(0, self.noted_us - self.world.now_us)
        self.world.after(busy + delay, self._written, self.life, write)

    def _written(self, life: int, write: Write) -> None:
        if life != self.life or self.writing is not write or self.log is None:
            return
        if self.world.now_us < self.hang_until:
            self.world.hit("hang_disk")
            self.world.after(10_000, self._written, life, write)
            return
        self.writing = None
        if not self._use_log(write, "commit", self.log.commit):
            return
        # As in runtime/log_thread.py, the node does not wait for the second step.
        delay = 1 + int(self.rng.expovariate(1.0) * self.disk_us / 4)
        self.noting = write
        self.noted_us = self.world.now_us + delay
        self.world.after(delay, self._note, life, write)
        self.world.observer.synced(self, write)
        self.post(self._persisted, write)

    def _note(self, life: int, write: Write) -> None:
        if life == self.life and self.noting is write and self.log is not None:
            self.noting = None
            noted = self._use_log(write, "note", self.log.note)
            # A node with an empty directory, or an older one, looks sound until the others refuse it.
            if noted and self.unsound and not self.restored:
                self.unsound = not self._is_repaired()

    def _use_log(self, write: Write, phase: str, step: Callable[[Write], None]) -> bool:
        """Do one of the two steps of a log write. Return False if the process ended during the step."""
        failing = self.disk.sync_errors
        crashes = self.crashes
        committing = phase == "commit"
        try:
            for point in points_of(write, "before") if committing else ():
                crashes.reach(point)
            crashes.phase = phase
            step(write)
            for point in [*points_of(write, "after"), "persisted"] if committing else ():
                crashes.reach(point)
        except DiskFault as error:
            # After a failed sync nobody knows what is on the disk. The node must neither repeat the sync nor
            # acknowledge anything that this write contains.
            self.fail(f"log write: {error}")
            return False
        except CrashHere as point:
            self._crash(str(point))
            return False
        finally:
            crashes.phase = ""
        if failing and self.disk.sync_errors < failing:
            self.world.fail(CORRECTNESS, "FAILSTOP", f"node {self.id} went on after a failed sync")
        return True

    def _is_repaired(self) -> bool:
        """Whether the log durably says that all replicas are complete and undamaged, and the engine is
        undamaged."""
        node, log = self.node, self.log
        if node is None or log is None or self.engine.damaged:
            return False
        for shard, replica in node.replicas.items():
            known = log.remembered(shard)
            core = replica.core
            if core.damaged or core.incomplete or known is None or known.damaged:
                return False
        return True

    def _persisted(self, write: Write) -> None:
        if self.node is not None:
            self.node.on_persisted(write)

    def _flushed(self, life: int, count: int, token: int) -> None:
        if life == self.life and self.node is not None:
            self.engine.end_flush(count)
            self._run_guarded(self.crashes.reach, "flush end")
            self.post(self._on_flushed, token)

    def _on_flushed(self, token: int) -> None:
        if self.node is not None:
            self.node.on_engine_flushed(token)

    def _do_tick(self) -> None:
        if self.node is not None:
            self.node.tick()
            self._seal()
            if self.world.now_us >= self.remember_us:
                self.remember_us = self.world.now_us + REMEMBER_US
                remember(self)

    def _schedule_tick(self) -> None:
        """Schedule the next tick for the time at which the node wants it."""
        node = self.node
        if node is None:
            return
        earliest = max(self.world.now_us + 1, self.works_until)
        due = max(self.clock.true_at(node.next_tick_us), earliest)
        if self.tick_due_us < self.world.now_us or due < self.tick_due_us:
            self.tick_due_us = due
            self.world.after(due - self.world.now_us, self._tick_event, self.life, due)

    def _tick_event(self, life: int, due_us: int) -> None:
        if life != self.life or self.node is None or due_us != self.tick_due_us:
            return
        self.tick_due_us = -1
        if self.paused:
            return
        if self.world.now_us >= self.works_until:
            self.post(self._do_tick)
        self._schedule_tick()


def _nothing() -> None:
    """Stands in the inbox for a turn that was due while the process was paused."""


def _ignore_fault(kind: str) -> None:
    """Do not count the sync error that `_leave_disk` provokes as a fault."""

"""A whole node as one value machine: clients' commands, peers' frames, finished log writes and ticks
go in; frames, one log write, replies and wishes come out of `end_turn`.

It runs unchanged in production (runtime/driver.py) and in the simulator (sim/machine.py). It knows
no clock, socket, thread or file beyond the seams it is given, and it must be entered from one
thread only.

A node consists of four parts, each of which knows only those before it: links to the peers, the disk, the
shards' replicas, and clients' commands. Everything else is a service (service.py).
"""

from collections.abc import Callable, Sequence
from operator import attrgetter

import msgspec

from quoit.base import limits
from quoit.base.check import invariant
from quoit.base.seams import Clock, Rng, Trace
from quoit.node.config import NodeConfig
from quoit.node.disk import Disk
from quoit.node.dispatcher import Dispatcher
from quoit.node.frames import CoreMessage, decode_frame
from quoit.node.links import Links
from quoit.node.rollback_guard import RollbackGuard, Standing
from quoit.node.service import Service
from quoit.node.services.shared_beats import SharedBeats
from quoit.node.session import Session
from quoit.node.shards import Shards
from quoit.placement.shard_map import ShardRange
from quoit.quorum.agreement import EMPTY, Entry, Ready
from quoit.quorum.silence import NEVER_US
from quoit.shard.replica import Replica
from quoit.storage.api import Engine, Group, Recovery, ShardUpdate
from quoit.storage.log import Log, Write
from quoit.storage.peer_marks import PeerMark

__all__ = ["Node", "Observer", "TurnEffects"]

_ROUNDS_MAX = 64
_SCAN_US = 1_000_000
"""How often to look for deadlines at least."""
_REST_AFTER_US = 1_000_000
"""A node rests if it has had nothing to do but heartbeats for so long."""
_RESTING_TICK_US = 500_000
"""Most services of a resting node get a tick only after so long. Code that runs seldom is not in the
processor's caches, so it is expensive even to find out that there is nothing to do."""
_ENTRY_HEAD_BYTES = 64
"""What the log needs for an entry besides its data, at most."""
_IN_A_HURRY = attrgetter("in_a_hurry")

Observer = Callable[[Replica, Ready], None]
"""The simulator sees each Ready before the node carries it out."""


class TurnEffects(msgspec.Struct):
    """What the runtime must do after a turn, in any order."""

    frames: list[tuple[int, bytes]]
    """(peer, payload): send in this order."""
    urgent: list[tuple[int, bytes]]
    """(peer, payload): elections and heartbeats; may overtake `frames`."""
    write: Write | None
    """Make it durable on the log thread, then call `on_persisted(write)`. Never two at a time."""
    replies: list[tuple[Session, int, bytes]]
    """(session, ticket, reply)."""
    flush_engine: int
    """If not 0: call `engine.flush()` off the loop, then `on_engine_flushed(flush_engine)`."""
    more: bool = False
    """There was too much to do for one turn. Run another one soon, after what has arrived meanwhile."""


class Node:
    """One node. See the module's docstring.

    links      to the peers, and what there is to say to them
    disk       the log and the engine, and what waits for them
    shards     this node's replicas
    commands   what clients want
    beats      lets idle shards fall silent. It is a service, but keeps time together with the cores
    counters   totals since the start, for people
    replicas, serving, due, beating  those of `shards`
    waiting    the replicas where something may have to end because time passes
    timed      the replicas whose cores have a deadline. Those of silent shards have none
    deadline_us  no core has a deadline before this time
    next_tick_us  when the node needs its next tick; each turn may change it
    left_out   for how many ticks in a row the services that may rest were left out
    _worked_us  when the node last did more than heartbeats
    _wakeful   the services that get each tick of the present rest; None if the node does not rest
    _all_ticked_us  when all services last got a tick
    _sleeps    whether the node rests and all its services may. Then ticks and heartbeats come less often
    _hurrying  the services that can be in a hurry
    _batched_max  when `batch_commands` among the counters has reached this, the turn runs no more commands
    """

    def __init__(
        self,
        config: NodeConfig,
        clock: Clock,
        rng: Rng,
        engine: Engine,
        log: Log,
        recovery: Recovery,
        trace: Trace,
        peer_marks: dict[int, PeerMark] | None = None,
        observer: Observer | None = None,
        recorded: Sequence[ShardRange] = (),
    ) -> None:
        """`recorded` are the shards of the cluster's record, as this node knew it last."""
        self.config = config
        self.clock = clock
        self.trace = trace
        self.counters: dict[str, int] = dict.fromkeys(
            (
                "commands", "reads_local", "reads_indexed", "batches", "batch_commands", "forwards",
                "forwards_received", "refused", "unknown_outcomes", "elections_won", "log_writes",
                "log_entries", "log_bytes", "snapshots_sent", "snapshots_installed", "flushes",
                "snapshot_chunks", "snapshot_bytes", "snapshots_damaged",
                "frames_received", "busy", "digests_compared", "digests_differ", "transactions",
                "transactions_retried", "transactions_asked", "clients_evicted",
                "writes_repeated", "writes_recognized", "reads_old",
            ),
            0,
        )  # fmt: skip
        # Unique among all lives of this process: requests and transfers are numbered from here.
        first_id = rng.randrange(1, 1 << 48)
        own = Standing(config.directory, first_id, recovery.sequence)
        self.links = Links(RollbackGuard(own, peer_marks or {}), config.node_id)
        self.disk = Disk(config, clock, self.links, log, engine, self.counters)
        self.shards = Shards(config, clock, rng, trace, self.links, self.disk, self.counters)
        self.commands = Dispatcher(
            config, clock, rng, self.links, self.shards, self.counters, first_id
        )
        self.shards.open(recovery, self.commands, recorded)
        self.beats = SharedBeats(config, self.links, self.shards, first_id)
        self.replicas = self.shards.replicas
        self.serving = self.shards.serving
        self.due = self.shards.due
        self.beating = self.shards.beating
        self.waiting: dict[Replica, None] = {}
        self.timed: dict[Replica, None] = {}
        self.deadline_us = 0
        self.next_tick_us = self._ticked_us = clock.now_us()
        self._ticked = True
        self._hurries = False
        self.left_out = 0
        self._worked_us = self._all_ticked_us = self._ticked_us
        self._sleeps = False
        self._wakeful: list[Service] | None = None
        self._batched_max = 0
        self._observer = observer
        self._services: list[Service] = []
        self._hurrying: list[Service] = []
        self._addresses: dict[int, Service] = {}
        self.plug_in([self.beats])

    def plug_in(self, services: Sequence[Service]) -> None:
        """Give the node its services. They hear of everything in this order."""
        for service in services:
            self._services.append(service)
            self._wakeful = None
            if type(service).in_a_hurry is not Service.in_a_hurry:
                self._hurrying.append(service)
            if service.number:
                invariant(service.number not in self._addresses, "services have different numbers")
                self._addresses[service.number] = service

    @property
    def pending(self) -> int:
        """Commands that were accepted and are not answered."""
        return self.commands.pending

    # Peers

    def on_peer(self, peer: int, connected: bool) -> None:
        """The connection on which this node sends to `peer` was made or lost. Raises DiskFault."""
        if connected:
            self.disk.log.heard()
        now = self._worked_us = self.clock.now_us()
        self.links.connection(peer, connected, now)
        if connected:
            for replica in self.replicas.values():
                replica.core.reconnected(peer)
        else:
            self.commands.lost(peer)
        for service in self._services:
            service.connection(peer, connected, now)

    def on_busy(self, peer: int, busy: bool) -> None:
        """The connection on which this node sends to `peer` takes nothing more, or takes data again."""
        if busy:
            self.links.busy.add(peer)
        else:
            self.links.busy.discard(peer)
            for service in self._services:
                service.drained(peer)

    def on_drained(self, peer: int) -> None:
        """That connection has taken what waited for it, but newer frames keep it busy."""
        self.links.drained(peer)
        for service in self._services:
            service.drained(peer)

    def on_frame(self, peer: int, payload: bytes) -> None:
        """A frame from `peer`. PeerFault when it cannot be read."""
        frame = decode_frame(payload)
        now = self.clock.now_us()
        self.counters["frames_received"] += 1
        self.links.history_clock.saw(frame.moment)
        self.links.heard(peer, frame.synced, now)
        replicas = self.replicas
        for shard, message in frame.core:
            replica = replicas.get(shard)
            if replica is None:
                continue
            if self._takes(message):
                replica.core.step(peer, message, now)
            else:
                replica.core.lacks_room_for(message, now)
        if frame.forwards or frame.replies or frame.refused:
            self.commands.received(peer, frame, now)
        if frame.services:
            self._deliver(peer, frame.services, now)

    def _takes(self, message: CoreMessage) -> bool:
        """Whether the disk has room for the entries in `message`."""
        entries: Sequence[Entry] = getattr(message, "entries", ())
        if not entries:
            return True
        size = sum(len(entry.data) + _ENTRY_HEAD_BYTES for entry in entries)
        return self.disk.space.takes(size, elects=entries[-1].kind == EMPTY)

    def _deliver(self, peer: int, letters: list[tuple[int, bytes]], now: int) -> None:
        for number, letter in letters:
            service = self._addresses.get(number)
            if service is None:
                self.trace("unknown_service", peer=peer, number=number)
            else:
                service.received(peer, letter, now)
                # A merge, for example, pauses a shard until the service ticks.
                self._hurries = self._hurries or service.in_a_hurry

    # The log and the engine

    def on_persisted(self, write: Write) -> None:
        """The log write is durable."""
        self.disk.persisted(write)

    def on_engine_flushed(self, number: int) -> None:
        """The engine's flush that `end_turn` asked for is done."""
        self.disk.flushed(number, self.replicas)

    def on_flush_lacks_room(self) -> None:
        """That flush has found the disk full, and will be tried again."""
        self.disk.compaction.lacks_room = True

    # Time

    def tick(self) -> None:
        """Time passed."""
        now = self.clock.now_us()
        if now < self.next_tick_us:
            return
        self._ticked_us = now
        self._ticked = True
        if now >= self.deadline_us:
            self._tick_cores(now)
        waiting, self.waiting = self.waiting, {}
        for replica in waiting:
            if self._is_here(replica):
                replica.expire_batches(now)
                replica.wake()
        self.commands.tick(now)
        self.links.tick(now)
        self._tick_services(now)
        self._plan_tick()

    def _tick_services(self, now: int) -> None:
        config = self.config
        if self._hurries or self.due or self.commands.pending or self.disk.write is not None:
            self._worked_us = now
        rests = now - self._worked_us >= _REST_AFTER_US and config.idle_tick_us > config.tick_us
        if rests and self._wakeful is not None and now - self._all_ticked_us < _RESTING_TICK_US:
            self.left_out += 1
            services = self._wakeful
        else:
            self.left_out = 0
            self._all_ticked_us = now
            services = self._services
        for service in services:
            service.tick(now)
        self._hurries = any(map(_IN_A_HURRY, self._hurrying))
        if not self.left_out:
            self._wakeful, self._sleeps = None, False
            if rests:
                self._wakeful = [one for one in services if one.gets_each_tick or not one.may_rest]
                self._sleeps = all(one.gets_each_tick for one in self._wakeful)

    def _plan_tick(self) -> None:
        """Decide when the node needs its next tick."""
        config, commands = self.config, self.commands
        self.next_tick_us = self._ticked_us + config.tick_us
        # Each turn moves a part of the engine's buffer before a flush, and a new shard may wait for that.
        settles = self.disk.compaction.settling
        if not (self._hurries or settles or commands.parked or commands.repeats):
            pause_us = config.longest_tick_us if self._sleeps else config.idle_tick_us
            latest_us = self._ticked_us + pause_us
            if self.deadline_us < latest_us:
                latest_us = self.deadline_us
            if latest_us > self.next_tick_us:
                self.next_tick_us = latest_us

    def _tick_cores(self, now: int) -> None:
        beats = self.beats
        sleeps = self._sleeps and now - self._worked_us >= _REST_AFTER_US
        period_us = self.config.sleeping_heartbeat_us if sleeps else self.config.heartbeat_us
        beat_us = (now // period_us + 1) * period_us
        earliest_us = min(now + _SCAN_US, beats.keep_time(now, beat_us))
        for replica in [*self.timed, *(one for one in self.due if one not in self.timed)]:
            core = replica.core
            deadline_us = core.next_deadline_us()
            if deadline_us == NEVER_US or not self._is_here(replica):
                self.timed.pop(replica, None)
                continue
            if now >= deadline_us:
                if beats.followers and beats.silences(replica, now):
                    continue
                core.tick(now)
                if sleeps:
                    core.beat_at(beat_us)
                deadline_us = core.next_deadline_us()
            if deadline_us < earliest_us:
                earliest_us = deadline_us
        self.deadline_us = earliest_us

    def begin_stop(self) -> None:
        """Hand over every leadership that can be handed over."""
        self.shards.stopping = True
        self.shards.hand_over(self.clock.now_us())

    # The turn

    def end_turn(self) -> TurnEffects:
        """Let everything that came in take effect; what the runtime must do now."""
        commands = self.commands
        commands.scripts.spent_us = 0
        self._batched_max = self.counters["batch_commands"] + limits.TURN_COMMANDS_MAX
        if not (self._ticked or self._has_news()):
            flush = self.disk.next_flush(self.replicas)
            self._plan_tick()
            return TurnEffects([], [], None, [], flush)
        self._ticked = False
        now = self.clock.now_us()
        more = commands.receiver.next_turn()
        more = (bool(commands.parked) and commands.parking.release(now)) or more
        if self.due or self.links.to_self or self.shards.have_changed or not self.left_out:
            for _ in range(_ROUNDS_MAX):
                self._round(now)
                if not self._has_more():
                    break
        if self.beating:
            self._send_beats()
        write = self.disk.next_write()
        frames, urgent = self.links.drain()
        replies, commands.replies = commands.replies, []
        more = more or bool(self.due)
        more = more or (bool(commands.parked) and (commands.parking.wants_turn or self._must_end()))
        flush = self.disk.next_flush(self.replicas)
        # The heartbeats go out now. What comes in before the next turn has time of its own, or it might never
        # get any beside many long commands.
        commands.scripts.spent_us = 0
        self._plan_tick()
        return TurnEffects(frames, urgent, write, replies, flush, more)

    def _send_beats(self) -> None:
        """Send the heartbeats and the answers to heartbeats of replicas that have nothing else to do."""
        outgoing, frames, replicas = self.links.outgoing, self.links.frames, self.replicas
        for replica in self.beating:
            core, shard = replica.core, replica.id
            # A replica that got other work has sent them already.
            if core.only_beats and replicas.get(shard) is replica:
                messages = core.take_beats()
                if self._observer is not None:
                    ready = Ready(None, [], None, messages, [], [], [], [], [])
                    self._observer(replica, ready)
                for peer, message in messages:
                    (frames.get(peer) or outgoing(peer)).core.append((shard, message))
        self.beating.clear()

    def _must_end(self) -> bool:
        """Whether this turn has run so many commands, or scripts for so long, that heartbeats should go
        first."""
        is_long = self.counters["batch_commands"] >= self._batched_max
        return is_long or self.commands.scripts.must_pause()

    def _round(self, now: int) -> None:
        """Let every replica that has work do the next part of it."""
        links = self.links
        if links.to_self:
            letters, links.to_self = links.to_self, []
            self._deliver(links.own, letters, now)
        replicas = self.replicas
        worked = [replica for replica in self.due if replicas.get(replica.id) is replica]
        self.due.clear()
        if worked:
            self._worked_us = now
        groups: list[Group] = []
        progressed: list[Replica] = []
        for replica in worked:
            if replica.core.has_ready:
                ready = replica.core.ready()
                if ready is not None:
                    self._take(replica, ready, groups)
                    progressed.append(replica)
            elif replica.held:
                replica.apply_held(groups)
                progressed.append(replica)
        if groups:
            self.disk.engine.write(groups)
        for replica in progressed:
            replica.complete()
        for shard in self.shards.changed(worked, now):
            for service in self._services:
                service.replica_changed(shard, now)
        self.commands.update_fast_path()
        missed: list[Replica] = []
        for replica in worked:
            if replicas.get(replica.id) is replica and not self._run(replica, now):
                missed.append(replica)
        if missed:
            # The turn has no time left for them, so the next turn begins with them.
            others = dict(self.due)
            self.due.clear()
            self.due.update(dict.fromkeys(missed) | others)

    def _is_here(self, replica: Replica) -> bool:
        """Whether the replica was not removed."""
        return self.replicas.get(replica.id) is replica

    def _run(self, replica: Replica, now: int) -> bool:
        """Run the replica's commands, if it serves, and note what is left to do. False if there was no time
        for them."""
        core = replica.core
        must_wait = False
        if core.silent is not None:
            core.speak(now)
        if replica.was_serving and replica.can_run():
            must_wait = self._must_end()
            if not must_wait:
                replica.run(now)
            if replica.can_run():
                replica.wake()
        if core.has_ready:
            replica.wake()
        deadline_us = core.next_deadline_us()
        if deadline_us != NEVER_US:
            self.timed[replica] = None
            if deadline_us < self.deadline_us:
                self.deadline_us = deadline_us
        if replica.is_waiting():
            self.waiting[replica] = None
        return not must_wait

    def _has_news(self) -> bool:
        """Whether something has come in that cannot wait for the next tick."""
        links, commands = self.links, self.commands
        if links.frames or links.overtaking or commands.replies or commands.parked:
            return True
        if commands.receiver.arrived or self.disk.is_withheld:
            return True
        return bool(self.disk.updates or self.due or self.beating or links.to_self)

    def _has_more(self) -> bool:
        """Whether another round would do anything."""
        if self.links.to_self:
            return True
        if self.due and self._must_end():
            return any(replica.core.has_ready for replica in self.due)
        return bool(self.due)

    def _take(self, replica: Replica, ready: Ready, groups: list[Group]) -> None:
        """Carry out what the replica's core asks for. The engine's changes are added to `groups`."""
        if self._observer is not None:
            self._observer(replica, ready)
        shard = replica.id
        outgoing = self.links.outgoing
        learners = replica.core.members.learners
        for peer, message in ready.messages:
            outgoing(peer).core.append((shard, message))
            if learners and peer in learners:
                self.shards.count_learner_bytes(shard, peer, message)
        self.disk.take(replica, ready)
        if replica.damaged:
            self.shards.doubt_splits(replica, ready.entries)
            if not replica.core.damaged:
                replica.damaged = False
                self.disk.append(ShardUpdate(shard, None, [], None, None, healed=True))
        replica.apply_ready(ready, groups)
        replica.needs_snapshot += ready.snapshot_wanted

    def check(self) -> None:
        """Assert every invariant; the simulator calls this all the time."""
        for replica in self.replicas.values():
            replica.core.check()
            core = replica.core
            has_work = core.has_ready or (replica.was_serving and replica.can_run())
            invariant(
                replica in self.due or not has_work or (core.only_beats and replica in self.beating),
                "work is not forgotten", shard=replica.id,
            )  # fmt: skip
            known_us = self.deadline_us if replica in self.timed else NEVER_US
            invariant(
                replica in self.due or known_us <= core.next_deadline_us(),
                "no deadline is forgotten", shard=replica.id,
            )  # fmt: skip
            invariant(
                replica in self.due or core.silent is None or core.is_done,
                "a leader with work is not silent", shard=replica.id,
            )  # fmt: skip
        for replica in self.serving.values():
            replica.locks.check()

"""Carries out the steps of a scenario at their times.

Each action of a scenario file is a method `_do_ACTION(step)`. actions.py lists the actions and their
arguments.
"""

from collections.abc import Callable, Sequence
from typing import Any

from quoit.cluster.changes import BeginMerge, BeginSplit, Change, SetState
from quoit.cluster.membership import Request
from quoit.sim.clock import PPM
from quoit.sim.faults.damage import Backup, back_up, restore
from quoit.sim.faults.operators import change_members, change_record
from quoit.sim.history import DEL, GET, INCR, SET
from quoit.sim.machine import FLUSH_US, TURN_US, Machine
from quoit.sim.nemesis import Nemesis
from quoit.sim.network import Link
from quoit.sim.options import stream
from quoit.sim.pipelines import Extender, Rewriter
from quoit.sim.workload import Probe
from quoit.sim.world import World

__all__ = ["Step", "Story"]

Step = dict[str, Any]


def _us(seconds: float) -> int:
    return round(seconds * 1e6)


_LOOK_AGAIN_US = 200_000


class Story:
    """A scenario's steps, and what the conditions in expectations.py need to know about them.

    roles      role, for example "leader" -> node. The first step assigns the roles, and they never change
    first_us   when the first step happened
    healed_us  when the last `heal` step happened; 0 if none did
    terms      shard -> its greatest term at the time of the first step
    led        the shards that the node with the role "leader" led at that time
    cuts       the links that are cut, as (sender, receiver)
    probes     the number of `read` and `write` steps so far
    copies     node -> the newest backup of its directory
    """

    def __init__(self, world: World, steps: list[Step]) -> None:
        self.world = world
        self.steps = steps
        self.nemesis = Nemesis(world)
        self.rng = stream(world.options.seed, "story")
        self.roles: dict[str, int] = {}
        self.first_us = 0
        self.healed_us = 0
        self.terms: dict[int, int] = {}
        self.led: list[int] = []
        self.cuts: list[tuple[int, int]] = []
        self.probes = 0
        self.copies: dict[int, Backup | None] = {}

    def plan(self) -> None:
        """Schedule all steps."""
        for step in self.steps:
            action = getattr(self, "_do_" + step["do"].replace("-", "_"))
            self.world.after(_us(step["at"]), self._run_step, action, step)

    def _run_step(self, action: Callable[[Step], None], step: Step) -> None:
        if not self.first_us:
            self._assign_roles()
        if step["do"] != "fault":
            self.world.note(0, "step", **step)
            self.world.hit(step["do"])
        action(step)

    def _assign_roles(self) -> None:
        world = self.world
        self.first_us = world.now_us
        leader = next(
            (
                machine.id
                for machine in world.machines.values()
                if machine.node is not None and 0 in machine.node.serving
            ),
            1,
        )
        others = [number for number in world.machines if number != leader]
        self.roles = {"leader": leader}
        self.roles.update({f"follower-{at}": node for at, node in enumerate(others, 1)})
        self.terms = {shard: self.term(shard) for shard in range(world.options.shards)}
        node = world.machines[leader].node
        self.led = sorted(node.serving) if node is not None else []

    def term(self, shard: int) -> int:
        """The greatest term that any running replica knows."""
        return max(
            (
                machine.node.replicas[shard].core.term
                for machine in self.world.machines.values()
                if machine.node is not None and shard in machine.node.replicas
            ),
            default=0,
        )

    def _node(self, name: object) -> int:
        return self.roles[name] if isinstance(name, str) else int(str(name))

    def _machine(self, step: Step) -> Machine:
        return self.world.machines[self._node(step["node"])]

    # The network

    def _cut(self, pairs: list[tuple[int, int]]) -> None:
        for sender, receiver in pairs:
            self.world.network.cut(sender, receiver)
        self.cuts += pairs

    def _both_ways(self, left: list[int], right: list[int]) -> None:
        self._cut([(a, b) for a in left for b in right] + [(b, a) for a in left for b in right])

    def _do_cut(self, step: Step) -> None:
        self._both_ways([self._node(step["a"])], [self._node(step["b"])])

    def _do_oneway(self, step: Step) -> None:
        self._cut([(self._node(step["from"]), self._node(step["to"]))])

    def _do_deaf(self, step: Step) -> None:
        node = self._node(step["node"])
        self._cut([(other, node) for other in self.world.machines if other != node])

    def _do_isolate(self, step: Step) -> None:
        node = self._node(step["node"])
        self._both_ways([node], [other for other in self.world.machines if other != node])

    def _do_split(self, step: Step) -> None:
        sides = [[self._node(node) for node in side] for side in step["sides"]]
        for at, side in enumerate(sides):
            for other in sides[at + 1 :]:
                self._both_ways(side, other)

    def _do_split_every(self, step: Step) -> None:
        nodes = list(self.world.machines)
        alone = nodes[int(self.world.now_us / 1e6 / step["seconds"]) % len(nodes)]
        self._do_isolate({"node": alone})
        self.world.after(_us(step["length"]), self._do_heal, step)
        if self.world.now_us + step["seconds"] * 1e6 < self.world.options.safety_us:
            self.world.after(_us(step["seconds"]), self._do_split_every, step)

    def _do_heal(self, step: Step) -> None:
        self.healed_us = self.world.now_us
        cuts, self.cuts = self.cuts, []
        for sender, receiver in cuts:
            if (sender, receiver) == (
                self._node(step.get("from", sender)),
                self._node(step.get("to", receiver)),
            ):
                self.world.network.mend(sender, receiver)
            else:
                self.cuts.append((sender, receiver))

    def _do_delay(self, step: Step) -> None:
        """Delay all frames to the node, but not those that it sends."""
        node = self._node(step["to"])
        for link in self.world.network.links.values():
            if link.receiver == node:
                link.delay_us = _us(step["seconds"])

    def _set_links(self, step: Step, field: str, value: float | int, links: list[Link]) -> None:
        for link in links:
            setattr(link, field, value)

        def end() -> None:
            for link in links:
                setattr(link, field, 0)

        self.world.after(_us(step["seconds"]), end)

    def _all_links(self) -> list[Link]:
        return list(self.world.network.links.values())

    def _links_from(self, step: Step) -> list[Link]:
        """The links from the step's node to another node, or to all others."""
        sender = self._node(step["from"])
        receivers = [self._node(step["to"])] if "to" in step else list(self.world.machines)
        links = self.world.network.links
        return [links[sender, receiver] for receiver in receivers if receiver != sender]

    def _do_loss(self, step: Step) -> None:
        self._set_links(step, "loss", step["share"], self._all_links())

    def _do_duplicate(self, step: Step) -> None:
        self._set_links(step, "repeat", step["share"], self._all_links())

    def _do_reorder(self, step: Step) -> None:
        self._set_links(step, "reorder", step["share"], self._all_links())

    def _do_slow_link(self, step: Step) -> None:
        self._set_links(step, "bytes_per_s", step["bytes_per_s"], self._links_from(step))

    def _do_small_frames(self, step: Step) -> None:
        self._set_links(step, "bytes_max", step["bytes_max"], self._links_from(step))

    def _do_reset(self, step: Step) -> None:
        node = self._node(step["node"])
        for link in self._all_links():
            if node in (link.sender, link.receiver):
                self.world.network.reset(link)

    def _do_drop_replies(self, step: Step) -> None:
        workload = self.world.workload
        workload.drop_replies = step["share"]

        def end() -> None:
            workload.drop_replies = 0.0

        self.world.after(_us(step["seconds"]), end)

    # Processes

    def _do_kill(self, step: Step) -> None:
        machine = self._machine(step)
        if step.get("flushed"):
            # The engine also flushes by itself, and the node has not heard of it.
            machine.engine.flush()
        machine.stop(power=step.get("power", False), reason="scenario")
        self.world.after(_us(step["restart"]), self.world.start, machine.id)

    def _do_power_cut_all(self, step: Step) -> None:
        for machine in self.world.machines.values():
            machine.stop(power=True, reason="scenario")
        for number, delay in enumerate(step["restart"], 1):
            self.world.after(1_000 + _us(delay), self.world.start, number)

    def _do_drain(self, step: Step) -> None:
        machine = self._machine(step)
        machine.post(machine.hand_over)

    def _do_pause(self, step: Step) -> None:
        machine = self._machine(step)
        machine.pause()
        self.world.after(_us(step["seconds"]), machine.resume)

    def _do_compute(self, step: Step) -> None:
        machine = self._machine(step)
        machine.compute()
        self.world.after(_us(step["seconds"]), machine.resume)

    def _do_slow(self, step: Step) -> None:
        machine = self._machine(step)
        machine.turn_us = _us(step["turn"])

        def end() -> None:
            machine.turn_us = TURN_US

        self.world.after(_us(step["seconds"]), end)

    # Disks and clocks

    def _do_sync_error(self, step: Step) -> None:
        machine = self._machine(step)
        machine.disk.sync_error(times=1)
        self.world.after(_us(step["restart"]), self.world.start, machine.id)

    def _do_full_disk(self, step: Step) -> None:
        machine = self._machine(step)
        machine.disk.full(True)

        def end() -> None:
            machine.disk.full(False)
            if machine.node is None:
                self.world.start(machine.id)

        self.world.after(_us(step["seconds"]), end)

    def _do_slow_disk(self, step: Step) -> None:
        machine = self._machine(step)
        machine.disk_us = _us(step["latency"])

        def end() -> None:
            machine.disk_us = self.world.options.disk_us

        self.world.after(_us(step["seconds"]), end)

    def _do_slow_flush(self, step: Step) -> None:
        """Let flushes of the engine take up to `flush` seconds, on one node or on all."""
        machines = [self._machine(step)] if "node" in step else list(self.world.machines.values())
        for machine in machines:
            machine.flush_us = _us(step["flush"])

        def end() -> None:
            for machine in machines:
                machine.flush_us = FLUSH_US

        self.world.after(_us(step["seconds"]), end)

    def _do_hang_disk(self, step: Step) -> None:
        self._machine(step).hang_until = self.world.now_us + _us(step["seconds"])

    def _do_flip(self, step: Step) -> None:
        """Kill the node, change one bit on its disk, and start it again."""
        machine = self._machine(step)
        machine.stop(power=False, reason="scenario")
        if machine.disk.flip(step.get("zone", "log")) is not None:
            machine.unsound = True
        self.world.after(_us(step["restart"]), self.world.start, machine.id)

    def _do_ruin(self, step: Step) -> None:
        """Cut the node's power, make its whole log and its mark unreadable, and start it again."""
        machine = self._machine(step)
        machine.stop(power=True, reason="scenario")
        for name, page in machine.disk.written_pages("log") + machine.disk.written_pages("mark"):
            machine.disk.lose(name, page)
        machine.unsound = True
        self.world.after(_us(step["restart"]), self.world.start, machine.id)

    def _do_lie(self, step: Step) -> None:
        """Let the disk's syncs succeed without doing anything."""
        machine = self._machine(step)
        machine.disk.lie(True)
        self.world.after(_us(step["seconds"]), machine.disk.lie, False)

    def _do_copy(self, step: Step) -> None:
        """Make a backup of the node's directory while the node runs."""
        machine = self._machine(step)
        self.copies[machine.id] = back_up(machine)

    def _do_put_back(self, step: Step) -> None:
        """Kill the node, and start it again with the backup of its directory."""
        machine = self._machine(step)
        self._restart_with(step, machine, self.copies.get(machine.id))

    def _do_wipe(self, step: Step) -> None:
        """Kill the node, and start it again with an empty directory."""
        self._restart_with(step, self._machine(step), None)

    def _do_unmount(self, step: Step) -> None:
        """Kill the node, and start it on an empty directory, because its disk is not mounted. After a while,
        start it again with its disk."""
        machine = self._machine(step)
        disk, directory, record = back_up(machine), machine.directory, machine.record

        def mount() -> None:
            restore(self.world, machine, disk)
            machine.directory, machine.record = directory, record
            machine.restored = machine.unsound = False
            self.world.start(machine.id)

        self._restart_with(step, machine, None)
        # Nobody who runs can know that the directory was emptied.
        machine.record, machine.restored = None, False
        self.world.after(_us(step["seconds"]), mount)

    def _restart_with(self, step: Step, machine: Machine, copy: Backup | None) -> None:
        restore(self.world, machine, copy)
        self.world.after(_us(step["restart"]), self.world.start, machine.id)

    def _do_replace(self, step: Step) -> None:
        """Move the node's replicas to other nodes. Each request is repeated, because a leader may refuse
        it."""
        gone = self._node(step["node"])
        for shard in range(self.world.options.shards):
            for node in step["by"]:
                request = Request(kind="move", shard=shard, node=self._node(node), source=gone)
                change_members(self.nemesis.context, request, 20)

    def _do_join(self, step: Step) -> None:
        """Start a node that is not a founder, with an empty disk."""
        machine = self._machine(step)
        machine.retired = ""
        self.world.start(machine.id)

    def _do_die(self, step: Step) -> None:
        """Cut the machine's power for good."""
        machine = self._machine(step)
        machine.stop(power=True, reason="scenario")
        machine.retired = "it died"

    def _do_set_state(self, step: Step) -> None:
        """Change a node's state in the cluster's record. The request is repeated until it succeeds."""
        change = SetState(self._node(step["node"]), step["state"])
        change_record(self.nemesis.context, "ring", change, 60)

    def _do_shards(self, step: Step) -> None:
        """Split or merge shards until there are `count`, several at the same time."""
        self._change_shards(int(step["count"]))

    def _change_shards(self, count: int) -> None:
        members = [each.member for each in self.world.machines.values() if each.member is not None]
        record = max(
            (one.cluster.state for one in members), key=lambda state: state.version, default=None
        )
        if record is None:
            return
        busy = {split.shard for split in record.splits}
        left = count - len(record.shards) - len(record.splits) + len(record.merges)
        changes: Sequence[Change] = ()
        if left > 0:
            widest = sorted(record.shards, key=lambda one: one.slot_low - one.slot_high)
            changes = [BeginSplit(one.id) for one in widest if one.id not in busy][:left]
        elif left < 0:
            changes = [BeginMerge(one.id) for one in record.shards[1::2]][:-left]
        for change in changes:
            change_record(self.nemesis.context, "split_shard", change, 1)
        if len(record.shards) != count:
            self.world.after(_LOOK_AGAIN_US, self._change_shards, count)

    def _do_readmit(self, step: Step) -> None:
        """Tell all nodes that a node that was declared dead is a member again."""
        node = self._node(step["node"])
        for machine in self.world.machines.values():
            if machine.member is not None:
                machine.post(machine.member.liveness.readmit, node)

    def _do_wall_jump(self, step: Step) -> None:
        self._machine(step).clock.jump_wall(int(step["seconds"] * 1000))

    def _do_clock_rate(self, step: Step) -> None:
        self._machine(step).clock.set_rate(int(step["rate"] * PPM))

    # Clients

    def _do_read(self, step: Step) -> None:
        self._probe(GET, step)

    def _do_write(self, step: Step) -> None:
        self._probe(INCR, step)

    def _do_expire(self, step: Step) -> None:
        """Write a key with a time to live."""
        self.world.history.expiring[step["key"].encode()] = None
        self._probe(SET, step, px=_us(step["after"]) // 1000)

    def _do_extend(self, step: Step) -> None:
        """Change the time to live of several keys in one transaction."""
        keys = [key.encode() for key in step["keys"]]
        for key in keys:
            if key not in self.world.workload.db_of:
                self.world.workload.db_of[key] = 0
                self.world.history.expiring[key] = None
        px = _us(step.get("after", 0)) // 1000
        Extender(self.world.workload, self._node(step["node"]), keys, px).act()

    def _do_rewrite(self, step: Step) -> None:
        key = step["key"].encode()
        self.world.workload.db_of.setdefault(key, 0)
        client = Rewriter(self.world.workload, self._node(step["node"]), key)
        client.add(DEL)
        self.world.after(_us(step["after"]), client.add, SET)

    def _probe(self, kind: str, step: Step, px: int = 0) -> None:
        self.probes += 1
        key = step["key"].encode()
        self.world.workload.db_of.setdefault(key, 0)
        name = f"s{self.probes}"
        Probe(self.world.workload, self._node(step["node"]), kind, key, name, px=px).act()

    def _do_change(self, step: Step) -> None:
        """Ask every node that believes to lead the shard to change its members. The request is not
        repeated."""
        request = Request(
            kind=step["kind"],
            shard=step["shard"],
            node=self._node(step["node"]),
            source=self._node(step.get("source", 0)),
        )
        for machine in self.world.machines.values():
            if machine.node is not None and request.shard in machine.node.serving:
                machine.post(machine.change_members, request)

    # Random faults (nemesis.py)

    def _do_mix(self, step: Step) -> None:
        """Begin a fault of a random kind from the step's list, again and again until the step ends."""
        number = len(self.nemesis.timeline) + 1
        self.nemesis.inflict(self.rng.choice(step["kinds"]), number)
        if self.world.now_us + _us(step["every"]) < _us(step["until"]):
            self.world.after(_us(step["every"]), self._do_mix, step)

    def _do_fault(self, step: Step) -> None:
        """Repeat the fault that had this number in a random run (see `quoit sim shrink`)."""
        self.nemesis.inflict(step["kind"], step["number"])

"""Faults that change or remove synced data: flipped bits, misplaced pages, restored or emptied
directories.

Fewer than half of a shard's replicas are damaged at a time. With more, every replica could lose an
acknowledged write, and no cluster could pass the run.

All other nodes must refuse a node whose directory was emptied or restored from a backup, for good. A node
can refuse only what it remembers, so this fault needs every other node to durably remember something
newer than what is left. It happens to one machine only, so that the others remain a majority.
"""

import random

import msgspec

from quoit.base.errors import DiskFault
from quoit.sim.disk import Image
from quoit.sim.engine import SimEngine
from quoit.sim.faults.context import Context, World
from quoit.sim.machine import Machine
from quoit.sim.meeting import recall
from quoit.storage.recovery import look_at

__all__ = [
    "Backup", "back_up", "flip", "flip_data", "misdirect", "restore", "rollback", "ruin", "stale", "wipe",
]  # fmt: skip


def flip(context: Context, rng: random.Random) -> None:
    """A bit of a node's log or mark changes."""
    _damage(context, rng, "flip", rng.choice(("log", "log", "log", "mark")))


def misdirect(context: Context, rng: random.Random) -> None:
    """A page of a node's log is found in the place of another one."""
    _damage(context, rng, "misdirect", "log")


def stale(context: Context, rng: random.Random) -> None:
    """A page of a node's log is as it was before its last write."""
    _damage(context, rng, "stale", "log")


def _damage(context: Context, rng: random.Random, kind: str, zone: str) -> None:
    """Kill a node, damage its disk, and start it again."""
    machine = _victim(context, rng)
    if machine.node is None or not _may_damage(context, machine):
        return
    machine.stop(power=False, reason=kind)
    place = getattr(machine.disk, kind)(zone)
    if place is not None:
        machine.unsound = True
        context.world.hit(kind)
        context.world.note(machine.id, kind, file=place[0], byte=place[1])
    context.restart(rng, machine)


def ruin(context: Context, rng: random.Random) -> None:
    """After a power cut, a node can read neither its mark nor much of its log, so nothing says what it has
    promised. Sometimes its engine is lost, too."""
    machine = _victim(context, rng)
    if machine.log is None or not _may_damage(context, machine):
        return
    disk, sequence = machine.disk, machine.log.sequence
    machine.stop(power=True, reason="ruin")
    intact, pages = disk.image(), disk.written_pages("log")
    cut = rng.randint(0, len(pages))
    lost = rng.choice((pages, pages[cut:], pages[:cut], rng.sample(pages, cut)))
    for name, page in lost + disk.written_pages("mark"):
        disk.lose(name, page)
    try:
        # The peers might refuse the node, which `rollback` and `wipe` cover.
        is_fatal = look_at(disk).sequence < sequence
    except DiskFault:
        is_fatal = True  # No node starts with so many unreadable blocks in a row.
    if is_fatal:
        disk.restore(intact)
    else:
        if rng.random() < 0.3:
            machine.replace_engine(SimEngine())
        machine.unsound = True
        context.world.hit("ruin")
        context.world.note(machine.id, "ruin", lost=len(lost), pages=len(pages))
    context.restart(rng, machine)


def flip_data(context: Context, rng: random.Random) -> None:
    """Bits of a block in a node's engine change, while the node runs or is stopped."""
    machine = _victim(context, rng)
    if machine.node is None or not _may_damage(context, machine):
        return
    if rng.random() < 0.5:
        machine.stop(power=False, reason="flip_data")
        context.restart(rng, machine)
    key = machine.engine.flip(rng)
    if key is not None:
        machine.unsound = True
        context.world.hit("flip_data")
        context.world.note(machine.id, "flip_data", key=key.hex())


def rollback(context: Context, rng: random.Random) -> None:
    """A node's directory is replaced by an older copy of it."""
    machine = context.pick(rng)
    backup = back_up(machine)
    if backup is not None:
        delay = 500_000 + context.delay_us(rng, 1_500_000)
        context.world.after(delay, _lose, context, rng, "rollback", machine, backup)


def wipe(context: Context, rng: random.Random) -> None:
    """A node's directory is emptied."""
    _lose(context, rng, "wipe", context.pick(rng), None)


def _lose(
    context: Context, rng: random.Random, kind: str, machine: Machine, backup: "Backup | None"
) -> None:
    kept = backup.synced if backup is not None else 0
    if context.stopped or machine.node is None or not _may_damage(context, machine):
        return
    if _is_remembered(context, machine, kept):
        context.world.hit(kind)
        restore(context.world, machine, backup)
        context.restart(rng, machine)


def _victim(context: Context, rng: random.Random) -> Machine:
    return context.world.machines.get(context.options.fragile_node) or context.pick(rng)


def _may_damage(context: Context, machine: Machine) -> bool:
    """Whether fewer than half of a shard's replicas are damaged if this machine is damaged, too. A node that
    missed a split has no replica of the new shard until that has a leader, which counts as damage."""
    options = context.options
    copies = min(options.replication_factor, options.nodes)
    if machine.id == options.fragile_node:
        return copies >= 3
    others = [other for other in context.world.machines.values() if other is not machine]
    halves = context.world.watcher.parents.keys()
    unsound = sum(other.unsound or not halves <= other.halves for other in others)
    return 1 + unsound <= (copies - 1) // 2


def _is_remembered(context: Context, machine: Machine, kept: int) -> bool:
    """Whether all other machines have saved that the machine's log had records after number `kept`."""
    for other in context.world.machines.values():
        if other is not machine:
            mark = recall(other).marks.get(machine.id)
            if mark is None or mark.directory != machine.directory or mark.synced <= kept:
                return False
    return True


class Backup(msgspec.Struct):
    """A copy of a machine's data directory. synced: the number of the newest record that its log may hold."""

    disk: Image
    engine: SimEngine
    synced: int


def back_up(machine: Machine) -> Backup | None:
    """Copy the directory of a running node; None if the node does not run."""
    if machine.log is None:
        return None
    return Backup(machine.disk.image(), machine.engine.copy(), machine.log.sequence)


def restore(world: World, machine: Machine, backup: Backup | None) -> None:
    """Stop a node and replace its directory by the backup, or by an empty directory if there is none."""
    machine.stop(power=False, reason="restored" if backup is not None else "wiped")
    machine.restored = machine.unsound = True
    if backup is not None:
        machine.disk.restore(backup.disk)
        machine.replace_engine(backup.engine)
    else:
        machine.disk.wipe()
        machine.directory += 1
        machine.replace_engine(SimEngine())
    world.note(machine.id, "put_back", emptied=backup is None)

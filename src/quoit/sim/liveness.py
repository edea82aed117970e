"""Liveness: what a cluster has to do soon after all faults have ended."""

from collections.abc import Callable

from quoit.sim.checkers.observers import check_following
from quoit.sim.collectors import FinalReader, final_readers
from quoit.sim.failure import LIVENESS
from quoit.sim.faults.life import newest_record
from quoit.sim.history import INCR
from quoit.sim.options import LIFE
from quoit.sim.rest import unrest
from quoit.sim.workload import Probe
from quoit.sim.world import World

__all__ = ["every_key", "settle", "wait_for_copies"]

LIVE_US = 12_000_000
"""After all faults have ended, every shard must answer through every node within this time."""
SETTLE_US = 15_000_000
"""How long clients may then wait for their last replies."""
_COPY_US = 60_000_000
"""How long replicas may then take to become equal. Some get a snapshot through a slow network."""
REST_US = 90_000_000
"""How long a cluster with a life of its own (options.LIFE) may then take to move all replicas."""
_CALM_US = 15_000_000
"""How long copies may take without the slowest frames, if those have kept them from ending in time."""
_READS_MIN = 100
"""So many of the final reads must end in each LIVE_US, or half of them if that is less. With room for two
commands and a slow network, a cluster answers only about 250."""


def settle(world: World) -> None:
    """Check the cluster after all faults have ended.

    Every shard must make progress, every key must be readable through every node, and all replicas must
    become equal."""
    if world.failure is None and any(kind in LIFE for kind in world.options.faults):
        # Nodes that leave the cluster could not answer the probes below.
        _demand_rest(world)
    if world.failure is None:
        _demand_progress(world)
    if world.failure is None:
        world.workload.stopped = True
        if not world.run_until(world.now_us + SETTLE_US, world.workload.idle):
            _fail_liveness(world, "clients still wait for answers")
    if world.failure is None:
        _read_everything(world)
    if world.failure is None:
        _demand_deliveries(world)
    if world.failure is None:
        if not world.run_until(world.now_us + LIVE_US, lambda: not _copying_nodes(world)):
            _fail_liveness(world, f"reads keep their room for copies on {_copying_nodes(world)}")
    if world.failure is None and world.far_sites.observers:
        _demand_following(world)
    if world.failure is None and world.options.consumers:
        _demand_changes(world)
    if world.failure is None:
        _demand_equality(world)
    if world.failure is None:
        world.watcher.compare_replicas()


def wait_for_copies(world: World, within_us: int, done: Callable[[], bool]) -> bool:
    """Run until `done`, which may need snapshots. Returns whether that happened in time.

    A snapshot begins anew with each other leader, and needs a round trip for each chunk. If the slowest
    frames take longer than an election time-out, leaders keep changing after all faults have ended, and only
    luck lets a snapshot of many chunks end. So if snapshots still begin in the second half of the time on
    such a network, they get a little more time without those frames."""
    network = world.network
    if world.run_until(world.now_us + within_us // 2, done):
        return True
    begun = _snapshots_begun(world)
    if world.run_until(world.now_us + within_us // 2, done):
        return True
    if network.tail_us() <= world.options.election_timeout_us or _snapshots_begun(world) == begun:
        return False
    share, network.tail_share = network.tail_share, 0.0
    is_done = world.run_until(world.now_us + _CALM_US, done)
    network.tail_share = share
    return is_done


def _snapshots_begun(world: World) -> int:
    nodes = [machine.node for machine in world.machines.values() if machine.node is not None]
    return sum(node.counters["snapshots_sent"] for node in nodes)


def _fail_liveness(world: World, reason: str) -> None:
    world.fail(LIVENESS, "LIVE", reason)


def _demand_rest(world: World) -> None:
    """Wait until every replica is where it belongs, and fail the run if that does not happen."""
    world.workload.stopped = True
    if not wait_for_copies(world, REST_US, lambda: not unrest(world)):
        world.fail(LIVENESS, "HOME", unrest(world))


def _demand_following(world: World) -> None:
    """Wait until the observers have everything that is committed now, in every shard."""
    commits = dict(world.watcher.commits)

    def problem() -> str:
        applied = {
            number: {
                shard: 0 if replica.core.incomplete else replica.state.applied_index
                for shard, replica in node.replicas.items()
            }
            for number in world.far_sites.observers
            if (node := world.machines[number].node) is not None
        }
        return check_following(newest_record(world), applied, commits)

    if not wait_for_copies(world, _COPY_US, lambda: not problem()):
        world.fail(LIVENESS, "OBSERVER", problem())


def _demand_progress(world: World) -> None:
    """Write to every shard through every node. The run fails if a write gets no result in time."""
    probes = []
    for node in _sound_nodes(world):
        for shard, key in enumerate(_shard_keys(world)):
            probes.append(Probe(world.workload, node, INCR, key, f"p{node}.{shard}"))
    for probe in probes:
        world.after(1, probe.act)

    def unanswered() -> list[Probe]:
        """Those that still wait for a result. A node that was removed meanwhile gives none."""
        machines = world.machines
        return [one for one in probes if not one.done and not machines[one.node].retired]

    if not world.run_until(world.now_us + LIVE_US, lambda: not unanswered()):
        waiting = [f"{probe.key.decode()}@{probe.node}" for probe in unanswered()]
        leaders = [
            f"n{machine.id}:{sorted(machine.node.serving)}"
            for machine in world.machines.values()
            if machine.node is not None
        ]
        _fail_liveness(world, f"no answer for {' '.join(waiting)}; serving: {' '.join(leaders)}")


def _sound_nodes(world: World) -> list[int]:
    """All nodes except retired ones, and those that lost data and are refused by their peers."""
    machines = world.machines.items()
    return [node for node, machine in machines if not machine.restored and not machine.retired]


def _shard_keys(world: World) -> list[bytes]:
    """The name of one counter in each shard."""
    # A node may not know the newest shards yet.
    running = [machine.node for machine in world.machines.values() if machine.node is not None]
    node = max(running, key=lambda node: len(node.commands.router.all_shards))
    count = len(node.commands.router.all_shards)
    keys: dict[int, bytes] = {}
    number = 0
    while len(keys) < count:
        key = b"cprobe%d" % number
        keys.setdefault(node.commands.router.shard(0, key), key)
        number += 1
    world.probed.update(dict.fromkeys(keys.values()))
    return [keys[shard] for shard in sorted(keys)]


def every_key(world: World) -> dict[bytes, int]:
    """Key -> database of all strings that clients have used in this run."""
    keys = dict(world.workload.db_of)
    keys.update(dict.fromkeys([*_shard_keys(world), *world.probed], 0))
    return keys


def _read_everything(world: World) -> None:
    keys = every_key(world)
    probes: list[Probe | FinalReader] = []
    for node in _sound_nodes(world):
        for number, (key, db) in enumerate(sorted(keys.items())):
            probe = Probe(world.workload, node, "get", key, f"e{node}.{number}", db=db)
            probes.append(probe)
            world.after(1 + number * 100, probe.act)
        if world.options.collectors:
            world.final_readers += final_readers(world.workload, world.calls, node)
    for reader in world.final_readers:
        probes.append(reader)
        world.after(1, reader.act)
    left = len(probes)
    # A node that has room for only two commands takes long to answer all of them.
    while not world.run_until(world.now_us + LIVE_US, lambda: all(probe.done for probe in probes)):
        waiting = [f"{probe.key.decode()}@{probe.node}" for probe in probes if not probe.done]
        if world.failure is not None or left - len(waiting) < min(left / 2, _READS_MIN):
            _fail_liveness(world, f"reads at the end got no answer: {' '.join(waiting[:10])}")
            return
        left = len(waiting)


def _demand_deliveries(world: World) -> None:
    """Wait for the messages and the elements that are still on their way."""
    if not world.run_until(world.now_us + LIVE_US, lambda: not world.news.problem()):
        world.news.fail(world.news.problem())
    jobs = world.jobs
    if jobs.waiters:
        world.after(1, jobs.reader.act)
        if not world.run_until(world.now_us + LIVE_US, lambda: jobs.reader.done):
            jobs.fail(jobs.problem())


def _demand_equality(world: World) -> None:
    if not wait_for_copies(world, _COPY_US, lambda: _are_equal(world)):
        _fail_liveness(world, "replicas do not become equal and free: " + _positions(world))


def _demand_changes(world: World) -> None:
    """Let the consumers read the feed to its end, once the replicas show which writes have happened."""
    _demand_equality(world)
    if world.failure is not None:
        return
    machines = [machine for machine in world.machines.values() if machine.node is not None]
    consumers = world.consumers
    consumers.writes.decide(
        lambda key, value: any(one.value(0, key) == value for one in machines), world.now_us
    )
    consumers.finish()
    if not world.run_until(world.now_us + LIVE_US, consumers.have_finished):
        _fail_liveness(world, "consumers do not reach the end of the feed")


def _copying_nodes(world: World) -> list[int]:
    """The nodes on which a read has room to copy collections, or waits for it."""
    found = []
    for number, machine in world.machines.items():
        if machine.node is not None:
            moments = machine.node.commands.moments
            if moments.crowd or moments.copies.running or moments.copies.waiting:
                found.append(number)
    return found


def _are_equal(world: World) -> bool:
    """Whether all replicas have applied the same entries, and no split is under way and no transaction has
    left anything behind."""
    members = [each.member for each in world.machines.values() if each.member is not None]
    record = max((one.cluster.state for one in members), key=lambda state: state.version)
    if record.splits or record.merges or any(one.shards.unborn for one in members):
        return False
    if any(record.has_ended(shard) for one in members for shard in one.shards.replicas):
        return False
    for shard in world.shards():
        reached = {
            (replica.state.applied_index, replica.core.last_index): None
            for machine in world.machines.values()
            if machine.node is not None
            for replica in [machine.node.replicas.get(shard)]
            if replica is not None
        }
        if len(reached) > 1:
            return False
    return not any(
        replica.locks.intents
        or replica.locks.decisions
        or replica.locks.grants
        or replica.state.given
        for machine in world.machines.values()
        if machine.node is not None
        for replica in machine.node.replicas.values()
    )


def _positions(world: World) -> str:
    parts = []
    for machine in world.machines.values():
        if machine.node is not None:
            for shard, replica in machine.node.replicas.items():
                core = replica.core
                parts.append(
                    f"n{machine.id}/s{shard} {core.role} term={core.term} "
                    f"applied={replica.state.applied_index} last={core.last_index} "
                    f"intents={list(replica.locks.intents)} decisions={list(replica.locks.decisions)} "
                    f"splits={machine.node.shards.unborn}"
                )
    return "; ".join(parts)

"""The conditions of scenarios. They are checked after the last step, before all faults are ended.

Each condition is a method `_expect_NAME(value)` of `Expectations`. It returns a description of the problem,
or "" if the condition holds.
"""

from math import ceil, floor
from typing import Any, Protocol

from quoit.base.slots import META_SHARD
from quoit.cluster.state import ClusterState, holders
from quoit.detector.peer import EventKind, PeerState
from quoit.node.services.liveness import Liveness
from quoit.sim.failure import CORRECTNESS
from quoit.sim.history import GET, OK, Operation
from quoit.sim.rest import unrest
from quoit.sim.world import World

__all__ = ["CONDITIONS", "Expectations", "Witness"]

CONDITIONS: dict[str, str] = {
    "new_leader_within_s": "number",
    "elections_max": "number",
    "unknown_max": "number",
    "terms_growth_max": "number",
    "steady_s": "number",
    "terms_rise": "flag",
    "writes_flow": "number",
    "no_reads_from_leader_after_s": "number",
    "leader_stopped": "flag",
    "quiet_max_s": "number",
    "all_answered": "flag",
    "alive": "texts",
    "copies_max": "number",
    "seen": "texts",
    "not_seen": "texts",
    "hit": "texts",
    "kept_by_none": "number",
    "dead_elsewhere": "number",
    "live_everywhere": "number",
    "declares_nobody_dead": "number",
    "states": "texts",
    "shards": "number",
    "balanced": "flag",
    "at_home": "flag",
    "led_by": "numbers",
    "least_copies": "flag",
}
"""Condition -> type of its value."""


class Witness(Protocol):
    """The part of story.Story that conditions use."""

    world: World
    roles: dict[str, int]
    first_us: int
    healed_us: int
    terms: dict[int, int]
    led: list[int]

    def term(self, shard: int) -> int:
        """The greatest term that any running replica knows."""
        ...


class Expectations:
    """Checks the conditions of a scenario."""

    def __init__(self, story: Witness) -> None:
        self.story = story
        self.world = story.world

    def judge(self, expect: dict[str, Any]) -> None:
        """Check all conditions. The run fails with the first one that does not hold."""
        for name, value in expect.items():
            problem = getattr(self, f"_expect_{name}")(value)
            if problem:
                self.world.fail(CORRECTNESS, "EXPECT", f"{name}: {problem}")

    def _elections(self) -> list[tuple[int, int, int, int]]:
        """The leaderships that began after the first step, as (time, shard, term, node)."""
        first_us = self.story.first_us
        return [
            leadership for leadership in self.world.watcher.leaderships if leadership[0] > first_us
        ]

    def _expect_new_leader_within_s(self, seconds: float) -> str:
        """Each shard that the old leader led gets a leader on another node within this time."""
        old = self.story.roles["leader"]
        for shard in self.story.led:
            times = [
                time_us - self.story.first_us
                for time_us, led, _, node in self._elections()
                if led == shard and node != old
            ]
            if not times:
                return f"shard {shard} got no new leader"
            if times[0] > seconds * 1e6:
                return f"shard {shard} got a new leader after {times[0] / 1e6:.2f} s"
        return ""

    def _expect_elections_max(self, count: int) -> str:
        """After the first step, at most this many leaderships begin in each shard."""
        for shard in self.world.shards():
            elections = sum(led == shard for _, led, _, _ in self._elections())
            if elections > count:
                return f"shard {shard} had {elections}"
        return ""

    def _expect_unknown_max(self, count: int) -> str:
        """The running processes have told their clients at most this often that an outcome is unknown."""
        nodes = [machine.node for machine in self.world.machines.values()]
        unknown = sum(node.counters["unknown_outcomes"] for node in nodes if node is not None)
        return f"there were {unknown}" if unknown > count else ""

    def _expect_terms_growth_max(self, count: int) -> str:
        """No shard's term grows by more than this after the first step."""
        for shard, term in self.story.terms.items():
            if self.story.term(shard) > term + count:
                return f"shard {shard} went from term {term} to {self.story.term(shard)}"
        return ""

    def _expect_steady_s(self, seconds: float) -> str:
        """No leadership begins in the last seconds before the faults are ended."""
        since = self.world.options.safety_us - seconds * 1e6
        late = [
            leadership for leadership in self.world.watcher.leaderships if leadership[0] > since
        ]
        return f"node {late[-1][3]} began to lead at {late[-1][0] / 1e6:.1f} s" if late else ""

    def _expect_terms_rise(self, wanted: bool) -> str:
        """Each leadership of a shard has a greater term than the previous one."""
        newest: dict[int, int] = {}
        for _, shard, term, node in self.world.watcher.leaderships:
            if term <= newest.get(shard, 0):
                return f"node {node} led shard {shard} in term {term} after {newest[shard]}"
            newest[shard] = term
        return ""

    def _expect_writes_flow(self, seconds: float) -> str:
        """Every shard acknowledged a write in the last seconds before the faults are ended. A half of a
        split counts only if a client used it then, because it may have none of their keys."""
        since = self.world.options.safety_us - seconds * 1e6
        served: dict[int, None] = {}
        unused = {half for halves in self.world.watcher.parents.items() for half in halves}
        for operation in self.world.history.operations:
            late = operation.completed_us > since
            if late or operation.completed < 0:
                unused.discard(self._shard_of(operation.key))
            if late and operation.writes and operation.outcome == OK:
                served[self._shard_of(operation.key)] = None
        missing = [one for one in self.world.shards() if one not in served and one not in unused]
        return f"not in shards {missing or sorted(unused)}" if missing or not served else ""

    def _expect_no_reads_from_leader_after_s(self, seconds: float) -> str:
        """The old leader answers no read that began later than this after the first step, until the network
        is healed."""
        since = self.story.first_us + seconds * 1e6
        until = self.story.healed_us or self.world.now_us
        for operation in self.world.history.operations:
            if (
                operation.node == self.story.roles["leader"]
                and operation.kind == GET
                and operation.outcome == OK
                and operation.invoked_us > since
                and operation.completed_us < until
            ):
                return operation.line()
        return ""

    def _expect_leader_stopped(self, wanted: bool) -> str:
        """The process of the old leader has ended, even if it was started again."""
        machine = self.world.machines[self.story.roles["leader"]]
        return "" if machine.life > 1 or machine.node is None else "it is still running"

    def _expect_quiet_max_s(self, seconds: float) -> str:
        """After the first step, no shard leaves clients waiting for longer than this without answering any of
        them."""
        asked: dict[int, list[Operation]] = {}
        for operation in self.world.history.operations:
            asked.setdefault(self._shard_of(operation.key), []).append(operation)
        for shard, operations in asked.items():
            answers = sorted(each.completed_us for each in operations if each.outcome == OK)
            before = self.story.first_us
            for at_us in [*answers, self.world.now_us]:
                if at_us - before > seconds * 1e6:
                    waiting = [
                        max(each.invoked_us, before)
                        for each in operations
                        if before <= each.invoked_us < at_us or each.completed_us > before
                    ]
                    if waiting and at_us - min(waiting) > seconds * 1e6:
                        return (
                            f"shard {shard} from {min(waiting) / 1e6:.2f} s to {at_us / 1e6:.2f} s"
                        )
                before = max(before, at_us)
        return ""

    def _expect_all_answered(self, wanted: bool) -> str:
        """No client had to give up because a node that runs did not reply."""
        count = self.world.seen.get("unanswered", 0)
        return f"{count} requests were never answered" if wanted and count else ""

    def _expect_copies_max(self, count: int) -> str:
        """Replicas installed at most this many snapshots."""
        installed = self.world.seen.get("snapshot_installed", 0)
        return f"there were {installed}" if installed > count else ""

    def _expect_alive(self, keys: list[str]) -> str:
        """The last read of each of these keys found it."""
        newest: dict[bytes, Operation] = {}
        for operation in self.world.history.operations:
            if operation.kind == GET and operation.outcome == OK:
                newest[operation.key] = operation
        for key in keys:
            read = newest.get(key.encode())
            if read is None or read.result is None:
                return f"{key} is gone" if read is not None else f"nobody has read {key}"
        return ""

    def _shard_of(self, key: bytes) -> int:
        machine = next(each for each in self.world.machines.values() if each.node is not None)
        db = self.world.workload.db_of.get(key, 0)
        return machine.node.commands.router.shard(db, key) if machine.node is not None else 0

    def _expect_seen(self, names: list[str]) -> str:
        """All these events happened (see coverage.py)."""
        for machine in self.world.machines.values():
            machine.count_up()
        missing = [name for name in names if not self.world.seen.get(name)]
        return f"{', '.join(missing)} did not happen" if missing else ""

    def _expect_not_seen(self, names: list[str]) -> str:
        """None of these events happened (see coverage.py)."""
        for machine in self.world.machines.values():
            machine.count_up()
        found = [f"{name} ({count})" for name in names if (count := self.world.seen.get(name))]
        return f"{', '.join(found)} happened" if found else ""

    def _expect_kept_by_none(self, node: int) -> str:
        """The node is no voter of any shard."""
        kept = {
            shard: None for shard, voters in self.world.watcher.voters.items() if node in voters
        }
        return f"node {node} is still a voter of shards {list(kept)}" if kept else ""

    def _liveness(self) -> dict[int, Liveness]:
        """The failure detector's service on each running node."""
        machines = self.world.machines.values()
        return {each.id: each.member.liveness for each in machines if each.member is not None}

    def _expect_dead_elsewhere(self, node: int) -> str:
        """All other nodes have declared the node dead, step by step, and have heard from it since."""
        for observer, liveness in self._liveness().items():
            if observer == node:
                continue
            kinds = [event.kind for event in liveness.recent if event.peer == node]
            wanted = [EventKind.SUSPECT, EventKind.UNREACHABLE, EventKind.DEAD, EventKind.RETURNED]
            if liveness.state_of(node) is not PeerState.DEAD or node not in liveness.dead():
                return f"node {observer} sees it as {liveness.state_of(node).value}"
            if node not in liveness.returned() or kinds[-len(wanted) :] != wanted:
                return f"node {observer} was told {', '.join(kind.value for kind in kinds)}"
        return ""

    def _expect_live_everywhere(self, node: int) -> str:
        """All other nodes consider the node live."""
        for observer, liveness in self._liveness().items():
            if liveness.state_of(node) is not PeerState.LIVE:
                return f"node {observer} sees it as {liveness.state_of(node).value}"
        return ""

    def _expect_declares_nobody_dead(self, node: int) -> str:
        """The node runs, and has never declared another one dead."""
        liveness = self._liveness().get(node)
        if liveness is None:
            return "it does not run"
        dead = [event.peer for event in liveness.recent if event.kind is EventKind.DEAD]
        return f"it declared {dead} dead" if dead else ""

    def _record(self) -> ClusterState:
        """The newest copy of the cluster's record on any running node."""
        members = [machine.member for machine in self.world.machines.values()]
        states = [member.cluster.state for member in members if member is not None]
        return max(states, key=lambda state: state.version)

    def _expect_states(self, wanted: list[str]) -> str:
        """The cluster's record has the nodes in these states, in the order of their numbers."""
        states = [node.state for node in self._record().nodes]
        return "" if states == wanted else f"they are {states}"

    def _expect_shards(self, count: int) -> str:
        """The cluster has so many shards."""
        found = len(self._record().shards)
        return "" if found == count else f"there are {found}"

    def _expect_balanced(self, wanted: bool) -> str:
        """The cluster has finished moving replicas, and they are evenly distributed.

        Each shard has the configured number of replicas, all on nodes that may hold them. No node has more
        than 1.15 times its share of them."""
        state = self._record()
        running = state.running()
        if running is not None:
            return f"job {running.id} ({running.kind}) is under way"
        nodes = holders(state)
        allowed = [node.id for node in nodes]
        copies = min(state.settings.replication_factor, len(nodes))
        kept = dict.fromkeys(allowed, 0)
        for shard, voters in self.world.watcher.voters.items():
            strange = [node for node in voters if node not in kept]
            if strange or len(voters) != copies:
                return f"shard {shard} is kept by {list(voters)}; there are {allowed}"
            for node in voters:
                kept[node] += shard != META_SHARD
        share = len(self.world.shards()) * copies / len(nodes)
        most = max(ceil(share), floor(1.15 * share))
        full = {node: count for node, count in kept.items() if count > most}
        return f"a share is {share:.1f} replicas, but nodes keep {full}" if full else ""

    def _expect_at_home(self, wanted: bool) -> str:
        """Every replica is where it belongs, and the cluster has nothing left to do (checkers/homes.py)."""
        return unrest(self.world)

    def _expect_led_by(self, nodes: list[int]) -> str:
        """These nodes lead all shards, including the meta shard."""
        for shard in (*self.world.shards(), META_SHARD):
            _, leader = self.world.watcher.newest_leader.get(shard, (0, 0))
            if leader not in nodes:
                return f"node {leader} leads shard {shard}"
        return ""

    def _expect_least_copies(self, wanted: bool) -> str:
        """No job copied more replicas than necessary."""
        for job in self._record().jobs:
            if job.copies > job.copies_min:
                return f"job {job.id} ({job.kind}): {job.copies}, {job.copies_min} would do"
        return ""

    def _expect_hit(self, names: list[str]) -> str:
        """Faults of all these kinds had an effect."""
        missing = [name for name in names if not self.world.hits.get(name)]
        return f"{', '.join(missing)} touched nothing" if missing else ""

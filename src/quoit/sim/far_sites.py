"""Sets up what a cluster with a far site has: observers, and `lead_zones`.

Both need the newest level, so the requests are repeated until the cluster has it, or until the faults end.
"""

from typing import TYPE_CHECKING

import msgspec

from quoit.cluster.changes import Guarded, Join, Plain, SetSettings
from quoit.cluster.state import JOINING, OBSERVERS_LEVEL, ClusterState, NodeRecord

if TYPE_CHECKING:
    from quoit.sim.world import World

__all__ = ["FarSites"]

_ASK_AGAIN_US = 100_000
_NOT_ADMITTED = "it has not been admitted as an observer"


class FarSites:
    """observers  the machines that join as observers
    asked      how often a node was asked, so that the next request goes to another one
    """

    def __init__(self, world: "World", observers: tuple[int, ...]) -> None:
        self.world = world
        self.observers = observers
        self.asked = 0

    def start(self) -> None:
        """Begin to ask."""
        for node in self.observers:
            self.world.machines[node].retired = _NOT_ADMITTED
        if self.observers or self.world.options.lead_zones:
            self.world.after(_ASK_AGAIN_US, self._ask)

    def _ask(self) -> None:
        world = self.world
        if world.now_us >= world.options.safety_us:
            return
        world.after(_ASK_AGAIN_US, self._ask)
        self.asked += 1
        machine = world.machines[world.founders[self.asked % len(world.founders)]]
        member = machine.member
        if member is None or machine.paused or member.cluster.state.level < OBSERVERS_LEVEL:
            return
        state = member.cluster.state
        self._start_admitted(state)
        if (change := self._next_change(state)) is not None:
            machine.post(
                member.cluster.propose, Guarded(state.version, change), lambda outcome: None
            )

    def _start_admitted(self, state: ClusterState) -> None:
        for node in self.observers:
            record, machine = state.node(node), self.world.machines[node]
            if machine.retired == _NOT_ADMITTED and record is not None and record.state == JOINING:
                machine.retired = ""
                self.world.saw("observer_joins")
                self.world.start(node)

    def _next_change(self, state: ClusterState) -> Plain | None:
        for node in self.observers:
            if state.node(node) is None:
                return Join(NodeRecord(id=node, name=f"n{node}", observer=True))
        zones = self.world.options.lead_zones
        if state.settings.lead_zones != zones:
            return SetSettings(msgspec.structs.replace(state.settings, lead_zones=zones))
        return None

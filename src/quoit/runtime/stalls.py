"""What a node does after its event loop has stood still, because the process was frozen or busy (pulse.py).

Clients may have given up meanwhile, and sent their commands to another node. If their old commands ran now,
they would overwrite newer data. So a freeze closes all connections, and some busy seconds close those whose
clients have hung up. That includes the connections that only the kernel has accepted so far.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Protocol

import structlog

from quoit.node.runner import Runner
from quoit.node.services.long_work import AWAY_US, LongWork
from quoit.runtime.ports import EARLY_BACKLOG, Port
from quoit.runtime.pulse import ABSENT_US, FROZEN_US, Pulse

__all__ = ["Doubting", "Stalls"]

_ACCEPT_PASSES = 10
"""After so many passes, the gateway knows all connections that were accepted before the first one."""
_BACKLOG_PASSES = 100
"""After so many passes, a port has accepted all connections that waited before the first one."""
_NEVER_US = 1 << 62

logger = structlog.get_logger("quoit")


class Doubting(Protocol):
    """The part of the clients' gateway that deals with stalls; see `quoit.gateways.resp.gateway`."""

    late_ns: int
    on_late: Callable[[], object]
    refuses: bool
    doubts: int

    def drop_old(self, *, frozen: bool) -> None:
        """Close the connections whose clients may have given up."""
        ...


class Stalls:
    """Notices that the event loop has stood still, and closes the connections that are too old by then.

    awake_us  when the event loop last came to read something
    _busy     the end and the length of each stall but freezes, for at least the last ABSENT_US
    _cuts     the functions that close all connections but the gateway's
    _client_ports, _admin_ports  lists that their owners keep up to date
    """

    def __init__(
        self,
        now_us: Callable[[], int],
        runner: Runner,
        pulse: Pulse,
        long_work: LongWork,
        cuts: list[Callable[[], None]],
    ) -> None:
        self.awake_us = _NEVER_US
        self._loop = asyncio.get_running_loop()
        self._now_us = now_us
        self._runner = runner
        self._pulse = pulse
        self._long_work = long_work
        self._cuts = cuts
        self._busy: deque[tuple[int, int]] = deque(maxlen=ABSENT_US // AWAY_US + 1)
        self._gateway: Doubting | None = None
        self._client_ports: list[Port] = []
        self._admin_ports: list[Port] = []

    def guard_clients(self, gateway: Doubting, ports: list[Port]) -> None:
        """Look after the gateway's connections, which come through these ports."""
        self._gateway, self._client_ports = gateway, ports
        gateway.on_late = partial(self._runner.run, self.wake)

    def guard_admin(self, ports: list[Port], cut: Callable[[], None]) -> None:
        """Look after the connections to these admin ports. `cut` closes them."""
        self._admin_ports = ports
        self._cuts.append(cut)

    def drop_early(self, port: Port, opened_us: int | None) -> None:
        """Treat the time since `opened_us` as a stall, because connections have waited at this guarded port
        while the node started. Call this before the port accepts any."""
        waited_us = 0 if opened_us is None else self._now_us() - opened_us
        if waited_us > ABSENT_US:
            port.refuse_waiting()
        elif waited_us > FROZEN_US and self._gateway is not None:
            # With few open files, several times the port's backlog may be waiting.
            backlogs = max(1, EARLY_BACKLOG // max(1, port.backlog))
            self._drop_clients(self._gateway, frozen=False, backlogs=backlogs)

    def wake(self) -> bool:
        """Call this before reading anything. Returns whether the process was frozen."""
        now_us = self._now_us()
        awake_us, self.awake_us = self.awake_us, now_us
        if self._gateway is not None:
            self._gateway.late_ns = (now_us + AWAY_US) * 1000
        lost_us = now_us - awake_us
        if lost_us <= AWAY_US:
            return False
        frozen = lost_us > ABSENT_US or (lost_us > FROZEN_US and self._pulse.was_frozen(awake_us))
        self._long_work.was_away(lost_us, now_us, frozen=frozen)
        if not frozen:
            self._busy.append((now_us, lost_us))
        if lost_us <= FROZEN_US:
            return False
        logger.warning("was_frozen" if frozen else "was_busy", seconds=lost_us / 1e6)
        if self._gateway is not None:
            self._drop_clients(self._gateway, frozen=frozen)
        if frozen:
            for cut in self._cuts:
                cut()
        return frozen

    def has_just_thawed(self) -> bool:
        """Whether a request that arrives now may have waited during a freeze. Not for use in a turn."""
        self._runner.run(self.wake)
        return self._gateway is not None and self._gateway.refuses

    def was_just_busy(self) -> bool:
        """Whether it may have waited for seconds while the node was busy. Ask `has_just_thawed` first."""
        return self._gateway is not None and self._gateway.doubts > 0

    def waited_us(self, began_us: int) -> int:
        """How long a request from that time has waited. If the process was frozen since, its connection is
        closed by now. Not for use in a turn."""
        self._runner.run(self.wake)
        return self._now_us() - began_us

    def busy_us(self, since_us: int) -> int:
        """For how long stalls have kept the node busy since then. Not for use in a turn."""
        self._runner.run(self.wake)
        return sum(max(0, min(lost_us, ended_us - since_us)) for ended_us, lost_us in self._busy)

    def _drop_clients(self, gateway: Doubting, *, frozen: bool, backlogs: int = 1) -> None:
        gateway.drop_old(frozen=frozen)
        # The kernel has accepted connections that the event loop has not seen yet.
        if frozen:
            for port in self._client_ports:
                port.refuse_waiting()
            gateway.refuses = True
            self._admit_after(gateway, _ACCEPT_PASSES)
        else:
            gateway.doubts += 1
            self._trust_after(gateway, _ACCEPT_PASSES, backlogs * _BACKLOG_PASSES)

    def _admit_after(self, gateway: Doubting, passes: int) -> None:
        """Admit new clients again after so many passes of the event loop."""
        if passes:
            self._loop.call_soon(self._admit_after, gateway, passes - 1)
        else:
            gateway.refuses = False

    def _trust_after(self, gateway: Doubting, passes: int, patience: int) -> None:
        """End a doubt of the gateway when no connection has waited at a port for so many passes of the event
        loop. Those that still wait after `patience` passes are new ones."""
        ports = self._client_ports + self._admin_ports
        if patience > 0 and any(port.has_waiting() for port in ports):
            passes = _ACCEPT_PASSES
        if passes:
            self._loop.call_soon(self._trust_after, gateway, passes - 1, patience - 1)
        else:
            gateway.doubts -= 1

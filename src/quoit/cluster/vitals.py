"""What a node measures about itself. The status, the metrics, `quoit top` and the overview all read this.

Everything that is counted is a total since the start. Each reader subtracts what it saw last, so readers with
different paces do not disturb each other, and nothing has to be done while nobody reads.
"""

from collections.abc import Callable

import msgspec

from quoit.base.histogram import Histogram, since
from quoit.node.disk import Disk

__all__ = ["Machine", "Meter", "Rates", "Traffic", "Vitals", "rates_between"]


class Traffic(msgspec.Struct, frozen=True):
    """What clients have sent to this node, wherever it then ran.

    commands    All commands.
    writes      Commands that may change data.
    reads       Commands that only read data.
    clients     Open connections.
    latency     A sample of the times from a request's arrival to its reply, as counts for the buckets of
                `quoit_command_duration_seconds` and finer ones. Blocking commands are left out.
    latency_us  The sum of these times.
    paused_s    For how many more seconds a CLIENT PAUSE holds commands; 0 without one.
    """

    commands: int = 0
    writes: int = 0
    reads: int = 0
    clients: int = 0
    latency: tuple[int, ...] = ()
    latency_us: int = 0
    paused_s: int = 0


class Machine(msgspec.Struct, frozen=True):
    """The node's disk and memory in bytes; null if they were not measured.

    used    What the data directory takes.
    disk    The size of its file system.
    free    The free space there.
    memory  The resident memory of the process.
    """

    used: int | None = None
    disk: int | None = None
    free: int | None = None
    memory: int | None = None


class Vitals(msgspec.Struct, frozen=True):
    """What a node has measured since it started.

    syncs     The times of all log writes, in the same buckets as `traffic.latency`.
    syncs_us  The sum of these times.
    """

    traffic: Traffic = Traffic()
    machine: Machine = Machine()
    syncs: tuple[int, ...] = ()
    syncs_us: int = 0


class Rates(msgspec.Struct, frozen=True):
    """Commands per second in some period, and the histograms of that period."""

    commands: float
    writes: float
    reads: float
    latency: list[int]
    syncs: list[int]


def rates_between(before: Vitals, now: Vitals, seconds: float) -> Rates:
    """What happened between two looks at the same life of a node."""
    old, new = before.traffic, now.traffic
    return Rates(
        round(max(0, new.commands - old.commands) / seconds, 1),
        round(max(0, new.writes - old.writes) / seconds, 1),
        round(max(0, new.reads - old.reads) / seconds, 1),
        since(old.latency, new.latency),
        since(before.syncs, now.syncs),
    )


class Meter:
    """Collects the vitals from those who measure them."""

    def __init__(self, disk: Disk) -> None:
        self._traffic: Callable[[], Traffic] = Traffic
        self._machine = Machine()
        self._syncs = Histogram()
        disk.listen(self._syncs.add)

    def follow(self, traffic: Callable[[], Traffic]) -> None:
        """Ask `traffic` from now on what clients have sent."""
        self._traffic = traffic

    def measured(self, machine: Machine) -> None:
        """The runtime has looked at the disk and the memory."""
        self._machine = machine

    def vitals(self) -> Vitals:
        """The totals now."""
        return Vitals(self._traffic(), self._machine, tuple(self._syncs.counts), self._syncs.sum_us)

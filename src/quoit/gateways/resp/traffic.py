"""Counts what clients send to this node, and times a sample of their requests (cluster/vitals.py).

The connections count each command by its name anyway, so the totals cost nothing until somebody asks.
"""

from collections.abc import Mapping
from itertools import chain

from quoit.base.histogram import Histogram
from quoit.cluster.vitals import Traffic
from quoit.data.table import COMMANDS

__all__ = ["SAMPLE_NS", "TrafficMeter", "is_timed"]

SAMPLE_NS = 2_000_000
"""The least time between two requests that are timed."""


def is_timed(name: str) -> bool:
    """Whether the time of this command says something about the node: it uses data and does not block."""
    spec = COMMANDS.get(name.upper().encode())
    return (
        spec is not None
        and spec.waits is None
        and (spec.handler is not None or spec.name == "EXEC")
    )


class TrafficMeter:
    """latency  the times of the sampled requests
    _before  commands, writes and reads up to the last CONFIG RESETSTAT
    _rejected  the calls that users' rights forbade. They count, too, because a blocking command can move
             there from `_calls` while it waits, and a total must never fall
    """

    def __init__(self, calls: Mapping[str, int], rejected: Mapping[str, int]) -> None:
        self._calls = calls
        self._rejected = rejected
        self._before = (0, 0, 0)
        self.latency = Histogram()

    def _totals(self) -> tuple[int, int, int]:
        commands, writes, reads = self._before
        for name, count in chain(self._calls.items(), self._rejected.items()):
            commands += count
            spec = COMMANDS.get(name.encode())
            if spec is not None and spec.handler is not None:
                writes += count if spec.write else 0
                reads += 0 if spec.write else count
        return commands, writes, reads

    def carry(self) -> None:
        """Call this just before the counts of the calls are cleared."""
        self._before = self._totals()

    def traffic(self, clients: int, paused_s: int = 0) -> Traffic:
        """The totals since the start."""
        return Traffic(
            *self._totals(), clients, tuple(self.latency.counts), self.latency.sum_us, paused_s
        )

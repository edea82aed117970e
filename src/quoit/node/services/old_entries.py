"""Frees the memory of log entries that nobody has needed for a while.

A replica's own writes only trim its entries to some megabytes (quorum/entry_log.py). Under full load, these
last for a fraction of a second. A calm shard would keep them for hours, although hardly anybody reads them.
"""

from quoit.node.disk import Disk
from quoit.node.service import Service
from quoit.node.shards import Shards

__all__ = ["OldEntries"]

_EVERY_US = 2_000_000


class OldEntries(Service):
    """See the module's docstring."""

    def __init__(self, disk: Disk, shards: Shards) -> None:
        self.disk = disk
        self.shards = shards
        self._due_us = 0

    def tick(self, now_us: int) -> None:
        if now_us >= self._due_us and not self.disk.log.volatile:
            self._due_us = now_us + _EVERY_US
            for replica in self.shards.replicas.values():
                replica.core.evict_old()

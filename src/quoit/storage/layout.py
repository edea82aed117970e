"""What the positions of RocksDB's tables mean for a compaction. Each table is an entry of `live_files()`."""

from bisect import bisect
from collections import Counter
from typing import Any

__all__ = ["largest_gap", "small_neighbours"]

_JOINED_TABLES = 4
"""Neighbouring tables are joined if at least this many of them fit into one."""


def largest_gap(tables: list[dict[str, Any]]) -> int:
    """The size of the largest run of tables in one level within which no table of a newer level begins or
    ends. A step with changes on both sides of such a run writes all of it again."""
    gaps: Counter[tuple[int, int]] = Counter()
    edges: list[bytes] = []
    for level in sorted({table["level"] for table in tables}):
        own = [table for table in tables if table["level"] == level]
        for table in own:
            gaps[level, bisect(edges, table["start_key"])] += table["size"]
        edges = sorted(edges + [table[edge] for table in own for edge in ("start_key", "end_key")])
    return max(gaps.values(), default=0)


def small_neighbours(tables: list[dict[str, Any]], size: int) -> list[tuple[bytes, bytes]]:
    """The first and last key of each run of many tables in the last level that fit into `size` bytes."""
    last = max((table["level"] for table in tables), default=0)
    runs: list[list[dict[str, Any]]] = []
    room = 0
    for table in sorted(tables, key=lambda table: table["start_key"]):
        if table["level"] == last:
            if table["size"] > room:
                runs.append([])
                room = size
            runs[-1].append(table)
            room -= table["size"]
    return [(run[0]["start_key"], run[-1]["end_key"]) for run in runs if len(run) >= _JOINED_TABLES]

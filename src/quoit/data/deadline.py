"""Ends a command that runs for too long, whatever it does.

The view and the collections report how much they read and change, and the clock is asked only after much
work. So short commands never ask it, and a simulation asks it at the same points each time.
"""

from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from typing import Any, TypeVar

from quoit.data.errors import CommandError

__all__ = ["WALK_WORK", "Deadline", "Overdue", "counted", "sorted_in_runs"]

_LOOK_WORK = 512
"""The work between two looks at the clock. A key, a page, each change of a page, and each KiB of a value
count as one."""
WALK_WORK = 64
"""What an iteration over a collection counts, even over an empty one."""
_RUN = 16_384
"""Sorting this many items takes a few milliseconds."""
_SAMPLES_PER_RUN = 64
_SAMPLES_PER_PART = 2 * _SAMPLES_PER_RUN

_Item = TypeVar("_Item")


class Overdue(CommandError):
    """A command has passed its deadline. A script cannot catch this."""

    def __init__(self, most_us: int) -> None:
        super().__init__(
            f"ERR the command ran for too long (at most {most_us // 1000} ms), nothing was changed; "
            "let it use fewer or smaller keys"
        )


class Deadline:
    """The deadline of one command or transaction.

    has_passed  whether `spend` has raised Overdue
    _until_us   the time on the clock `_now_us` after which it does
    _most_us    the limit that the error names
    _left       the work until the next look at the clock
    """

    __slots__ = ("_left", "_most_us", "_now_us", "_until_us", "has_passed")

    def __init__(self) -> None:
        self.begin(lambda: 0, 0, 0)

    def begin(self, now_us: Callable[[], int], until_us: int, most_us: int) -> "Deadline":
        """Use this object for the next command, and return it."""
        self._now_us = now_us
        self._until_us = until_us
        self._most_us = most_us
        self._left = _LOOK_WORK
        self.has_passed = False
        return self

    def spend(self, work: int) -> None:
        """Count some work. Raises Overdue."""
        self._left -= work
        if self._left < 0:
            self._left = _LOOK_WORK
            if self._now_us() > self._until_us:
                self.has_passed = True
                raise Overdue(self._most_us)


def counted(items: Iterable[_Item], spend: Callable[[int], None]) -> Iterator[_Item]:
    """The items, each of which is reported as work to `spend`, which may raise Overdue."""
    for item in items:
        spend(1)
        yield item


def sorted_in_runs(
    items: Iterable[_Item],
    spend: Callable[[int], None],
    key: Callable[[_Item], Any] | None = None,
    *,
    reverse: bool = False,
) -> list[_Item]:
    """Like `sorted`, but reports its work to `spend`, which may raise Overdue. Nothing can interrupt Python's
    sort, so this sorts short runs, and then merges them part by part."""
    runs: list[list[Any]] = []
    left: Iterator[Any] = iter(items)
    while run := list(islice(left, _RUN)):
        spend(len(run))
        if reverse:
            # Reversing both the items and the result keeps equal items in their order.
            run.reverse()
        run.sort(key=key)
        runs.append(run)
    found = runs[0] if len(runs) == 1 else _merged(runs[::-1] if reverse else runs, spend, key)
    if reverse:
        found.reverse()
    return found


def _merged(
    runs: list[list[Any]], spend: Callable[[int], None], key: Callable[[Any], Any] | None
) -> list[Any]:
    """The items of sorted runs, in order. Equal ones keep the order of their runs. Samples of all runs divide
    them into parts of about the same size (Shi and Schaeffer, "Parallel sorting by regular sampling", 1992).
    A part is much larger only if most of its items are equal, and those are quick to sort."""
    samples = [item for run in runs for item in run[:: _RUN // _SAMPLES_PER_RUN]]
    bounds = sorted(samples if key is None else map(key, samples))
    found: list[Any] = []
    starts = [0] * len(runs)
    for place in range(_SAMPLES_PER_PART, len(bounds) + _SAMPLES_PER_PART, _SAMPLES_PER_PART):
        part: list[Any] = []
        for number, run in enumerate(runs):
            start, end = starts[number], len(run)
            if place < len(bounds):
                end = bisect_right(run, bounds[place], start, key=key)
            part += run[start:end]
            starts[number] = end
        spend(len(runs) + len(part))
        part.sort(key=key)
        found += part
    return found

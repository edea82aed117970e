"""Simplifies a failing run: finds a short timeline of faults that still fails, and writes it to a scenario
file.

A run consists of its options and a timeline of faults. Each fault has its own random numbers
(faults/context.py), so faults can be left out one by one. A candidate counts if it fails in the same way
(crash, liveness or correctness), even if another check reports it. The search tries fewer faults (delta
debugging, Zeller and Hildebrandt), a shorter run, a smaller cluster, fewer clients and keys, default
values of options, and then fewer faults again.
"""

from collections.abc import Callable, Iterator
from typing import Any

import msgspec

from quoit.sim.faults.context import Fault
from quoit.sim.options import FAULTS, Options
from quoit.sim.run import run
from quoit.sim.scenario import Scenario, run_scenario
from quoit.sim.story import Step
from quoit.sim.verdict import Result

__all__ = ["RUNS_MAX", "Shrunk", "as_toml", "shrink", "tell"]

RUNS_MAX = 300
_SMALLER: dict[str, tuple[int, ...]] = {
    "nodes": (3,),
    "shards": (1,),
    "clients": (0, 1, 2, 3, 4, 6),
    "pipeliners": (0, 1, 2),
    "contenders": (0, 2, 4),
    "togglers": (0, 2, 4),
    "readers": (0, 1, 2),
    "cachers": (0, 1, 2),
    "old_readers": (0, 1, 2),
    "committers": (0, 1, 2),
    "waiters": (0, 1, 2),
    "subscribers": (0, 1, 2),
    "collectors": (0, 1, 2),
    "commanders": (0, 1),
    "keys": (1, 2, 4, 8),
}
"""Option -> values to try, smallest first."""


class Shrunk(msgspec.Struct):
    """The simplified scenario. `runs` is the number of runs that the search took, `faults` that of the
    original faults."""

    scenario: Scenario
    result: Result
    runs: int
    faults: int


class _Search:
    """The search for a simpler scenario that fails in the same way.

    best  the simplest failing scenario so far, and `result` its result
    kind  how the original run failed (world.Failure)
    left  how many more runs the search may make
    """

    def __init__(self, first: Scenario, kind: str, runs_max: int) -> None:
        self.best = first
        self.kind = kind
        self.left = runs_max
        self.runs = 0
        self.result: Result | None = None

    def try_it(self, options: dict[str, Any], steps: list[Step]) -> bool:
        """Run a candidate, and keep it if it fails in the same way. Returns whether it was kept."""
        if self.left <= 0:
            return False
        self.left -= 1
        self.runs += 1
        candidate = msgspec.structs.replace(self.best, options=options, step=steps)
        result = run_scenario(candidate, candidate.runs(0)[0])
        if result.failure is None or result.failure.kind != self.kind:
            return False
        self.best, self.result = candidate, result
        return True

    def fewer_faults(self) -> None:
        """Delta debugging: try to leave out halves of the faults, then quarters and so on, down to single
        faults."""
        parts = 2
        while True:
            steps = self.best.step
            size = max(1, -(-len(steps) // parts))
            for at in range(0, len(steps), size):
                if self.try_it(self.best.options, steps[:at] + steps[at + size :]):
                    parts = max(2, parts - 1)
                    break
            else:
                if size == 1 or not self.left:
                    return
                parts *= 2

    def shorter(self) -> None:
        """Try to end the run's safety part soon after the last fault or after the failure."""
        failure = self.result.failure if self.result is not None else None
        last_us = max([0, *(round(step["at"] * 1e6) for step in self.best.step)])
        now_us = self.best.options.get("safety_us", Options(seed=0).safety_us)
        ends = [last_us + more for more in (50_000, 500_000, 2_000_000)]
        if failure is not None:
            ends.append(failure.time_us + 1_000)
        for end_us in sorted(ends):
            if last_us < end_us < now_us and self._with("safety_us", end_us):
                return

    def smaller(self) -> None:
        """Try a smaller cluster and less load."""
        plain = msgspec.to_builtins(Options(seed=0))
        for name, values in _SMALLER.items():
            for value in values:
                if value >= self.best.options.get(name, plain[name]):
                    break
                if self._with(name, value):
                    break

    def plainer(self) -> None:
        """Try the default value for each remaining option."""
        for name in list(self.best.options):
            if name not in ("seed", "safety_us", "consensus", "quorum", *_SMALLER):
                rest = {key: value for key, value in self.best.options.items() if key != name}
                self.try_it(rest, self.best.step)

    def _with(self, name: str, value: int) -> bool:
        return self.try_it({**self.best.options, name: value}, self.best.step)


def shrink(options: Options, runs_max: int = RUNS_MAX) -> Shrunk | None:
    """Search for the simplest scenario that fails like a run with these options, with at most `runs_max`
    runs.

    Returns None if the run does not fail, or does not fail if it is repeated as a scenario."""
    result = run(options)
    if result.failure is None:
        return None
    faults = result.timeline
    first = _as_scenario(options, faults, result.failure.check)
    search = _Search(first, result.failure.kind, runs_max)
    if not search.try_it(first.options, first.step):
        return None
    before = None
    while search.left and before != search.best:
        before = search.best
        for step in (search.fewer_faults, search.shorter, search.smaller, search.plainer):
            step()
    if search.result is None:
        return None
    return Shrunk(search.best, search.result, search.runs, len(faults))


def _as_scenario(options: Options, faults: list[Fault], check: str) -> Scenario:
    plain = msgspec.to_builtins(Options(seed=0))
    mine = msgspec.to_builtins(options)
    changed = {
        name: value
        for name, value in mine.items()
        if name == "seed"
        or (value != plain[name] and name not in ("faults", "weights", "fault_gap_us"))
    }
    steps: list[Step] = [
        {"at": fault.at_us / 1e6, "do": "fault", "kind": fault.kind, "number": fault.number}
        for fault in faults
        if fault.at_us < options.safety_us
    ]
    about = f"Seed {options.seed} made small: {check} fails."
    return Scenario(name=f"shrunk-{options.seed}", about=about, options=changed, step=steps)


def tell(shrunk: Shrunk) -> Iterator[str]:
    """Describe the simplified scenario and what happens when it runs, line by line."""
    failure = shrunk.result.failure
    steps = shrunk.scenario.step
    yield (
        f"{len(steps)} of {shrunk.faults} faults are left after {shrunk.runs} runs; "
        f"options: {shrunk.result.options.line()}"
    )
    for step in steps:
        yield f"  {step['at']:10.6f} s  {step['kind']:14} {FAULTS[step['kind']]}"
    yield "what happens:"
    lines: list[str] = []
    run_scenario(shrunk.scenario, shrunk.scenario.runs(0)[0], _important_lines(lines.append))
    yield from (f"  {line}" for line in lines)
    if failure is not None:
        yield failure.reason


_IMPORTANT = {
    "fault", "cut", "links", "start", "start_failed", "stop", "pause", "resume", "flip",
    "flip_data", "misdirect", "stale", "ruin", "crash_point", "candidate", "leader", "transfer", "FAILURE",
}  # fmt: skip
"""The events of the trace that the description contains."""
_LINES_MAX = 60


def _important_lines(take: Callable[[str], None]) -> Callable[[str], None]:
    """Wrap `take` so that it gets only the most important lines of a trace."""
    count = 0

    def keep(line: str) -> None:
        nonlocal count
        event = line.split(None, 3)[2]
        if event in _IMPORTANT and "shard=" not in line:
            count += 1
            if count <= _LINES_MAX or event == "FAILURE":
                take(line)

    return keep


def as_toml(scenario: Scenario) -> str:
    """The text of a scenario file for `quoit sim run`."""
    lines = [f"about = {_toml(scenario.about)}", "", "[options]"]
    lines += [f"{name} = {_toml(value)}" for name, value in scenario.options.items()]
    for step in scenario.step:
        lines += ["", "[[step]]", *(f"{name} = {_toml(value)}" for name, value in step.items())]
    return "\n".join(lines) + "\n"


def _toml(value: Any) -> str:
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, int):
        return str(value)
    if isinstance(value, float):
        return f"{value:.6f}"
    if isinstance(value, list):
        return f"[{', '.join(map(_toml, value))}]"
    return msgspec.json.encode(value).decode()

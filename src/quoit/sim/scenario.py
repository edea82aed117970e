"""Scenarios: sequences of faults in TOML files, each with its own conditions for passing.

    about = "what happens and why it matters"
    [options]            fields of sim.options.Options
    [[variant]]          options of one run of the same steps; without variants there is a single run
    [[step]]             at = seconds, do = action, and the action's arguments (actions.py). With times = N
                         and every = seconds, it stands for N steps
    [expect]             conditions, which are checked before all faults are ended (expectations.py)

Steps refer to nodes by their numbers or by roles. The first step assigns the roles: "leader" is the node that
leads shard 0, and "follower-1", "follower-2" and so on are the others, in the order of their numbers.
"""

import tomllib
from collections.abc import Callable
from importlib import resources
from pathlib import Path
from typing import Any

import msgspec

from quoit.base.errors import BadRequest
from quoit.quorum.members import MODES
from quoit.sim.actions import check_step, check_value, refuse_unknown, repeated
from quoit.sim.expectations import CONDITIONS, Expectations
from quoit.sim.liveness import settle
from quoit.sim.options import FAULTS, Options
from quoit.sim.run import compare_now_and_then
from quoit.sim.scaled_limits import scaled_limits
from quoit.sim.story import Step, Story
from quoit.sim.verdict import Result, judge
from quoit.sim.world import World

__all__ = ["Scenario", "load", "names", "parse", "run_scenario"]


class Scenario(msgspec.Struct, forbid_unknown_fields=True):
    """The content of a scenario file."""

    name: str
    about: str
    options: dict[str, Any] = {}
    step: list[Step] = []
    expect: dict[str, Any] = {}
    variant: list[dict[str, Any]] = []

    def runs(self, seed: int) -> list[Options]:
        """The options of each variant. A file may fix the seed, as files that `quoit sim shrink` wrote do."""
        variants = self.variant or [{}]
        return [
            msgspec.convert({"seed": seed, **self.options, **changes}, Options)
            for changes in variants
        ]

    def check(self) -> None:
        """Raise BadRequest if the file has an unknown option, fault, action or condition, or a wrong
        value."""
        where = f"scenario {self.name}"
        fields = msgspec.structs.fields(Options)
        for given in (self.options, *self.variant):
            refuse_unknown(given, [field.name for field in fields], f"{where}, options", "option")
        for options in self._converted(where):
            if options.consensus not in ("raft", "paxos") or options.quorum not in MODES:
                raise BadRequest(f"{where}: consensus is raft or paxos, quorum one of {MODES}")
            refuse_unknown(options.faults, FAULTS, f"{where}, options, faults", "fault kind")
            for number, step in enumerate(self.step, 1):
                place = f"{where}, step {number}"
                check_step(step, place, options.nodes, options.safety_us / 1e6)
        refuse_unknown(self.expect, CONDITIONS, f"{where}, expect", "condition")
        for name, value in self.expect.items():
            check_value(value, CONDITIONS[name], f"{where}, expect, {name}", 0)

    def _converted(self, where: str) -> list[Options]:
        try:
            return self.runs(1)
        except msgspec.ValidationError as error:
            raise BadRequest(f"{where}, options: {error}") from None


def names() -> list[str]:
    """The names of the scenarios that come with quoit."""
    folder = resources.files("quoit.sim") / "scenarios"
    return sorted(file.name[:-5] for file in folder.iterdir() if file.name.endswith(".toml"))


def load(name: str) -> Scenario:
    """Load the scenario with this name, or from this file if `name` ends with `.toml`.

    Raises BadRequest if there is none, or if it is wrong."""
    if name.endswith(".toml"):
        path = Path(name)
        if not path.is_file():
            raise BadRequest(f"there is no file {name}")
        return parse(path.read_text(), path.stem)
    if name not in names():
        raise BadRequest(f"there is no scenario {name}; there are: {', '.join(names())}")
    folder = resources.files("quoit.sim") / "scenarios"
    return parse((folder / f"{name}.toml").read_text(), name)


def parse(text: str, name: str) -> Scenario:
    """Parse a scenario. Raises BadRequest, which says what is wrong and where."""
    try:
        plain = tomllib.loads(text)
        known = [field.name for field in msgspec.structs.fields(Scenario) if field.name != "name"]
        refuse_unknown(plain, known, f"scenario {name}", "key")
        scenario = msgspec.convert({"name": name, **plain}, Scenario)
        scenario.step = [
            one
            for number, step in enumerate(scenario.step, 1)
            for one in repeated(step, f"scenario {name}, step {number}")
        ]
    except (tomllib.TOMLDecodeError, msgspec.ValidationError) as error:
        raise BadRequest(f"scenario {name}: {error}") from None
    scenario.check()
    return scenario


def run_scenario(
    scenario: Scenario, options: Options, trace: Callable[[str], None] | None = None
) -> Result:
    """Run one variant of a scenario to its end."""
    with scaled_limits(options.limits_divisor, options.commands_divisor, options.append_bytes):
        return _run(scenario, options, trace)


def _run(scenario: Scenario, options: Options, trace: Callable[[str], None] | None) -> Result:
    world = World(options, trace=trace)
    story = Story(world, scenario.step)
    world.start_all()
    world.workload.start()
    story.plan()
    compare_now_and_then(world)
    world.run_until(options.safety_us)
    if world.failure is None:
        Expectations(story).judge(scenario.expect)
    story.nemesis.stop()
    settle(world)
    result = judge(world, story.nemesis.timeline)
    # The scenario's own conditions decide whether it tested something. A leader that never changes may be
    # what it expects.
    result.empty = "" if scenario.step else "it has no steps"
    return result

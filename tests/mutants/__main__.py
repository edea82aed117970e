"""`python -m tests.mutants`: checks that the simulator, or a test, catches every mutant.

    python -m tests.mutants                all mutants
    python -m tests.mutants xR1 xL4        these two
    python -m tests.mutants --shrink xG2   the smallest run that exposes one, written as a scenario file

The exit code is 0 if every mutant was caught, and 12 if one survived.
"""

import argparse
import json
import sys

import msgspec
import redis

from quoit.base.errors import BadRequest
from quoit.sim.command import shrink_first
from tests.mutants.hunt import MUTANTS, drawn, find, hunt
from tests.mutants.patch import Mutant, applied

__all__ = ["main"]

SURVIVED = 12
SHRINK_RUNS_MAX = 100


def main(argv: list[str]) -> int:
    """Run the command; returns the exit code."""
    parser = argparse.ArgumentParser(
        prog="python -m tests.mutants", description="Check that the simulator catches every mutant."
    )
    parser.add_argument("ids", nargs="*", help="the mutants to hunt (default: all)", metavar="ID")
    parser.add_argument("--json", action="store_true", help="print one JSON object per mutant")
    parser.add_argument(
        "--shrink", help="find the smallest run that exposes this mutant", metavar="ID"
    )
    parser.add_argument("--seed", type=int, help="shrink: start with the run of this seed")
    parser.add_argument("--out", default="", help="shrink: the file to write", metavar="FILE")
    options = parser.parse_args(argv)
    try:
        if options.shrink:
            return shrink_mutant(find(options.shrink), options.seed, options.out)
        return hunt_all([find(name) for name in options.ids] or MUTANTS, options.json)
    except BadRequest as error:
        print(f"mutants: {error}", file=sys.stderr)
        return 2


def hunt_all(mutants: list[Mutant], as_json: bool) -> int:
    """Hunt the mutants and print a table. Returns the exit code."""
    survivors = 0
    for mutant in mutants:
        if mutant.redis_py_before and mutant.redis_py_before <= redis.VERSION:
            print(f"{mutant.id} is skipped: it needs an older redis-py", file=sys.stderr)
            continue
        hunted = hunt(mutant)
        survivors += hunted.failure is None
        if as_json:
            row = {
                "id": mutant.id,
                "runs": hunted.runs,
                "caught_by": hunted.caught_by,
                "fail_anyway": hunted.fail_anyway,
            }
            print(json.dumps(row), flush=True)
        else:
            print(hunted.line(), flush=True)
    if survivors:
        print(f"{survivors} survived: a check or a fault is missing", file=sys.stderr)
    return SURVIVED if survivors else 0


def shrink_mutant(mutant: Mutant, seed: int | None, out: str) -> int:
    """Write the smallest run that exposes the mutant as a scenario file. Returns the exit code."""
    if mutant.test:
        raise BadRequest(f"{mutant.id} has no run to shrink: {mutant.test} catches it")
    if seed is None:
        hunted = hunt(msgspec.structs.replace(mutant, scenario=""), SHRINK_RUNS_MAX)
        if hunted.failure is None:
            print(hunted.line(), file=sys.stderr)
            return SURVIVED
        seed = hunted.runs
    with applied(mutant):
        return shrink_first([drawn(mutant, seed)], out)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))

"""Every mutant still fits the code, and those that show at once are caught.

`make sim-mutants` hunts all of them."""

import builtins
import dis
import inspect
import subprocess
import sys

import msgspec
import pytest

from quoit.raft import election
from quoit.sim.failure import CORRECTNESS, Failure
from quoit.sim.options import draw
from tests.mutants.hunt import MUTANTS, find, hunt
from tests.mutants.patch import Mutant, _find, applied

QUICK = {
    "xR1": 5, "xR2": 1, "xR8": 5, "xS3": 8, "xR12a": 1, "xG3d": 1, "xPr1": 2, "xPr4": 1, "xV5Reach": 2,
    "xFeedTwice": 1, "xFeedOrder": 1, "xFeedMerge": 1,
}  # fmt: skip
"""Mutant -> the seed that caught it when this was written."""
LONG = ("xR1", "xR8", "xR12a", "xPr1", "xPr4", "xFeedTwice", "xFeedOrder")


@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda mutant: mutant.id)
def test_patch_applies_and_is_taken_back(mutant: Mutant) -> None:
    with applied(mutant):
        # A NameError would count as a catch, although no check has seen the bug.
        function = _find(mutant)
        used = {one.argval for one in dis.get_instructions(function) if one.opname == "LOAD_GLOBAL"}
        assert not used - function.__globals__.keys() - vars(builtins).keys()


def test_a_patch_changes_what_runs_and_only_inside() -> None:
    before = election.refuses_votes.__code__
    with applied(find("xL4")):
        assert election.refuses_votes.__code__ is not before
    assert election.refuses_votes.__code__ is before
    assert "return False" not in inspect.getsource(election.refuses_votes)


@pytest.mark.slow
@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=pytest.mark.long if name in LONG else []) for name in QUICK]
)
def test_mutant_is_caught(name: str) -> None:
    hunted = hunt(find(name), 10, first=QUICK[name])
    assert hunted.caught_by, hunted.line()


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.parametrize("name", ["xPr1", "xPr4"])
def test_random_seeds_catch_mutants_of_writes_without_effect(name: str) -> None:
    mutant = msgspec.structs.replace(find(name), scenario="", nodes=0)
    seeds = [seed for seed in range(1, 501) if draw(seed).contenders]
    assert any(hunt(mutant, 1, first=seed).caught_by == "LIN" for seed in seeds)


def test_a_seed_that_fails_anyway_catches_no_mutant(monkeypatch: pytest.MonkeyPatch) -> None:
    original = election.refuses_votes.__code__

    def run_once(mutant: Mutant, seed: int) -> Failure | None:
        fails = seed == 1 or (seed == 3 and election.refuses_votes.__code__ is not original)
        return Failure(CORRECTNESS, "LIN", "why", 0) if fails else None

    monkeypatch.setattr("tests.mutants.hunt._run_once", run_once)
    assert hunt(find("xL4"), 2).failure is None
    hunted = hunt(find("xL4"), 9)
    assert (hunted.caught_by, hunted.runs, hunted.fail_anyway) == ("LIN", 3, [1])
    assert "fail without the mutant, too: [1]" in hunted.line()


def test_ids_are_unique() -> None:
    names = [mutant.id for mutant in MUTANTS]
    assert len(set(names)) == len(names)


@pytest.mark.slow
def test_the_tests_that_mutants_name_exist(pytestconfig: pytest.Config) -> None:
    """A single wrong name ends `make sim-mutants`, which takes too long for CI."""
    names = {mutant.test for mutant in MUTANTS if mutant.test}
    files = sorted({name.partition("::")[0] for name in names})
    command = [sys.executable, "-m", "pytest", "--collect-only", "--verbosity=-1", "-m", "", *files]
    listed = subprocess.run(
        command, cwd=pytestconfig.rootpath, capture_output=True, text=True, check=False
    )
    assert listed.returncode == 0, listed.stdout[-2000:] + listed.stderr
    known = set()
    for test in listed.stdout.splitlines():
        known |= {test, test.partition("[")[0], test.partition("::")[0]}
    assert sorted(names - known) == []

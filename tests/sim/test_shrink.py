"""A failing run is made small, and the file that comes out fails alike."""

from pathlib import Path

import pytest

from quoit.sim.command import main
from quoit.sim.options import Options
from quoit.sim.scenario import parse, run_scenario
from quoit.sim.shrink import shrink
from tests.mutants import __main__ as mutants
from tests.mutants.hunt import find
from tests.mutants.patch import applied


@pytest.mark.long
def test_a_mutants_run_shrinks_to_the_fault_that_it_takes(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = tmp_path / "small.toml"
    assert mutants.main(["--shrink", "xS3", "--seed", "1", "--out", str(path)]) == 0
    shown = capsys.readouterr().out
    assert "faults are left" in shown
    story = parse(path.read_text(), "small")
    kinds = [step["kind"] for step in story.step]
    # Perhaps one more, which only shifts the moment.
    assert "sync_error" in kinds
    assert len(kinds) <= 2
    with applied(find("xS3")):
        first, second = (run_scenario(story, story.runs(99)[0]) for _ in range(2))
        assert main(["run", str(path)]) == 12
    assert first.failure is not None
    assert first.failure.check == "FAILSTOP"
    assert first.trace_hash == second.trace_hash
    assert run_scenario(story, story.runs(99)[0]).failure is None, "without the bug it passes"


@pytest.mark.slow
def test_what_does_not_fail_is_not_shrunk() -> None:
    assert (
        shrink(Options(seed=3, clients=1, safety_us=1_000_000, faults=["kill"], weights=[1]))
        is None
    )


def test_command_wants_a_seed(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["shrink"]) == 2
    assert "--seed N" in capsys.readouterr().err

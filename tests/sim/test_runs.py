"""Whole simulated clusters: seeds pass, and a seed is one run, byte for byte."""

import os
import subprocess
import sys
from unittest.mock import Mock

import pytest

from quoit.node.session import Session
from quoit.sim.command import main
from quoit.sim.options import BY_SCENARIO, FAULTS, Options, draw
from quoit.sim.run import run

SEEDS = (1, 8, 44, 126, 148, 288, 383, 475)
"""Few and short runs with every kind of fault."""
REPEATED_SEED = 148
"""`test_same_seed_same_run` checks that this one passes."""
LATER_SEEDS = (118, 344, 430, 469)


def test_the_seeds_have_all_faults_and_sizes() -> None:
    runs = [draw(seed) for seed in SEEDS]
    assert {kind for one in runs for kind in one.faults} == set(FAULTS) - set(BY_SCENARIO)
    assert {one.nodes - one.observers for one in runs} == {1, 3, 4, 7}
    assert {one.nodes - one.observers for one in map(draw, LATER_SEEDS)} >= {5, 6}


@pytest.mark.slow
@pytest.mark.parametrize("seed", [seed for seed in SEEDS if seed != REPEATED_SEED])
def test_seed_passes(seed: int) -> None:
    """`make seeds` runs 20 more, and `make test-long` hundreds."""
    result = run(draw(seed))
    assert result.failure is None, result.failure
    assert result.ok > 50


@pytest.mark.long
@pytest.mark.parametrize("seed", LATER_SEEDS)
def test_later_seed_passes(seed: int) -> None:
    """`make test-long` runs all seeds up to 300, too."""
    test_seed_passes(seed)


@pytest.mark.slow
def test_each_connection_of_a_repeater_has_its_own_id(monkeypatch: pytest.MonkeyPatch) -> None:
    ids: list[int] = []
    monkeypatch.setattr(
        "quoit.sim.workload.Session", lambda sink, one: ids.append(one) or Session(sink, one)
    )
    options = Options(
        seed=1, sealed=True, clients=0, repeaters=4, latency_us=10_000, safety_us=3_000_000
    )
    assert run(options).seen["pipelines_repeated"]
    assert len(ids) == len(set(ids))


def test_same_seed_same_run() -> None:
    """Also in another process, whose string hashes differ, and which prints no trace."""
    lines: list[str] = []
    first = run(draw(REPEATED_SEED), lines.append)
    assert first.failure is None, first.failure
    assert first.ok > 50
    assert any(" leader " in line for line in lines)
    assert any(" fault " in line for line in lines)
    environment = {**os.environ}
    environment["PYTHONHASHSEED"] = "2" if os.environ.get("PYTHONHASHSEED") == "1" else "1"
    environment["PYTHONPATH"] = os.pathsep.join(path for path in sys.path if path)
    code = (
        "from quoit.sim.options import draw\n"
        "from quoit.sim.run import run\n"
        f"print(run(draw({REPEATED_SEED})).trace_hash)"
    )
    done = subprocess.run(
        [sys.executable, "-c", code],
        env=environment,
        capture_output=True,
        text=True,
        check=True,
        timeout=600,
    )
    assert done.stdout.strip() == first.trace_hash


@pytest.mark.slow
def test_other_seeds_are_other_runs() -> None:
    one, other, again = (
        run(Options(seed=seed, clients=1, safety_us=100_000)).trace_hash for seed in (1, 2, 1)
    )
    assert one == again != other


@pytest.mark.slow
def test_command_reports_a_seed(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--seed", "3"]) == 0
    shown = capsys.readouterr().out
    assert "passed seed 3" in shown
    assert "seed=3 nodes=3" in shown
    assert "runs per minute" in shown


def test_command_takes_a_range_of_seeds_in_either_order(monkeypatch: pytest.MonkeyPatch) -> None:
    ran: list[int] = []
    monkeypatch.setattr("quoit.sim.command._run_seeds", lambda seeds, _: ran.extend(seeds))
    main(["--seeds", "202..200"])
    assert ran == [200, 201, 202]


def test_command_refuses_a_negative_number_of_nodes(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit, match="2"):
        main(["--nodes", "-1", "--seed", "1"])
    assert "--nodes cannot be negative" in capsys.readouterr().err


def test_command_refuses_what_it_does_not_know(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["run", "no-such-scenario"]) == 2
    assert "leader-isolated" in capsys.readouterr().err


def test_no_process_of_parallel_runs_is_left_for_the_exit(monkeypatch):
    """Python 3.11 could print a traceback if it had to end them."""
    pool = Mock(map=Mock(return_value=[]))
    monkeypatch.setattr("quoit.sim.command.ProcessPoolExecutor", lambda _: pool)
    main(["--seed", "1", "--jobs", "2"])
    pool.shutdown.assert_called_once_with()

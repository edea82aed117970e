"""Scenario files: what is wrong with one is said plainly."""

import re
from pathlib import Path

import pytest

from quoit.base.errors import BadRequest
from quoit.sim import actions, scenario
from quoit.sim.actions import ACTIONS
from quoit.sim.command import Report, main
from quoit.sim.expectations import CONDITIONS, Expectations
from quoit.sim.options import FAULTS
from tests.mutants.hunt import MUTANTS

GOOD = """
about = "a story"
[options]
nodes = 3
clients = 2
safety_us = 5000000
[[step]]
at = 1
do = "kill"
node = "leader"
restart = 1
[expect]
writes_flow = 2
"""


@pytest.mark.parametrize(
    ("old", "new", "words"),
    [
        ("[options]", "[optoins]", "no key 'optoins'; did you mean options?"),
        ("nodes = 3", "nodse = 3", "no option 'nodse'; did you mean nodes?"),
        ("nodes = 3", 'nodes = "three"', "Expected `int`, got `str`"),
        ("nodes = 3", 'faults = ["kil"]', "no fault kind 'kil'; did you mean kill?"),
        ("nodes = 3", 'consensus = "pbft"', "consensus is raft or paxos"),
        ('"kill"', '"kil"', "step 1: there is no action 'kil'; did you mean kill?"),
        ("at = 1", "when = 1", "step 1: `at` is missing"),
        ("at = 1", "at = 6", "not before the end of the faults"),
        ("at = 1", "at = -1", "step 1, at: a number is needed, not -1"),
        ("restart = 1", "restrat = 1", "no argument 'restrat'; did you mean restart?"),
        ("restart = 1", "", "step 1: kill needs `restart` (seconds)"),
        ("restart = 1", 'restart = 1\npower = "yes"', "power: true or false is needed"),
        ("restart = 1", "restart = 1\ntimes = 3", "step 1, every: a number is needed, not None"),
        ("restart = 1", "restart = 1\ntimes = 0\nevery = 1", "step 1, times: a number from 1"),
        ("restart = 1", "restart = 1\ntimes = 9\nevery = 1", "at = 5 is not before the end"),
        ('"leader"', '"laeder"', "no role 'laeder'; did you mean leader?"),
        ('"leader"', "4", "a node is a number from 1 to 3 or a role, not 4"),
        ("writes_flow", "writes_flwo", "no condition 'writes_flwo'; did you mean writes_flow?"),
        ("writes_flow = 2", "writes_flow = []", "writes_flow: a number is needed"),
        ("about", "abuot", "no key 'abuot'"),
        ("[[step]]", "[[step", "Expected"),
    ],
)
def test_mistakes_are_named(old: str, new: str, words: str) -> None:
    assert old in GOOD
    with pytest.raises(BadRequest) as caught:
        scenario.parse(GOOD.replace(old, new, 1), "mine")
    assert words in str(caught.value)
    assert str(caught.value).startswith("scenario mine")


def test_a_step_can_stand_for_several() -> None:
    steps = scenario.parse(GOOD.replace("at = 1", "at = 1\ntimes = 3\nevery = 0.1"), "mine").step
    assert [step["at"] for step in steps] == [1.0, 1.1, 1.2]
    assert all(step.keys() == {"at", "do", "node", "restart"} for step in steps)


@pytest.mark.slow
def test_a_file_of_ones_own_runs(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    path = tmp_path / "mine.toml"
    path.write_text(GOOD)
    assert main(["run", str(path), "--seed", "3"]) == 0
    assert "passed mine" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("flags", "plain"),
    [([], ("raft", "majority")), (["--consensus", "paxos", "--quorum", "all"], ("paxos", "all"))],
)
def test_the_command_line_chooses_the_protocol_only_where_a_variant_does_not(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, flags: list[str], plain: tuple[str, str]
) -> None:
    variants = ["", 'consensus = "raft"', 'consensus = "paxos"\nquorum = "all"']
    path = tmp_path / "mine.toml"
    path.write_text(GOOD + "".join(f"[[variant]]\n{one}\n" for one in variants))
    ran = []
    monkeypatch.setattr(scenario, "run_scenario", lambda _, options, trace: ran.append(options))
    monkeypatch.setattr(Report, "add", lambda *args: None)
    main(["run", str(path), *flags])
    protocols = [(options.consensus, options.quorum) for options in ran]
    assert protocols == [plain, ("raft", "majority"), ("paxos", "all")]


@pytest.mark.slow
def test_a_condition_that_does_not_hold_fails_the_run(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = tmp_path / "mine.toml"
    path.write_text(GOOD.replace("writes_flow = 2", "elections_max = 0"))
    assert main(["run", str(path), "--seed", "3"]) == 12
    shown = capsys.readouterr().out
    assert "elections_max: shard" in shown
    assert f"quoit sim run {path} --seed 3" in shown


def test_a_missing_file_is_said() -> None:
    assert main(["run", "no-such.toml"]) == 2


def test_every_word_is_documented() -> None:
    page = (Path(__file__).parents[2] / "docs/reference/simulator.md").read_text()
    checks = {one for mutant in MUTANTS for one in mutant.checks.split(", ")}
    words = [*FAULTS, *(checks - {"crash", "CRASH"})]
    assert [word for word in words if f"`{word}`" not in page] == []
    described = re.findall(r"[\w-]+", actions.__doc__ or "")
    assert [word for word in ACTIONS if word not in described] == []
    assert [
        name for name in CONDITIONS if not getattr(Expectations, f"_expect_{name}").__doc__
    ] == []

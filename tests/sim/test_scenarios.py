"""Named stories, each with its own conditions."""

import msgspec
import pytest

from quoit.sim import scenario

LONG = [
    "added-again",
    "asked-the-old-leader",
    "bank",
    "behind-a-stuck-entry",
    "bridge-five",
    "clock-drift-lease",
    "cloudflare-2020",
    "committed-by-the-next-leader",
    "copied-after-split",
    "copied-and-alone",
    "copied-before-given",
    "copied-before-its-split",
    "copied-between-merge-and-split",
    "copied-while-clients-write",
    "copy-older-than-applied",
    "dead-and-rebuilt",
    "far-observer",
    "full-disk-and-room",
    "given-to-a-leader-that-copies",
    "gray-disk",
    "grow-and-shrink",
    "large-frames-vanish",
    "late-attempts-and-full-disks",
    "late-attempts-and-locks",
    "late-pops-and-long-lines",
    "late-prepare",
    "leader-lost-during-copy",
    "long-commands",
    "merge-beside-a-copy",
    "merge-in-another-time",
    "merged-before-it-returns",
    "nats-minority-flip",
    "old-reads-cut-off",
    "one-to-many-and-back",
    "pops-at-a-former-leader",
    "power-cut-all",
    "publishes-right-after-its-start",
    "reads-after-the-last-write",
    "record-out-for-long",
    "redisraft-mix",
    "removed-and-replaced",
    "originals-after-minutes",
    "repeated-after-minutes",
    "repeated-under-new-leaders",
    "restored-directory",
    "ring-in-a-storm",
    "ring-life",
    "rolling-everything",
    "rolling-restart",
    "single-server-change",
    "slow-snapshot",
    "split-before-the-reply",
    "split-while-leaving",
    "supporter-restarts",
    "swizzle",
    "two-splits-missed",
]
LIGHTER = [
    "away-while-another-is-dead",
    "cut-off-with-a-busy-one",
    "half-founded",
    "leader-isolated",
    "longer-time-out",
    "lying-disk",
    "older-leader-sends-copy",
    "one-way-deaf",
    "pause-and-return",
    "slow-answers",
    "sync-fails-once",
    "taken-before-given",
]
"""CI runs these with a quarter of the commands, and `make test-long` as their files say. Before you
add one, check that it still catches its mutants with so few commands."""
ELSEWHERE = ["dead-and-returned", "dead-and-readmitted", "leader-deaf", "ten-times-too-much"]
"""Other tests run these: two in test_liveness.py, one in test_mutants.py, and one below."""


def check(name: str, slower: int = 1, **changes: object) -> None:
    """Run each variant of the scenario. Its clients think `slower` times as long between two commands."""
    story = scenario.load(name)
    for options in story.runs(seed=2):
        changed = msgspec.structs.replace(options, think_us=options.think_us * slower, **changes)
        result = scenario.run_scenario(story, changed)
        assert result.failure is None, result.failure


@pytest.mark.slow
@pytest.mark.parametrize(
    "name", [name for name in scenario.names() if name not in [*LONG, *ELSEWHERE]]
)
def test_scenario(name: str) -> None:
    check(name, slower=4 if name in LIGHTER else 1)


@pytest.mark.slow
@pytest.mark.parametrize("slower", [4, pytest.param(1, marks=pytest.mark.long)])
def test_a_paxos_replica_is_added_again(slower: int) -> None:
    check("added-again", slower, consensus="paxos")


@pytest.mark.long
@pytest.mark.parametrize("name", [*LONG, *LIGHTER])
def test_long_scenario(name: str) -> None:
    check(name)


@pytest.mark.slow
def test_every_scenario_can_be_read() -> None:
    for name in scenario.names():
        story = scenario.load(name)
        assert story.about
        assert story.expect
        assert story.runs(seed=1)


@pytest.mark.slow
def test_ten_times_too_much_load_costs_little_speed() -> None:
    story = scenario.load("ten-times-too-much")
    speeds = []
    for importers in (3, 30):
        options = msgspec.structs.replace(story.runs(seed=2)[0], importers=importers)
        result = scenario.run_scenario(story, options)
        assert result.failure is None, result.failure
        speeds.append(result.seen["imported"])
    assert speeds[1] > 0.8 * speeds[0]


@pytest.mark.slow
def test_without_a_limit_for_waiting_commands_too_much_load_leaves_outcomes_unknown() -> None:
    """Otherwise the scenario would prove nothing."""
    story = scenario.load("ten-times-too-much")
    options = msgspec.structs.replace(story.runs(seed=2)[0], pending_commands_min=4_000)
    result = scenario.run_scenario(story, options)
    assert result.failure is not None and "unknown_outcomes" in result.failure.reason

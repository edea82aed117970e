"""The check `REPLAY` allows what a leader's own snapshot leaves to the log."""

import pytest

from quoit.sim import scenario

STORY = """
about = "A new leader sends its snapshot to a learner before it has applied any entry since a power cut."

step = [
    { at = 0.8, do = "join", node = 4 },
    { at = 1.5, do = "change", kind = "add-replica", shard = 0, node = 4 },
    { at = 1.7, do = "power-cut-all", restart = [0, 0, 1, 0] },
]

[options]
nodes = 4
founders = 3
meta_shard = false
shards = 1
clients = 1
think_us = 40000
snapshot_chunk_items = 1
snapshot_bytes_per_s = 3000
disk_us = 5000
safety_us = 3000000

[expect]
hit = ["power-cut-all"]
"""


@pytest.mark.slow
def test_a_new_replica_may_apply_the_whole_log_after_an_empty_snapshot() -> None:
    story = scenario.parse(STORY, "empty-snapshot")
    # The learner's reply must reach the leader before the voter's. That happens with about half of the seeds.
    for seed in range(1, 21):
        lines: list[str] = []
        result = scenario.run_scenario(story, story.runs(seed=seed)[0], lines.append)
        assert result.failure is None, result.failure
        if any("n4 snapshot_installed" in line and line.endswith("index=0") for line in lines):
            return
    pytest.fail("no leader has sent an empty snapshot")

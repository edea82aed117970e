"""Clients commit pages of SQLite databases in 1,000 random clusters, whose shards split, merge and move.

This takes about twenty minutes of processor time: `pytest -n 2 -m long tests/sim/test_commits.py`.
"""

from collections import Counter

import pytest

from quoit.sim.options import Options, changed, draw, stream
from quoit.sim.run import run

_OTHER_FAULTS = ("kill", "power_cut", "split", "pair", "pause", "jitter")
_TOGETHER = 20


def options_of(seed: int) -> Options:
    """A random cluster with room for moves, in which few other clients work."""
    drawn = draw(seed, nodes=4, consensus=("raft", "paxos")[seed % 2])
    others = stream(seed, "faults of commits").sample(_OTHER_FAULTS, 2)
    changes = {
        "committers": 3, "clients": 1, "pipeliners": 0, "readers": 0, "collectors": 0, "transactors": 0,
        "commanders": 0, "bulk": False, "repeaters": 0, "cachers": 0, "waiters": 0, "subscribers": 0,
        "old_readers": 0, "large_values": 0.0, "limits_divisor": 1, "key_bytes": 0, "think_us": 30_000,
        "shards": min(drawn.shards, 2), "sealed": True, "safety_us": 5_000_000, "fault_gap_us": 400_000,
        "faults": ["split_shard", "merge_shard", "members", *others], "weights": [3, 1, 3, 2, 2],
    }  # fmt: skip
    return changed(drawn, changes)


@pytest.mark.long
@pytest.mark.parametrize("first", range(1, 1001, _TOGETHER))
def test_commits_form_one_chain_while_shards_split_and_move(first: int) -> None:
    seen: Counter[str] = Counter()
    for seed in range(first, first + _TOGETHER):
        result = run(options_of(seed))
        assert result.failure is None, (seed, result.failure)
        seen.update(result.seen)
    assert seen["pages_committed"] > 10 * _TOGETHER
    assert min(seen["split_begins"], seen["operation_ends"]) > _TOGETHER
    assert seen["snapshots_with_pages"] and seen["commits_repeated"]

"""Whatever a shard has done, it stores what its living keys need, and nothing else."""

import os
import random

import pytest

from quoit.sim.checkers.stored_data import check_stored_data
from tests.property.random_shard import RandomShard, tiny_pages
from tests.unit.sim.expiry_index import unneeded_entries

EXPLORE = bool(os.environ.get("EXPLORE"))
FIRST = random.randrange(1 << 32) if EXPLORE else 0
SEEDS = range(FIRST, FIRST + (600 if EXPLORE else 10))
BATCHES = 150


@pytest.mark.slow
@pytest.mark.parametrize("page_bytes", [24, 120, 512])
def test_a_shard_stores_what_its_keys_need(page_bytes: int) -> None:
    with tiny_pages(page_bytes):
        for seed in SEEDS:
            shard = RandomShard(random.Random(seed))
            for batch in range(1, BATCHES + 1):
                shard.step()
                if batch % (BATCHES // 3) == 0:
                    stored = shard.stored()
                    problems = check_stored_data(stored, shard.state)
                    assert not problems, (seed, batch)
                    assert not shard.failed, (seed, batch)
                    assert shard.flushed or not unneeded_entries(stored), (seed, batch)

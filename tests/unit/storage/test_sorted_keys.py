"""The order of the keys of the engine in memory."""

import random

import pytest

from quoit.storage import sorted_keys


@pytest.mark.parametrize("block_keys", [1, 2, 5])
def test_keys_stay_in_order_while_blocks_split_and_vanish(block_keys, monkeypatch):
    monkeypatch.setattr(sorted_keys, "_BLOCK_KEYS", block_keys)
    rng = random.Random(block_keys)
    names = [b"", *(b"%d" % number for number in range(60))]
    model = set(names[::2])
    keys = sorted_keys.SortedKeys(model)
    for _ in range(5000):
        key, low, high = rng.choices(names, k=3)
        (keys.remove if key in model else keys.add)(key)
        model ^= {key}
        inside = sorted(one for one in model if low <= one < high)
        assert list(keys.between(low, high)) == inside
        assert list(keys.between(low, high, reverse=True)) == inside[::-1]
        if rng.random() < 0.05:
            keys.remove_between(low, high)
            model -= set(inside)
        assert list(keys) == sorted(model)

"""How much of a random test CI runs. `make test-long` runs all of it."""

import os

import pytest


def seeds(few, all_of_them):
    """The first ones, and the others for `make test-long`."""
    return [
        pytest.param(seed, marks=[pytest.mark.long] if seed >= few else [])
        for seed in range(all_of_them)
    ]


def example_count(few, all_of_them):
    """For the folders that `make test-long` runs again with EXPLORE=1."""
    return all_of_them if os.environ.get("EXPLORE") else few

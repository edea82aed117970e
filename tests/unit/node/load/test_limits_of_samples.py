"""Limits that docs/explanation/placement.md states for the estimate of a shard's size."""

import pytest

from quoit.data.keys import physical_key
from quoit.shard.sample import take_sample
from tests.known_limits import beyond
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.load.test_sample import in_stored_order


def estimate(sizes: dict[str, int]) -> int:
    """The estimated bytes of a shard whose strings have these sizes."""
    client = Client(Cluster(size=1), 1)
    client.ask("MSET", *[word for name, size in sizes.items() for word in (name, bytes(size))])
    return take_sample(client.node.serving[0], len(sizes), 0).bytes_of(len(sizes))


@pytest.mark.parametrize("place", [100, beyond("a sample has only the first keys", 900)])
def test_a_large_value_among_many_small_ones_counts(place):
    names = in_stored_order(0, 1_000)
    assert estimate({**dict.fromkeys(names, 1), names[place]: 1_000_000}) > 1_000_000


@pytest.mark.slow
@pytest.mark.parametrize("large", [1, beyond("the sample ends within the large values", 3)])
def test_large_values_at_the_start_of_a_database_do_not_stand_for_all(large):
    names = in_stored_order(0, 1_000)
    sizes = dict.fromkeys(names, 1) | dict.fromkeys(names[:large], 2 << 20)
    assert estimate(sizes) < 2 * sum(sizes.values())


@pytest.mark.parametrize("keys", [20, beyond("the sample sees only one or two tags", 300)])
def test_the_large_values_of_a_later_tag_count(keys):
    tags = sorted("abcd", key=lambda tag: physical_key(0, tag.encode()))
    sizes = {
        f"{{{tag}}}{number}": 2_000 if tag == tags[-1] else 1
        for tag in tags
        for number in range(keys)
    }
    assert estimate(sizes) > sum(sizes.values()) / 2

"""A leader estimates the size of its shard every minute, and serves nobody meanwhile."""

import pytest

from quoit.shard.sample import take_sample
from tests.unit.node.harness import Client, Cluster

LISTS = 20


def test_a_sample_reads_few_lists_with_large_elements(monkeypatch):
    client = Client(Cluster(size=1), 1)
    element = bytes(150_000)
    for number in range(LISTS):
        client.ask("RPUSH", f"l{number}", *[element] * 4)
    replica = client.node.serving[0]
    view, sizes = type(replica.view), []
    page = view.page
    monkeypatch.setattr(view, "page", lambda *args: sizes.append(len(page(*args))) or page(*args))
    sample = take_sample(replica, LISTS, 0)
    assert 0 < sum(sizes) < 5_000_000
    assert sample.bytes_of(LISTS) == pytest.approx(LISTS * 4 * len(element), rel=0.01)


def test_a_list_with_large_elements_does_not_end_the_sample():
    client = Client(Cluster(size=1), 1)
    first = ""  # This key is in slot 0.
    client.ask("RPUSH", first, *[bytes(1_200_000)] * 4)
    for number in range(50):
        client.ask("SET", f"k{number}", "v")
    assert take_sample(client.node.serving[0], 51, 0).bytes_of(51) < 5_000_000

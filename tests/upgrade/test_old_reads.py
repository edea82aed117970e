"""Reads that accept old data, while some nodes run a release that does not know them."""

import pytest

from tests.unit.node.agreement.test_old_reads import ONE, at_once, reader
from tests.unit.node.harness import Client
from tests.upgrade.releases import RELEASED, cluster_of, next_release, released


@pytest.mark.slow
@pytest.mark.parametrize("commit", [RELEASED[0], "aa8a51ee"])
def test_an_older_leader_answers_all_reads_until_it_is_upgraded(commit):
    """Releases after aa8a51ee know such reads."""
    old = released(commit)
    new = next_release(old.protocol)
    cluster = cluster_of({1: old, 2: old, 3: old}, way_back_us=1 << 50)
    upgraded = cluster.follower()
    cluster.replace(upgraded, new)
    cluster.pass_ms(300)
    Client(cluster, upgraded).ask("SET", "a", "1")
    client = reader(cluster, upgraded)
    assert cluster.leader() != upgraded
    assert [client.ask("GET", "a") for _ in range(3)] == [ONE] * 3
    assert client.node.counters["reads_old"] == 0
    for number in {1, 2, 3} - {upgraded}:
        cluster.replace(number, new)
        cluster.settle()
        cluster.pass_ms(500)
    assert at_once(client, "GET", "a") == ONE
    assert client.node.counters["reads_old"] == 1

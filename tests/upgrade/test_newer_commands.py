"""docs/how-to/upgrade.md: commands that an older release lacks work only when all nodes are upgraded."""

import pytest

from tests.known_limits import beyond
from tests.upgrade.releases import RELEASED, cluster_of, next_release, released


@pytest.mark.slow
@pytest.mark.parametrize("leader", [2, beyond("the older leader does not know BLPOP", 1)])
def test_a_blocking_pop_works_at_an_upgraded_node(leader):
    old = released(RELEASED[0])
    new = next_release(old.protocol)
    cluster = cluster_of({1: old, 2: new, 3: new}, way_back_us=1 << 50)
    cluster.lead(leader)
    client = cluster.client(3)
    ticket = client.send("BLPOP", "jobs", "1")
    cluster.pass_ms(3000)
    assert client.replies[ticket] == b"*-1\r\n"

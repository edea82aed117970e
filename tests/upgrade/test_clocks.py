"""The time of a shard that is ahead of all clocks, while nodes of two releases lead it in turn."""

import pytest

from tests.upgrade.releases import cluster_of


@pytest.mark.slow
def test_a_key_keeps_its_time_to_live_if_an_older_leader_has_repeated_a_stamp(
    old, new, monkeypatch
):
    """A new leader of a build up to 7a255f2 begins with the last stamp, however old that is."""
    cluster = cluster_of({1: old, 2: old, 3: new}, way_back_us=1 << 50)
    cluster.lead(1)
    client, wall_ms = cluster.client(2), cluster.clock.wall_ms
    with monkeypatch.context() as patch:
        patch.setattr(cluster.clock, "wall_ms", lambda: wall_ms() + 3_600_000)
        assert client.ask("SET", "other", "v") == b"+OK\r\n"
    cluster.pass_ms(6000)
    cluster.nodes[1].replicas[0].core.transfer(2, cluster.clock.us)
    assert client.ask("SET", "key", "v", "EX", "5") == b"+OK\r\n"
    cluster.pass_ms(200)
    cluster.lead(3)
    assert int(client.ask("TTL", "key")[1:]) >= 4

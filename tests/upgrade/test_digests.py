"""A replica whose digest differs, beside nodes of another release."""

import contextlib

import pytest

from tests.unit.node.damage.test_digests import corrupt
from tests.upgrade.releases import cluster_of

pytestmark = pytest.mark.slow


def led_by_node_1(releases):
    cluster = cluster_of(
        dict(enumerate(releases, 1)),
        way_back_us=1 << 50,
        shards=1,
        replication_factor=len(releases),
    )
    cluster.lead(1)
    cluster.client(1).ask("SET", "k500", "value")
    cluster.pass_ms(200)
    return cluster


def compare(cluster):
    """Node 1 compares the data of shard 0."""
    cluster.members[1].digests.next_us[0] = 0
    cluster.pass_ms(2000)


def test_the_verdict_of_an_older_leader_replaces_no_data(old, new):
    """Some older leaders send it without a majority, here for two against two."""
    cluster = led_by_node_1([old, old, new, new])
    for wrong in (1, 2):
        corrupt(cluster, wrong)
    try:
        compare(cluster)
    except new.part("base.errors").Diverged as error:
        assert "keeps its data" in str(error)
    assert not any(node.replicas[0].state.incomplete for node in cluster.nodes.values())


def test_a_follower_keeps_its_data_unless_an_older_leader_has_a_confirmation(old, new):
    cluster = led_by_node_1([old, old, new])
    corrupt(cluster, 3)
    with pytest.raises(new.part("base.errors").Diverged):
        compare(cluster)
    confirms = hasattr(old.part("node.services.digests").DigestVerdict, "is_confirmed")
    assert cluster.nodes[3].replicas[0].state.incomplete == confirms


def test_an_older_follower_understands_a_verdict(old, new):
    cluster = led_by_node_1([new, new, old])
    corrupt(cluster, 3)
    with pytest.raises(old.part("base.errors").Diverged):
        compare(cluster)


def test_an_older_follower_keeps_its_data_if_it_has_missed_the_removal_of_the_third(old, new):
    """Build fe5ef154 gives its data up after any verdict, as long as it counts three voters."""
    cluster = led_by_node_1([new, old, new])
    digests, core = cluster.members[1].digests, cluster.nodes[1].replicas[0].core
    cluster.nodes[1].replicas[0].frozen_at = 1
    digests._compare(0, 1, 2, b"right")
    cluster.disconnect(1, 2)
    core.change(core.members.without(3), cluster.clock.us)
    cluster.run()
    cluster.connect(1, 2)
    digests._compare(0, 1, 1, b"wrong")
    with contextlib.suppress(old.part("base.errors").Diverged):
        cluster.run()
    assert not cluster.nodes[2].replicas[0].state.incomplete


def test_an_older_release_replaces_marked_data(old, new):
    cluster = led_by_node_1([new, old, old])
    corrupt(cluster, 1)
    with pytest.raises(new.part("base.errors").Diverged, match="node 1 replaces"):
        cluster.members[1].digests._stop(cluster.nodes[1].replicas[0], 1, is_confirmed=True)
    cluster.stop(1)
    cluster.start_with(1, old)
    cluster.settle()
    cluster.check_replicas()
